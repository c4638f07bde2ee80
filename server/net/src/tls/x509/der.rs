//! DER checks that `x509-parser` omits. It accepts several BER encodings that Go rejects, ignores some tags, and ends a
//! list at the first item that it cannot read. A CA and detcd could otherwise see different names in one certificate.

use x509_parser::asn1_rs::{Any, Class, FromBer, Tag};

/// Certificates nest about ten levels deep. The limit bounds recursion on untrusted input.
const DEPTH_MAX: usize = 32;

// Identifier octets: the class, the constructed bit and the tag number.
const BOOLEAN: u8 = 0x01;
const OCTET_STRING: u8 = 0x04;
pub(super) const OID: u8 = 0x06;
pub(super) const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const EXTENSIONS: u8 = 0xa3;

/// The first byte of a value that `elements` returned.
pub(super) fn identifier(value: &Any<'_>) -> u8 {
    (value.class() as u8) << 6 | u8::from(value.header.is_constructed()) << 5 | value.tag().0 as u8
}

/// The values inside `value`, or `None` if it has another identifier.
pub(super) fn children<'a>(value: &Any<'a>, expected: u8) -> Option<Vec<Any<'a>>> {
    (identifier(value) == expected).then(|| elements(value.data))?
}

/// The items of the SEQUENCE that `bytes` begin with.
pub(super) fn sequence(bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    children(elements(bytes)?.first()?, SEQUENCE)
}

/// Splits concatenated values. Returns `None` if one is truncated or its header is not minimal.
pub(super) fn elements(mut bytes: &[u8]) -> Option<Vec<Any<'_>>> {
    let mut elements = Vec::new();
    while !bytes.is_empty() {
        let is_indefinite = bytes.get(1) == Some(&0x80);
        if is_indefinite {
            return None;
        }
        let (rest, element) = Any::from_ber(bytes).ok()?;
        let header_bytes = match element.data.len() {
            0..128 => 2,
            length => 3 + length.ilog(256) as usize,
        };
        if header_bytes + element.data.len() + rest.len() != bytes.len() {
            return None;
        }
        elements.push(element);
        bytes = rest;
    }
    Some(elements)
}

/// Whether all headers, booleans, integers and OIDs have their DER encoding.
pub(super) fn is_canonical(bytes: &[u8]) -> bool {
    is_canonical_at(bytes, 0)
}

fn is_canonical_at(bytes: &[u8], depth: usize) -> bool {
    let is_valid = |element: &Any<'_>| match (element.class(), element.tag(), element.header.is_constructed())
    {
        (Class::Universal, Tag::Sequence | Tag::Set, true) | (Class::ContextSpecific, _, true) => {
            depth < DEPTH_MAX && is_canonical_at(element.data, depth + 1)
        }
        (Class::Universal, Tag::Sequence | Tag::Set, false) => false,
        (Class::Universal, Tag::Boolean, false) => matches!(element.data, [0x00 | 0xff]),
        (Class::Universal, Tag::Integer, false) => {
            !matches!(element.data, [] | [0x00, 0x00..=0x7f, ..] | [0xff, 0x80..=0xff, ..])
        }
        (Class::Universal, Tag::Oid, false) => {
            let mut arcs = element.data.split_inclusive(|byte| *byte < 0x80);
            matches!(element.data, [.., 0x00..=0x7f]) && arcs.all(|arc| arc[0] != 0x80)
        }
        (Class::Universal | Class::ContextSpecific, _, false) => true,
        _ => false,
    };
    elements(bytes).is_some_and(|elements| elements.iter().all(is_valid))
}

/// Checks the fields that the signature does not cover: the algorithm repeats the signed one, and the value is whole bytes.
pub(super) fn has_valid_envelope(certificate: &[u8]) -> Option<bool> {
    let [outer] = elements(certificate)?.try_into().ok()?;
    let [signed, algorithm, signature] = elements(outer.data)?.try_into().ok()?;
    let signed_algorithm = elements(signed.data)?.into_iter().find(|field| field.tag() == Tag::Sequence)?;
    let are_universal =
        [&outer, &signed, &algorithm, &signature].iter().all(|field| field.class() == Class::Universal);
    Some(are_universal && algorithm.data == signed_algorithm.data && signature.data.starts_with(&[0]))
}

/// Whether a distinguished name consists of non-empty sets of attributes, so that the parser has read all of it.
pub(super) fn is_complete_name(name: &[u8]) -> bool {
    let is_attribute = |attribute: &Any<'_>| matches!(children(attribute, SEQUENCE).as_deref(), Some([kind, _]) if identifier(kind) == OID);
    let is_component =
        |set: &Any<'_>| children(set, SET).is_some_and(|set| !set.is_empty() && set.iter().all(is_attribute));
    sequence(name).is_some_and(|components| components.iter().all(is_component))
}

/// Whether the extensions of a `TBSCertificate` have the tags of RFC 5280, section 4.1.
pub(super) fn has_valid_extension_tags(signed: &[u8]) -> Option<bool> {
    let extensions = sequence(signed)?.pop().filter(|last| identifier(last) == EXTENSIONS)?;
    Some(sequence(extensions.data)?.iter().all(|extension| {
        let fields: Vec<u8> = children(extension, SEQUENCE).iter().flatten().map(identifier).collect();
        matches!(fields[..], [OID, OCTET_STRING] | [OID, BOOLEAN, OCTET_STRING])
    }))
}

/// Whether this is an email address, DNS name, URI or IP address with the constructed bit, which Go treats as an unknown
/// type of name.
pub(super) fn is_constructed_name(name: &Any<'_>) -> bool {
    matches!(identifier(name), 0xa1 | 0xa2 | 0xa6 | 0xa7)
}
