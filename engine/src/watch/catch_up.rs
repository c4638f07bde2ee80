//! Catches up lagging watchers by reading the history in slices.
//!
//! Each slice starts at the oldest cursor and serves every lagging watcher whose cursor lies in it, so a
//! thousand watchers that resume together read the history once. Their cursors then move to the end of the
//! slice. A watcher whose stream filled up stays at its first unsent revision and waits for the stream to
//! drain.

use super::fan_out::FanOut;
use super::gathered::{is_window_full, size_bytes};
use super::hub::Hub;
use super::large_revision::{LargeRevision, slice_changes};
use super::range_map::Slot;
use super::watcher::Position;
use crate::mvcc::{RecordRef, Store};
use std::collections::BTreeMap;

/// The slices read per `pump`. They take a few milliseconds, so synced watchers are not noticeably delayed.
const SLICES_PER_PUMP: usize = 4;

impl Hub {
    /// Reads a few slices of history for the lagging watchers that are not blocked. Returns whether there is
    /// more to read.
    pub(super) fn catch_up(&mut self, store: &Store) -> bool {
        for _ in 0..tunable!(WatchCatchUpSlices, SLICES_PER_PUMP) {
            self.cancel_compacted_watchers(store);
            if self.continue_large_revision(store) {
                continue;
            }
            let Some(&(from, _)) = self.catching_up.first() else { return false };
            // I8: compacted watchers were just canceled, so the history of the others is available.
            let compacted = store.compacted_revision();
            assert!(from >= compacted, "a cursor at {from} reads a store compacted to {compacted}");
            let (window, end) = slice(store, from);
            probe!("watcher_caught_up_from_history");
            probe!("history_read_from_the_compacted_revision", from == store.compacted_revision());
            // I6
            assert!(end >= from, "a slice of history from {from} ended at {end}");
            if end == from {
                self.begin_large_revision(from, false, store);
                continue;
            }
            self.serve_slice(&window, end, store);
        }
        !self.catching_up.is_empty()
    }

    /// Advances all cursors before `end` to `end`, and sends the responses that are full or reach the store's
    /// revision.
    fn serve_slice(&mut self, window: &[RecordRef], end: i64, store: &Store) {
        let is_last = end > self.revision || self.gathered.is_full();
        let mut matches = self.matches(window, Position::CatchingUp);
        matches.retain(|(slot, positions)| {
            let records = || positions.iter().map(|at| &window[*at as usize]);
            let is_whole = self.gathered.first_revision(*slot).is_none()
                && (is_last || is_window_full(positions.len(), records().map(size_bytes).sum()));
            if !is_whole {
                self.gathered.extend(*slot, records().cloned());
            }
            is_whole
        });
        let due =
            self.cursors_before(end).filter(|slot| is_last || self.gathered.fills_response(*slot)).collect();
        self.send_gathered(due, store);
        for (slot, cursor) in self.fan_out(FanOut::new(window, store, self.fragment_bytes), matches) {
            self.block(slot, cursor);
        }
        Vec::from_iter(self.cursors_before(end)).into_iter().for_each(|slot| self.place(slot, end));
    }

    /// Sends the buffered changes of these watchers. Watchers with the same changes share one batch.
    fn send_gathered(&mut self, slots: Vec<Slot>, store: &Store) {
        let mut groups = BTreeMap::<Vec<(i64, u32)>, (Vec<RecordRef>, Vec<Slot>)>::new();
        for slot in slots {
            let records = self.gathered.take(slot);
            match records.first() {
                None => {}
                // I8
                Some(first) if first.mod_revision() < store.compacted_revision() => {
                    self.cancel_compacted(slot, store)
                }
                Some(_) => {
                    let positions = records.iter().map(RecordRef::position).collect();
                    groups.entry(positions).or_insert((records, Vec::new())).1.push(slot);
                }
            }
        }
        for (records, slots) in groups.into_values() {
            probe!("gathered_changes_sent");
            let all = Vec::from_iter((0..).take(records.len()));
            let matches = slots.into_iter().map(|slot| (slot, all.clone())).collect();
            let shared = FanOut::new(&records, store, self.fragment_bytes).with_gaps();
            for (slot, unsent) in self.fan_out(shared, matches) {
                // Buffer only the unsent records before the cursor. Later ones are read again.
                let cursor = self.watcher_mut(slot).next_revision.max(unsent);
                let kept = records.iter().filter(|record| (unsent..cursor).contains(&record.mod_revision()));
                self.gathered.extend(slot, kept.cloned());
                self.block(slot, cursor);
            }
        }
    }

