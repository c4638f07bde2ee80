//! Turns the engine's output into log lines, with etcd's wording where scripts depend on it.

mod compactions;
mod elections;
mod health;
mod membership;
mod releases;
mod space;

pub(crate) use membership::MembershipLog;

use crate::clock::Clock;
use crate::line_limit::LineLimit;
use crate::metrics::{Metrics, TaskMetrics};
use crate::peer::log_rejection;
use compactions::CompactionLog;
use detcd_engine::effects::Installed;
use detcd_engine::engine::Status;
use detcd_engine::history::FORK_PREFIX;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::interface::Output;
use detcd_engine::state::State;
use detcd_engine::time::Time;
use elections::ElectionLog;
use health::HealthLog;
use releases::ReleaseLog;
use space::SpaceLog;
use std::path::Path;
use std::time::Duration;

/// The state that the main loop's log lines depend on.
#[derive(Debug)]
pub(crate) struct Logs {
    compactions: CompactionLog,
    elections: ElectionLog,
    health: HealthLog,
    membership: MembershipLog,
    releases: ReleaseLog,
    space: SpaceLog,
    refusals: LineLimit,
    /// Rate-limits reports of forked histories. Separate from `refusals`, because a fork may be reported only
    /// once, right after another rejection.
    forks: LineLimit,
    slow_turns: LineLimit,
    large_deletes: LineLimit,
    is_index_full: bool,
}

impl Logs {
    pub(crate) fn new(cluster: ClusterId, me: MemberId, state: &State, wal_dir: &Path) -> Logs {
        Logs {
            compactions: CompactionLog::default(),
            elections: ElectionLog::new(me),
            health: HealthLog::new(wal_dir),
            membership: MembershipLog::new(cluster, me, state.members().clone()),
            releases: ReleaseLog::new(cluster, me, state.cluster_version()),
            space: SpaceLog::default(),
            refusals: LineLimit::new(),
            forks: LineLimit::new(),
            slow_turns: LineLimit::new(),
            large_deletes: LineLimit::new(),
            is_index_full: false,
        }
    }

    /// Logs the output of one main loop iteration and updates the metrics.
    pub(crate) fn note(&mut self, now: Time, output: &Output, status: &Status, metrics: &Metrics) {
        let Metrics { tasks: metrics, storage, .. } = metrics;
        let effects = &output.effects;
        self.elections.note(status, effects, now);
        self.releases.note(status);
        self.space.note(now, output, status);
        self.health.note(output, now, metrics);
        effects.members.iter().for_each(|members| self.membership.note(members));
        effects.compactions.iter().for_each(|step| self.compactions.note(step, now, metrics));
        for (member, reason) in &effects.refused {
            let lines = if reason.starts_with(FORK_PREFIX) { &self.forks } else { &self.refusals };
            log_rejection(lines, now, &format!("from member {member}: {reason}"));
        }
        if let Some(Installed { index, term, applied_before }) = effects.installed {
            tracing::info!(
                current_applied_index = applied_before,
                incoming_leader_snapshot_index = index,
                incoming_leader_snapshot_term = term,
                "applied snapshot"
            );
        }
        if output.is_index_full && !self.is_index_full {
            tracing::error!(
                limit_bytes = storage.index_limit_bytes.get(),
                "the key index exceeds its share of the memory budget, so writes raise NOSPACE; delete keys and compact, \
                 revoke leases, or raise --memory-budget-bytes"
            );
        }
        self.is_index_full = output.is_index_full;
        if let Some(keys_max) = output.deletable_keys
            && let Some(left_out) = self.large_deletes.due(now)
        {
            tracing::warn!(
                keys_max,
                left_out,
                "rejected a delete whose tombstones would exceed the memory budget; delete fewer keys at a time, and compact \
                 in between"
            );
        }
    }

    /// Records the duration of a main loop iteration, and warns if it was slow.
    pub(crate) fn note_turn(&self, clock: &dyn Clock, inputs: usize, took: Duration, metrics: &TaskMetrics) {
        let Some(expected) = metrics.record_turn(inputs, took) else { return };
        if let Some(left_out) = self.slow_turns.due(clock.now()) {
            tracing::warn!(?took, expected_duration = ?expected, inputs, left_out, "apply request took too long");
        }
    }
}
