//! A transaction's changes to the store.
//!
//! A write modifies the trees directly. It needs no rollback, because all validation happens before the first
//! change. The revision advances with the first change, so a transaction without changes creates no revision.

use super::history::{Change, Total};
use super::range_request::{RangeRequest, RangeResponse, RevisionError};
use super::record::{RecordHeader, RecordRef};
use super::store::Store;
use super::view::{LaterRange, View, end_of};
use crate::cow_tree::Summary;
use crate::ids::LeaseId;
use crate::key_range::KeyRange;
use std::hint::black_box;

/// A write transaction. All its changes share one main revision.
#[derive(Debug)]
pub struct Write<'a> {
    store: &'a mut Store,
    /// The store's revision before the transaction.
    start: i64,
    /// The changes made so far.
    changes: Vec<RecordRef>,
}

/// A transaction that has released its borrow of the store and will be resumed later.
#[derive(Debug)]
pub(crate) struct SuspendedWrite {
    start: i64,
    changes: Vec<RecordRef>,
}

impl Store {
    /// Continues a suspended transaction, or starts a new one.
    pub(crate) fn resume_write(&mut self, suspended: Option<SuspendedWrite>) -> Write<'_> {
        match suspended {
            Some(SuspendedWrite { start, changes }) => Write { store: self, start, changes },
            None => self.write(),
        }
    }

    /// Starts a transaction. Its changes take effect immediately, and `Write::finish` returns them.
    pub fn write(&mut self) -> Write<'_> {
        Write { start: self.revision(), store: self, changes: Vec::new() }
    }
}

