//! Maps a [`Message`] to and from the frames that every release supports (docs/data-format.md).
//!
//! Earlier releases close the connection on an unknown kind of frame. Newer kinds are therefore encoded as a
//! `CancelForward` with a reserved boot count, which those releases ignore. Its first number is a tag, and
//! numbers that a later release appends are ignored. `Message::Roster` is encoded as a `Forward`, because no
//! commands are ever forwarded to a witness.

use super::PeerBody;
use super::message::{Claim, Message, Probe, Protocol, Report, Standing};
use crate::history::History;
use crate::ids::{LeaseId, MemberId};
use crate::time::Time;

/// The boot count that marks a tagged message. No member reaches it.
const RESERVED_BOOT: u32 = u32::MAX;

const PROBE: u64 = 1;
const REPORT: u64 = 2;
const STANDBY_HOLDING: u64 = 3;
const STANDBY_ENDED: u64 = 4;
const READ_INDEX_IN_TERM: u64 = 5;
const CLAIM: u64 = 6;

impl From<Message> for PeerBody {
    fn from(message: Message) -> PeerBody {
        let numbers = match message {
            Message::Plain(body) => return body,
            Message::Roster(pieces) => return PeerBody::Forward(pieces),
            Message::Probe(probe) => vec![
                PROBE,
                probe.sent_at.as_ms(),
                probe.needed_after,
                probe.wants_links.into(),
                probe.is_quorum_full.into(),
                probe.leader_term,
                probe.all_support_witness.into(),
                probe.is_degraded.into(),
                probe.protocol.0,
                probe.needed_revision.unwrap_or(0).cast_unsigned(),
            ],
            Message::Report(report) => {
                let Report { is_full, is_stalled, is_in_cooldown, has_good_links, is_damaged, .. } = report;
                let supports_witness = report.protocol >= Protocol::WITNESS;
                let flags =
                    [is_full, is_stalled, is_in_cooldown, has_good_links, is_damaged, supports_witness];
                let mut numbers = vec![REPORT, report.probed_at.as_ms()];
                numbers.extend(report.latency_ms);
                numbers.extend(flags.map(u64::from));
                numbers.extend([report.priority, report.protocol.0, report.unreachable.len() as u64]);
                numbers.extend(report.unreachable.iter().map(|member| member.0));
                if let Some(boot) = report.boot {
                    let needed_revision = report.needed_revision.unwrap_or(0).cast_unsigned();
                    numbers.extend([boot.into(), report.has_ample_room.into(), needed_revision]);
                }
                numbers
            }
            Message::StandbyHolding(released) => {
                [STANDBY_HOLDING].into_iter().chain(released.iter().map(|id| id.0.cast_unsigned())).collect()
            }
            Message::StandbyEnded => vec![STANDBY_ENDED],
            Message::ReadIndexInTerm { attempt, term } => vec![READ_INDEX_IN_TERM, attempt, term],
        };
        PeerBody::health(numbers)
    }
}

impl Message {
    /// Returns `None` for a message that this release does not recognize.
    pub(crate) fn decode(body: PeerBody, recipient: MemberId) -> Option<Message> {
        match body {
            PeerBody::CancelForward { boot: RESERVED_BOOT, numbers } => from_numbers(&numbers),
            PeerBody::Forward(pieces) if recipient.is_witness() => Some(Message::Roster(pieces)),
            body => Some(Message::Plain(body)),
        }
    }
}

