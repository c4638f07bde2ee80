//! `--compact-on-pressure`: compacts the oldest history before it fills the quota, the memory budget or the
//! disk.
//!
//! Each limit leaves some headroom for history in addition to the live keys, and the thresholds are
//! percentages of that headroom. They therefore work the same for any size of the live keys. Every member
//! acts on its own limits, and history alone never raises NOSPACE on it.

use super::Engine;
use crate::command::Command;
use crate::interface::Pressure;
use crate::request::AlarmKind;
use crate::state::State;
use crate::storage::{Limits, index_bytes_at, is_small};
use crate::time::Time;

/// A compaction begins above this percentage. It aims for `TARGET_PERCENT`, but keeps the revisions that
/// watchers need.
const HIGH_PERCENT: u64 = 80;
const TARGET_PERCENT: u64 = 70;
/// Above this percentage, a compaction returns to `HIGH_PERCENT` regardless of watchers.
const CRITICAL_PERCENT: u64 = 90;
/// Followers' thresholds are this much higher, so that members with equal limits do not all propose. It is
/// also the minimum that a compaction frees.
const STEP_PERCENT: u64 = 5;

#[derive(Clone, Copy, Debug)]
enum Limit {
    Quota,
    Memory,
    Disk,
}

impl Limit {
    /// The bytes that count towards the limit after a compaction at this revision.
    fn used_bytes(self, state: &State, limits: &Limits, revision: i64) -> u64 {
        match self {
            Limit::Quota | Limit::Disk => state.mvcc.totals_at(revision)[1].bytes,
            Limit::Memory => index_bytes_at(state, limits, revision),
        }
    }
}

/// The space that one limit leaves for a state's history.
#[derive(Clone, Copy, Debug)]
struct Headroom<'a> {
    state: &'a State,
    limits: &'a Limits,
    limit: Limit,
    /// The bytes that no compaction can free.
    live_bytes: u64,
    history_bytes_max: u64,
}

impl Headroom<'_> {
    /// Whether the history after a compaction at this revision takes more than `percent` of the headroom.
    fn is_exceeded(&self, revision: i64, percent: u64) -> bool {
        let used_bytes = self.limit.used_bytes(self.state, self.limits, revision);
        let history_bytes = used_bytes.saturating_sub(self.live_bytes);
        u128::from(history_bytes) * 100 > u128::from(self.history_bytes_max) * u128::from(percent)
    }

    /// The oldest compaction revision that reduces the history to at most `percent` of the headroom.
    fn first_within(&self, percent: u64) -> i64 {
        let (mut too_old, mut enough) = (self.state.mvcc.compacted_revision(), self.state.mvcc.revision());
        while enough - too_old > 1 {
            let middle = too_old.midpoint(enough);
            *if self.is_exceeded(middle, percent) { &mut too_old } else { &mut enough } = middle;
        }
        enough
    }
}

#[derive(Debug, Default)]
pub(super) struct Space {
    pub(super) compacts_on_pressure: bool,
    /// `Survey::disk_bytes`.
    pub(super) disk_bytes: Option<u64>,
    /// The revision of the last compaction that this member proposed, and the time at which that proposal is
    /// presumed lost.
    proposed: (i64, Time),
    pub(super) output: Option<Pressure>,
}

impl Engine {
    /// The oldest revision whose history counts towards the quota and the memory budget.
    pub(super) fn charged_from(&self) -> i64 {
        if self.can_compact() { self.state.mvcc.revision() } else { self.state.mvcc.compacted_revision() }
    }

    /// Whether compaction on pressure is enabled and possible. Apply rejects a compaction during a cutover,
    /// and under a CORRUPT alarm.
    fn can_compact(&self) -> bool {
        self.space.compacts_on_pressure
            && self.state.gate.is_open()
            && !self.state.has_alarm(AlarmKind::Corrupt)
    }

