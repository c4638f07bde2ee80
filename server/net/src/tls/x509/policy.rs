//! The rules for a complete path, leaf first. Unlike RFC 5280, Go applies them to the trust anchor too.

use super::name_constraints::{NameConstraints, is_supported};
use super::names::alternative_names;
use super::parse::SUPPORTED;
use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use std::collections::BTreeSet;
use std::time::Duration;
use x509_parser::asn1_rs::{Oid, oid};
use x509_parser::prelude::{ASN1Time, ParsedExtension, X509Certificate, X509Version};
use x509_validator::unverified_chain::UnverifiedCertificateChain;
use x509_validator::{PolicyEvaluationResult, PolicyFailureReason, ValidationPolicy};

const ANY_POLICY: Oid<'static> = oid!(2.5.29.32.0);
const EMPTY_SEQUENCE: &[u8] = &[0x30, 0x00];

/// The role of the certificate's owner in the handshake.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Client,
    Server,
}

pub(super) struct Policy {
    pub(super) purpose: Purpose,
    pub(super) now: UnixTime,
}

impl ValidationPolicy for Policy {
    fn verifying_critical_extensions(&self) -> Vec<Oid<'static>> {
        SUPPORTED.to_vec()
    }

    fn chain_meets_policy_requirements(
        &self,
        chain: &UnverifiedCertificateChain<'_>,
    ) -> PolicyEvaluationResult {
        let path: Vec<_> = chain.iter().collect();
        (0..path.len()).try_for_each(|position| {
            self.check(&path, position)
                .map_err(|cause| PolicyFailureReason::new(blame(path[position], &cause)))
        })
    }
}

impl Policy {
    fn check(&self, path: &[&X509Certificate<'_>], position: usize) -> Result<(), String> {
        let (certificate, is_anchor) = (path[position], position + 1 == path.len());
        check_validity(certificate, self.now).map_err(|error| error.to_string())?;
        if let Some(intermediates) = position.checked_sub(1) {
            check_issuer(certificate, intermediates, is_anchor)?;
        }
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::ExtendedKeyUsage(usage)
                    if !usage.any && extension.value != EMPTY_SEQUENCE =>
                {
                    match self.purpose {
                        Purpose::Client => {
                            require(usage.client_auth, "incompatible key usage: no clientAuth")?
                        }
                        Purpose::Server => {
                            require(usage.server_auth, "incompatible key usage: no serverAuth")?
                        }
                    }
                }
                ParsedExtension::SubjectAlternativeName(names) if extension.critical => {
                    require(names.general_names.iter().any(is_supported), "unsupported critical SAN")?;
                }
                ParsedExtension::NameConstraints(_) => {
                    let constraints =
                        NameConstraints::parse(extension.value).ok_or("invalid name constraints")?;
                    require(
                        !extension.critical || constraints.are_supported(),
                        "unsupported name constraint",
                    )?;
                    let mut names = path[..position].iter().flat_map(|issued| alternative_names(issued));
                    if let Some(name) = names.find(|name| !constraints.allow(name)) {
                        return Err(format!("name constraints do not permit {:?}", name.to_string()));
                    }
                }
                ParsedExtension::PolicyConstraints(constraints)
                    if !is_anchor
                        && constraints
                            .require_explicit_policy
                            .is_some_and(|skip| skip as usize <= position) =>
                {
                    let is_met = share_policy(&path[..path.len() - 1]);
                    require(
                        is_met,
                        "requires a certificate policy that the whole chain asserts without mappings",
                    )?;
                }
                ParsedExtension::PolicyMappings(list) if !is_anchor => {
                    let mut mapped = list
                        .mappings
                        .iter()
                        .flat_map(|pair| [&pair.issuer_domain_policy, &pair.subject_domain_policy]);
                    require(mapped.all(|policy| *policy != ANY_POLICY), "anyPolicy must not be mapped")?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// Names the certificate that breaks a rule.
pub(super) fn blame(certificate: &X509Certificate<'_>, cause: &str) -> String {
    format!("x509: {:?}: {cause}", certificate.subject().to_string())
}

fn require(condition: bool, cause: &str) -> Result<(), String> {
    if condition { Ok(()) } else { Err(cause.to_owned()) }
}

pub(crate) fn check_validity(
    certificate: &X509Certificate<'_>,
    time: UnixTime,
) -> Result<(), CertificateError> {
    let unix = |at: ASN1Time| {
        UnixTime::since_unix_epoch(Duration::from_secs(at.timestamp().try_into().unwrap_or(0)))
    };
    let (not_before, not_after) =
        (unix(certificate.validity.not_before), unix(certificate.validity.not_after));
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    // `time` is rounded down to seconds; Go's is not.
    if time >= not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

/// `intermediates` counts the certificates between the issuer and the leaf, including self-issued ones.
pub(super) fn check_issuer(
    issuer: &X509Certificate<'_>,
    intermediates: usize,
    is_anchor: bool,
) -> Result<(), String> {
    let Some(constraints) = issuer.basic_constraints().map_err(|error| error.to_string())? else {
        // Versions 1 and 2 have no extensions, so listing one as trusted is the only way to make it a CA.
        return require(is_anchor && issuer.version != X509Version::V3, "issuer has no basic constraints");
    };
    require(constraints.value.ca, "issuer is not a CA")?;
    let is_short_enough =
        constraints.value.path_len_constraint.is_none_or(|max| intermediates <= max as usize);
    require(is_short_enough, "path length constraint exceeded")?;
    let usage = issuer.key_usage().map_err(|error| error.to_string())?;
    let may_sign = usage.is_none_or(|usage| usage.value.flags == 0 || usage.value.key_cert_sign());
    require(may_sign, "issuer's key usage has no keyCertSign")
}

/// Whether all certificates assert one policy. This is sufficient for RFC 5280's policy tree to be non-empty; chains that
/// need policy mappings are rejected.
fn share_policy(path: &[&X509Certificate<'_>]) -> bool {
    let mut asserted: Vec<BTreeSet<&[u8]>> = vec![BTreeSet::new(); path.len()];
    for (position, certificate) in path.iter().enumerate() {
        for extension in certificate.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::CertificatePolicies(policies) => {
                    asserted[position].extend(policies.iter().map(|policy| policy.policy_id.as_bytes()));
                }
                ParsedExtension::InhibitAnyPolicy(inhibit) => {
                    for policies in &mut asserted[..position.saturating_sub(inhibit.skip_certs as usize)] {
                        policies.remove(ANY_POLICY.as_bytes());
                    }
                }
                ParsedExtension::PolicyMappings(_) => return false,
                _ => {}
            }
        }
    }
    let is_shared = |policy: &&[u8]| {
        asserted.iter().all(|listed| listed.contains(policy) || listed.contains(ANY_POLICY.as_bytes()))
    };
    asserted.iter().flatten().any(is_shared)
}
