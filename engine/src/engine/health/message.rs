//! The messages of the health protocol. They are encoded as lists of numbers (`PeerBody::health`), and numbers that a
//! later release appends are ignored.

use crate::peer_message::PeerBody;
use crate::time::Time;

const PROBE: u64 = 1;
const REPORT: u64 = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Message {
    Probe(Probe),
    Report(Report),
}

/// Requests a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Probe {
    /// On the sender's clock.
    pub(super) sent_at: Time,
    /// From a leader: some member still needs the entries after this index.
    pub(super) needed_after: u64,
    /// From a leader: its links are suspect, so the other voters should measure theirs.
    pub(super) wants_links: bool,
    /// From a leader: the voters with free disk space are no quorum.
    pub(super) is_quorum_full: bool,
    /// From a leader: its term, which shows that it accepts read index requests with a term. Otherwise 0.
    pub(super) leader_term: u64,
    /// `None` from earlier releases.
    pub(super) witness: Option<WitnessStatus>,
}

/// From a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct WitnessStatus {
    /// By every member.
    pub(super) is_supported: bool,
    pub(super) is_degraded: bool,
}

/// How well a member could lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Report {
    /// The probe's `sent_at`.
    pub(super) probed_at: Time,
    /// Pessimistic latencies, indexed by `DiskWork`.
    pub(super) latency_ms: [u64; 4],
    pub(super) is_full: bool,
    /// A disk operation is overdue.
    pub(super) is_stalled: bool,
    /// It handed leadership over recently.
    pub(super) is_resting: bool,
    /// It has measured good links to a quorum.
    pub(super) has_good_links: bool,
    /// Some of its values cannot be read.
    pub(super) is_damaged: bool,
    pub(super) supports_witness: bool,
    /// `--leader-priority`.
    pub(super) priority: u64,
}

impl Message {
    pub(super) fn encode(self) -> PeerBody {
        PeerBody::health(match self {
            Message::Probe(Probe {
                sent_at,
                needed_after,
                wants_links,
                is_quorum_full,
                leader_term,
                witness,
            }) => {
                let mut numbers = vec![
                    PROBE,
                    sent_at.as_ms(),
                    needed_after,
                    wants_links.into(),
                    is_quorum_full.into(),
                    leader_term,
                ];
                numbers.extend(
                    witness
                        .iter()
                        .flat_map(|witness| [witness.is_supported, witness.is_degraded].map(u64::from)),
                );
                numbers
            }
            Message::Report(report) => {
                let Report {
                    probed_at,
                    latency_ms,
                    is_full,
                    is_stalled,
                    is_resting,
                    has_good_links,
                    is_damaged,
                    supports_witness,
                    priority,
                } = report;
                let flags = [is_full, is_stalled, is_resting, has_good_links, is_damaged, supports_witness]
                    .map(u64::from);
                [&[REPORT, probed_at.as_ms()][..], &latency_ms, &flags, &[priority]].concat()
            }
        })
    }

    /// `None` for a message that this release does not know.
    pub(super) fn decode(numbers: &[u64]) -> Option<Message> {
        let is_set = |flag: Option<&u64>| flag.is_some_and(|flag| *flag != 0);
        match *numbers {
            [PROBE, sent_at, needed_after, wants_links, ref later @ ..] => Some(Message::Probe(Probe {
                sent_at: Time::from_ms(sent_at),
                needed_after,
                wants_links: wants_links != 0,
                is_quorum_full: is_set(later.first()),
                leader_term: later.get(1).copied().unwrap_or(0),
                witness: later.get(2).map(|supported| WitnessStatus {
                    is_supported: *supported != 0,
                    is_degraded: is_set(later.get(3)),
                }),
            })),
            [
                REPORT,
                probed_at,
                wal,
                checkpoint,
                load,
                catch_up,
                full,
                stalled,
                resting,
                links,
                ref later @ ..,
            ] => Some(Message::Report(Report {
                probed_at: Time::from_ms(probed_at),
                latency_ms: [wal, checkpoint, load, catch_up],
                is_full: full != 0,
                is_stalled: stalled != 0,
                is_resting: resting != 0,
                has_good_links: links != 0,
                is_damaged: is_set(later.first()),
                supports_witness: is_set(later.get(1)),
                priority: later.get(2).copied().unwrap_or(0),
            })),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable_and_extensible() {
        let at = Time::from_ms(7);
        let probe = Probe {
            sent_at: at,
            needed_after: 40,
            wants_links: true,
            is_quorum_full: false,
            leader_term: 0,
            witness: None,
        };
        let witness = Some(WitnessStatus { is_supported: true, is_degraded: false });
        let report = Report {
            probed_at: at,
            latency_ms: [3, 4, 5, 6],
            is_full: true,
            is_stalled: false,
            is_resting: false,
            has_good_links: true,
            is_damaged: false,
            supports_witness: false,
            priority: 0,
        };
        for (message, oldest, numbers, required) in [
            (
                Message::Probe(Probe { witness, ..probe }),
                Message::Probe(probe),
                vec![1, 7, 40, 1, 0, 0, 1, 0],
                4,
            ),
            (
                Message::Report(Report { supports_witness: true, priority: 8, ..report }),
                Message::Report(report),
                vec![2, 7, 3, 4, 5, 6, 1, 0, 0, 1, 0, 1, 8],
                10,
            ),
        ] {
            assert_eq!(
                message.encode(),
                PeerBody::CancelForward { boot: u32::MAX, numbers: numbers.clone() }
            );
            assert_eq!(Message::decode(&numbers), Some(message));
            assert_eq!(Message::decode(&[&numbers[..], &[9]].concat()), Some(message));
            assert_eq!(Message::decode(&numbers[..required]), Some(oldest), "the others are optional");
            assert_eq!(Message::decode(&numbers[..required - 1]), None);
        }
    }
}
