//! Handles storage events, and requests storage jobs.

use super::Engine;
use crate::interface::{DiskWork, Job, StorageEvent, Survey};
use crate::state::FilesUpdate;
use crate::storage::{index_exceeds, used_index_bytes};

/// A leader stops proposing while this many write buffers wait for the disk.
const BUFFERS_MAX: u64 = 8;

impl Engine {
    pub(super) fn on_storage_event(&mut self, event: StorageEvent) {
        let mut needs_checkpoint = false;
        match event {
            StorageEvent::Loaded(provided) => {
                self.cluster.condition.end(self.now, DiskWork::Load);
                self.backlog.provide(provided);
            }
            StorageEvent::Compared(id, evaluation) => self.costly.slice_ended(id, evaluation),
            StorageEvent::Resized(limits) => {
                let log_bytes = usize::try_from(limits.log_bytes).unwrap_or(usize::MAX);
                self.raft.resize_log(log_bytes.min(self.config.log_bytes_max));
                self.limits = limits;
            }
            StorageEvent::LogRead(read) => self.raft.provide_log(self.now, read),
            StorageEvent::Flushed(update) => {
                assert!(self.checkpoints.is_in_progress(), "buffers were flushed outside a checkpoint");
                self.update_files(update);
            }
            StorageEvent::Rewritten(update) => {
                self.scheduler.files_rewritten();
                self.update_files(update);
            }
            StorageEvent::CleanupEnded => needs_checkpoint = self.scheduler.end_cleanup(),
            StorageEvent::Collected(named) => needs_checkpoint = self.scheduler.end_collection(&named),
            StorageEvent::Surveyed(survey) => self.on_survey(survey),
            StorageEvent::IndexCorrupt => {
                self.scheduler.index_is_corrupt();
                needs_checkpoint = true;
            }
            StorageEvent::Damaged(is_damaged) => self.cluster.condition.is_damaged = is_damaged,
            StorageEvent::WalCorrupt => self.raft.wal_truncated(self.raft.last_index()),
        }
        self.checkpoints.wanted(u8::from(needs_checkpoint));
    }

    fn on_survey(&mut self, survey: Survey) {
        self.raft.wal_truncated(survey.wal_removed_index);
        self.cluster.condition.note_catch_up_read(self.now, survey.oldest_catch_up_read);
        self.update_retention();
        self.space.disk_bytes = survey.disk_bytes;
        self.jobs.extend(self.scheduler.begin_collection(self.now, survey.unused_files).map(Job::Collect));
    }

    pub(super) fn on_checkpoint_written(&mut self, index: u64) {
        // The WAL before the checkpoint will be removed, so a buffer that is still sealed would exist only in
        // memory.
        assert!(!self.state.values().has_sealed_buffers(), "checkpoint {index} was written before its flush");
        self.checkpoints.written(index);
        self.note_disk_pressure();
    }

    fn update_files(&mut self, update: FilesUpdate) {
        // Keep a copy to drop on another thread, because freeing a write buffer takes milliseconds.
        self.garbage.push(self.state.clone());
        self.state.update_files(update);
        self.note_disk_pressure();
    }

    /// Emits the pending value loads and WAL reads as jobs. Call it at the end of a loop iteration.
    pub(super) fn request_storage_jobs(&mut self) {
        if let Some(missing) = self.backlog.take_missing() {
            self.cluster.condition.begin(self.now, DiskWork::Load);
            self.jobs.push(Job::Load(missing));
        }
        self.jobs.extend(self.raft.take_log_reads(self.now).into_iter().map(Job::ReadLog));
        // The checkpoint will remove WAL segments, so refresh the retention instead of relying on the last
        // periodic update.
        if self.effects.checkpoint.is_some() {
            self.update_retention();
        }
    }

    /// Whether the index has outgrown its share of the memory budget.
    pub(super) fn is_index_full(&self) -> bool {
        self.state.values().is_paged() && index_exceeds(&self.state, &self.limits, self.charged_from())
    }

    /// Whether flushes have fallen so far behind that the write buffers would exceed the memory budget.
    pub(super) fn are_buffers_full(&self) -> bool {
        self.state.values().buffered_bytes() > BUFFERS_MAX * self.limits.buffer_bytes
    }

    /// Whether a full write buffer could not be flushed for lack of disk space. Accepting more writes would
    /// only increase the data that must be flushed before any space can be freed.
    pub(super) fn is_flush_blocked(&self) -> bool {
        self.checkpoints.has_failed() && self.state.values().buffered_bytes() >= self.limits.buffer_bytes
    }

    /// Whether a follower must stop accepting entries. Its limit is higher than the leader's, so that the
    /// leader normally slows down first. With a full disk it continues while there is memory, because later
    /// entries may free space.
    pub(super) fn are_buffers_overfull(&self) -> bool {
        let buffered_bytes = self.state.values().buffered_bytes();
        let lacks_memory = || buffered_bytes > self.limits.unflushed_bytes_max(used_index_bytes(&self.state));
        buffered_bytes > 2 * BUFFERS_MAX * self.limits.buffer_bytes
            && (self.checkpoints.is_in_progress() || self.checkpoints.has_failed() && lacks_memory())
    }
}
