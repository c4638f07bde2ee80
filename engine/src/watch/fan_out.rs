//! Turns a window of changes into responses, building the events for each distinct set of changes once.
//!
//! Watchers that match the same changes of a window and have the same `prev_kv` share one batch, which the
//! server encodes once. A batch is split into responses between revisions, so that none is much larger than a
//! fragment. A single revision is split only for watchers that accept fragments.

use super::range_map::Slot;
use super::response::{Event, EventBatch, RESPONSE_BYTES};
use crate::mvcc::{RecordRef, Store};
use std::collections::BTreeMap;

/// A batch is dense if it has at least `1 / DENSE_FACTOR` of its window's changes.
const DENSE_FACTOR: usize = 8;

/// One response: events `first..end` of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) first: usize,
    pub(super) end: usize,
    /// The revision of its first event.
    pub(super) revision: i64,
    /// Whether the last revision continues in the next part.
    pub(super) fragment: bool,
    /// Whether the first revision began in the previous part. A revision that was started must be sent in
    /// full.
    pub(super) continues: bool,
    /// The size as counted by `WatchResponse::size_bytes`.
    pub(super) bytes: usize,
}

/// A batch of the window, and its split into responses.
#[derive(Debug)]
struct Cut {
    batch: usize,
    whole: Vec<Part>,
    /// The split for watchers that accept fragments.
    fragmented: Vec<Part>,
}

/// A cache of the batches built from one window, keyed by their contents.
#[derive(Debug)]
pub(super) struct FanOut<'a> {
    window: &'a [RecordRef],
    store: &'a Store,
    fragment_bytes: usize,
    /// Whether the window has no gaps between its first and last change.
    is_contiguous: bool,
    /// Indexed by `prev_kv`, and then keyed by the positions in the window.
    cuts: [BTreeMap<Vec<u32>, Cut>; 2],
}

impl<'a> FanOut<'a> {
    pub(super) fn new(window: &'a [RecordRef], store: &'a Store, fragment_bytes: usize) -> FanOut<'a> {
        FanOut {
            window,
            store,
            fragment_bytes,
            is_contiguous: true,
            cuts: [BTreeMap::new(), BTreeMap::new()],
        }
    }

    /// Marks the window as holding only some of the changes in its range of revisions.
    pub(super) fn with_gaps(self) -> FanOut<'a> {
        FanOut { is_contiguous: false, ..self }
    }

    pub(super) fn last_revision(&self) -> i64 {
        self.window.last().map_or(0, RecordRef::mod_revision)
    }

    /// Returns the index and the parts of the batch for the changes at `positions`. The batch is built and
    /// appended to `batches` on first use.
    pub(super) fn batch(
        &mut self,
        positions: &[u32],
        prev_kv: bool,
        fragment: bool,
        batches: &mut Vec<EventBatch>,
    ) -> (usize, &[Part]) {
        if !self.cuts[usize::from(prev_kv)].contains_key(positions) {
            let batch = EventBatch { events: self.events(positions, prev_kv) };
            let sizes: Vec<usize> = batch.events.iter().map(Event::size_bytes).collect();
            let whole = cut(&batch.events, &sizes, self.fragment_bytes, false);
            let fragmented = cut(&batch.events, &sizes, self.fragment_bytes, true);
            batches.push(batch);
            let made = Cut { batch: batches.len() - 1, whole, fragmented };
            self.cuts[usize::from(prev_kv)].insert(positions.to_vec(), made);
        }
        let found = &self.cuts[usize::from(prev_kv)][positions];
        (found.batch, if fragment { &found.fragmented } else { &found.whole })
    }

    fn events(&self, positions: &[u32], prev_kv: bool) -> Vec<Event> {
        let records = positions.iter().map(|at| &self.window[*at as usize]);
        // For a dense batch, scanning the history for previous values is many times faster than looking up
        // each key.
        let is_dense = prev_kv && self.is_contiguous && positions.len() * DENSE_FACTOR >= self.window.len();
        let mut history = is_dense.then(|| self.store.current().superseded_from(self.window[0].position()));
        let event = |record: &RecordRef| {
            let at = record.position();
            let known =
                history.as_mut().and_then(|history| history.find(|(change, _)| change.position() >= at));
            let superseded =
                known.and_then(|(change, superseded)| superseded.filter(|_| change.position() == at));
            event(self.store, record.clone(), prev_kv, superseded)
        };
        records.map(event).collect()
    }
}

