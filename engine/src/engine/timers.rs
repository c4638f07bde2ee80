//! Timeouts and periodic work.

use super::Engine;
use super::pending::{PendingRequest, WaitsFor};
use crate::cluster::Coordinator;
use crate::cluster::integrity::Integrity;
use crate::command::Command;
use crate::membership::MemberAttributes;
use crate::request::RequestError;
use crate::time::Time;

/// The longest sleep of an idle member. Periodic work that has no deadline of its own runs this often.
const IDLE_SLEEP_MS_MAX: u64 = 1000;

impl Engine {
    pub(super) fn run_timers(&mut self) {
        self.note_late_heartbeat();
        #[cfg(feature = "simulation")]
        crate::simulation::memory::flip_if_due(self.config.member.0, |at| {
            // Wait until no entry is staged, because its copy of the state would overwrite the corruption.
            !self.backlog.is_staging() && self.state.mvcc.flip_bit(at)
        });
        self.measure_space();
        self.run_deferred_ticks();
        self.tick();
        while let Some(late) = self.pending.take_expired(self.now) {
            probe!("client_timed_out_without_leader", self.raft.leader().is_none());
            let error = late.refusal().unwrap_or_else(|| self.timeout_error(&late));
            probe!("client_timed_out_after_leader_loss", error == RequestError::TimeoutLeaderFailed);
            self.proposals.cancel(late.command());
            self.counters.proposals_failed += u64::from(late.command().is_some());
            self.counters.reads_failed += u64::from(matches!(late.waits_for, WaitsFor::Read(_)));
            self.push_reply(late.id, Err(error));
        }
        self.run_standby_timers();
        self.run_lease_timers();
        self.retry_forwards();
        self.resume_unreported_compares();
        self.publish_attributes();
        self.enforce_quota();
        self.disarm_own_alarms();
        self.relieve_pressure();
        self.lower_version();
        self.continue_replacements();
        self.probe_for_removal();
        self.verify(Integrity::tick);
        if self.integrity.is_quiet(self.now, &self.config) && self.state.applied().0 == self.raft.committed()
        {
            self.record_commit();
        }
        let has_leader = self.cluster.has_leader(self.now, &self.raft);
        self.watches.leader_seen(self.now, has_leader, self.config.election_timeout_ms);
        if self.is_isolated() {
            self.watches.end_streams();
        }
        let compact_to = self.auto_compaction.due(self.now, self.state.mvcc.revision());
        if let Some(revision) = compact_to
            && self.leadership.committed_in_term
            && revision > self.state.mvcc.compacted_revision()
        {
            self.propose_own(Command::Compact(revision));
        }
    }

    pub(super) fn run_deferred_ticks(&mut self) {
        while self.raft.has_deferred_tick(self.now) {
            self.tick();
        }
    }

    /// Runs the next tick, if it is due.
    fn tick(&mut self) {
        if self.now >= self.raft.next_tick_at() {
            let is_waiting = self.raft.leader().is_some_and(|leader| leader != self.config.member)
                && self.backlog.is_empty()
                && self.pending.has_writes();
            let progress = (self.raft.term(), self.state.window.latest(self.config.member));
            self.cluster.condition.note_forwards(self.now, is_waiting, progress);
        }
        self.coordinate(Coordinator::tick);
        self.raft.tick(self.now);
        self.note_leadership();
    }

    /// Counts a late heartbeat if more than two heartbeat intervals have passed since the last one, as etcd
    /// does.
    fn note_late_heartbeat(&mut self) {
        if self.now.ms_since(self.raft.next_tick_at()) > self.config.heartbeat_interval_ms
            && self.raft.is_leader()
            && self.state.members().len() > 1
        {
            self.counters.heartbeats_late += 1;
        }
    }

    /// The earliest deadline.
    pub(super) fn next_timer(&mut self) -> Time {
        let tick = if self.is_quiescent() {
            self.now.plus_ms(IDLE_SLEEP_MS_MAX)
        } else if self.cluster.is_measuring_links(self.now) {
            self.raft.next_tick_at()
        } else {
            self.raft.defer_ticks()
        };
        let others = [
            self.raft.next_failover_at(),
            self.backlog.next_at(),
            self.pending.next_at(),
            self.watches.next_at(),
            self.are_lease_timers_active().then(|| self.deadlines.next_at()).flatten(),
            self.auto_compaction.next_at(),
            self.reads.next_retry_at(self.config.election_timeout_ms),
            self.leadership.transfer_until,
        ];
        others.into_iter().flatten().fold(tick, Time::min).max(self.now)
    }

    /// Whether this is a cluster's only member, with no write in progress. Its ticks would then send nothing
    /// and detect nothing.
    fn is_quiescent(&self) -> bool {
        self.state.members().len() == 1
            && self.leadership.committed_in_term
            && self.raft.is_leader()
            && self.state.applied().0 == self.raft.last_index()
            && self.pending.len() == 0
            && self.standby.is_none()
    }

    /// Chooses among etcd's timeout errors.
    fn timeout_error(&self, late: &PendingRequest) -> RequestError {
        let looked_back = Time::from_ms(late.since.as_ms().saturating_sub(self.config.election_timeout_ms));
        let is_after_loss = self.leadership.was_lost_since(looked_back);
        match late.waits_for {
            WaitsFor::Command { .. } if is_after_loss => RequestError::TimeoutLeaderFailed,
            WaitsFor::Command { .. } if self.raft.leader().is_none() => RequestError::TimeoutConnectionLost,
            WaitsFor::Lease { .. } if self.raft.leader().is_none() => RequestError::NoLeader,
            WaitsFor::Leader => RequestError::LeaderTransferTimeout,
            WaitsFor::Command { .. }
            | WaitsFor::Read(_)
            | WaitsFor::Lease { .. }
            | WaitsFor::Memory
            | WaitsFor::Compaction
            | WaitsFor::RemovalAck => RequestError::Timeout,
        }
    }

    /// Proposes this member's name, URLs, incarnation and release until they are applied.
    fn publish_attributes(&mut self) {
        let Some(me) = self.state.members().get(&self.config.member) else {
            return;
        };
        let is_known = me.name == self.config.name
            && me.client_urls == self.config.client_urls
            && me.incarnation == Some(self.config.incarnation)
            && me.release == Some(self.config.release);
        // If a checkpoint needs a new entry, republish the same attributes as a no-op.
        let is_needed = !is_known || self.checkpoints.needs_entry(&self.state, self.raft.last_index());
        if !is_needed || self.raft.leader().is_none() || self.now < self.backoff.attributes {
            return;
        }
        self.backoff.attributes = self.now.plus_ms(self.config.election_timeout_ms);
        self.propose_own(Command::Attributes(MemberAttributes {
            id: self.config.member,
            name: self.config.name.clone(),
            client_urls: self.config.client_urls.clone(),
            incarnation: self.config.incarnation,
            release: self.config.release,
        }));
    }
}
