//! Moves leadership to a member with a higher `--leader-priority`.
//!
//! The member must pass every health rule without interruption for a while, so it is not chosen if it would have to hand
//! leadership back. That time doubles whenever leadership returns soon after a move, which bounds the elections that a
//! crashing member causes.

use super::link::Link;
use super::{Engine, SLOW_WAL_MS};
use crate::ids::MemberId;
use crate::interface::{DiskWork, Handover, HandoverCause};
use crate::time::Time;
use std::collections::BTreeMap;

/// In election timeouts: how long the member must be healthy at first.
const STABLE_TIMEOUTS: u64 = 10;
const DOUBLINGS_MAX: u32 = 8;
/// In multiples of the present wait: after this long without a move, the wait is the shortest again.
const CALM_WAITS: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Priority {
    pub(super) own: u64,
    /// Since when each member with a higher priority has been healthy, under this leader.
    pub(super) healthy_since: BTreeMap<MemberId, Time>,
    doublings: u32,
    moved_at: Time,
}

impl Engine {
    pub(super) fn priority_of(&self, member: MemberId) -> u64 {
        self.health.reports.get(&member).map_or(0, |report| report.priority)
    }

    /// The running voters that this leader would rather see leading.
    pub(super) fn preferred_voters(&self) -> impl Iterator<Item = MemberId> {
        let is_preferred = |voter| self.priority_of(voter) > self.health.priority.own && self.is_heard(voter);
        self.other_voters().filter(move |voter| !voter.is_witness() && is_preferred(*voter))
    }

    fn is_as_healthy(&self, member: MemberId) -> bool {
        let report = &self.health.reports[&member];
        let own_wal_ms = self.health.latency[DiskWork::Wal as usize].worst_ms(self.now);
        self.fitness(member) == [true; 4]
            && !self.has_lasted(report.probed_at, 1)
            && report.latency_ms[DiskWork::Wal as usize] < SLOW_WAL_MS.max(2 * own_wal_ms)
            && (report.has_good_links || !self.has_quorum_of_links(Link::is_good))
            && !self.raft.is_far_behind(member)
    }

    pub(super) fn consider_priority(&mut self) {
        let since = |member| self.health.priority.healthy_since.get(&member).copied().unwrap_or(self.now);
        let healthy = self.preferred_voters().filter(|voter| self.is_as_healthy(*voter));
        self.health.priority.healthy_since = healthy.map(|voter| (voter, since(voter))).collect();
        let timeouts = STABLE_TIMEOUTS << self.health.priority.doublings;
        if self.has_lasted(self.health.priority.moved_at, CALM_WAITS * timeouts) {
            self.health.priority.doublings = 0;
        }
        let successor = self.raft.best_transferee_by(|member| {
            let since = self.health.priority.healthy_since.get(&member)?;
            self.has_lasted(*since, timeouts).then(|| self.priority_of(member))
        });
        if let Some(to) = successor.filter(|_| self.raft.lead_transferee().is_none()) {
            probe!("handover_for_priority");
            let priority = &mut self.health.priority;
            (priority.moved_at, priority.doublings) = (self.now, (priority.doublings + 1).min(DOUBLINGS_MAX));
            priority.healthy_since.clear();
            self.health.handovers.unlogged = Some(Handover { to, cause: HandoverCause::Priority });
            self.raft.transfer_leader(to);
        }
    }
}
