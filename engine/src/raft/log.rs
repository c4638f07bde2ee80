//! The in-memory tail of the log, which implements raft-rs's `Storage`.
//!
//! An entry is added as soon as raft-rs emits it, before it is persisted; raft-rs tracks persistence itself
//! (`on_persist_ready`). Applied and persisted entries are evicted from the front when the log exceeds its
//! limit. If the server can read them back from the WAL, their terms are retained (`driver/catch_up.rs`). A
//! follower that needs older entries gets a snapshot.
//!
//! ```text
//!   base (index, term)   entries: base + 1 ..= last
//!        |  [....applied....][..committed..][...not persisted...]
//!        ^ moves right, never past `snapshot.index`: that is where a snapshot would bring a lagging follower
//! ```

use super::convert::{hard_state_into_raft, members_into_raft, snapshot_into_raft};
use super::{HardState, SnapshotMeta, Terms};
use raft::eraftpb::{Entry, Snapshot};
use raft::{Error, GetEntriesContext, RaftState, Storage, StorageError};
use std::collections::VecDeque;

/// The approximate memory overhead of an entry: the struct, the deque slot and the buffer header.
const ENTRY_OVERHEAD_BYTES: usize = 128;

/// The tail of the log.
#[derive(Debug)]
pub(super) struct LogStore {
    /// The initial hard state, which only `RawNode::new` reads.
    first_hard_state: HardState,
    /// The index and term that precede the first entry; (0, 0) if nothing was truncated.
    base: (u64, u64),
    /// The entries in memory: contiguous, starting at `base.0 + 1`.
    entries: VecDeque<Entry>,
    /// The size of `entries`, including overhead.
    bytes: usize,
    /// The latest applied state, returned by `Storage::snapshot`.
    snapshot: SnapshotMeta,
    /// The terms of the entries up to `base` that can be read from the WAL; `None` if the server does not
    /// read it.
    wal: Option<Terms>,
    /// The entries up to this index were removed from the WAL, even if they are still in memory.
    wal_base: u64,
    /// Consecutive entries that were read back from the WAL. They are kept only until they are sent.
    lent: VecDeque<Entry>,
}

impl LogStore {
    /// Creates the log from recovered `entries`, which must directly follow `meta`.
    pub(super) fn new(hard_state: HardState, meta: SnapshotMeta, entries: Vec<Entry>) -> LogStore {
        let base = (meta.index, meta.term);
        let mut log = LogStore {
            first_hard_state: hard_state,
            base,
            entries: VecDeque::new(),
            bytes: 0,
            snapshot: meta,
            wal: None,
            wal_base: 0,
            lent: VecDeque::new(),
        };
        log.append(&entries);
        log
    }

    pub(super) fn first(&self) -> u64 {
        self.base.0 + 1
    }

    /// The first entry that is in memory or can be read from the WAL.
    pub(super) fn first_readable(&self) -> u64 {
        self.wal.as_ref().map_or(self.base.0, Terms::base_index) + 1
    }

    pub(super) fn wal_terms(&self) -> Option<&Terms> {
        self.wal.as_ref()
    }

    pub(super) fn wal_base(&self) -> u64 {
        self.wal_base
    }

    /// Keeps evicted entries readable through the WAL. `recovered` has the terms of the WAL at startup.
    pub(super) fn extend_to_wal(&mut self, recovered: Option<Terms>) {
        let (index, term) = self.base;
        let mut terms =
            recovered.filter(|terms| terms.at(index) == Some(term)).unwrap_or(Terms::after(index, term));
        terms.truncate_back(index);
        // The base's term is unknown if its segment was removed.
        if terms.at(terms.base_index()) == Some(0) {
            terms.truncate_front(terms.base_index() + 1);
        }
        self.wal = Some(terms);
    }

    pub(super) fn wal_truncated(&mut self, index: u64) {
        self.wal_base = self.wal_base.max(index);
        if let Some(terms) = &mut self.wal {
            terms.truncate_front(self.wal_base.min(self.base.0));
        }
    }

