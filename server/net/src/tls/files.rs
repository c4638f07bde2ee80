//! Reads certificate, key and CRL files. A file is used whole or rejected with its path and the cause.

use super::TlsError;
use super::x509;
use detcd_flags::KeyPair;
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::Read;
use std::path::Path;
use x509_parser::num_bigint::BigUint;
use x509_parser::prelude::{CertificateRevocationList, FromDer};

/// Large enough for a CRL with a million entries. The path may be a device.
const FILE_MAX_BYTES: u64 = 64 << 20;

/// Revoked serial numbers. As in etcd, they apply to every issuer.
pub(super) type Revoked = BTreeSet<BigUint>;

fn read<T>(
    path: &Path,
    expected: &'static str,
    decode: impl FnOnce(&[u8]) -> Result<T, String>,
) -> Result<T, TlsError> {
    let mut bytes = Vec::new();
    let decoded =
        match File::open(path).and_then(|file| file.take(FILE_MAX_BYTES + 1).read_to_end(&mut bytes)) {
            Err(error) => Err(error.to_string()),
            Ok(length) if length as u64 > FILE_MAX_BYTES => {
                Err(format!("larger than {} MiB", FILE_MAX_BYTES >> 20))
            }
            Ok(_) => decode(&bytes),
        };
    decoded.map_err(|reason| TlsError::File { path: path.to_owned(), expected, reason })
}

/// All PEM blocks of one type. Errors quote nothing, because the file may hold a private key.
fn blocks<T: PemObject>(bytes: &[u8]) -> Result<Vec<T>, String> {
    let text = String::from_utf8_lossy(bytes);
    if text.contains("\u{feff}-----BEGIN") || matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err("it contains a byte order mark (BOM); save it as plain ASCII".to_owned());
    }
    if text.contains("----------BEGIN") {
        return Err("a line break is missing between two PEM blocks".to_owned());
    }
    // etcd accepts OpenSSL's other labels, and trailing white space.
    let text =
        text.replace(" TRUSTED CERTIFICATE-", " CERTIFICATE-").replace(" X509 CERTIFICATE-", " CERTIFICATE-");
    let text: String =
        text.lines().flat_map(|line| [without_key_type(line.trim_ascii_end()), "\n"]).collect();
    let blocks = T::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<T>, _>>();
    let cause = match blocks {
        Ok(blocks) if !blocks.is_empty() => return Ok(blocks),
        _ if text.contains("ENCRYPTED") => "it holds an encrypted key; decrypt it with `openssl pkey`",
        Ok(_) => "none found",
        Err(pem::Error::MissingSectionEnd { .. }) => "a PEM block has no END line",
        Err(_) => "a PEM block is malformed",
    };
    Err(cause.to_owned())
}

/// Go accepts any label that ends in `PRIVATE KEY`, such as `ED25519 PRIVATE KEY`.
fn without_key_type(line: &str) -> &str {
    if !line.ends_with(" PRIVATE KEY-----") || line.contains("ENCRYPTED") {
        return line;
    }
    match line.split(' ').next() {
        Some("-----BEGIN") => "-----BEGIN PRIVATE KEY-----",
        Some("-----END") => "-----END PRIVATE KEY-----",
        _ => line,
    }
}

/// At least one certificate, all well formed.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    read(path, "certificates", |bytes| {
        let certificates: Vec<CertificateDer<'static>> = blocks(bytes)?;
        for (number, der) in (1..).zip(&certificates) {
            x509::parse(der).map_err(|cause| format!("certificate {number}: {cause}"))?;
        }
        Ok(certificates)
    })
}

pub(super) fn key_pair(pair: &KeyPair) -> Result<CertifiedKey, TlsError> {
    let chain = certificates(&pair.certificate)?;
    let key = read(&pair.key, "a private key", |bytes| {
        // Go detects the encoding from the content and ignores the label.
        let keys: Vec<PrivateKeyDer<'static>> = blocks(bytes)?;
        Ok(PrivateKeyDer::try_from(keys[0].secret_der())?.clone_key())
    })?;
    let unusable =
        |reason| TlsError::Pair { certificate: pair.certificate.clone(), key: pair.key.clone(), reason };
    let leaf = x509::parse(&chain[0]).map_err(unusable)?;
    x509::check_key(leaf.public_key()).map_err(unusable)?;
    let key = any_supported_type(&key).map_err(|error| unusable(error.to_string()))?;
    if key.public_key().as_deref() != Some(leaf.public_key().raw) {
        return Err(TlsError::KeyMismatch { certificate: pair.certificate.clone(), key: pair.key.clone() });
    }
    Ok(CertifiedKey::new(chain, key))
}

/// The serial numbers in all CRLs of a DER or PEM file.
pub(super) fn revoked(path: &Path) -> Result<Revoked, TlsError> {
    read(path, "a certificate revocation list (PEM or DER)", |bytes| {
        let der = if CertificateRevocationList::from_der(bytes).is_ok() {
            bytes.to_vec()
        } else {
            let lists: Vec<CertificateRevocationListDer<'static>> = blocks(bytes)?;
            // A skipped block would silently readmit the certificates that it revokes.
            if String::from_utf8_lossy(bytes).matches("X509 CRL-").count() != 2 * lists.len() {
                return Err("a CRL has a malformed BEGIN or END line".to_owned());
            }
            lists.iter().flat_map(|list| list.iter().copied()).collect()
        };
        let (mut rest, mut serials) = (der.as_slice(), Revoked::new());
        while !rest.trim_ascii().is_empty() {
            let (after, list) =
                CertificateRevocationList::from_der(rest).map_err(|_| "a CRL is malformed")?;
            serials.extend(list.iter_revoked_certificates().map(|entry| entry.serial().clone()));
            rest = after;
        }
        Ok(serials)
    })
}
