//! The formats and policies of the paged store (docs/storage.md). The server does the I/O. Not a stable API.
//!
//! On disk, a paged state is a *manifest* (`snapshot`), *index runs* and *value files*. A checkpoint `Flush`es the write
//! buffers to one new run and one new value file. A `Cleanup` rewrites files that compactions have made sparse.

mod cleanup;
mod flush;
mod offline;
mod run;
#[cfg(test)]
mod tests;
mod value_file;

pub use crate::mvcc::{
    FileId, FilesUpdate, IndexRun, KeptVersions, Location, Missing, Provided, ValueFile, Values,
};
pub use crate::snapshot::{FileList, named_files};
pub use cleanup::{Cleanup, NewIndex, Rewrite};
pub use flush::{Flush, FlushChunk};
pub use offline::missing_for_entry;
pub use run::{RunReader, RunWriter};
pub use value_file::ValueFileWriter;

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
    /// Above this size of the index, the member raises NOSPACE.
    pub index_bytes: u64,
    /// The size of the server's value cache.
    pub cache_bytes: u64,
    /// The most that one request may load at once. Streamed responses are not limited.
    pub request_bytes: u64,
}

impl Limits {
    /// Divides a member's memory. The index gets half, because a member that receives a snapshot has two for a while.
    pub fn of_budget(memory_bytes: u64) -> Limits {
        const MIB: u64 = 1024 * 1024;
        Limits {
            buffer_bytes: tunable!(WriteBufferBytes, (memory_bytes / 64).clamp(1024, 16 * MIB)),
            index_bytes: memory_bytes / 2,
            cache_bytes: tunable!(ValueCacheBytes, (memory_bytes / 8).min(128 * MIB)),
            request_bytes: (memory_bytes / 4).min(2048 * MIB),
        }
    }
}

impl Default for Limits {
    fn default() -> Limits {
        Limits::of_budget(u64::MAX)
    }
}