fn from_numbers(numbers: &[u64]) -> Option<Message> {
    let number = |place: usize| numbers.get(place).copied().unwrap_or(0);
    let flag = |place: usize| number(place) != 0;
    let revision = |place: usize| i64::try_from(number(place)).ok().filter(|revision| *revision > 0);
    let list = |place: usize| numbers.iter().skip(place + 1).take(number(place) as usize).copied();
    // Release c29e6e2c sends no protocol level.
    let protocol =
        |place: usize, supports_witness: bool| Protocol(number(place).max(supports_witness.into()));
    Some(match *numbers {
        [PROBE, sent_at_ms, needed_after, _, ..] => Message::Probe(Probe {
            sent_at: Time::from_ms(sent_at_ms),
            needed_after,
            wants_links: flag(3),
            is_quorum_full: flag(4),
            leader_term: number(5),
            all_support_witness: flag(6),
            is_degraded: flag(7),
            protocol: protocol(8, numbers.len() > 6),
            needed_revision: revision(9),
        }),
        [REPORT, probed_at_ms, wal, checkpoint, load, catch_up, _, _, _, _, ..] => Message::Report(Report {
            probed_at: Time::from_ms(probed_at_ms),
            latency_ms: [wal, checkpoint, load, catch_up],
            is_full: flag(6),
            is_stalled: flag(7),
            is_in_cooldown: flag(8),
            has_good_links: flag(9),
            is_damaged: flag(10),
            priority: number(12),
            protocol: protocol(13, flag(11)),
            unreachable: list(14).map(MemberId).collect(),
            boot: numbers.get(15 + list(14).len()).and_then(|boot| u32::try_from(*boot).ok()),
            has_ample_room: flag(16 + list(14).len()),
            needed_revision: revision(17 + list(14).len()),
        }),
        [STANDBY_HOLDING, ref released @ ..] => {
            Message::StandbyHolding(released.iter().map(|id| LeaseId(id.cast_signed())).collect())
        }
        [STANDBY_ENDED, ..] => Message::StandbyEnded,
        [READ_INDEX_IN_TERM, attempt, term, ..] => Message::ReadIndexInTerm { attempt, term },
        _ => return None,
    })
}

/// The encoding of `Claim`. It is separate from `Message`, because a claim is accepted even from a sender
/// whose other messages are rejected.
impl PeerBody {
    pub(crate) fn claim(claim: &Claim, is_reply: bool) -> PeerBody {
        let head =
            [CLAIM, is_reply.into(), claim.has_quorum.into(), claim.other as u64, claim.last_write_index];
        PeerBody::health(head.into_iter().chain(claim.history.to_numbers()).collect())
    }

    /// Decodes a claim, and whether it is a reply.
    pub(crate) fn as_claim(&self) -> Option<(Claim, bool)> {
        let PeerBody::CancelForward { boot: RESERVED_BOOT, numbers } = self else { return None };
        let [CLAIM, is_reply, has_quorum, other, last_write_index, ref history @ ..] = numbers[..] else {
            return None;
        };
        let standings = [Standing::Member, Standing::OtherDirectory, Standing::Removed, Standing::NeverAdded];
        let other = standings.into_iter().find(|standing| *standing as u64 == other)?;
        Some((
            Claim {
                history: History::from_numbers(history)?,
                has_quorum: has_quorum != 0,
                last_write_index,
                other,
            },
            is_reply != 0,
        ))
    }
}

/// Helpers for the transport, the simulator and the fuzzers, which handle only frames.
#[doc(hidden)]
impl PeerBody {
    /// Builds a tagged message from raw numbers, without validating them.
    pub fn health(numbers: Vec<u64>) -> PeerBody {
        PeerBody::CancelForward { boot: RESERVED_BOOT, numbers }
    }

    pub fn is_health(&self) -> bool {
        matches!(self, PeerBody::CancelForward { boot: RESERVED_BOOT, .. })
    }

    pub fn is_claim(&self) -> bool {
        matches!(self, PeerBody::CancelForward { boot: RESERVED_BOOT, numbers } if numbers.first() == Some(&CLAIM))
    }

