//! Encodes and decodes member attributes and membership changes.

use super::LeaderRefusal;
use crate::codec::{DecodeError, Decoder, Encode};
use crate::ids::MemberId;
use crate::membership::{ChangeRules, MemberAttributes, MembershipChange};
use crate::release::put_release;
use bytes::BytesMut;

pub(super) fn put_attributes(out: &mut BytesMut, attributes: &MemberAttributes) {
    out.put_u64_field(attributes.id.0);
    out.put_bytes_field(attributes.name.as_bytes());
    put_urls(out, &attributes.client_urls);
    out.put_u64_field(attributes.incarnation.0);
    put_release(out, Some(attributes.release));
}

pub(super) fn put_membership(out: &mut BytesMut, change: &MembershipChange, rules: ChangeRules) {
    out.put_bool_field(rules.is_strict);
    out.put_u32_field(rules.learners_max);
    out.put_u64_field(change.member().0);
    match change {
        MembershipChange::Add { peer_urls, is_learner, .. } => {
            out.put_u8_field(if *is_learner { 2 } else { 1 });
            put_urls(out, peer_urls);
        }
        MembershipChange::Remove(_) => out.put_u8_field(3),
        MembershipChange::Promote(_) => out.put_u8_field(4),
        MembershipChange::Update { peer_urls, .. } => {
            out.put_u8_field(5);
            put_urls(out, peer_urls);
        }
    }
}

pub(super) fn decode_membership(from: &mut Decoder) -> Result<(MembershipChange, ChangeRules), DecodeError> {
    let rules =
        ChangeRules { is_strict: from.bool("strict check")?, learners_max: from.u32("max learners")? };
    let id = MemberId(from.u64("member id")?);
    let change = match from.u8("membership change, kind")? {
        kind @ (1 | 2) => MembershipChange::Add { id, peer_urls: decode_urls(from)?, is_learner: kind == 2 },
        3 => MembershipChange::Remove(id),
        4 => MembershipChange::Promote(id),
        5 => MembershipChange::Update { id, peer_urls: decode_urls(from)? },
        other => {
            return Err(from.error("membership change, kind", format!("expected 1 to 5, found {other}")));
        }
    };
    Ok((change, rules))
}

/// Encodes the leader's reason for rejecting a membership change.
pub(super) fn put_refusal(out: &mut BytesMut, refusal: LeaderRefusal) {
    out.put_u8_field(match refusal {
        LeaderRefusal::Unhealthy => 1,
        LeaderRefusal::LearnerNotReady => 2,
    });
}

pub(super) fn decode_refusal(from: &mut Decoder) -> Result<LeaderRefusal, DecodeError> {
    match from.u8("leader rejection")? {
        1 => Ok(LeaderRefusal::Unhealthy),
        2 => Ok(LeaderRefusal::LearnerNotReady),
        other => Err(from.error("leader rejection", format!("expected 1 or 2, found {other}"))),
    }
}

/// Encodes a list of peer or client URLs, for commands and snapshots.
pub(crate) fn put_urls(out: &mut impl Encode, urls: &[String]) {
    out.put_u32_field(u32::try_from(urls.len()).expect("a member has fewer than 2^32 URLs"));
    for url in urls {
        out.put_bytes_field(url.as_bytes());
    }
}

pub(crate) fn decode_urls(from: &mut Decoder) -> Result<Vec<String>, DecodeError> {
    let count = from.count("urls", 4)?;
    (0..count).map(|_| from.text("url")).collect()
}
