//! When a snapshot of the state is due.
//!
//! The cost of a snapshot is proportional to the state, so one is due when the log written since the last one outweighs
//! the state: the cost per put does not grow with the state, and a restart never replays more than it loads. The state
//! is weighed as it was in the last snapshot, or as it is if it has shrunk since: a state that keeps all of its history
//! grows faster than its log and would never be outweighed.
//!
//! So that a small state is not written constantly, the log must also hold `--snapshot-count` commands or
//! `LOG_BYTES_MIN`.
//!
//! A paged state writes only what has changed, so one is also due whenever its write buffer is full, after
//! `LOG_BYTES_MIN` of log, and when a compaction has freed as much as a buffer holds, so that its files are cleaned up.
//! One also follows a compaction that passed that many index entries, so that a restart need not pack them again.
//!
//! One is due at once where the cluster's version went down: only with that can an older release start here; and where the
//! shell wants one, as files of its disk are damaged or are to shrink.

use super::Engine;
use crate::interface::DiskWork;
use crate::mvcc::RECORD_OVERHEAD_BYTES;
use crate::release::Release;
use crate::snapshot::{Checkpoint, meta_of};
use crate::state::State;
use crate::time::Time;

/// After a snapshot was given up. Most often the disk has no room for it, and one that is written in vain costs as much.
const REST_MS: u64 = 10_000;

/// This much log counts as `--snapshot-count` commands, which could otherwise add up to gigabytes. It is one WAL segment,
/// the least that a snapshot can free.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// A write buffer that fills slowly is flushed at this size, because only a high write rate needs the memory of a full one.
const SLOW_BUFFER_BYTES: u64 = 4 * 1024 * 1024;
/// It fills slowly if the last checkpoint began this long ago.
const SLOW_BUFFER_MS: u64 = 20_000;

/// A witness's entries are empty, so it counts those.
const WITNESS_ENTRIES_MAX: u64 = 4096;

/// The log since the last snapshot.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Checkpoints {
    /// The last snapshot whose file is durable.
    written: Place,
    /// The last one whose place in the log is durable, too: a restart begins with it.
    vouched_for: Place,
    being_written: Option<Place>,
    /// When the last one began.
    began_at: Time,
    /// One was given up: the next is due at this time.
    again_at: Option<Time>,
    /// The last attempt that ended found no room.
    has_failed: bool,
    /// So many more are due at once.
    wanted: u8,
    /// Of the state in the last snapshot.
    state_bytes: u64,
    history_bytes: u64,
    log_bytes: u64,
    commands: u64,
}

/// Where a snapshot stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Place {
    index: u64,
    /// The latest version that the cluster has had there and since: who starts from this snapshot must read that.
    reader: Release,
}

impl Place {
    fn of(index: u64, state: &State) -> Place {
        Place { index, reader: state.cluster_version() }
    }
}

/// A rough size of the changes after the compacted revision.
fn history_bytes(state: &State) -> u64 {
    state.mvcc.uncompacted_changes * RECORD_OVERHEAD_BYTES
}

impl Checkpoints {
    /// None asked for yet; the state as recovered is the last one's.
    pub(super) fn new(written: u64, state: &State) -> Checkpoints {
        Checkpoints {
            written: Place::of(written, state),
            vouched_for: Place::of(written, state),
            being_written: None,
            began_at: Time::ZERO,
            again_at: None,
            has_failed: false,
            wanted: 0,
            state_bytes: state.mvcc.state_bytes(),
            history_bytes: history_bytes(state),
            log_bytes: 0,
            commands: 0,
        }
    }

    pub(super) fn written_index(&self) -> u64 {
        self.written.index
    }

