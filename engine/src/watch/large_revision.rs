//! Prepares the events of a large revision in slices, so that a delete of millions of watched keys does not
//! pause the member.
//!
//! Meanwhile, its watchers lag like any that read the history. Those with the same range and options share
//! one batch, and nothing is sent until all batches are complete.

use super::fan_out::{self, Part};
use super::range_map::{RangeMap, Slot};
use super::response::{Event, EventBatch, RESPONSE_BYTES};
use super::watcher::Watcher;
use crate::mvcc::Store;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The number of changes and events per slice, which is about a millisecond of work. A revision with more
/// changes is large.
pub(super) fn slice_changes() -> usize {
    tunable!(WatchSliceChanges, 4096)
}

/// The range and options that determine a watcher's events.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Interest {
    range: (Bytes, Bytes),
    no_put: bool,
    no_delete: bool,
    prev_kv: bool,
}

impl Interest {
    fn of(watcher: &Watcher) -> Interest {
        let Watcher { no_put, no_delete, prev_kv, .. } = *watcher;
        Interest { range: watcher.range.clone().into_pair(), no_put, no_delete, prev_kv }
    }
}

/// The events prepared so far for one `Interest`.
#[derive(Debug)]
struct Group {
    interest: Interest,
    events: Vec<Event>,
    fragments: Vec<Part>,
    /// The index in the output's batches, once the events have been sent to a watcher.
    batch: Option<usize>,
}

impl Group {
    fn push(&mut self, event: Event, fragment_bytes: usize) {
        let (at, revision, bytes) = (self.events.len(), event.record.mod_revision(), event.size_bytes());
        self.events.push(event);
        match self.fragments.last_mut() {
            Some(last) if last.bytes + bytes <= fragment_bytes => {
                (last.end, last.bytes) = (at + 1, last.bytes + bytes);
            }
            last => {
                last.into_iter().for_each(|last| last.fragment = true);
                let (continues, bytes) = (at > 0, RESPONSE_BYTES + bytes);
                self.fragments.push(Part {
                    first: at,
                    end: at + 1,
                    revision,
                    fragment: false,
                    continues,
                    bytes,
                });
            }
        }
    }

    /// Returns one unfragmented response with all events, or `None` if there are no events.
    fn whole(&self) -> Option<Part> {
        let bytes =
            RESPONSE_BYTES + self.fragments.iter().map(|part| part.bytes - RESPONSE_BYTES).sum::<usize>();
        Some(Part { first: 0, continues: false, bytes, ..*self.fragments.last()? })
    }
}

/// A revision whose events are being prepared.
#[derive(Debug)]
pub(super) struct LargeRevision {
    pub(super) revision: i64,
    next_sub: u32,
    /// The store's compacted revision when the work began.
    compacted_revision: i64,
    /// Whether the revision was just published to synced watchers, rather than read by lagging ones.
    pub(super) is_new: bool,
    groups: Vec<Group>,
    /// The slots in `by_interest` and `by_key` are indices into `groups`.
    by_interest: BTreeMap<Interest, Slot>,
    by_key: RangeMap,
}

impl LargeRevision {
    pub(super) fn new<'a>(
        revision: i64,
        is_new: bool,
        watchers: impl Iterator<Item = &'a Watcher>,
        store: &Store,
        seed: u64,
    ) -> LargeRevision {
        let (mut groups, mut by_interest, mut by_key) = (Vec::new(), BTreeMap::new(), RangeMap::new(seed));
        for watcher in watchers {
            by_interest.entry(Interest::of(watcher)).or_insert_with_key(|interest| {
                let group = Slot(u32::try_from(groups.len()).expect("no more groups than watchers"));
                by_key.insert(&watcher.range, group);
                let interest = interest.clone();
                groups.push(Group { interest, events: Vec::new(), fragments: Vec::new(), batch: None });
                group
            });
        }
        let compacted_revision = store.compacted_revision();
        LargeRevision { revision, next_sub: 0, compacted_revision, is_new, groups, by_interest, by_key }
    }

    /// Whether a compaction has since removed the previous values in the batches.
    pub(super) fn is_outdated(&self, store: &Store) -> bool {
        let compacted = store.compacted_revision();
        compacted >= self.revision && compacted != self.compacted_revision
    }

    /// Whether the revision has events for `watcher`. Only valid before the first call of `parts_for`.
    pub(super) fn has_events(&self, watcher: &Watcher) -> bool {
        self.by_interest
            .get(&Interest::of(watcher))
            .is_some_and(|group| !self.groups[group.0 as usize].events.is_empty())
    }

    /// Returns the index and the parts of a watcher's batch, which is appended to `batches` on first use.
    /// There are no parts if the watcher has no events. Returns `None` for a watcher that was added later
    /// with a different `Interest`.
    pub(super) fn parts_for(
        &mut self,
        watcher: &Watcher,
        batches: &mut Vec<EventBatch>,
    ) -> Option<(usize, Vec<Part>)> {
        let group = &mut self.groups[self.by_interest.get(&Interest::of(watcher))?.0 as usize];
        let Some(whole) = group.whole() else { return Some((0, Vec::new())) };
        let batch = *group.batch.get_or_insert_with(|| {
            batches.push(EventBatch { events: std::mem::take(&mut group.events) });
            batches.len() - 1
        });
        Some((batch, if watcher.fragment { group.fragments.clone() } else { vec![whole] }))
    }

    /// Prepares the events of the next slice. Returns whether the revision is finished.
    pub(super) fn prepare_slice(&mut self, store: &Store, fragment_bytes: usize) -> bool {
        let mut work = 0;
        for (record, superseded) in store.current().superseded_from((self.revision, self.next_sub)) {
            let (revision, sub) = record.position();
            if revision != self.revision {
                break;
            }
            if work >= slice_changes() {
                self.next_sub = sub;
                return false;
            }
            let mut matches = 0;
            self.by_key.for_each(record.key(), &mut |slot| {
                let group = &mut self.groups[slot.0 as usize];
                let Interest { no_put, no_delete, prev_kv, .. } = group.interest;
                if !if record.is_tombstone() { no_delete } else { no_put } {
                    group.push(fan_out::event(store, record.clone(), prev_kv, superseded), fragment_bytes);
                }
                matches += 1;
            });
            work += matches.max(1);
        }
        true
    }
}
