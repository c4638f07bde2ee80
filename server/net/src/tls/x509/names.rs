//! The names in a certificate, and host name matching.

use std::net::IpAddr;
use x509_parser::asn1_rs::{Any, Class, Tag};
use x509_parser::prelude::{GeneralName, X509Certificate};

/// The subject's common name. If there are several, Go uses the last. If that is not a string, there is none: falling
/// back to an earlier one could grant a name that the CA did not check.
pub(crate) fn common_name(certificate: &X509Certificate<'_>) -> Option<String> {
    decode(certificate.subject().iter_common_name().last()?.attr_value())?.ok()
}

/// The bytes are invalid for their string type.
pub(super) struct InvalidString;

/// Decodes an attribute of a distinguished name. Returns `None` if it has none of the string types that Go knows.
pub(super) fn decode(value: &Any<'_>) -> Option<Result<String, InvalidString>> {
    let latin1 = |is_valid: fn(&u8) -> bool| {
        value.data.iter().map(|byte| is_valid(byte).then_some(char::from(*byte))).collect()
    };
    let text = match value.tag() {
        _ if value.class() != Class::Universal => return None,
        Tag::Utf8String => String::from_utf8(value.data.to_vec()).ok(),
        Tag::TeletexString => latin1(|_| true),
        Tag::Ia5String => latin1(u8::is_ascii),
        Tag::NumericString => latin1(|byte| byte.is_ascii_digit() || *byte == b' '),
        Tag::PrintableString => {
            latin1(|byte| byte.is_ascii_alphanumeric() || b" &'()*+,-./:=?".contains(byte))
        }
        Tag::BmpString => {
            let unit = |pair: &[u8]| match u16::from_be_bytes(pair.try_into().ok()?) {
                0xfdd0..=0xfdef | 0xfffe.. => None,
                unit => char::from_u32(unit.into()),
            };
            value.data.strip_suffix(&[0, 0]).unwrap_or(value.data).chunks(2).map(unit).collect()
        }
        _ => return None,
    };
    Some(text.ok_or(InvalidString))
}

/// The SANs. `parse` has rejected malformed ones.
pub(super) fn alternative_names<'a>(certificate: &'a X509Certificate<'_>) -> &'a [GeneralName<'a>] {
    certificate.subject_alternative_name().ok().flatten().map_or(&[], |names| &names.value.general_names)
}

pub(crate) fn dns_names<'a>(certificate: &'a X509Certificate<'_>) -> impl Iterator<Item = &'a str> {
    alternative_names(certificate).iter().filter_map(|name| match name {
        GeneralName::DNSName(name) => Some(*name),
        _ => None,
    })
}

pub(crate) fn ip_addresses(certificate: &X509Certificate<'_>) -> impl Iterator<Item = IpAddr> {
    alternative_names(certificate).iter().filter_map(|name| {
        let GeneralName::IPAddress(bytes) = name else { return None };
        let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
        Some(v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok()?.to_canonical())
    })
}

/// Whether a SAN covers a host name or IP address. The common name is never used.
pub(crate) fn matches_host(certificate: &X509Certificate<'_>, host: &str) -> bool {
    let unbracketed = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
    if let Ok(address) = unbracketed.unwrap_or(host).parse::<IpAddr>() {
        return ip_addresses(certificate).any(|listed| listed == address.to_canonical());
    }
    let relative = host.strip_suffix('.').unwrap_or(host);
    let is_label = |label: &str| {
        label.bytes().next().is_some_and(|first| first != b'-')
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let mut spellings = vec![host.to_owned()];
    if relative.split('.').all(is_label) {
        spellings.push(relative.to_owned());
        spellings.extend(relative.split_once('.').map(|(_, parent)| format!("*.{parent}")));
    }
    !relative.is_empty()
        && dns_names(certificate)
            .any(|name| spellings.iter().any(|spelling| spelling.eq_ignore_ascii_case(name)))
}

/// Whether `name` is empty or consists of non-empty labels of visible ASCII.
pub(super) fn is_domain(name: &str) -> bool {
    name.is_empty() || name.bytes().all(|byte| byte.is_ascii_graphic()) && !name.split('.').any(str::is_empty)
}

/// The host of a URI SAN, empty if it has none. Returns `None` for an invalid URI.
pub(super) fn uri_host(uri: &str) -> Option<String> {
    let is_escape = |rest: &str| rest.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    if !uri.bytes().all(|byte| matches!(byte, b' '..=b'~')) || !uri.split('%').skip(1).all(is_escape) {
        return None;
    }
    let rest = match uri.split_once(':').filter(|(scheme, _)| !scheme.contains(['/', '?', '#'])) {
        Some((scheme, rest)) => {
            let is_scheme = scheme.starts_with(|first: char| first.is_ascii_alphabetic())
                && scheme.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
            is_scheme.then_some(rest)?
        }
        None => uri,
    };
    let authority = rest.strip_prefix("//").and_then(|rest| rest.split(['/', '?', '#']).next());
    let Some(authority) = authority.filter(|authority| !authority.is_empty()) else {
        return Some(String::new());
    };
    let parsed: http::uri::Authority = authority.parse().ok()?;
    let has_valid_port = parsed.port().is_some() || authority.ends_with(parsed.host());
    (has_valid_port && is_domain(parsed.host())).then(|| parsed.host().to_owned())
}
