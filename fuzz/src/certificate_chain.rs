//! The certificates of a TLS client. An accepted leaf is pinned, or has valid signatures up to a trusted root. Generated
//! chains get the decision of a model, unless they contain arbitrary bytes.

pub mod issue;
mod model;

use crate::draw::Draw;
use crate::split;
use crate::x509::{self, Purpose, Roots};
use aws_lc_rs::signature::{ED25519, UnparsedPublicKey};
use issue::Fields;
use model::Spec;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::time::Duration;

/// rustls rejects a larger handshake message.
pub const CHAIN_BYTES_MAX: usize = 64 * 1024;
/// In 2030.
const NOW: Duration = Duration::from_secs(1_900_000_000);
/// The extensions below 2.5.29 that detcd or its parser reads.
const ARCS: [u8; 14] = [14, 15, 17, 18, 19, 28, 30, 31, 32, 33, 35, 36, 37, 54];

/// The CA that raw inputs are verified against. It has key 0.
pub fn root() -> Vec<u8> {
    Fields::new("root", 0, "root").ca().sign(0)
}

/// A raw input is a series of DER certificates, leaf first.
pub fn run(input: &[u8]) {
    let (as_it_is, body) = split(input);
    let body = &body[..body.len().min(CHAIN_BYTES_MAX)];
    if as_it_is {
        let presented: Vec<_> = values(body).into_iter().map(|(whole, _)| whole.to_vec()).collect();
        _ = verify(&presented, &[root()]);
    } else {
        generated(Draw::new(body));
    }
}

fn generated(mut draw: Draw<'_>) {
    let (root_count, mut specs) = (1 + draw.below(2), Vec::new());
    for _ in 0..root_count + draw.below(7) {
        specs.push(Spec::draw(&mut draw, &specs));
    }
    let (roots, intermediates) = specs.split_at(root_count);
    let leaf = &specs[specs.len() - 1];
    let mut fields: Vec<Fields> = specs.iter().map(Spec::fields).collect();
    let rotation = draw.below(specs.len());
    let is_modelled = draw.below(3) < 2;
    if !is_modelled {
        overwrite(&mut fields, draw);
    }
    let mut trusted: Vec<_> =
        fields.iter().zip(&specs).map(|(fields, spec)| fields.sign(spec.signer)).collect();
    let mut presented = vec![trusted[specs.len() - 1].clone()];
    presented.extend(trusted.split_off(root_count));
    if let Some(rotation) = rotation.checked_rem(intermediates.len()) {
        presented[1..].rotate_left(rotation);
    }
    let result = verify(&presented, &trusted);
    let is_over_limit = result.as_ref().is_err_and(|error| error.contains("signature checks"));
    if is_modelled && !is_over_limit {
        assert_eq!(result.is_ok(), model::accepts(leaf, intermediates, roots), "{result:?} for {specs:#?}");
    }
}

/// Puts the rest of the input into one certificate before it is signed, so that it reaches the policy.
fn overwrite(all: &mut [Fields], mut draw: Draw<'_>) {
    let fields = &mut all[draw.below(all.len())];
    let (choice, is_critical) = (draw.below(ARCS.len() + 3), draw.flag());
    let bytes = draw.rest();
    match choice {
        0 => fields.subject = issue::der(0x30, bytes),
        1 => fields.validity = issue::der(0x30, bytes),
        2 => fields.extensions.push(issue::der(0x30, bytes)),
        _ => fields.extensions.push(issue::extension(ARCS[choice - 3], is_critical, bytes)),
    }
}

/// Does what a listener does with a client's certificates, and checks an acceptance independently.
fn verify(presented: &[Vec<u8>], trusted: &[Vec<u8>]) -> Result<(), String> {
    let parsed = presented.iter().map(|der| x509::parse(der)).collect::<Result<Vec<_>, _>>()?;
    let (leaf, intermediates) = parsed.split_first().ok_or("no certificate")?;
    _ = x509::common_name(leaf);
    _ = (x509::matches_host(leaf, "x.test"), x509::matches_host(leaf, "10.0.0.1"));
    x509::check_key(leaf.public_key())?;
    let roots: Vec<_> = trusted.iter().cloned().map(CertificateDer::from).collect();
    let verified =
        Roots::new(&roots).verify(leaf, intermediates, Purpose::Client, UnixTime::since_unix_epoch(NOW));
    verified.map_err(|error| error.to_string())?;
    assert!(
        trusted.contains(&presented[0]) || is_signed_by_a_root(presented, trusted),
        "accepted: {presented:02x?}"
    );
    Ok(())
}

/// Follows names and signatures down from the roots, without the code or the parser under test.
fn is_signed_by_a_root(presented: &[Vec<u8>], trusted: &[Vec<u8>]) -> bool {
    let mut issuers: Vec<Parts<'_>> = trusted.iter().filter_map(|der| Parts::of(der)).collect();
    let mut remaining: Vec<&Vec<u8>> = presented.iter().collect();
    while let Some(issuer) = issuers.pop() {
        remaining.retain(|der| {
            let issued = Parts::of(der).filter(|parts| {
                let key = UnparsedPublicKey::new(&ED25519, issuer.key);
                parts.issuer == issuer.subject && key.verify(parts.signed, parts.signature).is_ok()
            });
            issued.map(|parts| issuers.push(parts)).is_none()
        });
    }
    !remaining.contains(&&presented[0])
}

struct Parts<'a> {
    signed: &'a [u8],
    issuer: &'a [u8],
    subject: &'a [u8],
    key: &'a [u8],
    signature: &'a [u8],
}

impl Parts<'_> {
    fn of(der: &[u8]) -> Option<Parts<'_>> {
        let [(signed, fields), _, (_, signature)] = values(values(der).first()?.1)[..] else { return None };
        let has_version = fields.first() == Some(&0xa0);
        let [_, _, (issuer, _), _, (subject, _), (_, key), ..] = values(fields)[usize::from(has_version)..]
        else {
            return None;
        };
        Some(Parts {
            signed,
            issuer,
            subject,
            key: values(key).get(1)?.1.get(1..)?,
            signature: signature.get(1..)?,
        })
    }
}

/// Each value and its content. A value with an invalid length extends to the end.
fn values(mut bytes: &[u8]) -> Vec<(&[u8], &[u8])> {
    let mut values = Vec::new();
    while !bytes.is_empty() {
        let (header, length) = match *bytes {
            [_, length @ 0..=0x7f, ..] => (2, usize::from(length)),
            [_, 0x81, length, ..] => (3, usize::from(length)),
            [_, 0x82, high, low, ..] => (4, usize::from(u16::from_be_bytes([high, low]))),
            _ => (0, bytes.len()),
        };
        let (whole, rest) = bytes.split_at(bytes.len().min(header + length));
        values.push((whole, &whole[header..]));
        bytes = rest;
    }
    values
}