impl Write<'_> {
    /// The store's revision before the transaction.
    pub fn base_revision(&self) -> i64 {
        self.start
    }

    /// The oldest readable revision.
    pub fn compacted_revision(&self) -> i64 {
        self.store.compacted_revision()
    }

    /// The store's revision before the transaction, or its own once it has changed something.
    pub fn revision(&self) -> i64 {
        self.store.revision()
    }

    /// The current version of `key`, including this transaction's writes.
    pub fn get(&self, key: &[u8]) -> Option<RecordRef> {
        self.store.get(key)
    }

    /// The current state, including this transaction's writes.
    pub(crate) fn current(&self) -> &View {
        &self.store.current
    }

    /// Like `View::small_range`, but inside the transaction. Revision 0 sees the writes so far. Any other
    /// revision is taken literally, so a negative one fails as compacted (except for -1 in a store that was
    /// never compacted).
    pub fn small_range(
        &self,
        request: &RangeRequest,
        keys_left: &mut u64,
    ) -> Option<Result<RangeResponse, RevisionError>> {
        let revision = request.revision;
        if revision > self.start {
            return Some(Err(RevisionError::Future));
        }
        if revision != 0 && revision < self.store.compacted_revision() {
            return Some(Err(RevisionError::Compacted));
        }
        self.store.current.evaluate_within(request, end_of(revision), keys_left).map(Ok)
    }

    /// Defers a read until the transaction has finished. Its revision must be one that `small_range` accepts.
    pub(crate) fn later_range(&self, request: &RangeRequest) -> LaterRange {
        let here = end_of(request.revision).unwrap_or_else(|| self.next_position());
        LaterRange { request: request.clone(), end: Some(here) }
    }

    /// Writes a key. Returns the new version, and the previous one if the key existed.
    pub fn put(&mut self, key: &[u8], value: &[u8], lease: LeaseId) -> (RecordRef, Option<RecordRef>) {
        assert!(!key.is_empty(), "an empty key is refused before it comes here");
        let (mod_revision, sub) = self.next_position();
        let View { index, values, .. } = &mut self.store.current;
        let mut loaded = None;
        let (indexed, previous) = index.push(key, |previous| {
            let live = previous.filter(|previous| !previous.is_tombstone());
            let create_revision = live.map_or(mod_revision, |live| live.create_revision());
            let version = live.map_or(1, |live| live.version() + 1);
            let header = RecordHeader { create_revision, mod_revision, sub, version, lease };
            values.indexed(loaded.insert(RecordRef::new(header, key, value)))
        });
        let record = loaded.expect("`push` called the closure");
        self.changed(indexed, record.clone(), previous.clone());
        probe!("key_recreated", previous.as_ref().is_some_and(|previous| previous.is_tombstone()));
        (record, previous.filter(|previous| !previous.is_tombstone()))
    }

    /// Deletes the keys of a range, and returns their previous versions in key order.
    pub fn delete_range(&mut self, range: &KeyRange) -> Vec<RecordRef> {
        self.delete_first(range, u64::MAX).0
    }

    /// Deletes the first `keys_max` keys of a range. Returns their previous versions, and whether the range
    /// is now empty.
    pub(crate) fn delete_first(&mut self, range: &KeyRange, keys_max: u64) -> (Vec<RecordRef>, bool) {
        let (deleted, is_empty) = {
            let mut live = self.store.current.live(range);
            let first = live.by_ref().take(usize::try_from(keys_max).unwrap_or(usize::MAX));
            let deleted: Vec<RecordRef> = first.collect();
            let is_empty = (deleted.len() as u64) < keys_max || live.next().is_none();
            (deleted, is_empty)
        };
        self.delete_live(&deleted.iter().map(RecordRef::key).collect::<Vec<_>>());
        (deleted, is_empty)
    }

    /// Deletes `keys`, which must be sorted and must exist.
    pub(crate) fn delete_live(&mut self, keys: &[&[u8]]) {
        let (mod_revision, first_sub) = self.next_position();
        // Prefetch the keys and records. Each is a cache miss, and independent loads let the misses overlap.
        black_box(keys.iter().filter(|key| key.last() == Some(&0)).count());
        let tombstone = |(key, sub): (&&[u8], u32)| RecordRef::tombstone(mod_revision, sub, key);
        let tombstones: Vec<RecordRef> = keys.iter().zip(first_sub..).map(tombstone).collect();
        let deleted = self.store.current.index.push_each(keys, &tombstones);
        black_box(deleted.iter().filter(|record| record.is_loaded()).count());
        for (record, previous) in tombstones.into_iter().zip(deleted) {
            assert!(!previous.is_tombstone(), "deleted key {} does not exist", record.key().escape_ascii());
            self.changed(record.clone(), record, Some(previous));
        }
    }

    /// Suspends the transaction. Nothing else may read or change the store until `Store::resume_write`.
    pub(crate) fn suspend(self) -> SuspendedWrite {
        SuspendedWrite { start: self.start, changes: self.changes }
    }

    /// Returns the changes in sub revision order. They are already in the store, so there is nothing to
    /// commit.
    pub fn finish(self) -> Vec<RecordRef> {
        // I1: a transaction creates one revision if it changed something, and none otherwise.
        let end = self.start + i64::from(!self.changes.is_empty());
        let revision = self.store.revision();
        assert_eq!(revision, end, "a transaction of {} changes, begun at {}", self.changes.len(), self.start);
        self.changes
    }

    fn next_position(&self) -> (i64, u32) {
        let sub = u32::try_from(self.changes.len()).expect("a store cannot hold 2^32 keys");
        (self.start + 1, sub)
    }

    /// Records a change. `record` is the version as stored in the index, and `loaded` is the same version
    /// with its value.
    fn changed(&mut self, record: RecordRef, loaded: RecordRef, previous: Option<RecordRef>) {
        // I2: sub revisions count up from 0 without a gap.
        assert_eq!(
            record.position(),
            self.next_position(),
            "a change stands at its place in the transaction"
        );
        let store = &mut *self.store;
        let total = Total::of(&record);
        store.kept.add(total);
        store.uncompacted_changes += 1;
        if !record.is_tombstone() {
            store.live_bytes += record.size_bytes();
        }
        if let Some(previous) = previous.as_ref().filter(|previous| !previous.is_tombstone()) {
            store.live_bytes -= previous.size_bytes();
        }
        store.current.revision = record.mod_revision();
        store.current.values.buffer(&record, &loaded, total.hash);
        store.current.history.push(Change { record, previous });
        self.changes.push(loaded);
    }
}
