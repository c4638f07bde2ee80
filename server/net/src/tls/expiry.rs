//! The validity of configured certificates, for `--check-config`, the log and metrics.

use super::x509;
use detcd_member::pb::detcdpb::CertificateExpiry;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::path::{Path, PathBuf};

/// One certificate in a configured file.
#[derive(Debug)]
pub struct Expiry {
    pub file: PathBuf,
    pub subject: String,
    pub serial: String,
    pub not_after_secs: i64,
    /// Set if the certificate is not valid now.
    pub problem: Option<String>,
    /// Whether handshakes depend on it. An expired CA next to its replacement is harmless.
    pub is_required: bool,
}

impl From<Expiry> for CertificateExpiry {
    fn from(expiry: Expiry) -> CertificateExpiry {
        CertificateExpiry {
            file: expiry.file.display().to_string(),
            subject: expiry.subject,
            remaining_secs: expiry.not_after_secs - detcd_member::clock::unix_secs().cast_signed(),
            is_required: expiry.is_required,
        }
    }
}

pub(super) fn of_chain(file: &Path, chain: &[CertificateDer<'_>]) -> Vec<Expiry> {
    chain.iter().enumerate().map(|(position, der)| describe(file, der, position == 0)).collect()
}

pub(super) fn of_roots(file: &Path, roots: &[CertificateDer<'_>]) -> Vec<Expiry> {
    let roots: Vec<Expiry> = roots.iter().map(|der| describe(file, der, false)).collect();
    let is_required = roots.iter().all(|root| root.problem.is_some());
    roots.into_iter().map(|root| Expiry { is_required, ..root }).collect()
}

fn describe(file: &Path, der: &[u8], is_required: bool) -> Expiry {
    let certificate = x509::parse(der).expect("certificates are parsed when they are loaded");
    let (subject, validity) = (certificate.subject().to_string(), certificate.validity());
    let problem = x509::check_validity(&certificate, UnixTime::now()).err().map(|error| {
        let cause = match error {
            rustls::CertificateError::ExpiredContext { .. } => {
                format!("expired on {}; renew it", validity.not_after)
            }
            _ => format!("is not valid before {}; check the system clock", validity.not_before),
        };
        format!("certificate {subject:?} in {} {cause}", file.display())
    });
    let (serial, not_after_secs) = (format!("{:x}", certificate.serial), validity.not_after.timestamp());
    Expiry { file: file.to_owned(), subject, serial, not_after_secs, problem, is_required }
}
