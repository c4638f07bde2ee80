//! Decides when to write a snapshot of the state.
//!
//! The cost of a snapshot is proportional to the state, so one is due when the log since the last snapshot is
//! larger than the state. The cost per put then does not grow with the state, and a restart never replays
//! more than it loads. The comparison uses the size of the state in the last snapshot, or its current size if
//! that is smaller. Otherwise a state that keeps all of its history, which grows faster than its log, would
//! never trigger a snapshot.
//!
//! To avoid writing a small state constantly, the log must also hold `--snapshot-count` commands or
//! `LOG_BYTES_MIN`.
//!
//! A paged state writes only its changes, so a snapshot is also due whenever its write buffer is full, after
//! `LOG_BYTES_MIN` of log, and when a compaction has freed a buffer's worth of data, so that its files are
//! cleaned up. One also follows a compaction that covered a buffer's worth of index entries, so that a
//! restart need not pack them again.
//!
//! A snapshot is due immediately when the cluster version is lowered, because an older release cannot start
//! without it, and when the server requests one to replace damaged files or to reclaim space.

use super::Engine;
use crate::interface::DiskWork;
use crate::mvcc::RECORD_OVERHEAD_BYTES;
use crate::release::Release;
use crate::snapshot::{Checkpoint, meta_of};
use crate::state::State;
use crate::time::Time;

/// The retry delay after a failed snapshot. The usual cause is a full disk, and a failed attempt costs as
/// much as a successful one.
const RETRY_MS: u64 = 10_000;

/// The log size at which the `--snapshot-count` minimum is waived, because that many commands could add up to
/// gigabytes. It is the size of one WAL segment, the minimum that a snapshot can free.
const LOG_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// A write buffer that fills slowly is flushed at this size, because only a high write rate needs the memory
/// of a full one.
const SLOW_BUFFER_BYTES: u64 = 4 * 1024 * 1024;
/// A buffer counts as filling slowly if the last checkpoint began this long ago.
const SLOW_BUFFER_MS: u64 = 20_000;

/// The number of entries after which a witness takes a snapshot. Its entries are empty, so a size limit would
/// not work.
const WITNESS_ENTRIES_MAX: u64 = 4096;

/// Tracks snapshots and the amount of log since the last one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Checkpoints {
    /// The last snapshot whose file is durable.
    written: SnapshotPosition,
    /// The last snapshot whose log position is durable too. A restart begins from it.
    durable: SnapshotPosition,
    in_progress: Option<SnapshotPosition>,
    /// When the last snapshot began.
    began_at: Time,
    /// When to retry after a failed snapshot.
    retry_at: Option<Time>,
    /// The last finished attempt ran out of disk space.
    has_failed: bool,
    /// The number of requested snapshots that are due immediately.
    wanted: u8,
    /// The size of the state in the last snapshot.
    state_bytes: u64,
    history_bytes: u64,
    log_bytes: u64,
    commands: u64,
}

/// A snapshot's log position, and the release needed to start from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SnapshotPosition {
    index: u64,
    /// The highest cluster version at or after this position. A member that starts from this snapshot must be
    /// able to read it.
    reader: Release,
}

impl SnapshotPosition {
    fn of(index: u64, state: &State) -> SnapshotPosition {
        SnapshotPosition { index, reader: state.cluster_version() }
    }
}

/// A rough size of the changes after the compacted revision.
fn history_bytes(state: &State) -> u64 {
    state.mvcc.uncompacted_changes * RECORD_OVERHEAD_BYTES
}

