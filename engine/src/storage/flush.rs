//! Turns the sealed write buffers of a state into the contents of a value file and an index run. The run also
//! has the lease changes since the last flush.
//!
//! Puts that are already compacted are left out, so that a member with a full disk can flush once its keys
//! are deleted. Tombstones are always written, because they hide versions in older runs.

use super::chunk_bytes;
use super::run::RunWriter;
use crate::lease::LeaseView;
use crate::mvcc::{FileChanges, FileId, Files, Position, RecordRef, ValueFile, Version, View, sort_by_key};
use crate::state::{FilesUpdate, MemoryDamage, StateView};
use std::sync::Arc;

/// The maximum number of lease changes that stay in the manifest instead of getting an index run of their
/// own.
const MANIFEST_LEASES_MAX: usize = 512;

/// A flush in progress.
pub struct Flush {
    files: Arc<Files>,
    view: View,
    next: Position,
    /// The sum of the hashes of the versions before `next`.
    hash: u128,
    /// The total size of those versions' values.
    values_bytes: u64,
    /// Whether all versions were returned and their hashes match those of the buffers.
    is_verified: bool,
    leases: LeaseView,
    run: RunWriter,
    /// The versions that are not in the run yet. After the last chunk they are in descending order.
    entries: Vec<RecordRef>,
}

/// A chunk of index entries and values that a flush or an import writes.
#[derive(Default)]
#[non_exhaustive]
pub struct FlushChunk {
    /// The index entries.
    pub records: Vec<RecordRef>,
    /// The concatenated values of the stubs in `records`.
    pub values: Vec<u8>,
}

impl Flush {
    /// Starts a flush. Returns `None` if the state has no sealed buffer and few lease changes.
    pub fn begin(state: &StateView) -> Option<Flush> {
        let files = state.mvcc.values.files.clone()?;
        let lease_changes = state.leases.changes_since(&state.flushed_leases);
        if files.sealed.is_empty() && lease_changes.len() <= tunable!(CommandLeases, MANIFEST_LEASES_MAX) {
            return None;
        }
        probe!("several_buffers_flushed", files.sealed.len() >= 2);
        Some(Flush {
            files,
            view: state.mvcc.clone(),
            next: (0, 0),
            hash: 0,
            values_bytes: 0,
            is_verified: false,
            leases: state.leases.clone(),
            run: RunWriter::new(lease_changes),
            entries: Vec::new(),
        })
    }

    /// Returns the next chunk, or `None` after the last.
    ///
    /// # Errors
    /// A version was corrupted in memory. No manifest may name the files, because the WAL that holds the
    /// version would then be removed.
    pub fn next_chunk(&mut self) -> Result<Option<FlushChunk>, MemoryDamage> {
        let (mut chunk, mut size_bytes, from) = (FlushChunk::default(), 0, self.next);
        let mut values = Vec::new();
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
                values.extend(version.loaded.as_ref().map(RecordRef::value));
                chunk.records.push(version.indexed.clone());
            } else {
                probe!("compacted_version_not_flushed");
            }
            self.next = (version.indexed.mod_revision(), version.indexed.sub() + 1);
        }
        chunk.values = values.concat();
        if size_bytes == 0 {
            self.check(
                self.files.sealed.iter().fold(0, |sum, buffer| buffer.hash.wrapping_add(sum)),
                self.hash,
            )?;
            self.is_verified = true;
            sort_by_key(&mut self.entries);
            self.entries.reverse();
        }
        self.entries.extend_from_slice(&chunk.records);
        self.values_bytes += chunk.values.len() as u64;
        Ok((size_bytes > 0).then_some(chunk))
    }

    /// Returns the next chunk of the run, or `None` when it is time to call `finish`. Call it only after
    /// `next_chunk` has returned `None`.
    pub fn next_run_chunk(&mut self) -> Option<Vec<u8>> {
        assert!(self.is_verified, "a run was begun before the last chunk of its flush");
        self.run.lease_section().or_else(|| {
            let mut size_bytes = 0;
            while size_bytes < chunk_bytes()
                && let Some(record) = self.entries.pop()
            {
                size_bytes += record.resident_bytes();
                self.run.push(&Version::of(&record));
            }
            (size_bytes > 0).then(|| self.run.entry_section())
        })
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

    /// The last bytes of the run, and the update to apply once the files are durable.
    pub fn finish(self, values: Vec<ValueFile>, run: FileId) -> (Vec<u8>, FilesUpdate) {
        assert!(self.is_verified && self.entries.is_empty(), "a flush was finished before its last chunk");
        let written_bytes: u64 = values.iter().map(|file| file.data_bytes).sum();
        assert_eq!(written_bytes, self.values_bytes, "the files hold the flushed values");
        let (flushed_buffers, values) = (self.files.sealed.len(), values.into_iter().map(Arc::new).collect());
        let (bytes, run) = self.run.finish(run);
        let files = FileChanges { flushed_buffers, values, run: Some(run), ..self.files.update() };
        (bytes, FilesUpdate { files, leases: Some(self.leases) })
    }
}
