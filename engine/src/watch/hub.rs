//! The hub, which delivers published changes to matching watchers and indexes watchers by their position.
//!
//! The hub tracks the store's revision (`revision`) on behalf of all synced watchers, so a new revision costs
//! nothing for those that do not match it. Published changes are collected in a *window* and fanned out
//! together, before anything else is written to a stream and at the latest in `pump`. That keeps each stream
//! in order, and combines many small revisions into one response.
//!
//! Invariant: every watcher is indexed in exactly one way, according to its `Position`: in `synced`; in
//! `lagging` and `catching_up`; or in its stream's `blocked`.

use super::fan_out::{FanOut, Part, by_watcher};
use super::gathered::{Gathered, is_window_full, size_bytes};
use super::large_revision::{LargeRevision, slice_changes};
use super::range_map::{RangeMap, Slot, next_random};
use super::stream::Stream;
use super::watcher::{Position, Watcher};
use crate::ids::StreamId;
use crate::mvcc::{RecordRef, Store};
use crate::time::Time;
use crate::watch::{EventRange, WatchEffects, WatchResponse};
use std::collections::{BTreeMap, BTreeSet};

/// The number of watchers whose rewinding takes as long as one slice of a large revision. Slicing rewinds all
/// synced watchers, so the revision size at which it pays off grows with their number.
const REWINDS_PER_SLICE: usize = 1024;

/// All watchers of this member. Member-local: neither replicated nor persisted.
#[derive(Debug)]
pub struct Hub {
    pub(super) fragment_bytes: usize,
    pub(super) progress_interval_ms: u64,
    pub(super) random: u64,
    /// The last published revision, or 0 until the first call that passes in the store.
    pub(super) revision: i64,
    pub(super) streams: BTreeMap<StreamId, Stream>,
    pub(super) watchers: Vec<Option<Watcher>>,
    pub(super) free: Vec<Slot>,
    pub(super) synced: RangeMap,
    pub(super) lagging: RangeMap,
    /// Lagging watchers whose streams have capacity, ordered by cursor.
    pub(super) catching_up: BTreeSet<(i64, Slot)>,
    pub(super) gathered: Gathered,
    pub(super) progress_due: BTreeSet<(Time, Slot)>,
    /// Changes that are published but not yet fanned out.
    window: Vec<RecordRef>,
    window_bytes: usize,
    pub(super) large: Option<LargeRevision>,
    /// Responses that `pump` has not returned yet.
    pub(super) ready: WatchEffects,
    /// When the leader was lost, and when the streams that require a leader must end.
    pub(super) leaderless: Option<(Time, Time)>,
}

impl Hub {
    /// Creates a hub without streams. `fragment_bytes` is the maximum response size for clients that accept
    /// fragments (`--max-request-bytes` plus 512 KiB). `seed` drives the progress jitter and the shape of the
    /// interval tree.
    pub fn new(fragment_bytes: usize, progress_interval_ms: u64, seed: u64) -> Hub {
        let mut random = seed;
        let synced = RangeMap::new(next_random(&mut random));
        let lagging = RangeMap::new(next_random(&mut random));
        Hub {
            fragment_bytes,
            progress_interval_ms: progress_interval_ms.max(100),
            random,
            revision: 0,
            streams: BTreeMap::new(),
            watchers: Vec::new(),
            free: Vec::new(),
            synced,
            lagging,
            catching_up: BTreeSet::new(),
            gathered: Gathered::default(),
            progress_due: BTreeSet::new(),
            window: Vec::new(),
            window_bytes: 0,
            large: None,
            ready: WatchEffects::default(),
            leaderless: None,
        }
    }

    pub(crate) fn has_watchers(&self) -> bool {
        self.streams.values().any(|stream| !stream.watchers.is_empty())
    }

    /// Publishes the changes of one applied revision, in operation order. Every revision that changes
    /// something must be published, in order. `store` is at that revision, or ahead of it if one command
    /// created several.
    pub fn publish(&mut self, changes: &[RecordRef], store: &Store) {
        let Some(first) = changes.first() else { return };
        let revision = first.mod_revision();
        // I1: no revision is skipped.
        let is_next = self.revision == 0 || revision == self.revision + 1;
        assert!(is_next, "revision {revision} published after {}", self.revision);
        self.revision = revision;
        if self.synced.is_empty() {
            return;
        }
        let watchers = self.watchers.len() - self.free.len();
        if changes.len() > slice_changes() * (1 + watchers / REWINDS_PER_SLICE) {
            self.fan_out_window(store);
            self.rewind_synced(revision);
            if !self.is_publishing() {
                self.begin_large_revision(revision, true, store);
            }
            return;
        }
        self.window_bytes += changes.iter().map(size_bytes).sum::<usize>();
        self.window.extend_from_slice(changes);
        if is_window_full(self.window.len(), self.window_bytes) {
            self.fan_out_window(store);
        }
    }