    pub(super) fn lend(&mut self, entries: Vec<Entry>) {
        self.lent = entries.into();
    }

    pub(super) fn is_lent(&self, index: u64) -> bool {
        self.lent
            .front()
            .is_some_and(|first| (first.index..first.index + self.lent.len() as u64).contains(&index))
    }

    pub(super) fn last(&self) -> u64 {
        self.base.0 + self.entries.len() as u64
    }

    /// The size of the entries in memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// The term at `index`; `None` outside of `first_readable - 1 ..= last`.
    pub(super) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.0 {
            return Some(self.base.1);
        }
        if index < self.base.0 {
            return self.wal.as_ref()?.at(index);
        }
        let at = usize::try_from(index.checked_sub(self.first())?).ok()?;
        self.entries.get(at).map(|entry| entry.term)
    }

    /// Appends entries, overwriting any existing entries from their first index on.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        probe!("entries_replaced_ten", self.last() + 1 >= first.index + 10);
        assert!(
            self.base.0 < first.index && first.index <= self.last() + 1,
            "entries from {} do not continue a log of {} to {}",
            first.index,
            self.first(),
            self.last()
        );
        while self.last() >= first.index {
            probe!("entry_replaced");
            let dropped = self.entries.pop_back().expect("last >= first, so the log has an entry");
            self.bytes -= entry_bytes(&dropped);
        }
        for entry in entries {
            assert_eq!(entry.index, self.last() + 1, "a gap in what raft hands out");
            self.bytes += entry_bytes(entry);
            self.entries.push_back(entry.clone());
        }
    }

    /// Clears the log after a snapshot is installed.
    pub(super) fn reset(&mut self, meta: SnapshotMeta) {
        self.entries.clear();
        self.bytes = 0;
        self.base = (meta.index, meta.term);
        self.wal = self.wal.take().map(|_| Terms::after(meta.index, meta.term));
        self.snapshot = meta;
    }

    pub(super) fn snapshot_meta(&self) -> &SnapshotMeta {
        &self.snapshot
    }

    /// Advances the snapshot to the latest applied state.
    pub(super) fn set_snapshot(&mut self, meta: SnapshotMeta) {
        assert!(
            meta.index >= self.snapshot.index,
            "the applied state went back from {} to {}",
            self.snapshot.index,
            meta.index
        );
        self.snapshot = meta;
    }

    /// Evicts entries from the front until at most `bytes_max` remain. Never evicts beyond `index_max` or the
    /// snapshot's index.
    pub(super) fn truncate(&mut self, bytes_max: usize, index_max: u64) {
        let index_max = index_max.min(self.snapshot.index);
        while self.bytes > bytes_max && self.first() <= index_max {
            let Some(gone) = self.entries.pop_front() else { break };
            probe!("log_truncated");
            self.bytes -= entry_bytes(&gone);
            self.base = (gone.index, gone.term);
            if let Some(terms) = &mut self.wal {
                terms.push(gone.index, gone.term);
            }
        }
        self.wal_truncated(self.wal_base);
    }
}

fn entry_bytes(entry: &Entry) -> usize {
    entry.data.len() + ENTRY_OVERHEAD_BYTES
}

