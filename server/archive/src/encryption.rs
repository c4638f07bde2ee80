//! Client-side encryption in the age format, with X25519 or post-quantum keys. The archiver has only the public keys.
#![expect(deprecated, reason = "most existing age keys and installations know only X25519")]

use crate::error::Error;
use crate::format::checksum;
use age::secrecy::ExposeSecret;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, Identity, Recipient, pq, x25519};
use std::io::{self, BufReader, Read, Write};
use std::sync::{Arc, Mutex};

/// Returns a new key file, in the format of `age-keygen`, and its public key.
pub fn generate_key() -> (String, String) {
    let identity = x25519::Identity::generate();
    let recipient = identity.to_public().to_string();
    (format!("# public key: {recipient}\n{}\n", identity.to_string().expose_secret()), recipient)
}

/// The public keys that an archive is encrypted to. Each of their private keys can decrypt it.
#[derive(Clone)]
pub struct Recipients {
    keys: Vec<Arc<dyn Recipient + Send + Sync>>,
    digest: u64,
}

impl Recipients {
    /// Parses comma-separated keys. The error does not repeat the text, which may be a private key.
    pub fn parse(text: &str) -> Result<Recipients, String> {
        let parse = |key: &str| {
            let classic = key.parse().map(|key: x25519::Recipient| Arc::new(key) as _).ok();
            classic.or_else(|| key.parse().map(|key: pq::Recipient| Arc::new(key) as _).ok())
        };
        let keys = text.split(',').map(str::trim).map(parse).collect::<Option<_>>();
        let digest =
            u64::from_le_bytes(*checksum(text.as_bytes()).first_chunk().expect("SHA-256 has 32 bytes"));
        let recipients = Recipients {
            keys: keys.ok_or("expected public keys that start with age1, separated by commas")?,
            digest,
        };
        recipients.encryptor().ok_or("post-quantum keys cannot be combined with others")?;
        Ok(recipients)
    }

    pub(crate) fn digest(&self) -> u64 {
        self.digest
    }

    fn encryptor(&self) -> Option<Encryptor> {
        Encryptor::with_recipients(self.keys.iter().map(|key| &**key as _)).ok()
    }

    pub(crate) fn begin(&self) -> Encryption {
        let output = Output::default();
        let writer = self.encryptor().expect("parse has checked the keys").wrap_output(output.clone());
        Encryption { writer: writer.expect("writing to memory does not fail"), output }
    }

    pub(crate) fn encrypt(&self, bytes: &[u8]) -> Vec<u8> {
        let mut encryption = self.begin();
        [encryption.update(bytes), encryption.finish()].concat()
    }
}

/// One file that is being encrypted.
pub(crate) struct Encryption {
    writer: StreamWriter<Output>,
    output: Output,
}

impl Encryption {
    /// Returns the ciphertext that is ready.
    pub(crate) fn update(&mut self, bytes: &[u8]) -> Vec<u8> {
        self.writer.write_all(bytes).expect("writing to memory does not fail");
        self.output.take()
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.writer.finish().expect("writing to memory does not fail").take()
    }
}

/// Shared, because `StreamWriter` gives no access to its output before the end.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

impl Output {
    fn take(&self) -> Vec<u8> {
        std::mem::take(&mut self.0.lock().expect("no panic while it is held"))
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().expect("no panic while it is held").write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Private keys.
#[derive(Clone, Default)]
pub struct Identities(Vec<Arc<dyn Identity + Send + Sync>>);

impl Identities {
    /// Parses a key file: one key per line, with `#` comments.
    pub fn parse(text: &str) -> Result<Identities, String> {
        let lines = (1..).zip(text.trim_start_matches('\u{feff}').lines().map(str::trim));
        let keys =
            lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).map(|(number, line)| {
                let classic = line.parse().map(|key: x25519::Identity| Arc::new(key) as _).ok();
                let key = classic.or_else(|| line.parse().map(|key: pq::Identity| Arc::new(key) as _).ok());
                key.ok_or_else(|| {
                    format!("line {number} is not a private key that starts with AGE-SECRET-KEY-")
                })
            });
        match keys.collect::<Result<Vec<_>, _>>()? {
            keys if keys.is_empty() => Err("it has no private key".to_owned()),
            keys => Ok(Identities(keys)),
        }
    }

    /// Fails without a key. `name` is the encrypted object's.
    pub(crate) fn require(&self, name: &str) -> Result<(), Error> {
        if self.0.is_empty() {
            return Err(Error::Fatal(format!(
                "{name} is encrypted; name its private key with --identity FILE"
            )));
        }
        Ok(())
    }

    pub(crate) fn decrypt(&self, name: &str, input: impl Read, mut output: impl Write) -> Result<(), Error> {
        self.require(name)?;
        let plaintext = Decryptor::new_buffered(BufReader::new(input))
            .and_then(|decryptor| decryptor.decrypt(self.0.iter().map(|key| &**key as _)));
        let copied = plaintext.and_then(|mut plaintext| Ok(io::copy(&mut plaintext, &mut output)?));
        copied.map(drop).map_err(|error| match error {
            DecryptError::NoMatchingKeys => Error::Fatal(format!(
                "{name} is encrypted to another key; add that key to the --identity file"
            )),
            error => Error::Fatal(format!("cannot decrypt {name}: {error}")),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_and_only_recipients_can_decrypt() {
        let keys = [(); 3].map(|()| generate_key());
        let recipients = Recipients::parse(&format!("{}, {}", keys[0].1, keys[1].1)).expect("they are valid");
        for length in [0, 1, 65_536, 65_537, 200_000] {
            let (plaintext, mut encryption) = (vec![7; length], recipients.begin());
            let mut ciphertext: Vec<u8> =
                plaintext.chunks(999).flat_map(|chunk| encryption.update(chunk)).collect();
            ciphertext.extend(encryption.finish());
            let decrypt = |file: &str| {
                let mut output = Vec::new();
                let identities = Identities::parse(file).expect("it is valid");
                identities.decrypt("it", &ciphertext[..], &mut output).ok().map(|()| output)
            };
            assert_eq!(decrypt(&keys[0].0).as_ref(), Some(&plaintext));
            assert_eq!(
                decrypt(&format!("\u{feff}{}", keys[1].0.replace('\n', "\r\n"))).as_ref(),
                Some(&plaintext)
            );
            assert_eq!(decrypt(&keys[2].0), None);
        }
    }

    #[test]
    fn post_quantum_keys_work_alone() {
        let (identity, mut output) = (pq::Identity::generate(), Vec::new());
        let recipient = identity.to_public().to_string();
        let ciphertext = Recipients::parse(&recipient).expect("it is valid").encrypt(b"text");
        let identities = Identities::parse(identity.to_string().expose_secret()).expect("it is valid");
        assert_eq!(
            (identities.decrypt("it", &ciphertext[..], &mut output), &output[..]),
            (Ok(()), &b"text"[..])
        );
        assert!(Recipients::parse(&format!("{recipient},{}", generate_key().1)).is_err());
    }

    #[test]
    fn errors_omit_key_material() {
        let (file, recipient) = generate_key();
        let secret = file.lines().last().expect("it has a key");
        let errors = [Recipients::parse(secret).err(), Identities::parse(&format!("{secret}x")).err()];
        assert!(errors.iter().all(|error| error.as_ref().is_some_and(|text| !text.contains(secret))));
        assert!(Identities::parse(&recipient).is_err() && Identities::parse("# empty").is_err());
        assert!(Recipients::parse("").is_err());
    }
}
