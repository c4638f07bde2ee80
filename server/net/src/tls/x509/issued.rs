//! Selects the presented certificates that descend from a trusted CA.
//!
//! `x509-validator` searches upwards from the leaf, and at each step copies the path and every candidate. Only signature
//! checks can be limited from outside, so 64 KiB of certificates that sign each other would cost seconds and hundreds of
//! megabytes before authentication. This pass works downwards from the roots and copies nothing. After it, only the
//! holder of a trusted CA's key can give the search much to do.

use super::policy::{blame, check_issuer};
use super::signature::PathSignatures;
use std::collections::BTreeSet;
use x509_parser::prelude::X509Certificate;

pub(super) struct Issued<'c, 'a> {
    /// Without duplicates or copies of the roots.
    pub(super) certificates: Vec<&'c X509Certificate<'a>>,
    /// Why a certificate was left out, unless its issuer is unknown or its signature is wrong.
    pub(super) cause: Option<String>,
}

/// This only narrows the search: the validator checks the signatures and issuers of a path again.
pub(super) fn by_trusted_cas<'c, 'a>(
    roots: &[X509Certificate<'a>],
    presented: &'c [X509Certificate<'a>],
    signatures: &PathSignatures,
) -> Issued<'c, 'a> {
    let mut seen: BTreeSet<&[u8]> = roots.iter().map(X509Certificate::as_raw).collect();
    let mut remaining: Vec<_> =
        presented.iter().filter(|certificate| seen.insert(certificate.as_raw())).collect();
    let mut issuers: Vec<_> = roots.iter().map(|root| (root, true)).collect();
    let (mut certificates, mut cause) = (Vec::new(), None);
    while let Some((issuer, is_anchor)) = issuers.pop() {
        // The path length depends on the path, and is left to the policy.
        let may_issue = check_issuer(issuer, 0, is_anchor);
        remaining.retain(|&certificate| {
            if certificate.issuer().as_raw() != issuer.subject().as_raw()
                || !signatures.is_signed_by(certificate, issuer)
            {
                return true;
            }
            if let Err(problem) = &may_issue {
                cause.get_or_insert_with(|| blame(issuer, problem));
                return true;
            }
            certificates.push(certificate);
            issuers.push((certificate, false));
            false
        });
    }
    Issued { certificates, cause: cause.or_else(|| signatures.unsupported()) }
}
