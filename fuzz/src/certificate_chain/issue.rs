//! Encodes and signs certificates. Ed25519 with fixed keys gives the same bytes on every run.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use std::sync::LazyLock;

/// The number of signing keys.
pub const KEYS: usize = 4;
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70";

// The last arcs of extensions below 2.5.29.
pub(super) const KEY_USAGE: u8 = 15;
/// Subject alternative names.
pub const SAN: u8 = 17;
pub(super) const BASIC_CONSTRAINTS: u8 = 19;
pub(super) const NAME_CONSTRAINTS: u8 = 30;
pub(super) const EXTENDED_KEY_USAGE: u8 = 37;

static PAIRS: LazyLock<[Ed25519KeyPair; KEYS]> = LazyLock::new(|| {
    std::array::from_fn(|key| {
        Ed25519KeyPair::from_seed_unchecked(&[key as u8; 32]).expect("a seed of 32 bytes")
    })
});

/// One DER value.
pub fn der(identifier: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let length = &length[content.len().leading_zeros() as usize / 8..];
    match content.len() {
        short @ 0..128 => [&[identifier, short as u8], content].concat(),
        _ => [&[identifier, 0x80 | length.len() as u8], length, content].concat(),
    }
}

/// A SEQUENCE of encoded values.
pub fn sequence(items: &[&[u8]]) -> Vec<u8> {
    der(0x30, &items.concat())
}

/// A distinguished name that has only a common name.
pub fn name(common_name: &str) -> Vec<u8> {
    sequence(&[&der(0x31, &sequence(&[b"\x06\x03\x55\x04\x03", &der(0x0c, common_name.as_bytes())]))])
}

/// The extension 2.5.29.`arc`.
pub fn extension(arc: u8, is_critical: bool, value: &[u8]) -> Vec<u8> {
    let critical: &[u8] = if is_critical { b"\x01\x01\xff" } else { b"" };
    sequence(&[&der(0x06, &[0x55, 0x1d, arc]), critical, &der(0x04, value)])
}

/// The fields of a certificate, each in DER.
#[derive(Clone, Debug)]
pub struct Fields {
    /// The issuer's name.
    pub issuer: Vec<u8>,
    /// The two times.
    pub validity: Vec<u8>,
    /// The subject's name.
    pub subject: Vec<u8>,
    /// The `SubjectPublicKeyInfo`.
    pub key: Vec<u8>,
    /// Without any, the certificate has version 1.
    pub extensions: Vec<Vec<u8>>,
}

impl Fields {
    /// Valid from 2020 to 2040.
    pub fn new(subject: &str, key: usize, issuer: &str) -> Fields {
        Fields {
            issuer: name(issuer),
            validity: validity(20, 40),
            subject: name(subject),
            key: sequence(&[ED25519, &der(0x03, &[&[0], PAIRS[key].public_key().as_ref()].concat())]),
            extensions: Vec::new(),
        }
    }

    /// Adds `CA:TRUE`.
    #[must_use]
    pub fn ca(self) -> Fields {
        self.with(BASIC_CONSTRAINTS, b"\x30\x03\x01\x01\xff")
    }

    /// Adds an extension that is not critical.
    #[must_use]
    pub fn with(mut self, arc: u8, value: &[u8]) -> Fields {
        self.extensions.push(extension(arc, false, value));
        self
    }

    /// The certificate, signed with one of the keys.
    pub fn sign(&self, signer: usize) -> Vec<u8> {
        let (version, extensions): (&[u8], _) = match &self.extensions[..] {
            [] => (b"", Vec::new()),
            list => (b"\xa0\x03\x02\x01\x02", der(0xa3, &der(0x30, &list.concat()))),
        };
        let Fields { issuer, validity, subject, key, .. } = self;
        let signed =
            sequence(&[version, b"\x02\x01\x01", ED25519, issuer, validity, subject, key, &extensions]);
        let signature = [&[0], PAIRS[signer].sign(&signed).as_ref()].concat();
        sequence(&[&signed, ED25519, &der(0x03, &signature)])
    }
}

/// From one New Year to another, in years after 2000.
pub(super) fn validity(from: u8, until: u8) -> Vec<u8> {
    let [from, until] = [from, until].map(|year| der(0x17, format!("{year:02}0101000000Z").as_bytes()));
    sequence(&[&from, &until])
}
