//! The engine's interface to the server's storage, for a paged state. `Input` and `Effects` are released types that
//! cannot gain variants or fields, so these are methods.

use super::{DiskWork, Engine};
use crate::mvcc::{FilesUpdate, Missing, Provided};
use crate::storage::Limits;

/// A leader stops proposing while this many write buffers wait for the disk.
const BUFFERS_MAX: u64 = 8;

#[doc(hidden)]
impl Engine {
    pub fn set_limits(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// The values that apply is waiting for. Call it after `take_effects`, and answer with `provide_values`.
    pub fn take_missing_values(&mut self) -> Option<Missing> {
        self.backlog.take_missing().inspect(|_| self.health.of(DiskWork::Load).begin(self.now))
    }

    pub fn provide_values(&mut self, provided: Provided) {
        self.health.of(DiskWork::Load).end(self.now);
        self.backlog.provide(provided);
    }

    /// A checkpoint's update must be applied no later than in the turn of its `Input::CheckpointWritten`.
    pub fn update_files(&mut self, update: FilesUpdate) {
        // Freeing a write buffer takes milliseconds.
        self.flushed.push(self.state.clone());
        self.state.update_files(update);
    }

    /// Whether the index has outgrown its share of the memory budget.
    pub fn is_index_full(&self) -> bool {
        self.state.values().is_paged() && self.state.mvcc.index_bytes() > self.limits.index_bytes
    }

    /// Whether flushes have fallen so far behind that the write buffers would exceed the memory budget.
    pub(super) fn are_buffers_full(&self) -> bool {
        self.state.values().buffered_bytes() > BUFFERS_MAX * self.limits.buffer_bytes
    }

    /// Like `are_buffers_full`, for a follower. Its limit is higher, so that the leader normally slows down first.
    pub(super) fn are_buffers_overfull(&self) -> bool {
        self.state.values().buffered_bytes() > 2 * BUFFERS_MAX * self.limits.buffer_bytes
    }
}