    pub(super) fn is_being_written(&self) -> bool {
        self.being_written.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    pub(super) fn applied(&mut self, entry_bytes: usize) {
        self.log_bytes += entry_bytes as u64;
    }

    pub(super) fn applied_commands(&mut self, count: u64) {
        self.commands += count;
    }

    /// The cluster's version behind an entry.
    pub(super) fn version_is(&mut self, version: Release) {
        for place in [&mut self.written, &mut self.vouched_for].into_iter().chain(&mut self.being_written) {
            place.reader = place.reader.max(version);
        }
    }

    pub(super) fn written(&mut self, index: u64) {
        let done = self.being_written.take().filter(|done| done.index == index && index > self.written.index);
        self.written = done.unwrap_or(self.written);
        self.has_failed = false;
    }

    pub(super) fn abandoned(&mut self, now: Time) {
        self.being_written = None;
        self.again_at = Some(now.plus_ms(REST_MS));
        self.has_failed = true;
    }

    /// More than that is never wanted at a time.
    pub(super) fn wanted(&mut self, count: u8) {
        self.wanted = self.wanted.max(count);
    }

    /// The leader's snapshot has replaced the state. Until the WAL records that, a restart needs the entries that it skipped,
    /// which may be of any release up to `this`.
    pub(super) fn installed(&mut self, index: u64, state: &State, this: Release) {
        self.vouched_for.reader = self.vouched_for.reader.max(this);
        self.written = Place::of(index, state);
        self.has_failed = false;
        (self.state_bytes, self.history_bytes) = (state.mvcc.state_bytes(), history_bytes(state));
        self.log_bytes = 0;
        self.commands = 0;
    }
}

impl Engine {
    pub(super) fn ask_for_checkpoint(&mut self) {
        if self.checkpoints.written.index <= self.raft.persisted_index() {
            self.checkpoints.vouched_for = self.checkpoints.written;
        }
        let due = &self.checkpoints;
        let (index, _) = self.state.applied();
        let has_enough_commands = due.commands >= self.config.snapshot_commands_min;
        let has_enough_bytes = due.log_bytes >= tunable!(CheckpointLogBytes, LOG_BYTES_MIN);
        let is_outweighed = (has_enough_commands || has_enough_bytes)
            && due.log_bytes >= due.state_bytes.min(self.state.mvcc.state_bytes());
        let (values, buffer_bytes) = (self.state.values(), self.limits.buffer_bytes);
        let has_shrunk = self.state.mvcc.state_bytes() + buffer_bytes <= due.state_bytes;
        let has_packed =
            history_bytes(&self.state) + buffer_bytes <= due.history_bytes && !self.state.mvcc.is_sweeping();
        let is_slow = self.now.ms_since(due.began_at) >= SLOW_BUFFER_MS;
        let full_bytes = if is_slow { buffer_bytes.min(SLOW_BUFFER_BYTES) } else { buffer_bytes };
        let is_outweighed = is_outweighed
            || self.is_witness()
                && index >= due.written.index + WITNESS_ENTRIES_MAX.min(self.config.snapshot_commands_min)
            || values.is_paged()
                && (values.active.size_bytes >= full_bytes || has_enough_bytes || has_shrunk || has_packed);
        let is_due = match due.again_at {
            Some(again_at) => self.now >= again_at || has_shrunk,
            None => is_outweighed || due.wanted > 0 || self.state.cluster_version() < due.written.reader,
        };
        // A staged entry still appends to a copy of the write buffer.
        if due.being_written.is_some() || index <= due.written.index || !is_due || self.backlog.is_staging() {
            return;
        }
        self.state.seal_buffer(0);
        self.checkpoints.began_at = self.now;
        self.checkpoints.again_at = None;
        self.checkpoints.wanted = self.checkpoints.wanted.saturating_sub(1);
        self.checkpoints.being_written = Some(Place::of(index, &self.state));
        probe!("checkpoint_requested");
        probe!("checkpoint_due_by_bytes", is_outweighed && !has_enough_commands);
        probe!("checkpoint_during_compaction", self.state.mvcc.is_sweeping());
        self.checkpoints.state_bytes = self.state.mvcc.state_bytes();
        self.checkpoints.history_bytes = history_bytes(&self.state);
        self.checkpoints.log_bytes = 0;
        self.checkpoints.commands = 0;
        let meta = meta_of(&self.state);
        self.effects.checkpoint = Some(Checkpoint { meta, state: self.state.view() });
    }

    /// Times the checkpoint, and stops a follower's intake of entries if flushes have fallen far behind.
    pub(super) fn note_checkpoint_progress(&mut self) {
        let is_being_written = self.checkpoints.is_being_written();
        if !is_being_written || self.effects.checkpoint.is_some() {
            self.cluster.condition.end(self.now, DiskWork::Checkpoint);
        }
        if is_being_written {
            self.cluster.condition.begin(self.now, DiskWork::Checkpoint);
        }
        self.note_disk_pressure();
        self.raft.set_congested(self.are_buffers_overfull());
    }

    /// Snapshots are named by their index, so an idle member needs one more entry to replace a manifest.
    pub(super) fn needs_entry_for_checkpoint(&self) -> bool {
        let due = &self.checkpoints;
        self.state.values().is_paged()
            && due.wanted > 0
            && due.being_written.is_none()
            && self.raft.last_index() <= due.written.index
    }

    /// The oldest release that can start from what this member's disk holds.
    pub(super) fn storage_version(&self) -> Release {
        self.checkpoints.vouched_for.reader
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::Recovered;
    use crate::ids::LeaseId;
    use crate::memory_member::{config, first_state};
    use crate::raft::RecoveredLog;

    const MIB: usize = 1024 * 1024;

    /// Whether one command of `log_bytes` makes a snapshot due, after a snapshot that holds `value_bytes`.
    fn is_due(value_bytes: usize, log_bytes: usize) -> bool {
        let (meta, mut state) = first_state(3);
        let mut write = state.mvcc.write();
        for key in 0..value_bytes / MIB {
            write.put(&key.to_le_bytes(), &vec![0; MIB], LeaseId(0));
        }
        write.finish();
        let recovered = Recovered { state, meta, log: RecoveredLog::default() };
        let mut engine = Engine::recover(config(1), recovered, 1, Time::ZERO);
        engine.state.begin_entry(2, 1, None);
        engine.checkpoints.applied(log_bytes);
        engine.checkpoints.applied_commands(1);
        engine.ask_for_checkpoint();
        engine.effects.checkpoint.is_some()
    }

    #[test]
    fn a_snapshot_is_due_after_64_mib_of_log_without_enough_commands() {
        assert!(!is_due(MIB, 64 * MIB - 1));
        assert!(is_due(MIB, 64 * MIB));
    }

    #[test]
    fn the_log_must_still_outweigh_the_state() {
        assert!(!is_due(65 * MIB, 64 * MIB));
        assert!(is_due(65 * MIB, 66 * MIB));
    }
}
