//! When a leader hands leadership over because another member would serve the cluster better.
//!
//! Every rule is a comparison, so a fault that all members share causes no election. A member that has handed over *rests*:
//! it campaigns late, and is chosen as a successor only in an emergency. The rest doubles when it has to hand over again,
//! which bounds the elections if the cause is load that follows the leader.

use super::Engine;
use super::message::Report;
use crate::ids::MemberId;
use crate::interface::{DiskWork, Handover, HandoverCause};
use crate::time::Time;

/// A successor's disk must be this many times as fast. Group commit alone can double a write's latency.
const ADVANTAGE: u64 = 4;
/// A value file, an index run, its parity, a manifest and their two directories.
const CHECKPOINT_SYNCS: u64 = 6;
/// In election timeouts: how long a slow WAL and bad links must last.
const SLOW_WAL_TIMEOUTS: u64 = 1;
const BAD_LINKS_TIMEOUTS: u64 = 2;
/// In election timeouts: a stall of this length is an emergency, a report of this age is obsolete, and a handover that
/// failed is retried.
const PATIENCE_TIMEOUTS: u64 = 2;
/// In election timeouts: the first rest and the longest.
const REST_TIMEOUTS: (u64, u64) = (30, 3600);

#[derive(Debug, Default)]
pub(super) struct Handovers {
    slow_wal_since: Option<Time>,
    bad_links_since: Option<Time>,
    /// The successor that was last chosen in this term, and when.
    attempt: Option<(MemberId, Time)>,
    /// Whether bad links caused that attempt.
    is_for_links: bool,
    rest_ms: u64,
    rests_until: Time,
    pub(super) unlogged: Option<Handover>,
}

impl Handovers {
    pub(super) fn leader_changed(&mut self) {
        (self.slow_wal_since, self.bad_links_since, self.attempt) = (None, None, None);
    }

    pub(super) fn is_resting(&self, now: Time) -> bool {
        now < self.rests_until
    }
}

/// How long the work would take on a member. Its last checkpoint or read may predate a slowdown that its WAL already shows.
fn expected_ms(report: &Report, work: DiskWork) -> u64 {
    let syncs = if work == DiskWork::Checkpoint { CHECKPOINT_SYNCS } else { 1 };
    report.latency_ms[work as usize].max(report.latency_ms[DiskWork::Wal as usize].saturating_mul(syncs))
}

impl Engine {
    pub(in crate::engine) fn take_handover(&mut self) -> Option<Handover> {
        self.health.handovers.unlogged.take()
    }

    /// The successor of a leader that has to go in any case, for example because it stops.
    pub(in crate::engine) fn successor(&self) -> Option<MemberId> {
        self.raft.best_transferee_by(|member| Some((self.fitness(member), self.priority_of(member))))
    }

    /// Does not wait for the next reports, because writes would use up the rest of the WAL.
    pub(in crate::engine) fn hand_over_for_full_wal(&mut self, to: MemberId) {
        if self.raft.is_leader() {
            self.health.handovers.unlogged = Some(Handover { to, cause: HandoverCause::DiskFull });
            self.raft.transfer_leader(to);
        }
    }

    /// Greater is better.
    pub(super) fn fitness(&self, member: MemberId) -> [bool; 4] {
        let report = self.health.reports.get(&member);
        report.map_or([true; 4], |report| {
            [!report.is_stalled, !report.is_damaged, !report.is_full, !report.is_resting]
        })
    }

    /// The leader's part of a health check.
    pub(super) fn check_leadership(&mut self) {
        let (now, is_wal_slow) = (self.now, self.is_wal_slow());
        let has_bad_links = !self.has_quorum_of_links(|link| !link.is_bad());
        let handovers = &mut self.health.handovers;
        handovers.slow_wal_since = is_wal_slow.then(|| handovers.slow_wal_since.unwrap_or(now));
        handovers.bad_links_since = has_bad_links.then(|| handovers.bad_links_since.unwrap_or(now));
        // Writes wait during a transfer, and the links that caused it may lose its message.
        if let Some((to, _)) = handovers.attempt {
            // Repeating entries limits throughput, which only lossy links justify.
            self.raft.repeat_transfer(to, has_bad_links && handovers.is_for_links);
        }
        self.consider_handover();
    }

    pub(super) fn consider_handover(&mut self) {
        let has_tried =
            self.health.handovers.attempt.is_some_and(|(_, at)| !self.has_lasted(at, PATIENCE_TIMEOUTS));
        if has_tried || self.raft.lead_transferee().is_some() {
            return;
        }
        let mut causes = HandoverCause::ALL.into_iter();
        if let Some(handover) =
            causes.find_map(|cause| Some(Handover { to: self.successor_for(cause)?, cause }))
        {
            self.hand_over(handover);
        }
    }

