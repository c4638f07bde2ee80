//! Decides when a leader hands over leadership, and to which member.
//!
//! | Cause | Requirement for the new leader | Urgent | Effect on the leader |
//! | --- | --- | --- | --- |
//! | no incoming messages | belongs to a quorum that was alive | yes | Raft deposes it |
//! | a stalled WAL | much faster, and its quorum has the write | if it lasts | cooldown |
//! | other stalled work | much faster | if it persists and blocks other work | cooldown |
//! | corruption, a full disk | no equal or worse fault | yes | cooldown |
//! | a slow WAL | belongs to a much faster quorum | no | cooldown |
//! | bad links | good links to a quorum | no | cooldown |
//! | priority | higher priority, equal health for a waiting period | no | the period doubles |
//! | the leader stops or is removed | any voter with data | yes | the leader exits |
//!
//! These quorums exclude the old leader.
//!
//! Faults are always judged relative to other members, so a fault that all of them share causes no election.
//! Unless the cause is urgent, the new leader must have no fault at all, and reach every member that the old
//! one reaches. The cooldown after a handover counts as a fault, and also delays the member's campaigns. It
//! doubles when the member has to hand over again, which bounds the number of elections if the cause is load
//! that follows the leader.

use super::condition::{Condition, DiskWork};
use super::peers::{Peer, Peers};
use super::role::Role;
use super::timing::{FASTER_DISK_FACTOR, SLOW_WAL_MS, Timing};
use crate::ids::MemberId;
use crate::peer_message::Report;
use crate::raft::Follower;
use crate::time::Time;

/// The fsyncs in a checkpoint: a value file, an index run, its parity, a manifest and their two directories.
const CHECKPOINT_SYNCS: u64 = 6;
/// A handover within this many cooldown periods after the last cooldown doubles the period.
const RELAPSE_COOLDOWNS: u64 = 4;
/// How many times the waiting period for a preferred member can double. The backoff bounds the elections that
/// a crash-looping member causes.
const DOUBLINGS_MAX: u32 = 8;
/// After this many waiting periods without a handover, the period resets to its minimum.
const RESET_AFTER_WAITS: u64 = 8;

/// Why a leader hands over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandoverCause {
    /// No message has arrived for an election timeout. If the leader can still send, its heartbeats prevent
    /// an election.
    HearsNobody,
    /// An operation is overdue.
    Stalled(DiskWork),
    /// There is no disk space for the WAL or a checkpoint.
    DiskFull,
    /// Some values cannot be read.
    Damaged,
    /// Syncs take much longer than on another member.
    SlowWal,
    /// The links to a quorum are slow or lossy.
    BadLinks,
    /// A healthy member has a higher `--leader-priority`.
    Priority,
}

impl HandoverCause {
    /// All causes, in order of urgency.
    pub const ALL: [HandoverCause; 10] = [
        HandoverCause::HearsNobody,
        HandoverCause::Stalled(DiskWork::Wal),
        HandoverCause::Damaged,
        HandoverCause::Stalled(DiskWork::Checkpoint),
        HandoverCause::Stalled(DiskWork::Load),
        HandoverCause::Stalled(DiskWork::CatchUp),
        HandoverCause::DiskFull,
        HandoverCause::SlowWal,
        HandoverCause::BadLinks,
        HandoverCause::Priority,
    ];

    /// The name used in logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            HandoverCause::Stalled(DiskWork::Wal) => "wal_stalled",
            HandoverCause::Stalled(DiskWork::Checkpoint) => "snapshot_stalled",
            HandoverCause::Stalled(DiskWork::Load) => "value_read_stalled",
            HandoverCause::Stalled(DiskWork::CatchUp) => "catch_up_stalled",
            HandoverCause::DiskFull => "disk_full",
            HandoverCause::Damaged => "damaged",
            HandoverCause::SlowWal => "wal_slow",
            HandoverCause::HearsNobody => "network_silent",
            HandoverCause::BadLinks => "network_slow",
            HandoverCause::Priority => "priority",
        }
    }
}

