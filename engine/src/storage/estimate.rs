//! Estimates the memory budget that a checkpoint needs, from one pass over its index runs.

use super::index_size::{LEASE_BYTES, VERSION_BYTES, smallest_budget};
use super::run_v1;
use crate::codec::Decoder;
use crate::ids::LeaseId;
use crate::mvcc::{Version, for_each_entry, is_packable};
use crate::snapshot::{RUN_MAGIC, Sections, SnapshotError, read_leases, section};

/// A running estimate. It is too high while the runs still hold versions that a compaction has removed.
#[derive(Debug)]
pub struct BudgetEstimate {
    sections: Sections,
    sum: Sum,
}

#[derive(Debug, Default)]
struct Sum {
    compacted_revision: i64,
    records_bytes: u64,
    other_bytes: u64,
}

impl Sum {
    fn add(&mut self, version: &Version<'_>, encoded_bytes: u64) {
        let is_old = version.header.mod_revision < self.compacted_revision;
        if is_old && is_packable(version) && version.header.lease == LeaseId(0) {
            self.records_bytes += encoded_bytes + encoded_bytes / 8;
        } else if !(is_old && version.is_tombstone()) {
            self.records_bytes += version.resident_bytes();
            self.other_bytes += VERSION_BYTES;
        }
    }
}

impl BudgetEstimate {
    /// Starts an estimate for a checkpoint with this compacted revision.
    pub fn new(compacted_revision: i64) -> BudgetEstimate {
        let sum = Sum { compacted_revision, ..Sum::default() };
        BudgetEstimate { sections: Sections::accepting(&[RUN_MAGIC]), sum }
    }

    /// Processes the next bytes of a run.
    ///
    /// # Errors
    /// The run is corrupt.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        let sum = &mut self.sum;
        self.sections.push(bytes, |kind, payload| {
            let mut from = payload.as_ref();
            match kind {
                section::SORTED_ENTRIES => {
                    for_each_entry(from, |version, size_bytes| sum.add(version, size_bytes))?;
                }
                section::ENTRIES => {
                    while let before_bytes @ 1.. = from.len() {
                        let record = run_v1::read_entry(&mut from).ok_or("invalid index entry")?;
                        sum.add(&Version::of(&record), (before_bytes - from.len()) as u64);
                    }
                }
                section::LEASES => {
                    let mut leases = Vec::new();
                    read_leases(Decoder::new(payload), &mut leases).map_err(|error| error.to_string())?;
                    sum.other_bytes += leases.len() as u64 * LEASE_BYTES;
                }
                _ => {}
            }
            Ok(())
        })
    }

    /// Ends the current run. The next `push` starts another.
    pub fn end_run(&mut self) {
        self.sections = Sections::accepting(&[RUN_MAGIC]);
    }

    /// The smallest budget, in whole MiB, within which a member would accept writes.
    pub fn budget_bytes(&self) -> u64 {
        let Sum { records_bytes, other_bytes, .. } = self.sum;
        smallest_budget(|limits| {
            records_bytes <= limits.records_bytes && records_bytes + other_bytes <= limits.index_bytes
        })
    }
}
