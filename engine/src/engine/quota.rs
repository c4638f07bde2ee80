//! Raises the NOSPACE alarm, and disarms it once every member has been well below its limits for a minute.

use super::Engine;
use crate::command::{Command, Proposal};
use crate::ids::MemberId;
use crate::request::{Alarm, AlarmKind};
use crate::state::grows;
use crate::storage::index_bytes_at;
use crate::time::Time;

/// NOSPACE is disarmed only once every member is below this percentage of its limits. The margin keeps the
/// alarm from flapping.
const CLEAR_PERCENT: u64 = 85;
const CLEAR_MS: u64 = 60_000;

#[derive(Debug, Default)]
pub(super) struct Quota {
    /// A write through another member exceeded this member's quota, and NOSPACE is not raised yet.
    needs_alarm: bool,
    raise_at: Time,
    /// The cost of the write for which this member last raised the alarm. Its client is likely to retry it.
    pub(super) rejected_bytes: u64,
    measure_at: Time,
    /// Since when this leader has seen every member below `CLEAR_PERCENT` of its limits.
    clear_since: Option<Time>,
}

pub(super) fn no_space(member: MemberId) -> Alarm {
    Alarm { kind: AlarmKind::NoSpace, member }
}

impl Engine {
    /// Checks whether an applied command has exceeded this member's quota. Writes through other members
    /// bypass `admit_growth`, and their quota may be larger.
    pub(super) fn note_growth(&mut self, proposal: &Proposal, is_ok: bool) {
        if !self.is_over_quota(0) || self.state.has_alarm(AlarmKind::NoSpace) {
            self.quota.needs_alarm = false;
        } else if is_ok && proposal.id.member != self.config.member && grows(&proposal.command) {
            (self.quota.needs_alarm, self.quota.rejected_bytes) = (true, 0);
        }
    }

    pub(super) fn is_over_quota(&self, added_bytes: u64) -> bool {
        let is_over = |bytes: u64| bytes + added_bytes > self.config.quota_bytes;
        // The first comparison is a fast path that avoids tree lookups on every write. The second implies it.
        (is_over(self.state.mvcc.kept.bytes) && is_over(self.charged_bytes())) || self.is_index_full()
    }

    fn charged_bytes(&self) -> u64 {
        self.state.mvcc.totals_at(self.charged_from())[1].bytes
    }

    /// Proposes NOSPACE until it is raised. This runs on a timer and not during apply, so that a log replay
    /// raises no alarm for an excess that has since been resolved.
    pub(super) fn enforce_quota(&mut self) {
        let is_exceeded = self.quota.needs_alarm && self.is_over_quota(0);
        if is_exceeded && self.raft.leader().is_some() && self.now >= self.quota.raise_at {
            self.quota.raise_at = self.now.plus_ms(self.config.election_timeout_ms);
            self.propose_own(Command::AlarmActivate(no_space(self.config.member)));
        }
    }

    /// Updates the free space and watcher progress that this member reports to the others.
    pub(super) fn measure_space(&mut self) {
        if self.now >= self.quota.measure_at {
            self.quota.measure_at = self.now.plus_ms(self.config.election_timeout_ms / 2);
            self.cluster.condition.has_ample_room =
                self.state.has_alarm(AlarmKind::NoSpace) && self.has_ample_room();
            self.cluster.condition.needed_revision = self.watches.oldest_unsent_revision();
        }
    }

    fn has_ample_room(&self) -> bool {
        let is_clear = |bytes: u64, limit_bytes: u64| {
            u128::from(bytes) * 100 <= u128::from(limit_bytes) * u128::from(CLEAR_PERCENT)
        };
        // Cap the size of the rejected write, so that one that can never fit does not block all other writes.
        let rejected_bytes = self.quota.rejected_bytes.min(self.config.quota_bytes / 2);
        let index_bytes = || index_bytes_at(&self.state, &self.limits, self.charged_from());
        is_clear(self.charged_bytes() + rejected_bytes, self.config.quota_bytes)
            && (!self.state.values().is_paged() || is_clear(index_bytes(), self.limits.index_bytes))
            && !self.cluster.condition.is_full()
    }

    pub(super) fn disarm_own_alarms(&mut self) {
        let raisers = &self.state.own_alarms;
        if raisers.is_empty()
            || !self.leadership.committed_in_term
            || !self.cluster.all_have_room(self.now, raisers)
        {
            self.quota.clear_since = None;
            return;
        }
        let is_due = self.now.ms_since(*self.quota.clear_since.get_or_insert(self.now))
            >= tunable!(AlarmClearMs, CLEAR_MS);
        // I39: disarm only if nothing is queued or unapplied, or an operator's alarm could precede this
        // command in the log.
        let is_next = self.proposals.len() == 0 && self.state.applied().0 == self.raft.last_index();
        if is_due && is_next {
            probe!("alarm_cleared_itself");
            self.quota.clear_since = None;
            raisers
                .clone()
                .into_iter()
                .for_each(|member| self.propose_own(Command::AlarmDeactivate(no_space(member))));
        }
    }
}