/// A handover that has begun, reported for logging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The member that takes over leadership.
    pub to: MemberId,
    /// The reason.
    pub cause: HandoverCause,
}

/// The inputs of a leader's handover decision.
pub(super) struct Evidence<'a> {
    pub(super) now: Time,
    pub(super) timing: &'a Timing,
    pub(super) condition: &'a Condition,
    pub(super) peers: &'a Peers,
    pub(super) followers: Vec<Follower>,
}

impl Evidence<'_> {
    /// The best member to take over from a leader that must step down in any case.
    pub(super) fn best_successor(&self) -> Option<MemberId> {
        self.best_of(self.voters())
    }

    fn best_of<'a>(&self, voters: impl Iterator<Item = (&'a Follower, &'a Peer)>) -> Option<MemberId> {
        Follower::best(voters.map(|(follower, peer)| (follower, (self.fitness(peer), peer.priority()))))
    }

    fn voters(&self) -> impl Iterator<Item = (&Follower, &Peer)> {
        self.followers.iter().filter_map(|follower| Some((follower, self.peers.get(follower.id)?)))
    }

    /// Ranks a peer by its faults. There is one flag per fault, worst first, and true means that the fault is
    /// absent.
    fn fitness(&self, peer: &Peer) -> [bool; 5] {
        peer.report.as_ref().map_or([true; 5], |report| {
            let cuts_off = report.unreachable.iter().any(|member| self.peers.is_reachable(self.now, *member));
            [!report.is_stalled, !report.is_damaged, !report.is_full, !cuts_off, !report.is_in_cooldown]
        })
    }

    fn is_fit(&self, peer: &Peer) -> bool {
        !self.fitness(peer).contains(&false)
    }

    /// Whether a member could lead as well as this leader, and so would not hand leadership back.
    pub(super) fn is_as_healthy(&self, member: MemberId) -> bool {
        let own_wal_ms = self.condition.latency(DiskWork::Wal).worst_ms(self.now);
        let is_as_fast = |report: &Report| {
            self.now.ms_since(report.probed_at) < self.timing.window_ms
                && report.latency_ms[DiskWork::Wal as usize] < SLOW_WAL_MS.max(2 * own_wal_ms)
                && (report.has_good_links || !self.peers.has_quorum(|peer| peer.link.is_good()))
        };
        self.voters().find(|(follower, _)| follower.id == member).is_some_and(|(follower, peer)| {
            !follower.is_far_behind && self.is_fit(peer) && peer.report.as_ref().is_some_and(is_as_fast)
        })
    }

    fn is_urgent(&self, cause: HandoverCause) -> bool {
        match cause {
            HandoverCause::Stalled(work) => {
                self.condition.latency(work).pending_ms(self.now) >= self.timing.patience_ms
                    && (work != DiskWork::Checkpoint || self.condition.are_buffers_full)
            }
            HandoverCause::HearsNobody | HandoverCause::DiskFull | HandoverCause::Damaged => true,
            HandoverCause::SlowWal | HandoverCause::BadLinks | HandoverCause::Priority => false,
        }
    }

    /// Asserts that the successor has a recent log, because writes are blocked until it has caught up. Unless
    /// the handover is urgent, it must also have no fault, which would make it hand leadership back.
    fn check_handover(&self, handover: Handover) {
        let (follower, peer) = self
            .voters()
            .find(|(follower, _)| follower.id == handover.to)
            .expect("the successor was chosen among the voters");
        let has_log = !follower.id.is_witness() && follower.matched > 0 && !follower.is_far_behind;
        assert!(has_log, "{handover:?} to a member that lacks the log: {follower:?}");
        assert!(
            self.is_urgent(handover.cause) || self.is_fit(peer),
            "{handover:?} to a member with a fault: {peer:?}"
        );
    }
}

/// Estimates how long the work would take on a member. Its last checkpoint or read may predate a slowdown
/// that its WAL latency already shows.
fn expected_ms(report: &Report, work: DiskWork) -> u64 {
    let syncs = if work == DiskWork::Checkpoint { CHECKPOINT_SYNCS } else { 1 };
    report.latency_ms[work as usize].max(report.latency_ms[DiskWork::Wal as usize].saturating_mul(syncs))
}

