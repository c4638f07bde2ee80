//! From a window of changes to responses: which watcher sees which changes, each set of changes found once.
//!
//! Two watchers that see the same changes of a window, both with the previous values or both without, share one
//! batch; the shell encodes it once. A batch is cut into responses between revisions, so that none becomes much
//! larger than a fragment; a single revision is cut only for watchers that take fragments.

use super::range_map::Slot;
use super::response::{Event, EventBatch, RESPONSE_BYTES};
use crate::mvcc::{RecordRef, Store};
use std::collections::BTreeMap;

/// A batch with at least one in this many changes of its window is dense.
const DENSE_FACTOR: usize = 8;

/// One response: events `first..end` of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) first: usize,
    pub(super) end: usize,
    /// Of its first event.
    pub(super) revision: i64,
    /// The same revision goes on in the next part.
    pub(super) fragment: bool,
    /// The same revision began in the part before: once begun, it must be sent whole.
    pub(super) continues: bool,
    /// As `WatchResponse::size_bytes`.
    pub(super) bytes: usize,
}

/// A batch of the window and where it is cut.
#[derive(Debug)]
struct Cut {
    batch: usize,
    whole: Vec<Part>,
    /// For watchers that take fragments.
    fragmented: Vec<Part>,
}

/// The batches made of one window so far, by what is in them.
#[derive(Debug)]
pub(super) struct FanOut<'a> {
    window: &'a [RecordRef],
    store: &'a Store,
    fragment_bytes: usize,
    /// The window has all changes between its first and its last.
    is_contiguous: bool,
    /// By whether previous values are in it; then by positions in the window.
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

    /// For a window that has only some of the changes in its stretch of history.
    pub(super) fn with_gaps(self) -> FanOut<'a> {
        FanOut { is_contiguous: false, ..self }
    }

    pub(super) fn last_revision(&self) -> i64 {
        self.window.last().map_or(0, RecordRef::mod_revision)
    }

    /// The batch of the changes at these positions, made and appended to `batches` if this is the first to ask,
    /// and its parts.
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
        // Reading the history is many times faster than looking up each key, unless most of it is skipped.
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

/// A change, with the key as the previous revision left it. A creation has no previous key, even if its own revision
/// deleted the key first. `superseded` is the key's version before this one, if the caller has it.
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

/// Cuts events into responses: between revisions where the next would not fit, and inside one only if `fragment`.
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

/// I7: the parts are all of the events, in order, and end where a revision does, but for fragments that were asked for.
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

/// Who sees which position of a window, from pairs in any order: one run per watcher, positions ascending. The
/// watcher with the oldest change is first: where a stream has no room for all, they take turns.
pub(super) fn by_watcher(mut pairs: Vec<(Slot, u32)>) -> Vec<(Slot, Vec<u32>)> {
    pairs.sort_unstable();
    let mut runs: Vec<(Slot, Vec<u32>)> = pairs
        .chunk_by(|one, other| one.0 == other.0)
        .map(|run| (run[0].0, run.iter().map(|(_, at)| *at).collect()))
        .collect();
    runs.sort_by_key(|(_, positions)| positions[0]);
    runs
}
