//! Turns the sealed write buffers of a state into the contents of an index run and a value file.

use super::chunk_bytes;
use crate::mvcc::{Files, FilesUpdate, IndexRun, Position, RecordRef, ValueFile};
use crate::state::{MemoryDamage, StateView};
use std::sync::Arc;

/// A flush in progress.
pub struct Flush {
    files: Arc<Files>,
    revision: i64,
    next: Position,
}

/// The next versions of a flush, or of an import.
#[derive(Default)]
#[non_exhaustive]
pub struct FlushChunk {
    /// The index entries.
    pub records: Vec<RecordRef>,
    /// The values of the stubs among them, back to back.
    pub values: Vec<u8>,
}

impl Flush {
    /// `None` if the state has no sealed buffer.
    pub fn begin(state: &StateView) -> Option<Flush> {
        let files = state.mvcc.values.files.clone().filter(|files| !files.sealed.is_empty())?;
        probe!("several_buffers_flushed", files.sealed.len() >= 2);
        Some(Flush { files, revision: state.mvcc.revision(), next: (0, 0) })
    }

    /// `None` after the last.
    ///
    /// # Errors
    /// A version has changed in memory. It must not reach a file, because the WAL that holds it would be removed.
    pub fn next_chunk(&mut self) -> Result<Option<FlushChunk>, MemoryDamage> {
        let (mut chunk, mut size_bytes, from) = (FlushChunk::default(), 0, self.next);
        for version in self.files.sealed.iter().flat_map(|buffer| buffer.iter_from(from)) {
            if size_bytes >= chunk_bytes() {
                break;
            }
            if let Some(loaded) = &version.loaded {
                let (expected, found) = (version.indexed.hash(), loaded.hash());
                if expected != found || version.indexed.key() != loaded.key() {
                    return Err(MemoryDamage { revision: self.revision, expected, found });
                }
                chunk.values.extend_from_slice(loaded.value());
            }
            size_bytes += version.indexed.size_bytes();
            chunk.records.push(version.indexed.clone());
            self.next = (version.indexed.mod_revision(), version.indexed.sub() + 1);
        }
        Ok((size_bytes > 0).then_some(chunk))
    }

    /// The update to apply once these files are durable.
    pub fn finish(self, values: Vec<ValueFile>, run: IndexRun) -> FilesUpdate {
        let (flushed_buffers, values) = (self.files.sealed.len(), values.into_iter().map(Arc::new).collect());
        FilesUpdate { flushed_buffers, values, run: Some(run), ..self.files.update() }
    }
}