#[derive(Debug, Default)]
pub(super) struct Succession {
    /// `--leader-priority`.
    pub(super) priority: u64,
    slow_wal_since: Option<Time>,
    bad_links_since: Option<Time>,
    /// The last handover for a fault in this term, and when it began.
    attempt: Option<(Handover, Time)>,
    cooldown_ms: u64,
    cooldown_until: Time,
    priority_doublings: u32,
    priority_moved_at: Time,
}

impl Succession {
    pub(super) fn new(priority: u64) -> Succession {
        Succession { priority, ..Succession::default() }
    }

    pub(super) fn leader_changed(&mut self) {
        (self.slow_wal_since, self.bad_links_since, self.attempt) = (None, None, None);
    }

    pub(super) fn is_in_cooldown(&self, now: Time) -> bool {
        now < self.cooldown_until
    }

    /// The live voters with a higher priority than this leader.
    pub(super) fn preferred(&self, now: Time, peers: &Peers) -> Vec<MemberId> {
        let higher = peers.with_role(Role::may_lead).filter(|(_, peer)| peer.priority() > self.priority);
        higher.map(|(id, _)| id).filter(|id| peers.is_alive(now, *id)).collect()
    }

    /// Tracks the duration of the causes that must persist. The leader calls this at each check.
    pub(super) fn observe(&mut self, now: Time, timing: &Timing, condition: &Condition, peers: &Peers) {
        let since = |since: Option<Time>, holds: bool| holds.then(|| since.unwrap_or(now));
        let has_bad_links = !peers.has_quorum(|peer| !peer.link.is_bad());
        self.slow_wal_since = since(self.slow_wal_since, condition.is_wal_slow());
        self.bad_links_since = since(self.bad_links_since, has_bad_links);
        if now.ms_since(self.priority_moved_at) / RESET_AFTER_WAITS >= self.priority_wait_ms(timing) {
            self.priority_doublings = 0;
        }
    }

    fn priority_wait_ms(&self, timing: &Timing) -> u64 {
        timing.stable_ms.saturating_mul(1 << self.priority_doublings)
    }

    /// The target of an unfinished handover, and whether the links to it are lossy.
    pub(super) fn unfinished(&self) -> Option<(MemberId, bool)> {
        let (Handover { to, cause }, _) = self.attempt?;
        Some((to, cause == HandoverCause::BadLinks && self.bad_links_since.is_some()))
    }

    /// Returns a handover for the most urgent cause that has a suitable target.
    pub(super) fn decide(&self, evidence: &Evidence<'_>) -> Option<Handover> {
        if self.attempt.is_some_and(|(_, at)| evidence.now.ms_since(at) < evidence.timing.patience_ms) {
            return None;
        }
        let mut causes = HandoverCause::ALL.into_iter();
        let handover =
            causes.find_map(|cause| Some(Handover { to: self.successor(cause, evidence)?, cause }))?;
        evidence.check_handover(handover);
        Some(handover)
    }

    fn successor(&self, cause: HandoverCause, evidence: &Evidence<'_>) -> Option<MemberId> {
        let better = || evidence.voters().filter(|voter| self.is_better(cause, *voter, evidence));
        // For these causes a whole quorum must be healthier, or the new leader's election and commits would
        // still wait for this member.
        let needs_quorum = matches!(
            cause,
            HandoverCause::HearsNobody | HandoverCause::Stalled(DiskWork::Wal) | HandoverCause::SlowWal
        );
        if needs_quorum && better().count() < evidence.peers.quorum() {
            return None;
        }
        let is_urgent = evidence.is_urgent(cause);
        evidence.best_of(
            better()
                .filter(|(follower, peer)| !follower.is_far_behind && (is_urgent || evidence.is_fit(peer))),
        )
    }

