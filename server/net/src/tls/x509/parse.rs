//! Strict certificate parsing. `x509-parser` records a malformed field and continues, which would drop the restriction in it.

use super::der;
use super::name_constraints::NameConstraints;
use super::names::{decode, uri_host};
use std::collections::BTreeSet;
use x509_parser::asn1_rs::Oid;
use x509_parser::oid_registry as oid;
use x509_parser::prelude::{
    FromDer, GeneralName, ParsedExtension, X509Certificate, X509Extension, X509Version,
};

/// The extensions that may be marked critical.
pub(super) const SUPPORTED: [Oid<'static>; 10] = [
    oid::OID_X509_EXT_BASIC_CONSTRAINTS,
    oid::OID_X509_EXT_KEY_USAGE,
    oid::OID_X509_EXT_EXTENDED_KEY_USAGE,
    oid::OID_X509_EXT_SUBJECT_ALT_NAME,
    oid::OID_X509_EXT_NAME_CONSTRAINTS,
    oid::OID_X509_EXT_CRL_DISTRIBUTION_POINTS,
    oid::OID_X509_EXT_CERTIFICATE_POLICIES,
    oid::OID_X509_EXT_POLICY_MAPPINGS,
    oid::OID_X509_EXT_POLICY_CONSTRAINTS,
    oid::OID_X509_EXT_INHIBIT_ANY_POLICY,
];

/// RFC 5280 forbids marking these critical.
const INFORMATIONAL: [Oid<'static>; 3] = [
    oid::OID_X509_EXT_SUBJECT_KEY_IDENTIFIER,
    oid::OID_X509_EXT_AUTHORITY_KEY_IDENTIFIER,
    oid::OID_PKIX_AUTHORITY_INFO_ACCESS,
];

pub(crate) fn parse(bytes: &[u8]) -> Result<X509Certificate<'_>, String> {
    let malformed = |cause: &str| Err(format!("x509: malformed certificate: {cause}"));
    let Some(Ok(([], certificate))) = der::is_canonical(bytes).then(|| X509Certificate::from_der(bytes))
    else {
        return malformed("invalid or truncated DER");
    };
    match certificate.version {
        X509Version::V3 => {}
        X509Version::V1 | X509Version::V2 if certificate.extensions().is_empty() => {}
        _ => return malformed("invalid version"),
    }
    if matches!(certificate.raw_serial(), [0x80..=0xff, ..]) {
        return malformed("negative serial number");
    }
    if der::has_valid_envelope(bytes) != Some(true) {
        return malformed("invalid signature fields");
    }
    for name in [certificate.subject(), certificate.issuer()] {
        if !der::is_complete_name(name.as_raw()) {
            return malformed("invalid component in the subject or issuer");
        }
        if name.iter_attributes().any(|attribute| matches!(decode(attribute.attr_value()), Some(Err(_)))) {
            return malformed("invalid string in the subject or issuer");
        }
    }
    if !certificate.extensions().is_empty()
        && der::has_valid_extension_tags(certificate.tbs_certificate.as_ref()) != Some(true)
    {
        return malformed("invalid list of extensions");
    }
    if !are_unique(certificate.extensions().iter().map(|extension| &extension.oid)) {
        return malformed("duplicate extension");
    }
    if let Some(extension) = certificate.extensions().iter().find(|extension| !is_well_formed(extension)) {
        return malformed(&format!("invalid extension {}", extension.oid));
    }
    Ok(certificate)
}

fn are_unique<'a>(mut oids: impl Iterator<Item = &'a Oid<'a>>) -> bool {
    let mut seen = BTreeSet::new();
    oids.all(|oid| seen.insert(oid.as_bytes()))
}

fn is_well_formed(extension: &X509Extension<'_>) -> bool {
    let is_informational = INFORMATIONAL.contains(&extension.oid);
    if !is_informational && !SUPPORTED.contains(&extension.oid) {
        return true;
    }
    if is_informational && extension.critical || !der::is_canonical(extension.value) {
        return false;
    }
    // The parser ends some lists at the first malformed item.
    let items = der::sequence(extension.value);
    let has_items = |count: usize| items.as_ref().is_some_and(|items| items.len() == count);
    match extension.parsed_extension() {
        ParsedExtension::ParseError { .. } => false,
        ParsedExtension::NameConstraints(_) => NameConstraints::parse(extension.value).is_some(),
        ParsedExtension::SubjectAlternativeName(names) => {
            has_items(names.general_names.len())
                && !items.iter().flatten().any(der::is_constructed_name)
                && names.general_names.iter().all(is_valid_name)
        }
        ParsedExtension::ExtendedKeyUsage(_) => {
            items.is_some_and(|items| items.iter().all(|purpose| der::identifier(purpose) == der::OID))
        }
        ParsedExtension::CertificatePolicies(policies) => {
            has_items(policies.len()) && are_unique(policies.iter().map(|policy| &policy.policy_id))
        }
        ParsedExtension::CRLDistributionPoints(points) => has_items(points.len()),
        ParsedExtension::AuthorityInfoAccess(access) => has_items(access.accessdescs.len()),
        _ => true,
    }
}

fn is_valid_name(name: &GeneralName<'_>) -> bool {
    match name {
        GeneralName::DNSName(text) | GeneralName::RFC822Name(text) => text.is_ascii(),
        GeneralName::URI(uri) => uri_host(uri).is_some(),
        GeneralName::IPAddress(bytes) => matches!(bytes.len(), 4 | 16),
        GeneralName::Invalid(..) => false,
        _ => true,
    }
}
