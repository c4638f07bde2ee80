//! The layout of an index run: lease changes and sorted index entries, in the checksummed sections that
//! snapshots use.

use super::run_v1;
use crate::codec::{Decoder, Encode};
use crate::lease::Lease;
use crate::mvcc::{EntryWriter, FileId, IndexRun, Merge, Version};
use crate::snapshot::reader::reindex::Reindex;
use crate::snapshot::{
    RUN_MAGIC, RUN_VERSION, Reader, Sections, SnapshotError, lease_payload, put_section, read_leases, section,
};
use bytes::{Buf, Bytes};
use std::vec::IntoIter;

/// The exclusive upper bound on a run's weight, so that sums of weights cannot overflow. No real run reaches
/// it.
const WEIGHT_LIMIT: u64 = 1 << 44;

/// The last section's payload and checksum.
pub const RUN_END_BYTES: usize = 20;

/// Whether these last bytes of a file end the run with this number, in either version. It does not verify the
/// checksum.
pub fn is_run_end(bytes: &[u8], number: u64) -> bool {
    [0, 8].into_iter().any(|at| bytes.get(at..at + 8) == Some(&number.to_le_bytes()))
}

/// Encodes a run, one section at a time.
#[derive(Debug, Default)]
pub(super) struct RunWriter {
    is_begun: bool,
    crc: u32,
    weight_bytes: u64,
    lease_changes: IntoIter<Lease>,
    entries: EntryWriter,
    /// Used instead of `entries` in a version 1 run.
    v1_entries: Option<Vec<u8>>,
}

impl RunWriter {
    pub(super) fn new(lease_changes: Vec<Lease>) -> RunWriter {
        RunWriter { lease_changes: lease_changes.into_iter(), ..RunWriter::default() }
    }

    pub(super) fn version_1() -> RunWriter {
        RunWriter { v1_entries: Some(Vec::new()), ..RunWriter::default() }
    }

    /// Encodes the next section of lease changes. Returns `None` once all are written.
    pub(super) fn lease_section(&mut self) -> Option<Vec<u8>> {
        let payload = lease_payload(&mut self.lease_changes)?;
        self.weight_bytes += payload.len() as u64;
        let mut out = self.preamble();
        put_section(&mut out, &mut self.crc, section::LEASES, &payload);
        Some(out)
    }

    /// Appends a version. Versions must be pushed in ascending order of key and position.
    pub(super) fn push(&mut self, version: &Version<'_>) {
        self.weight_bytes += version.resident_bytes();
        match &mut self.v1_entries {
            Some(out) => run_v1::put_entry(out, &version.to_record()),
            None => self.entries.push(version),
        }
    }

    /// Encodes a section with the versions pushed since the last call.
    pub(super) fn entry_section(&mut self) -> Vec<u8> {
        let mut out = self.preamble();
        match self.v1_entries.as_mut().map(std::mem::take) {
            Some(payload) => put_section(&mut out, &mut self.crc, section::ENTRIES, &payload),
            None => put_section(&mut out, &mut self.crc, section::SORTED_ENTRIES, self.entries.bytes()),
        }
        self.entries.clear();
        out
    }

    /// The last bytes of the file, and the finished run.
    pub(super) fn finish(mut self, id: FileId) -> (Vec<u8>, IndexRun) {
        assert_eq!(self.lease_changes.len(), 0, "a run was finished before its lease changes");
        let (mut out, mut payload) = (self.preamble(), id.number().to_le_bytes().to_vec());
        if self.v1_entries.is_none() {
            payload.put_u64_field(self.weight_bytes);
        }
        put_section(&mut out, &mut self.crc, section::END, &payload);
        (out, IndexRun { id, weight_bytes: self.weight_bytes })
    }

    /// Returns the magic number and format version on the first call, and nothing afterwards.
    fn preamble(&mut self) -> Vec<u8> {
        let mut out = Vec::new();
        if !std::mem::replace(&mut self.is_begun, true) {
            out.extend_from_slice(&RUN_MAGIC);
            out.put_u32_field(if self.v1_entries.is_some() { 1 } else { RUN_VERSION.into() });
        }
        out
    }
}

/// Reads a run of either version that is pushed in chunks of any size. Sorted entries are validated when they
/// are merged.
#[derive(Debug)]
pub struct RunReader {
    run: IndexRun,
    sections: Sections,
    lease_changes: Vec<Lease>,
    sorted: Vec<Bytes>,
    entries: Merge,
}

impl RunReader {
    /// Creates a reader for the file with this ID.
    pub fn new(id: FileId) -> RunReader {
        let (run, sections) = (IndexRun { id, weight_bytes: 0 }, Sections::accepting(&[RUN_MAGIC]));
        RunReader { run, sections, lease_changes: Vec::new(), sorted: Vec::new(), entries: Merge::default() }
    }

    /// # Errors
    /// The run is corrupt, or belongs to another file.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.sections.push(bytes, |kind, mut payload| {
            match kind {
                // Copy the section, so that it is freed as soon as it is merged.
                section::SORTED_ENTRIES => self.sorted.push(Bytes::copy_from_slice(&payload)),
                section::LEASES => read_leases(Decoder::new(payload), &mut self.lease_changes)
                    .map_err(|error| error.to_string())?,
                section::ENTRIES => {
                    let mut from = payload.as_ref();
                    while !from.is_empty() {
                        let record = run_v1::read_entry(&mut from).ok_or("invalid index entry")?;
                        self.run.weight_bytes += record.resident_bytes();
                        self.entries.push(record);
                    }
                }
                section::END => {
                    if payload.try_get_u64_le().ok() != Some(self.run.id.number()) {
                        (self.sorted, self.entries, self.lease_changes) = Default::default();
                        return Err("the index run belongs to another file".to_owned());
                    }
                    self.run.weight_bytes = payload.try_get_u64_le().unwrap_or(self.run.weight_bytes);
                    if !payload.is_empty() || self.run.weight_bytes >= WEIGHT_LIMIT {
                        return Err("invalid weight in the last section".to_owned());
                    }
                }
                other => return Err(format!("unknown section kind {other}")),
            }
            Ok(())
        })
    }

    /// Passes the contents to the reader of a manifest, which needs its runs in the order in which it names
    /// them.
    ///
    /// # Errors
    /// The run is truncated.
    pub fn finish(mut self, manifest: &mut Reader) -> Result<IndexRun, SnapshotError> {
        self.sections.finish()?;
        self.entries.push_sorted(self.sorted);
        manifest.add_run(self.entries, self.lease_changes);
        Ok(self.run)
    }

    /// Like `finish`, but passes the readable sections to `reindex`. Returns whether the run is intact, which
    /// also requires that every `push` succeeded.
    pub fn salvage(mut self, reindex: &mut Reindex, was_pushed: bool) -> bool {
        let is_intact = was_pushed && self.sections.finish().is_ok();
        self.entries.push_sorted(self.sorted);
        reindex.add_run(self.entries, self.lease_changes, is_intact);
        is_intact
    }
}