impl Storage for LogStore {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(hard_state_into_raft(&self.first_hard_state), members_into_raft(&self.snapshot)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low < self.first_readable() {
            return Err(Error::Store(StorageError::Compacted));
        }
        assert!(high <= self.last() + 1, "entries below {high} wanted of a log that ends at {}", self.last());
        let (entries, first) = match low < self.first() {
            false => (&self.entries, self.first()),
            true if self.is_lent(low) => (&self.lent, self.lent[0].index),
            true => return Err(Error::Store(StorageError::LogTemporarilyUnavailable)),
        };
        let at = |index: u64| usize::try_from(index - first).unwrap_or(usize::MAX).min(entries.len());
        let bytes_max = max_size.into().unwrap_or(u64::MAX);
        let mut bytes = 0;
        let mut found = Vec::new();
        for entry in entries.range(at(low)..at(high)) {
            bytes += entry_bytes(entry) as u64;
            // Always return the first entry, however large, or Raft could never get past it.
            if bytes > bytes_max && !found.is_empty() {
                break;
            }
            found.push(entry.clone());
        }
        Ok(found)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        self.term_at(index).ok_or(Error::Store(if index < self.base.0 {
            StorageError::Compacted
        } else {
            StorageError::Unavailable
        }))
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.first_readable())
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<Snapshot> {
        // raft-rs panics on a snapshot with index 0, and on any other error than this one.
        if self.snapshot.index == 0 || self.snapshot.index < request_index.max(self.base.0) {
            return Err(Error::Store(StorageError::SnapshotTemporarilyUnavailable));
        }
        Ok(snapshot_into_raft(&self.snapshot))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, term: u64) -> Entry {
        let mut entry = Entry::default();
        (entry.index, entry.term) = (index, term);
        entry.data = vec![7; 100].into();
        entry
    }

    fn log(count: u64) -> LogStore {
        let entries: Vec<Entry> = (1..=count).map(|index| entry(index, 1)).collect();
        LogStore::new(HardState::default(), SnapshotMeta::default(), entries)
    }

    #[test]
    fn append_overwrites_entries_from_its_index() {
        let mut log = log(5);
        log.append(&[entry(3, 2)]);
        assert_eq!((log.last(), log.term_at(2), log.term_at(3), log.term_at(4)), (3, Some(1), Some(2), None));
        assert_eq!(log.bytes, 3 * (100 + ENTRY_OVERHEAD_BYTES));
    }

    #[test]
    fn truncate_keeps_unapplied_and_unsnapshotted_entries() {
        let mut log = log(5);
        log.truncate(0, 4);
        assert_eq!(log.first(), 1, "the snapshot is at index 0");
        log.set_snapshot(SnapshotMeta { index: 4, term: 1, ..SnapshotMeta::default() });
        log.truncate(0, 3);
        assert_eq!((log.first(), log.term_at(3), log.term_at(2)), (4, Some(1), None));
        assert!(log.term(2) == Err(Error::Store(StorageError::Compacted)));
        assert!(log.term(6) == Err(Error::Store(StorageError::Unavailable)));
    }

    #[test]
    fn evicted_entries_are_served_from_wal() {
        let mut log = log(5);
        log.extend_to_wal(None);
        log.set_snapshot(SnapshotMeta { index: 4, term: 1, ..SnapshotMeta::default() });
        log.wal_truncated(1);
        log.truncate(0, 4);
        assert_eq!(
            (log.first_readable(), log.first(), log.term_at(0), log.term_at(1)),
            (2, 5, None, Some(1))
        );
        let read = |log: &LogStore, low| log.entries(low, 6, None, GetEntriesContext::empty(false));
        assert!(read(&log, 1) == Err(Error::Store(StorageError::Compacted)));
        assert!(read(&log, 3) == Err(Error::Store(StorageError::LogTemporarilyUnavailable)));
        log.lend(vec![entry(2, 1), entry(3, 1)]);
        assert_eq!(read(&log, 3).unwrap(), [entry(3, 1)]);
        assert!(read(&log, 4) == Err(Error::Store(StorageError::LogTemporarilyUnavailable)));
    }

    #[test]
    fn bounded_read_returns_at_least_one_entry() {
        let log = log(5);
        let count = |bytes: u64| log.entries(1, 6, bytes, GetEntriesContext::empty(false)).unwrap().len();
        assert_eq!((count(0), count(500), count(u64::MAX)), (1, 2, 5));
    }

    #[test]
    fn empty_or_outdated_snapshot_is_unavailable() {
        let mut log = log(5);
        assert!(log.snapshot(0, 2).is_err(), "raft-rs would panic on index 0");
        log.set_snapshot(SnapshotMeta { index: 4, term: 1, ..SnapshotMeta::default() });
        assert_eq!(log.snapshot(0, 2).unwrap().get_metadata().index, 4);
        assert!(log.snapshot(5, 2).is_err());
    }
}
