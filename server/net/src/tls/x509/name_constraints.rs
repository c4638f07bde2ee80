//! Name constraints (RFC 5280, section 4.2.1.10). As in Go, they apply to SANs only.
//!
//! The library's own policy has no email constraints, and its parser silently drops a malformed list of subtrees.

use super::der;
use super::names::{is_domain, uri_host};
use std::net::IpAddr;
use x509_parser::prelude::GeneralName;

#[derive(Default)]
pub(super) struct NameConstraints<'a> {
    permitted: Vec<GeneralName<'a>>,
    excluded: Vec<GeneralName<'a>>,
}

impl<'a> NameConstraints<'a> {
    /// Returns `None` if the extension is malformed or empty.
    pub(super) fn parse(extension: &'a [u8]) -> Option<Self> {
        let mut constraints = NameConstraints::default();
        for list in der::sequence(extension)? {
            let subtrees = match der::identifier(&list) {
                0xa0 => &mut constraints.permitted,
                0xa1 => &mut constraints.excluded,
                _ => return None,
            };
            for subtree in der::elements(list.data)? {
                let base = der::children(&subtree, der::SEQUENCE)?.into_iter().next();
                let base = base.filter(|base| !der::is_constructed_name(base))?;
                subtrees.push(GeneralName::try_from(base).ok().filter(is_valid_subtree)?);
            }
        }
        (!constraints.permitted.is_empty() || !constraints.excluded.is_empty()).then_some(constraints)
    }

    pub(super) fn are_supported(&self) -> bool {
        self.permitted.iter().chain(&self.excluded).all(is_supported)
    }

    pub(super) fn allow(&self, name: &GeneralName<'_>) -> bool {
        let is_comparable = match name {
            GeneralName::DNSName(name) => is_domain(name),
            GeneralName::RFC822Name(address) => mailbox(address).is_some(),
            GeneralName::URI(uri) => uri_host(uri).is_some_and(|host| !host.is_empty() && !is_ip(&host)),
            _ => true,
        };
        let permitted: Vec<bool> =
            self.permitted.iter().filter_map(|subtree| contains(subtree, name)).collect();
        let excludes = |subtree| contains(subtree, name) == Some(true) || wildcard_overlaps(subtree, name);
        is_comparable
            && (permitted.is_empty() || permitted.contains(&true))
            && !self.excluded.iter().any(excludes)
    }
}

/// Whether names of this type can be verified.
pub(super) fn is_supported(name: &GeneralName<'_>) -> bool {
    use GeneralName::{DNSName, IPAddress, RFC822Name, URI};
    matches!(name, DNSName(_) | IPAddress(_) | RFC822Name(_) | URI(_))
}

fn is_ip(host: &str) -> bool {
    host.starts_with('[') || host.parse::<IpAddr>().is_ok()
}

fn is_valid_subtree(subtree: &GeneralName<'_>) -> bool {
    match subtree {
        GeneralName::RFC822Name(address) if address.contains('@') => mailbox(address).is_some(),
        GeneralName::URI(host) if is_ip(host) => false,
        GeneralName::DNSName(domain) | GeneralName::RFC822Name(domain) | GeneralName::URI(domain) => {
            *domain != "." && is_domain(domain.strip_prefix('.').unwrap_or(domain))
        }
        GeneralName::IPAddress(bytes) => {
            let mask = bytes[bytes.len() / 2..].iter();
            let is_prefix = mask.flat_map(|byte| (0..8).map(move |bit| byte << bit < 0x80)).is_sorted();
            matches!(bytes.len(), 8 | 32) && is_prefix
        }
        GeneralName::Invalid(..) => false,
        _ => true,
    }
}

/// Splits an email address into local part and domain. Quoted local parts are rejected.
fn mailbox(address: &str) -> Option<(&str, &str)> {
    let is_dot_atom =
        |part: &str| !part.is_empty() && is_domain(part) && !part.contains(|c| "\"(),:;<>@[\\]".contains(c));
    address.split_once('@').filter(|(local, domain)| is_dot_atom(local) && is_dot_atom(domain))
}

/// Returns `None` if the subtree constrains another type of name.
fn contains(subtree: &GeneralName<'_>, name: &GeneralName<'_>) -> Option<bool> {
    Some(match (subtree, name) {
        (GeneralName::DNSName(domain), GeneralName::DNSName(name)) => is_within(name, domain),
        (GeneralName::URI(domain), GeneralName::URI(uri)) => is_within(&uri_host(uri)?, domain),
        (GeneralName::RFC822Name(subtree), GeneralName::RFC822Name(address)) => {
            let (local, domain) = mailbox(address)?;
            match mailbox(subtree) {
                Some(exact) => exact.0 == local && exact.1.eq_ignore_ascii_case(domain),
                None => is_within(domain, subtree),
            }
        }
        (GeneralName::IPAddress(subnet), GeneralName::IPAddress(address)) => {
            let (network, mask) = subnet.split_at(subnet.len() / 2);
            network.len() == address.len()
                && (0..mask.len()).all(|i| (network[i] ^ address[i]) & mask[i] == 0)
        }
        _ => return None,
    })
}

/// A leading dot restricts `domain` to its subdomains. The empty domain contains every name.
fn is_within(name: &str, domain: &str) -> bool {
    name.to_ascii_lowercase().strip_suffix(&domain.to_ascii_lowercase()).is_some_and(|prefix| {
        prefix.is_empty() || prefix.ends_with('.') || domain.is_empty() || domain.starts_with('.')
    })
}

/// `*.example.com` would be valid for an excluded `a.example.com`.
fn wildcard_overlaps(subtree: &GeneralName<'_>, name: &GeneralName<'_>) -> bool {
    let (GeneralName::DNSName(domain), GeneralName::DNSName(name)) = (subtree, name) else { return false };
    let parents = name.split_once('.').zip(domain.split_once('.'));
    name.starts_with('*') && parents.is_some_and(|((_, one), (_, other))| one.eq_ignore_ascii_case(other))
}