    /// Whether this leader has the problem and the voter does not.
    fn is_better(&self, cause: HandoverCause, voter: (&Follower, &Peer), evidence: &Evidence<'_>) -> bool {
        let ((follower, peer), &Evidence { now, timing, condition, peers, .. }) = (voter, evidence);
        let was_cut_off = || peers.are_all_silent(now) && !peers.is_silent(now, follower.id);
        let Some(report) = &peer.report else {
            // Earlier releases send no reports. Later ones report a full disk without being probed.
            return match cause {
                HandoverCause::HearsNobody => was_cut_off(),
                HandoverCause::Stalled(work @ DiskWork::Wal) => {
                    follower.is_ahead && condition.latency(work).pending_ms(now) >= timing.window_ms
                }
                HandoverCause::DiskFull => !condition.has_log_room,
                _ => false,
            };
        };
        let beats = |work, own_ms| expected_ms(report, work).saturating_mul(FASTER_DISK_FACTOR) <= own_ms;
        let has_lasted = |since: Option<Time>, ms| since.is_some_and(|at| now.ms_since(at) >= ms);
        match cause {
            HandoverCause::HearsNobody => was_cut_off(),
            _ if now.ms_since(report.probed_at) >= timing.patience_ms => false,
            // Compare as of the probe's time, because the report may predate a stall that all members share.
            HandoverCause::Stalled(work) if condition.is_stalled(report.probed_at, work) => {
                let own_ms = condition.latency(work).pending_ms(report.probed_at);
                probe!(
                    "stale_latency_ignored",
                    report.latency_ms[work as usize] <= own_ms / FASTER_DISK_FACTOR && !beats(work, own_ms)
                );
                match work {
                    // Halve this member's latency, because a write that starts a segment takes six syncs on
                    // any disk.
                    DiskWork::Wal => follower.is_ahead && beats(work, own_ms / 2),
                    _ => beats(work, own_ms),
                }
            }
            HandoverCause::Stalled(_) => false,
            HandoverCause::DiskFull => condition.is_full() && !report.is_full && !report.is_stalled,
            // A target with any of these faults would hand leadership back.
            HandoverCause::Damaged => {
                condition.is_damaged && !(report.is_damaged || report.is_full || report.is_stalled)
            }
            HandoverCause::SlowWal => {
                has_lasted(self.slow_wal_since, timing.window_ms)
                    && condition.is_wal_slow()
                    && beats(DiskWork::Wal, condition.latency(DiskWork::Wal).best_ms())
            }
            HandoverCause::BadLinks => {
                has_lasted(self.bad_links_since, timing.bad_links_ms)
                    && report.has_good_links
                    && peer.link.was_recently_late()
            }
            HandoverCause::Priority => has_lasted(peer.preferred_since, self.priority_wait_ms(timing)),
        }
    }

    pub(super) fn begin(&mut self, now: Time, timing: &Timing, handover: Handover) {
        let cause = handover.cause;
        probe!("handover_for_stalled_wal", cause == HandoverCause::Stalled(DiskWork::Wal));
        probe!("handover_for_stalled_checkpoint", cause == HandoverCause::Stalled(DiskWork::Checkpoint));
        probe!("handover_for_stalled_load", cause == HandoverCause::Stalled(DiskWork::Load));
        probe!("handover_for_damage", cause == HandoverCause::Damaged);
        probe!("handover_for_slow_wal", cause == HandoverCause::SlowWal);
        probe!("handover_for_bad_links", cause == HandoverCause::BadLinks);
        match cause {
            // Skip the cooldown, because the fault may be on the other members, in which case this member has
            // the newest log.
            HandoverCause::HearsNobody => probe!("handover_for_silence"),
            HandoverCause::Priority => {
                probe!("handover_for_priority");
                self.priority_moved_at = now;
                self.priority_doublings = (self.priority_doublings + 1).min(DOUBLINGS_MAX);
            }
            _ => {
                if self.attempt.replace((handover, now)).is_none() {
                    let is_relapse = now < self.cooldown_until.plus_ms(RELAPSE_COOLDOWNS * self.cooldown_ms);
                    self.cooldown_ms = if is_relapse {
                        (2 * self.cooldown_ms).min(timing.cooldown_ms_max)
                    } else {
                        timing.cooldown_ms
                    };
                }
                self.cooldown_until = now.plus_ms(self.cooldown_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests;
