//! A small PKI, and Go's rules for it as an exhaustive search over the drawn properties instead of the encoded bytes.

use super::issue::{self, Fields, KEYS, der, extension, sequence};
use crate::draw::Draw;

const SUBJECTS: [&str; 4] = ["a", "b", "c", "d"];
const HOSTS: [&str; 3] = ["x.test", "y.test", "x.other"];
const DOMAINS: [&str; 3] = [".test", "x.test", ".other"];

/// The properties of one certificate.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Spec {
    subject: &'static str,
    key: usize,
    issuer: &'static str,
    pub(super) signer: usize,
    /// `None` omits the basic constraints.
    is_ca: Option<bool>,
    path_length: Option<usize>,
    host: Option<&'static str>,
    /// A DNS subtree, and whether it is permitted or excluded.
    constraint: Option<(&'static str, bool)>,
    flaw: Option<Flaw>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Flaw {
    Expired,
    NotYetValid,
    ServerOnly,
    UnknownCriticalExtension,
    NoCertificateSigning,
}

const FLAWS: [Flaw; 5] = [
    Flaw::Expired,
    Flaw::NotYetValid,
    Flaw::ServerOnly,
    Flaw::UnknownCriticalExtension,
    Flaw::NoCertificateSigning,
];

impl Spec {
    /// Usually a CA that one of the earlier certificates has issued, so that long paths are common.
    pub(super) fn draw(draw: &mut Draw<'_>, earlier: &[Spec]) -> Spec {
        let (subject, key) = (SUBJECTS[draw.below(SUBJECTS.len())], draw.below(KEYS));
        let (issuer, signer) = match earlier.iter().rev().cycle().nth(draw.below(5).saturating_sub(2)) {
            _ if draw.below(8) == 7 => (SUBJECTS[draw.below(SUBJECTS.len())], draw.below(KEYS)),
            Some(parent) => (parent.subject, parent.key),
            None => (subject, key),
        };
        let is_ca = *[None, Some(false)].get(15 - draw.below(16)).unwrap_or(&Some(true));
        Spec {
            subject,
            key,
            issuer,
            signer,
            is_ca,
            path_length: draw.below(12).checked_sub(9).filter(|_| is_ca == Some(true)),
            host: HOSTS.get(5 - draw.below(6)).copied(),
            constraint: DOMAINS.get(11 - draw.below(12)).map(|domain| (*domain, draw.flag())),
            flaw: FLAWS.get(39 - draw.below(40)).copied(),
        }
    }

    pub(super) fn fields(&self) -> Fields {
        let mut fields = Fields::new(self.subject, self.key, self.issuer);
        if let Some(is_ca) = self.is_ca {
            let ca: &[u8] = if is_ca { b"\x01\x01\xff" } else { b"" };
            let length = self.path_length.map(|length| der(0x02, &[length as u8])).unwrap_or_default();
            fields = fields.with(issue::BASIC_CONSTRAINTS, &sequence(&[ca, &length]));
        }
        if let Some(host) = self.host {
            fields = fields.with(issue::SAN, &sequence(&[&der(0x82, host.as_bytes())]));
        }
        if let Some((domain, is_permitted)) = self.constraint {
            let subtrees =
                der(if is_permitted { 0xa0 } else { 0xa1 }, &sequence(&[&der(0x82, domain.as_bytes())]));
            fields = fields.with(issue::NAME_CONSTRAINTS, &sequence(&[&subtrees]));
        }
        match self.flaw {
            None => {}
            Some(Flaw::Expired) => fields.validity = issue::validity(20, 21),
            Some(Flaw::NotYetValid) => fields.validity = issue::validity(39, 40),
            Some(Flaw::ServerOnly) => {
                let server_auth = b"\x30\x0a\x06\x08\x2b\x06\x01\x05\x05\x07\x03\x01";
                fields = fields.with(issue::EXTENDED_KEY_USAGE, server_auth);
            }
            Some(Flaw::UnknownCriticalExtension) => fields.extensions.push(extension(99, true, b"\x05\x00")),
            Some(Flaw::NoCertificateSigning) => fields = fields.with(issue::KEY_USAGE, b"\x03\x02\x07\x80"),
        }
        fields
    }

    fn is_usable(&self) -> bool {
        matches!(self.flaw, None | Some(Flaw::NoCertificateSigning))
    }

    /// Whether this certificate can follow `path`, which begins with the leaf.
    fn extends(&self, path: &[&Spec], is_root: bool) -> bool {
        let child = path[path.len() - 1];
        let is_version_1 = self.is_ca.is_none() && self.host.is_none() && self.constraint.is_none();
        let is_allowed = |host: &str| {
            self.constraint.is_none_or(|(domain, is_permitted)| host.ends_with(domain) == is_permitted)
        };
        (self.subject, self.key) == (child.issuer, child.signer)
            && self.flaw.is_none()
            && (self.is_ca == Some(true) || is_root && is_version_1)
            && self.path_length.is_none_or(|max| path.len() - 1 <= max)
            && path.iter().filter_map(|below| below.host).all(is_allowed)
            && !path
                .iter()
                .any(|below| (below.subject, below.key, below.host) == (self.subject, self.key, self.host))
    }
}

/// Whether a client with this leaf is to be accepted.
pub(super) fn accepts(leaf: &Spec, intermediates: &[Spec], roots: &[Spec]) -> bool {
    leaf.is_usable() && (roots.contains(leaf) || reaches_root(&[leaf], intermediates, roots))
}

fn reaches_root(path: &[&Spec], intermediates: &[Spec], roots: &[Spec]) -> bool {
    let mut next = intermediates.iter().filter(|issuer| issuer.extends(path, false));
    roots.iter().any(|root| root.extends(path, true))
        || next.any(|issuer| reaches_root(&[path, &[issuer]].concat(), intermediates, roots))
}
