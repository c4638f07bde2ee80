//! The formats and policies of the paged store (docs/storage.md). The server does the I/O. Not a stable API.
//!
//! The index holds every version of every key in memory, but for most values only a *stub*: the value's
//! length, hash and *address*. Addresses are positions in an unbounded, member-local byte sequence. They
//! never change, so moving a value does not touch the index. On disk, a state is a *manifest* (`snapshot`)
//! that references *index runs* and *value files*, all of them immutable.
//!
//! # The life of a value
//!
//! 1. **Written.** Applying a put assigns the next address, puts a stub in the index, and appends the value
//!    to the *write buffer*. The WAL has the only durable copy. A value that is no larger than a stub stays
//!    in the index.
//! 2. **Flushed.** A checkpoint seals the buffer. [`Flush`] turns it into a value file and an index run, and
//!    `StorageEvent::Flushed` replaces the buffer with those files. Once a manifest names them, the WAL may
//!    be removed.
//! 3. **Read.** Replies and watch events leave the engine with stubs. The server loads them from a buffer,
//!    its cache or a file, and checks what it reads against the stub's hash; a corrupt value is fetched from
//!    a peer. Where the engine itself needs a value, to compare, sort or copy it, it reports what is
//!    [`Missing`] and waits until that is [`Provided`]. Waiting can change when a command runs, but never its
//!    result.
//! 4. **Compacted.** The stub leaves the index. The value stays in its file, as dead space.
//! 5. **Rewritten.** When a third of the space is dead, a [`Cleanup`] copies the live values out of sparse
//!    files, and [`NewIndex`] replaces the runs. `StorageEvent::Rewritten` swaps the files.
//! 6. **Deleted.** A view pins its files through their [`FileId`]s. `Job::Collect` deletes a file once no
//!    view uses it and no manifest names it.
//!
//! The price of this design is memory for all keys. In return, a count or a compare of revisions never waits
//! for the disk, and a cold value takes one read.
//!
//! A *resident* store keeps every value in its record instead. Some offline tools use it, and tests
//! compare the paged store with it.

mod cleanup;
mod estimate;
mod flush;
mod index_size;
mod limits;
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
pub(crate) use index_size::{deletable_keys, deletion_fits, index_bytes_at, index_exceeds, is_small};
pub use limits::Limits;
#[doc(hidden)]
pub use limits::Parts;
pub use offline::missing_for_entry;
pub use receipt::Receipt;
pub use relocate::relocate;
pub use run::{RUN_END_BYTES, RunReader, is_run_end};
pub use scheduler::CleanupPlan;
pub(crate) use scheduler::Scheduler;
pub use value_file::ValueFileWriter;
pub use value_uses::{ValueUse, uses_by_entry, uses_by_request};

/// Returns the put at this main and sub revision, unless it is compacted or not applied yet.
pub fn kept_put(view: &View, key: &[u8], position: (i64, u32)) -> Option<RecordRef> {
    view.kept_put(key, position)
}

/// The position and the membership of a view, for a snapshot of it.
pub fn snapshot_meta(state: &StateView) -> SnapshotMeta {
    crate::snapshot::meta_at(state.applied, &state.members)
}

/// The size of a chunk that is encoded or copied at once.
pub(crate) fn chunk_bytes() -> u64 {
    tunable!(StorageChunkBytes, 256 * 1024)
}
