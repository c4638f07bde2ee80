//! Turns the sealed write buffers of a state into the contents of an index run and a value file.
//!
//! Puts that are already compacted are left out, so that a member with a full disk can flush once its keys are deleted.
//! Tombstones are always written, because they hide versions in older runs.

use super::chunk_bytes;
use crate::mvcc::{Files, FilesUpdate, IndexRun, Position, RecordRef, ValueFile, View};
use crate::state::{MemoryDamage, StateView};
use std::sync::Arc;

/// A flush in progress.
pub struct Flush {
    files: Arc<Files>,
    view: View,
    next: Position,
    /// The sum of the hashes of the versions before `next`.
    hash: u128,
    /// The size of their values.
    values_bytes: u64,
    /// All versions were returned, and their hashes match the buffers'.
    is_verified: bool,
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
        Some(Flush {
            files,
            view: state.mvcc.clone(),
            next: (0, 0),
            hash: 0,
            values_bytes: 0,
            is_verified: false,
        })
    }

    /// `None` after the last.
    ///
    /// # Errors
    /// A version has changed in memory. No manifest may name the files, because the WAL that holds it would be removed.
    pub fn next_chunk(&mut self) -> Result<Option<FlushChunk>, MemoryDamage> {
        let (mut chunk, mut size_bytes, from) = (FlushChunk::default(), 0, self.next);
        for version in self.files.sealed.iter().flat_map(|buffer| buffer.iter_from(from)) {
            if size_bytes >= chunk_bytes() {
                break;
            }
            let hash = version.indexed.hash();
            if let Some(loaded) = &version.loaded {
                // A stub's hash does not cover its own copy of the key.
                self.check(hash, if version.indexed.key() == loaded.key() { loaded.hash() } else { !hash })?;
            }
            self.hash = self.hash.wrapping_add(hash);
            size_bytes += version.indexed.size_bytes();
            if self.is_needed(&version.indexed) {
                chunk.values.extend_from_slice(version.loaded.as_ref().map_or(&[], RecordRef::value));
                chunk.records.push(version.indexed.clone());
            } else {
                probe!("compacted_version_not_flushed");
            }
            self.next = (version.indexed.mod_revision(), version.indexed.sub() + 1);
        }
        if size_bytes == 0 {
            self.check(
                self.files.sealed.iter().fold(0, |sum, buffer| buffer.hash.wrapping_add(sum)),
                self.hash,
            )?;
            self.is_verified = true;
        }
        self.values_bytes += chunk.values.len() as u64;
        Ok((size_bytes > 0).then_some(chunk))
    }

    fn is_needed(&self, record: &RecordRef) -> bool {
        record.mod_revision() >= self.view.compacted_revision()
            || record.is_tombstone()
            || self.view.kept_put(record.key(), record.position()).is_some()
    }

    fn check(&self, expected: u128, found: u128) -> Result<(), MemoryDamage> {
        if expected == found {
            Ok(())
        } else {
            Err(MemoryDamage { revision: self.view.revision(), expected, found })
        }
    }

    /// The update to apply once these files are durable.
    pub fn finish(self, values: Vec<ValueFile>, run: IndexRun) -> FilesUpdate {
        assert!(self.is_verified, "a flush was finished before its last chunk");
        let written_bytes: u64 = values.iter().map(|file| file.data_bytes).sum();
        assert_eq!(written_bytes, self.values_bytes, "the files hold the flushed values");
        let (flushed_buffers, values) = (self.files.sealed.len(), values.into_iter().map(Arc::new).collect());
        FilesUpdate { flushed_buffers, values, run: Some(run), ..self.files.update() }
    }
}
