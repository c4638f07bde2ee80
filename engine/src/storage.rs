//! The formats and policies of the paged store (docs/storage.md). The server does the I/O. Not a stable API.
//!
//! The index holds every version of every key in memory, but for most values only a *stub*: the value's length, hash
//! and *address*. Addresses are positions in an endless, member-local byte sequence. They never change, so moving a
//! value does not touch the index. On disk, a state is a *manifest* (`snapshot`) that names *index runs* and *value
//! files*, all of them immutable.
//!
//! # The life of a value
//!
//! 1. **Written.** Applying a put assigns the next address, puts a stub in the index, and appends the value to the
//!    *write buffer*. The WAL has the only durable copy. A value that is no larger than a stub stays in the index.
//! 2. **Flushed.** A checkpoint seals the buffer. [`Flush`] turns it into a value file and an index run, and
//!    `StorageEvent::Flushed` replaces the buffer with those files. Once a manifest names them, the WAL may be removed.
//! 3. **Read.** Replies and watch events leave the engine with stubs. The server loads them from a buffer, its cache or
//!    a file, and checks what it reads against the stub's hash; a corrupt value is fetched from a peer.
//!    Where the engine itself needs a value, to compare, sort
//!    or copy it, it reports what is [`Missing`] and waits until that is [`Provided`]. Waiting can change when a command
//!    runs, but never its result.
//! 4. **Compacted.** The stub leaves the index. The value stays in its file, as dead space.
//! 5. **Rewritten.** When a third of the space is dead, a [`Cleanup`] copies the live values out of sparse files, and
//!    [`NewIndex`] replaces the runs. `StorageEvent::Rewritten` swaps the files.
//! 6. **Deleted.** A view pins its files through their [`FileId`]s. `Job::Collect` deletes a file once no view uses it
//!    and no manifest names it.
//!
//! The price of this design is memory for all keys. In return, a count or a compare of revisions never waits for the
//! disk, and a cold value takes one read.
//!
//! A *resident* store keeps every value in its record instead. Some offline tools use it, and tests
//! compare the paged store with it.

mod cleanup;
mod estimate;
mod flush;
mod index_size;
mod offline;
pub mod parity;
mod receipt;
mod relocate;
mod run;
mod run_v1;
mod scheduler;
#[cfg(test)]
mod tests;
mod value_file;
mod value_uses;

use crate::mvcc::{RecordRef, View};
use crate::raft::SnapshotMeta;
use crate::state::StateView;

pub use crate::mvcc::{
    AddressPass, ByAddress, FileId, IndexRun, Location, Missing, Provided, Received, ValueFile, Values,
};
pub use crate::snapshot::reader::reindex::{Fidelity, Reindex, adopt_grants, may_have_made};
pub use crate::snapshot::reader::{named_history, named_members, named_revisions};
pub use crate::snapshot::{FileList, named_files};
pub use crate::state::FilesUpdate;
pub use cleanup::{
    Cleanup, NewIndex, Rewrite, Urgency, charged_bytes, encoded_bytes, reclaimable_bytes, reserve_bytes,
    sparse_bytes,
};
pub use estimate::BudgetEstimate;
pub use flush::{Flush, FlushChunk};
pub use index_size::{budget_for, full_index_bytes, index_bytes, received_index_bytes, used_index_bytes};
pub(crate) use index_size::{deletable_keys, deletion_fits, index_exceeds};
pub use offline::missing_for_entry;
pub use receipt::Receipt;
pub use relocate::relocate;
pub use run::{RUN_END_BYTES, RunReader, is_run_end};
pub use scheduler::CleanupPlan;
pub(crate) use scheduler::Scheduler;
pub use value_file::ValueFileWriter;
pub use value_uses::{ValueUse, uses_by_entry, uses_by_request};

/// The put at this main and sub revision, unless it is compacted or not applied yet.
pub fn kept_put(view: &View, key: &[u8], position: (i64, u32)) -> Option<RecordRef> {
    view.kept_put(key, position)
}

/// The position and the membership of a view, for a snapshot of it.
pub fn snapshot_meta(state: &StateView) -> SnapshotMeta {
    crate::snapshot::meta_at(state.applied, &state.members)
}

/// The bytes of a chunk that is encoded or copied at once.
pub(crate) fn chunk_bytes() -> u64 {
    tunable!(StorageChunkBytes, 256 * 1024)
}

/// Member-local limits of a paged store. None of them affects the result of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// A write buffer of this size is flushed. It is also the size of a value file.
    pub buffer_bytes: u64,
    /// Above this `index_bytes`, the member raises NOSPACE.
    pub index_bytes: u64,
    /// Records of this size also fill the index, which leaves room for the second index that a snapshot builds.
    records_bytes: u64,
    /// A large delete may grow the index to this size.
    index_peak_bytes: u64,
    /// The most that the server's value cache takes.
    pub cache_bytes: u64,
    /// The Raft log in memory. Older entries are read from the WAL.
    pub log_bytes: u64,
    /// The whole budget.
    pub memory_bytes: u64,
}

impl Limits {
    /// Divides a member's memory. Released programs rely on half of it for records. The index is full earlier only if it would
    /// take the cache's share, the last fifth, or the 64 MiB of the program, its connections and the allocator.
    pub fn of_budget(memory_bytes: u64) -> Limits {
        const MIB: u64 = 1024 * 1024;
        let (program_bytes, cache_bytes) =
            ((memory_bytes / 2).min(64 * MIB), (memory_bytes / 8).min(128 * MIB));
        let buffer_bytes = tunable!(WriteBufferBytes, (memory_bytes / 64).clamp(1024, 16 * MIB));
        Limits {
            buffer_bytes,
            index_bytes: memory_bytes - (program_bytes + cache_bytes).max(memory_bytes / 5),
            records_bytes: memory_bytes / 2,
            index_peak_bytes: memory_bytes - program_bytes.max(memory_bytes / 10),
            cache_bytes: tunable!(ValueCacheBytes, cache_bytes),
            // At least two entries of the default maximum size.
            log_bytes: (2 * buffer_bytes).max(4 * MIB),
            memory_bytes,
        }
    }

    /// The limits of a running member whose budget has changed. Its files and its log keep their sizes.
    #[must_use]
    pub fn resized(self, memory_bytes: u64) -> Limits {
        Limits {
            buffer_bytes: self.buffer_bytes,
            log_bytes: self.log_bytes,
            ..Limits::of_budget(memory_bytes)
        }
    }

    /// The memory that the program and an index of this size leave for everything else. A full member must still serve
    /// the requests that free it, so it is at least a sixteenth of the budget.
    pub fn spare_bytes(&self, index_bytes: u64) -> u64 {
        self.index_peak_bytes.saturating_sub(index_bytes).max(self.memory_bytes / 16)
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::of_budget(u64::MAX)
    }
}
