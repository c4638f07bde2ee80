//! DER checks that `x509-parser` omits. It accepts several BER encodings that Go rejects.

use x509_parser::asn1_rs::{Any, Class, FromBer, Tag};

/// Certificates nest about ten levels deep. The limit bounds recursion on untrusted input.
const DEPTH_MAX: usize = 32;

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

/// Whether all headers, booleans and integers have their DER encoding.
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