    /// Returns the attempt and term, if this is a `ReadIndexInTerm`.
    pub fn as_read_index_in_term(&self) -> Option<(u64, u64)> {
        let PeerBody::CancelForward { boot: RESERVED_BOOT, numbers } = self else { return None };
        let Message::ReadIndexInTerm { attempt, term } = from_numbers(numbers)? else { return None };
        Some((attempt, term))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATA_MEMBER: MemberId = MemberId(1);

    fn carried(numbers: &[u64]) -> PeerBody {
        PeerBody::CancelForward { boot: u32::MAX, numbers: numbers.to_vec() }
    }

    #[test]
    fn messages_of_c29e6e2c_keep_their_encoding() {
        let (at, protocol) = (Time::from_ms(7), Protocol::WITNESS);
        let probe = Probe { sent_at: at, protocol, needed_after: 40, leader_term: 9, ..Probe::default() };
        let report =
            || Report { probed_at: at, protocol, latency_ms: [3, 4, 5, 6], priority: 8, ..Report::default() };
        for (message, numbers) in [
            (
                Message::Probe(Probe { wants_links: true, is_degraded: true, ..probe }),
                &[1, 7, 40, 1, 0, 9, 0, 1][..],
            ),
            (
                Message::Probe(Probe { is_quorum_full: true, is_degraded: true, ..probe }),
                &[1, 7, 40, 0, 1, 9, 0, 1],
            ),
            (Message::Probe(Probe { all_support_witness: true, ..probe }), &[1, 7, 40, 0, 0, 9, 1, 0]),
            (
                Message::Report(Report { is_full: true, has_good_links: true, ..report() }),
                &[2, 7, 3, 4, 5, 6, 1, 0, 0, 1, 0, 1, 8],
            ),
            (
                Message::Report(Report { is_full: true, is_stalled: true, is_damaged: true, ..report() }),
                &[2, 7, 3, 4, 5, 6, 1, 1, 0, 0, 1, 1, 8],
            ),
            (
                Message::Report(Report { is_stalled: true, is_in_cooldown: true, ..report() }),
                &[2, 7, 3, 4, 5, 6, 0, 1, 1, 0, 0, 1, 8],
            ),
            (Message::StandbyHolding(vec![LeaseId(6), LeaseId(-1)]), &[3, 6, u64::MAX]),
            (Message::StandbyEnded, &[4]),
            (Message::ReadIndexInTerm { attempt: 8, term: 9 }, &[5, 8, 9]),
        ] {
            assert_eq!(Message::decode(carried(numbers), DATA_MEMBER), Some(message.clone()));
            let PeerBody::CancelForward { boot: u32::MAX, numbers: sent } = message.into() else {
                panic!("{numbers:?} has another carrier");
            };
            assert_eq!(sent[..numbers.len()], *numbers);
        }
    }

    #[test]
    fn later_fields_are_appended_and_unknown_ones_ignored() {
        let (protocol, unreachable, needed_revision) =
            (Protocol::CURRENT, vec![MemberId(5), MemberId(6)], Some(40));
        for (message, numbers) in [
            (
                Message::Probe(Probe { protocol, needed_revision, ..Probe::default() }),
                &[1, 0, 0, 0, 0, 0, 0, 0, 2, 40][..],
            ),
            (
                Message::Report(Report {
                    protocol,
                    unreachable,
                    boot: Some(7),
                    has_ample_room: true,
                    needed_revision,
                    ..Report::default()
                }),
                &[2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0, 2, 2, 5, 6, 7, 1, 40],
            ),
        ] {
            assert_eq!(PeerBody::from(message.clone()), carried(numbers));
            assert_eq!(Message::decode(carried(&[numbers, &[9]].concat()), DATA_MEMBER), Some(message));
        }
    }

    #[test]
    fn forward_decodes_as_roster_only_on_witness() {
        let (roster, forward) = (Message::Roster(vec!["a".into()]), PeerBody::Forward(vec!["a".into()]));
        assert_eq!(PeerBody::from(roster.clone()), forward);
        assert_eq!(Message::decode(forward.clone(), DATA_MEMBER.to_witness()), Some(roster));
        assert_eq!(Message::decode(forward.clone(), DATA_MEMBER), Some(Message::Plain(forward)));
    }

    #[test]
    fn unknown_and_truncated_messages_are_ignored() {
        for numbers in [&[][..], &[6, 1, 1], &[1, 7, 40], &[2, 7, 3, 4, 5, 6, 1, 0, 0], &[5, 8]] {
            assert_eq!(Message::decode(carried(numbers), DATA_MEMBER), None, "{numbers:?}");
        }
    }
}