    fn successor_for(&self, cause: HandoverCause) -> Option<MemberId> {
        let better: Vec<MemberId> =
            self.other_voters().filter(|voter| self.is_better(*voter, cause)).collect();
        let needed = match cause {
            // Otherwise the successor's election and commits would wait for this disk too.
            HandoverCause::Stalled(DiskWork::Wal) | HandoverCause::SlowWal => self.quorum(),
            _ => 1,
        };
        if better.len() < needed {
            return None;
        }
        let is_emergency = match cause {
            HandoverCause::Stalled(work) => {
                self.disk_wait_ms(work) >= self.timeouts_ms(PATIENCE_TIMEOUTS)
                    && (work != DiskWork::Checkpoint || self.are_buffers_full())
            }
            HandoverCause::DiskFull | HandoverCause::Damaged => true,
            HandoverCause::SlowWal | HandoverCause::BadLinks | HandoverCause::Priority => false,
        };
        self.raft.best_transferee_by(|member| {
            let fitness = self.fitness(member);
            let is_able = better.contains(&member) && !self.raft.is_far_behind(member);
            (is_able && (is_emergency || fitness == [true; 4])).then_some((fitness, self.priority_of(member)))
        })
    }

    /// Whether this leader has the problem and the member does not.
    fn is_better(&self, member: MemberId, cause: HandoverCause) -> bool {
        let is_ahead = self.raft.has_of_log(member).is_some_and(|(theirs, own)| theirs > own);
        let Some(report) = self.health.reports.get(&member) else {
            // Older releases send no reports.
            return cause == HandoverCause::Stalled(DiskWork::Wal)
                && is_ahead
                && self.disk_wait_ms(DiskWork::Wal) >= self.timeouts_ms(1);
        };
        let probed_at = report.probed_at;
        let handovers = &self.health.handovers;
        let own = |work: DiskWork| &self.health.latency[work as usize];
        let beats = |work, own_ms| expected_ms(report, work).saturating_mul(ADVANTAGE) <= own_ms;
        let has_lasted =
            |since: Option<Time>, timeouts| since.is_some_and(|at| self.has_lasted(at, timeouts));
        !self.has_lasted(probed_at, PATIENCE_TIMEOUTS)
            && match cause {
                // As of the probe, because the report may predate a stall that all members share.
                HandoverCause::Stalled(work) => {
                    let own_ms = own(work).pending_ms(probed_at);
                    probe!(
                        "stale_latency_ignored",
                        own_ms >= self.overdue_ms(work)
                            && report.latency_ms[work as usize] <= own_ms / ADVANTAGE
                            && !beats(work, own_ms)
                    );
                    own_ms >= self.overdue_ms(work)
                        && beats(work, own_ms)
                        // A write that starts a segment takes five syncs on any disk.
                        && (work != DiskWork::Wal || is_ahead && beats(work, own_ms / 2))
                }
                HandoverCause::DiskFull => self.is_disk_full() && !report.is_full && !report.is_stalled,
                // The successor has no other fault, or it would hand leadership back.
                HandoverCause::Damaged => {
                    self.health.is_damaged && !(report.is_damaged || report.is_full || report.is_stalled)
                }
                HandoverCause::SlowWal => {
                    has_lasted(handovers.slow_wal_since, SLOW_WAL_TIMEOUTS)
                        && self.is_wal_slow()
                        && beats(DiskWork::Wal, own(DiskWork::Wal).best_ms())
                }
                HandoverCause::BadLinks => {
                    has_lasted(handovers.bad_links_since, BAD_LINKS_TIMEOUTS)
                        && report.has_good_links
                        && self.health.links.get(&member).is_some_and(|link| link.was_just_late())
                }
                // This leader has no problem, so `priority` decides.
                HandoverCause::Priority => false,
            }
    }

    pub(super) fn has_lasted(&self, since: Time, timeouts: u64) -> bool {
        self.now.ms_since(since) >= self.timeouts_ms(timeouts)
    }

    fn hand_over(&mut self, handover: Handover) {
        probe!("handover_for_stalled_wal", handover.cause == HandoverCause::Stalled(DiskWork::Wal));
        probe!(
            "handover_for_stalled_checkpoint",
            handover.cause == HandoverCause::Stalled(DiskWork::Checkpoint)
        );
        probe!("handover_for_stalled_load", handover.cause == HandoverCause::Stalled(DiskWork::Load));
        probe!("handover_for_damage", handover.cause == HandoverCause::Damaged);
        probe!("handover_for_slow_wal", handover.cause == HandoverCause::SlowWal);
        probe!("handover_for_bad_links", handover.cause == HandoverCause::BadLinks);
        let (first_ms, longest_ms) = (self.timeouts_ms(REST_TIMEOUTS.0), self.timeouts_ms(REST_TIMEOUTS.1));
        let handovers = &mut self.health.handovers;
        if handovers.attempt.is_none() {
            let is_relapse = self.now < handovers.rests_until.plus_ms(4 * handovers.rest_ms);
            handovers.rest_ms = if is_relapse { (2 * handovers.rest_ms).min(longest_ms) } else { first_ms };
        }
        handovers.rests_until = self.now.plus_ms(handovers.rest_ms);
        handovers.attempt = Some((handover.to, self.now));
        handovers.is_for_links = handover.cause == HandoverCause::BadLinks;
        handovers.unlogged = Some(handover);
        self.raft.set_reluctant(true);
        self.raft.transfer_leader(handover.to);
    }
}