/// Builds the event for a change. Its previous value is the key's version at the previous revision. A
/// creation has none, even if its own revision deleted the key first. `superseded` is the key's version
/// before this one, if the caller has it.
pub(super) fn event(
    store: &Store,
    record: RecordRef,
    prev_kv: bool,
    superseded: Option<&RecordRef>,
) -> Event {
    let before = record.mod_revision() - 1;
    let is_creation = record.create_revision() == record.mod_revision();
    let is_known = prev_kv && !is_creation && before >= store.compacted_revision();
    let prev = match superseded {
        _ if !is_known => None,
        Some(superseded) if superseded.mod_revision() <= before => Some(superseded.clone()),
        _ => store.get_at(record.key(), before),
    };
    Event { record, prev }
}

/// Splits events into responses. It splits between revisions if the next would not fit, and within a revision
/// only if `fragment` is set.
fn cut(events: &[Event], sizes: &[usize], fragment_bytes: usize, fragment: bool) -> Vec<Part> {
    let mut parts = Vec::new();
    let mut first = 0;
    let mut bytes = RESPONSE_BYTES;
    let mut continues = false;
    let revision = |at: usize| events[at].record.mod_revision();
    let mut at = 0;
    while at < events.len() {
        let run = events[at..].iter().take_while(|event| event.record.mod_revision() == revision(at)).count();
        let run_bytes: usize = sizes[at..at + run].iter().sum();
        if at > first && bytes + run_bytes > fragment_bytes {
            parts.push(Part { first, end: at, revision: revision(first), fragment: false, continues, bytes });
            (first, bytes, continues) = (at, RESPONSE_BYTES, false);
        }
        for (next, event_bytes) in (at..).zip(&sizes[at..at + run]) {
            if fragment && next > first && bytes + event_bytes > fragment_bytes {
                parts.push(Part {
                    first,
                    end: next,
                    revision: revision(first),
                    fragment: true,
                    continues,
                    bytes,
                });
                (first, bytes, continues) = (next, RESPONSE_BYTES, true);
            }
            bytes += event_bytes;
        }
        at += run;
    }
    parts.push(Part {
        first,
        end: events.len(),
        revision: revision(first),
        fragment: false,
        continues,
        bytes,
    });
    check_parts(&parts, events, fragment);
    parts
}

/// Checks I7: the parts cover all events in order and end at revision boundaries, except for requested
/// fragments.
fn check_parts(parts: &[Part], events: &[Event], fragment: bool) {
    let mut first = 0;
    for part in parts {
        assert!(part.first == first && part.end > first, "{part:?} where one from {first} on was to come");
        let revision = |at: usize| events.get(at).map(|event| event.record.mod_revision());
        let is_torn = revision(part.end) == revision(part.end - 1);
        assert!(
            is_torn == part.fragment && (fragment || !is_torn),
            "{part:?} ends within revision {}",
            part.revision
        );
        first = part.end;
    }
    assert_eq!(first, events.len(), "the parts are all of the events");
}

/// Groups unordered pairs by watcher, with ascending positions. The watcher with the oldest change comes
/// first, so that watchers are served fairly on a stream that lacks capacity for all of them.
pub(super) fn by_watcher(mut pairs: Vec<(Slot, u32)>) -> Vec<(Slot, Vec<u32>)> {
    pairs.sort_unstable();
    let mut runs: Vec<(Slot, Vec<u32>)> = pairs
        .chunk_by(|one, other| one.0 == other.0)
        .map(|run| (run[0].0, run.iter().map(|(_, at)| *at).collect()))
        .collect();
    runs.sort_by_key(|(_, positions)| positions[0]);
    runs
}
