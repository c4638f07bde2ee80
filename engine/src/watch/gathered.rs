//! Buffers the changes that lagging watchers have read from the history until they fill a response.
//!
//! History is read in slices of bounded work. Sending each slice would let unrelated changes split a
//! watcher's response, and a client that resumes from a header would then skip events that etcd sends
//! together.

use super::range_map::Slot;
use crate::mvcc::RecordRef;
use std::collections::BTreeMap;

/// The number of changes at which a window is fanned out without waiting for `pump`. Its responses count
/// against the streams' limits only after the fan-out.
pub(super) const WINDOW_RECORDS_MAX: usize = 1_000;
/// Like `WINDOW_RECORDS_MAX`, in bytes of keys and values.
const WINDOW_BYTES_MAX: usize = 1024 * 1024;
/// The limit on buffered records across all watchers. Above it, each slice is sent immediately.
const RECORDS_MAX: usize = 1 << 20;

#[derive(Debug, Default)]
pub(super) struct Gathered {
    /// Each watcher's records, in order and never empty, and the sum of their `size_bytes`.
    by_watcher: BTreeMap<Slot, (Vec<RecordRef>, usize)>,
    records: usize,
}

pub(super) fn is_window_full(records: usize, bytes: usize) -> bool {
    records >= tunable!(WatchWindowRecords, WINDOW_RECORDS_MAX)
        || bytes >= tunable!(WatchWindowBytes, WINDOW_BYTES_MAX)
}

pub(super) fn size_bytes(record: &RecordRef) -> usize {
    record.key().len() + record.value_bytes()
}

impl Gathered {
    pub(super) fn extend(&mut self, slot: Slot, records: impl Iterator<Item = RecordRef>) {
        for record in records {
            let (records, bytes) = self.by_watcher.entry(slot).or_default();
            *bytes += size_bytes(&record);
            records.push(record);
            self.records += 1;
        }
    }

    pub(super) fn take(&mut self, slot: Slot) -> Vec<RecordRef> {
        let (records, _) = self.by_watcher.remove(&slot).unwrap_or_default();
        self.records -= records.len();
        records
    }

    pub(super) fn first_revision(&self, slot: Slot) -> Option<i64> {
        self.by_watcher.get(&slot).map(|(records, _)| records[0].mod_revision())
    }

    pub(super) fn oldest_revision(&self) -> Option<i64> {
        self.by_watcher.values().map(|(records, _)| records[0].mod_revision()).min()
    }

    pub(super) fn fills_response(&self, slot: Slot) -> bool {
        self.by_watcher.get(&slot).is_some_and(|(records, bytes)| is_window_full(records.len(), *bytes))
    }

    pub(super) fn is_full(&self) -> bool {
        self.records >= RECORDS_MAX
    }
}