    /// Does a bounded amount of catch-up work, adds the progress notifications that are due, and moves all
    /// pending responses to `out`. Returns true if more catch-up work is ready, in which case call it again
    /// without waiting.
    pub fn pump(&mut self, now: Time, store: &Store, out: &mut WatchEffects) -> bool {
        self.flush(store);
        let has_more = self.catch_up(store);
        self.report_progress(now);
        let WatchEffects { batches, responses } = std::mem::take(&mut self.ready);
        let offset = out.batches.len();
        out.batches.extend(batches);
        out.responses.extend(responses.into_iter().map(|(stream, mut response)| {
            if let WatchResponse::Events { events, .. } = &mut response {
                events.batch += offset;
            }
            (stream, response)
        }));
        has_more
    }

    /// Handles the replacement of the store by a newer snapshot. Watchers keep their cursors and catch up
    /// from the history. Those below the new store's compacted revision are canceled as compacted.
    pub fn restored(&mut self, store: &Store) {
        // I19
        assert!(
            store.revision() >= self.revision,
            "the store went back to {} from {}",
            store.revision(),
            self.revision
        );
        self.fan_out_window(store);
        let next = self.revision + 1;
        probe!("watcher_behind_a_snapshot", !self.synced.is_empty() && next <= store.revision());
        self.revision = store.revision();
        self.large = None;
        self.rewind_synced(next);
    }

    /// Makes the synced watchers read the history from `next`, their first unsent revision.
    fn rewind_synced(&mut self, next: i64) {
        let slots: Vec<Slot> =
            self.streams.values().flat_map(|stream| stream.watchers.values().copied()).collect();
        for slot in slots {
            let watcher = self.watcher_mut(slot);
            if watcher.position == Position::Synced {
                let cursor = watcher.next_revision.max(next);
                self.place(slot, cursor);
            }
        }
    }

    /// The next time at which `pump` has work to do even without new input.
    pub fn next_at(&self) -> Option<Time> {
        let progress = self.progress_due.first().map(|(at, _)| *at);
        let is_waiting = || self.streams.values().any(|stream| stream.require_leader);
        let no_leader = self.leaderless.map(|(_, end_at)| end_at).filter(|_| is_waiting());
        progress.into_iter().chain(no_leader).min()
    }

    /// Fans out all published changes into `ready`, and syncs the hub's revision with the store's.
    pub(super) fn flush(&mut self, store: &Store) {
        self.fan_out_window(store);
        // I1: every revision of the store was published.
        let is_known = self.revision == 0 || self.revision == store.revision();
        assert!(is_known, "the store is at {}, published is {}", store.revision(), self.revision);
        self.revision = store.revision();
    }

    fn fan_out_window(&mut self, store: &Store) {
        if self.window.is_empty() {
            return;
        }
        let window = std::mem::take(&mut self.window);
        self.window_bytes = 0;
        let matches = self.matches(&window, Position::Synced);
        for (slot, cursor) in self.fan_out(FanOut::new(&window, store, self.fragment_bytes), matches) {
            self.place(slot, cursor);
        }
    }

    /// Returns the watchers in `position` that match changes of the window, each with the indices of those
    /// changes.
    pub(super) fn matches(&self, window: &[RecordRef], position: Position) -> Vec<(Slot, Vec<u32>)> {
        let map = if position == Position::Synced { &self.synced } else { &self.lagging };
        let mut pairs = Vec::new();
        for (at, record) in (0u32..).zip(window) {
            map.for_each(record.key(), &mut |slot| {
                let watcher = self.watchers[slot.0 as usize].as_ref().expect("a mapped slot is occupied");
                if watcher.wants(record) {
                    pairs.push((slot, at));
                }
            });
        }
        by_watcher(pairs)
    }