impl Checkpoints {
    /// Starts with no snapshot requested, and treats the recovered state as that of the last snapshot.
    pub(super) fn new(written: u64, state: &State) -> Checkpoints {
        Checkpoints {
            written: SnapshotPosition::of(written, state),
            durable: SnapshotPosition::of(written, state),
            in_progress: None,
            began_at: Time::ZERO,
            retry_at: None,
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

    pub(super) fn is_in_progress(&self) -> bool {
        self.in_progress.is_some()
    }

    pub(super) fn has_failed(&self) -> bool {
        self.has_failed
    }

    /// The oldest release that can start from this member's data directory.
    pub(super) fn storage_version(&self) -> Release {
        self.durable.reader
    }

    /// Whether a requested checkpoint needs an entry after the log's `last_index`. Snapshots are named by
    /// their index, so an idle member needs one more entry to replace a manifest.
    pub(super) fn needs_entry(&self, state: &State, last_index: u64) -> bool {
        state.values().is_paged()
            && self.wanted > 0
            && self.in_progress.is_none()
            && last_index <= self.written.index
    }

    pub(super) fn applied(&mut self, entry_bytes: usize) {
        self.log_bytes += entry_bytes as u64;
    }

    pub(super) fn applied_commands(&mut self, count: u64) {
        self.commands += count;
    }

    /// Records the cluster version after an applied entry.
    pub(super) fn set_version(&mut self, version: Release) {
        for place in [&mut self.written, &mut self.durable].into_iter().chain(&mut self.in_progress) {
            place.reader = place.reader.max(version);
        }
    }

    pub(super) fn written(&mut self, index: u64) {
        let done = self.in_progress.take().filter(|done| done.index == index && index > self.written.index);
        self.written = done.unwrap_or(self.written);
        self.has_failed = false;
    }

    pub(super) fn abandoned(&mut self, now: Time) {
        self.in_progress = None;
        self.retry_at = Some(now.plus_ms(RETRY_MS));
        self.has_failed = true;
    }

    /// Requests `count` snapshots. Overlapping requests are merged by taking the maximum.
    pub(super) fn wanted(&mut self, count: u8) {
        self.wanted = self.wanted.max(count);
    }

    /// Records that the leader's snapshot has replaced the state. Until the WAL records this, a restart needs
    /// the skipped entries, which may come from any release up to `this`.
    pub(super) fn installed(&mut self, index: u64, state: &State, this: Release) {
        self.durable.reader = self.durable.reader.max(this);
        self.written = SnapshotPosition::of(index, state);
        self.has_failed = false;
        (self.state_bytes, self.history_bytes) = (state.mvcc.state_bytes(), history_bytes(state));
        self.log_bytes = 0;
        self.commands = 0;
    }
}

impl Engine {
    pub(super) fn request_checkpoint(&mut self) {
        if self.checkpoints.written.index <= self.raft.persisted_index() {
            self.checkpoints.durable = self.checkpoints.written;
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
        let is_due = match due.retry_at {
            Some(retry_at) => self.now >= retry_at || has_shrunk,
            None => is_outweighed || due.wanted > 0 || self.state.cluster_version() < due.written.reader,
        };
        // Wait for a staged entry to finish, because it still appends to a copy of the write buffer.
        if due.in_progress.is_some() || index <= due.written.index || !is_due || self.backlog.is_staging() {
            return;
        }
        self.state.seal_buffer(0);
        self.checkpoints.began_at = self.now;
        self.checkpoints.retry_at = None;
        self.checkpoints.wanted = self.checkpoints.wanted.saturating_sub(1);
        self.checkpoints.in_progress = Some(SnapshotPosition::of(index, &self.state));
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
        let is_in_progress = self.checkpoints.is_in_progress();
        if !is_in_progress || self.effects.checkpoint.is_some() {
            self.cluster.condition.end(self.now, DiskWork::Checkpoint);
        }
        if is_in_progress {
            self.cluster.condition.begin(self.now, DiskWork::Checkpoint);
        }
        self.note_disk_pressure();
        self.raft.set_congested(self.are_buffers_overfull());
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
        engine.request_checkpoint();
        engine.effects.checkpoint.is_some()
    }

    #[test]
    fn snapshot_is_due_after_64_mib_of_log() {
        assert!(!is_due(MIB, 64 * MIB - 1));
        assert!(is_due(MIB, 64 * MIB));
    }

    #[test]
    fn snapshot_is_not_due_until_log_exceeds_state() {
        assert!(!is_due(65 * MIB, 64 * MIB));
        assert!(is_due(65 * MIB, 66 * MIB));
    }
}