    pub(super) fn relieve_pressure(&mut self) {
        let (compacted, (proposed, lost_at)) = (self.state.mvcc.compacted_revision(), self.space.proposed);
        if !self.can_compact() || self.raft.leader().is_none() || compacted < proposed && self.now < lost_at {
            return;
        }
        let rooms = [Limit::Quota, Limit::Memory, Limit::Disk].map(|limit| self.room(limit));
        let pressures = rooms.into_iter().flatten().filter_map(|room| self.pressure(room));
        let Some(mut pressure) = pressures.max_by_key(|pressure| pressure.revision) else { return };
        pressure.revision = pressure.revision.min(tunable!(CompactedRevisionMax, i64::MAX));
        if pressure.revision > compacted.max(0) {
            probe!("compacted_on_pressure");
            self.space.proposed = (pressure.revision, self.now.plus_ms(self.config.election_timeout_ms));
            self.space.output = Some(pressure);
            self.propose_own(Command::Compact(pressure.revision));
        }
    }

    fn pressure(&self, room: Headroom<'_>) -> Option<Pressure> {
        let (compacted, delay) =
            (self.state.mvcc.compacted_revision(), if self.raft.is_leader() { 0 } else { STEP_PERCENT });
        if !room.is_exceeded(compacted, HIGH_PERCENT + delay) {
            return None;
        }
        // Keep one revision before the oldest that a watcher needs, because it holds the event's previous
        // value.
        let needed = self
            .watches
            .oldest_unsent_revision()
            .into_iter()
            .chain(self.cluster.needed_revision(self.now, &self.raft));
        let spared =
            needed.filter(|revision| *revision >= compacted).min().map_or(i64::MAX, |revision| revision - 1);
        let mut revision = room.first_within(TARGET_PERCENT).min(spared);
        if room.is_exceeded(compacted, CRITICAL_PERCENT + delay) {
            revision = revision.max(room.first_within(HIGH_PERCENT));
        } else if room.is_exceeded(revision, HIGH_PERCENT - STEP_PERCENT) {
            return None;
        }
        let limit = match room.limit {
            Limit::Quota => "quota",
            Limit::Memory => "memory budget",
            Limit::Disk => "disk",
        };
        Some(Pressure { revision, limit, overtakes_watcher: revision - 1 > spared })
    }

    /// The headroom under a limit. `None` if usage is far below the limit, or if the live keys alone exceed
    /// it, so that a mistyped limit does not discard history needlessly.
    fn room(&self, limit: Limit) -> Option<Headroom<'_>> {
        let (kept_bytes, is_paged) = (self.state.mvcc.state_bytes(), self.state.values().is_paged());
        let disk_bytes = if self.cluster.condition.is_full() { Some(0) } else { self.space.disk_bytes };
        let limit_bytes = match limit {
            Limit::Quota => Some(self.config.quota_bytes).filter(|quota_bytes| kept_bytes > quota_bytes / 2),
            Limit::Memory => {
                (is_paged && !is_small(&self.state, &self.limits)).then_some(self.limits.index_bytes)
            }
            Limit::Disk => disk_bytes.filter(|disk_bytes| is_paged && kept_bytes > disk_bytes / 4),
        }?;
        let live_bytes = limit.used_bytes(&self.state, &self.limits, self.state.mvcc.revision());
        let history_bytes_max = match limit {
            Limit::Quota | Limit::Memory => limit_bytes.checked_sub(live_bytes)?,
            // In steady state, the files take 1.5 times the size of their contents, and compacted history is
            // reclaimed with a delay. Allow at least two files of history, because compacting less than one
            // frees no space.
            Limit::Disk => {
                (limit_bytes.saturating_sub(live_bytes / 2 * 3) / 2).max(2 * self.limits.buffer_bytes)
            }
        };
        Some(Headroom { state: &self.state, limits: &self.limits, limit, live_bytes, history_bytes_max })
    }
}