    /// Sends watchers their changes of a window. Returns the watchers whose streams were full, each with its
    /// first unsent revision.
    pub(super) fn fan_out(
        &mut self,
        mut shared: FanOut<'_>,
        matches: Vec<(Slot, Vec<u32>)>,
    ) -> Vec<(Slot, i64)> {
        let (mut stopped, through) = (Vec::new(), shared.last_revision());
        for (slot, positions) in matches {
            let watcher = self.watchers[slot.0 as usize].as_mut().expect("a mapped slot is occupied");
            let (prev_kv, fragment) = (watcher.prev_kv, watcher.fragment);
            let (batch, parts) = shared.batch(&positions, prev_kv, fragment, &mut self.ready.batches);
            stopped.extend(self.send_parts(slot, batch, parts, through).map(|revision| (slot, revision)));
        }
        stopped
    }

    /// Sends a watcher parts of a batch. If its stream fills up, returns the first revision that was not
    /// sent.
    ///
    /// The watcher has no other events up to the revision `through`. As in etcd, a lagging watcher gets the
    /// store's revision in every header. For a synced watcher, the header revision never passes an unsent
    /// event.
    pub(super) fn send_parts(
        &mut self,
        slot: Slot,
        batch: usize,
        parts: &[Part],
        through: i64,
    ) -> Option<i64> {
        let watcher = self.watchers[slot.0 as usize].as_mut().expect("a mapped slot is occupied");
        let stream = self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open");
        for part in parts {
            // I7: a revision that was started is sent in full, even if the stream is full.
            if !part.continues && !stream.has_room(self.fragment_bytes) {
                probe!("stream_ran_full");
                return Some(part.revision);
            }
            let is_last = parts.last() == Some(part);
            let last_event = &self.ready.batches[batch].events[part.end - 1];
            let revision = match watcher.position {
                Position::Synced if is_last => through,
                Position::Synced => last_event.record.mod_revision(),
                Position::CatchingUp | Position::Blocked => self.revision,
            };
            let events = EventRange { batch, first: part.first, end: part.end };
            let response =
                WatchResponse::Events { id: watcher.id, revision, events, fragment: part.fragment };
            stream.outstanding_bytes += part.bytes;
            self.ready.responses.push((watcher.stream, response));
            watcher.progress.iter_mut().for_each(|clock| clock.sent_event = true);
        }
        None
    }

    /// Sets a watcher's cursor, and moves the watcher to the corresponding position and index.
    pub(super) fn place(&mut self, slot: Slot, cursor: i64) {
        self.displace(slot);
        let watcher = self.watchers[slot.0 as usize].as_mut().expect("the slot is occupied");
        let stream = self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open");
        // I6
        let before = watcher.next_revision;
        assert!(cursor >= before, "watcher {} goes back to {cursor} from {before}", watcher.id.0);
        watcher.next_revision = cursor;
        watcher.position = if cursor > self.revision {
            assert_eq!(
                self.gathered.first_revision(slot),
                None,
                "watcher {} has unsent events",
                watcher.id.0
            );
            Position::Synced
        } else if stream.has_room(self.fragment_bytes) {
            Position::CatchingUp
        } else {
            Position::Blocked
        };
        match watcher.position {
            Position::Synced => self.synced.insert(&watcher.range, slot),
            Position::CatchingUp => {
                self.lagging.insert(&watcher.range, slot);
                self.catching_up.insert((cursor, slot));
            }
            Position::Blocked => {
                stream.blocked.insert(slot);
            }
        }
    }

    /// Removes a watcher from the index of its current position.
    fn displace(&mut self, slot: Slot) {
        let watcher = self.watchers[slot.0 as usize].as_ref().expect("the slot is occupied");
        match watcher.position {
            Position::Synced => self.synced.remove(&watcher.range, slot),
            Position::CatchingUp => {
                self.lagging.remove(&watcher.range, slot);
                self.catching_up.remove(&(watcher.next_revision, slot));
            }
            Position::Blocked => {
                let stream = self.streams.get_mut(&watcher.stream).expect("a watcher's stream is open");
                stream.blocked.remove(&slot);
            }
        }
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        self.displace(slot);
        self.gathered.take(slot);
        let watcher = self.watchers[slot.0 as usize].take().expect("`displace` found the watcher");
        if let Some(clock) = watcher.progress {
            self.progress_due.remove(&(clock.due_at, slot));
        }
        self.streams
            .get_mut(&watcher.stream)
            .expect("a watcher's stream is open")
            .watchers
            .remove(&watcher.id);
        self.free.push(slot);
    }

    pub(super) fn watcher_mut(&mut self, slot: Slot) -> &mut Watcher {
        self.watchers[slot.0 as usize].as_mut().expect("the slot is occupied")
    }
}
