//! Certificate verification with the decisions of Go's `crypto/x509`.
//!
//! webpki cannot express them: it rejects X.509 v1 and ignores the validity, usage and basic constraints of a trust anchor.
//! `issued` selects the intermediates, `x509-validator` builds the paths, `policy` judges each complete path, and rustls'
//! provider verifies the signatures. `server/tests/compat/go/certificates` compares the result with etcd.
//!
//! `fuzz/` compiles this module by its path, so it must not import the rest of this crate.

mod der;
mod issued;
mod name_constraints;
mod names;
mod parse;
mod policy;
mod signature;

pub(super) use names::{common_name, dns_names, ip_addresses, matches_host};
pub(super) use parse::parse;
pub(super) use policy::{Purpose, check_validity};
pub(super) use signature::{check_key, schemes, verify_tls12, verify_tls13};

use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, DistinguishedName, Error, OtherError};
use signature::PathSignatures;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error as StdError;
use x509_parser::prelude::X509Certificate;
use x509_validator::Validator;

/// A handshake message holds at most 64 KiB. With no hints, a client sends whichever certificate it has.
const HINTS_MAX_BYTES: usize = 60_000;

/// Trusted certificates by subject: CAs and pinned leaves.
#[derive(Debug, Default)]
pub(super) struct Roots(BTreeMap<Vec<u8>, Vec<CertificateDer<'static>>>);

impl Roots {
    /// Skips malformed certificates, which system stores can contain.
    pub(super) fn new(certificates: &[CertificateDer<'static>]) -> Roots {
        let mut roots = Roots::default();
        for der in certificates {
            if let Ok(certificate) = parse(der) {
                roots.0.entry(certificate.subject().as_raw().to_vec()).or_default().push(der.clone());
            }
        }
        roots
    }

    /// The subjects from which a client chooses its certificate.
    pub(super) fn hints(&self) -> Vec<DistinguishedName> {
        if self.0.keys().map(|subject| subject.len() + 2).sum::<usize>() > HINTS_MAX_BYTES {
            return Vec::new();
        }
        self.0.keys().cloned().map(DistinguishedName::from).collect()
    }

    /// Checks that a valid path leads from `leaf` to a root.
    pub(super) fn verify<'a>(
        &'a self,
        leaf: &X509Certificate<'a>,
        intermediates: &[X509Certificate<'a>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        check_validity(leaf, now)?;
        let issuers = intermediates.iter().chain([leaf]).map(|certificate| certificate.issuer().as_raw());
        let subjects: BTreeSet<&[u8]> = issuers.chain([leaf.subject().as_raw()]).collect();
        let candidates = subjects.into_iter().filter_map(|subject| self.0.get(subject)).flatten();
        let roots: Vec<_> =
            candidates.map(|der| parse(der).expect("roots are parsed when they are loaded")).collect();
        let (selection, search) = (PathSignatures::default(), PathSignatures::default());
        let issued = issued::by_trusted_cas(&roots, intermediates, &selection);
        let validator = Validator::with_policy_and_backend(
            roots.into_iter().collect(),
            policy::Policy { purpose, now },
            &search,
        );
        let Err(failures) = validator.validate(leaf, &issued.certificates.into_iter().cloned().collect())
        else {
            return Ok(());
        };
        // A limit comes first, because a path that was not tried may be valid.
        let limit = selection.exceeded_limit().or_else(|| search.exceeded_limit());
        let reason =
            limit.or_else(|| failures.first().map(ToString::to_string)).or_else(|| search.unsupported());
        Err(reason.or(issued.cause).map_or(CertificateError::UnknownIssuer.into(), rejection))
    }
}

/// Rejects a certificate for a reason that rustls has no error for.
pub(super) fn rejection(reason: String) -> Error {
    CertificateError::Other(OtherError(Box::<dyn StdError + Send + Sync>::from(reason).into())).into()
}