    /// Blocks a watcher whose stream has just filled up.
    fn block(&mut self, slot: Slot, cursor: i64) {
        self.place(slot, cursor);
        assert_eq!(self.watcher_mut(slot).position, Position::Blocked, "only draining makes room");
    }

    fn cursors_before(&self, revision: i64) -> impl Iterator<Item = Slot> {
        self.catching_up.range(..(revision, Slot(0))).map(|(_, slot)| *slot)
    }

    /// Whether previously synced watchers are still waiting for a published large revision. Apply is paused
    /// meanwhile, so that a compaction cannot cancel them.
    pub(crate) fn is_publishing(&self) -> bool {
        self.large.as_ref().is_some_and(|large| large.is_new)
    }

    fn waiting_for(&self, revision: i64) -> impl Iterator<Item = Slot> {
        self.catching_up.range((revision, Slot(0))..(revision + 1, Slot(0))).map(|(_, slot)| *slot)
    }

    /// Starts to prepare a revision for the watchers whose cursors are at it.
    pub(super) fn begin_large_revision(&mut self, revision: i64, is_new: bool, store: &Store) {
        probe!("large_revision_prepared_in_slices");
        let watchers = self.waiting_for(revision).filter_map(|slot| self.watchers[slot.0 as usize].as_ref());
        self.large = Some(LargeRevision::new(revision, is_new, watchers, store, self.random));
    }

    /// Prepares one slice of the large revision, and sends the events after the last slice. Returns false if
    /// no revision is being prepared.
    fn continue_large_revision(&mut self, store: &Store) -> bool {
        let Some(mut large) = self.large.take() else { return false };
        if large.is_outdated(store) || self.waiting_for(large.revision).next().is_none() {
            return false;
        }
        if !large.prepare_slice(store, self.fragment_bytes) {
            self.large = Some(large);
            return true;
        }
        let is_last = large.revision == self.revision;
        let is_due = |slot: &Slot| {
            is_last || self.watchers[slot.0 as usize].as_ref().is_some_and(|it| large.has_events(it))
        };
        self.send_gathered(self.waiting_for(large.revision).filter(is_due).collect(), store);
        for slot in self.waiting_for(large.revision).collect::<Vec<_>>() {
            let watcher = self.watchers[slot.0 as usize].as_ref().expect("a lagging watcher exists");
            // A watcher that was added later may have no group. Its cursor is not advanced, so the revision
            // is prepared again for it.
            if let Some((batch, parts)) = large.parts_for(watcher, &mut self.ready.batches) {
                let unsent = self.send_parts(slot, batch, &parts, large.revision);
                self.place(slot, unsent.unwrap_or(large.revision + 1));
            }
        }
        true
    }

    /// Cancels the watchers whose next revision is compacted. A watcher exactly at the compacted revision
    /// continues, because the changes of that revision are retained, including tombstones.
    fn cancel_compacted_watchers(&mut self, store: &Store) {
        let lost: Vec<Slot> = self.cursors_before(store.compacted_revision()).collect();
        probe!("watcher_cancelled_by_compaction", !lost.is_empty());
        lost.into_iter().for_each(|slot| self.cancel_compacted(slot, store));
    }
}

/// Reads whole revisions of history starting at `from`, and returns them with the next revision. Stops before
/// a large revision.
fn slice(store: &Store, from: i64) -> (Vec<RecordRef>, i64) {
    let mut window: Vec<RecordRef> = Vec::new();
    let (mut bytes, mut revision_start) = (0, 0);
    for record in store.history_from(from) {
        let is_full = is_window_full(window.len(), bytes);
        let is_new_revision = window.last().is_some_and(|last| last.mod_revision() != record.mod_revision());
        if is_full && is_new_revision {
            return (window, record.mod_revision());
        }
        if is_new_revision {
            revision_start = window.len();
        } else if window.len() - revision_start >= slice_changes() {
            window.truncate(revision_start);
            return (window, record.mod_revision());
        }
        bytes += size_bytes(record);
        window.push(RecordRef::clone(record));
    }
    (window, store.revision() + 1)
}
