//! Encodes the events of one loop iteration once for all watchers.
//!
//! A small batch whose values are in memory is encoded immediately, unless it has many events for few
//! watchers. Otherwise it is loaded and encoded one response at a time, by the first stream that needs the
//! response. For a large batch, that stream only computes the size, and each stream encodes the events as its
//! client reads.

use crate::encoded_events::EncodedEvents;
use crate::readers::{Readers, run_on};
use crate::reads::{Events, LargeEvents, LazyEvents, MaybeLoaded, Purpose, QueuedEvents, Source, Unloaded};
use crate::storage::value_store::ValueStore;
use bytes::Bytes;
use detcd_engine::probe;
use detcd_engine::storage::Values;
use detcd_engine::watch::{EventBatch, EventRange, WatchResponse};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// If an iteration has at most this many responses, its long batches are encoded on the streams' threads.
/// With more responses, overlapping ones would encode the same events many times.
const FEW_RESPONSES: usize = 8;
/// The minimum number of events in a long batch. Shorter batches take less time to encode than to hand to
/// another thread.
const LONG_BATCH_EVENTS: usize = 4;

type Encode = fn(&EventBatch) -> Arc<[Bytes]>;

enum Batch {
    Encoded(Arc<[Bytes]>),
    Unloaded(Arc<EventBatch>, Source),
    Large(Arc<EventBatch>, Source),
}

/// The event batches of one loop iteration.
pub(super) struct WatchOutput<'a> {
    batches: Vec<Batch>,
    /// The events that are prepared on demand, keyed by the `batch`, `first` and `end` of their `EventRange`.
    lazy: BTreeMap<(usize, usize, usize), LazyEvents>,
    encode: Encode,
    readers: &'a Arc<dyn Readers>,
}

impl<'a> WatchOutput<'a> {
    /// Prepares the batches, each of which is paired with the result of `LargeEvents::is_large`.
    pub(super) fn new(
        batches: impl Iterator<Item = (EventBatch, bool)>,
        responses: usize,
        encode: Encode,
        store: &Arc<ValueStore>,
        values: &Values,
        readers: &'a Arc<dyn Readers>,
    ) -> WatchOutput<'a> {
        let prepare = |(batch, is_large): (EventBatch, bool)| {
            if is_large {
                return Batch::Large(Arc::new(batch), Source::new(store, values));
            }
            if responses <= FEW_RESPONSES && batch.events.len() >= LONG_BATCH_EVENTS {
                return Batch::Unloaded(Arc::new(batch), Source::new(store, values));
            }
            match MaybeLoaded::new(batch, store, values) {
                MaybeLoaded::Loaded(batch) => Batch::Encoded(encode(&batch)),
                MaybeLoaded::Unloaded(unloaded) => {
                    let Unloaded { item, source } = *unloaded;
                    Batch::Unloaded(Arc::new(item), source)
                }
            }
        };
        WatchOutput { batches: batches.map(prepare).collect(), lazy: BTreeMap::new(), encode, readers }
    }

    pub(super) fn events(&mut self, range: EventRange) -> QueuedEvents {
        let EventRange { batch, first, end } = range;
        let (events, source, is_large) = match &self.batches[batch] {
            Batch::Encoded(encoded) => {
                let range = EventRange { batch: 0, first, end };
                return QueuedEvents::Ready(Events::Encoded(EncodedEvents::new(
                    range,
                    std::slice::from_ref(encoded),
                )));
            }
            Batch::Unloaded(events, source) => (events, source, false),
            Batch::Large(events, source) => (events, source, true),
        };
        probe!("watch_events_loaded_later");
        let lazy = self.lazy.entry((batch, first, end)).or_insert_with(|| {
            let (events, source) = (Arc::clone(events), source.clone());
            let (encode, readers) = (self.encode, Arc::clone(self.readers));
            let prepared = async move {
                if is_large {
                    let measure = move || LargeEvents::measure(events, first..end, source);
                    return Ok(Events::Large(run_on(&*readers, measure).await?));
                }
                let batch = EventBatch { events: events.events[first..end].to_vec() };
                let encoded = encode(&source.load(batch, Purpose::STREAM).await?);
                Ok(Events::Encoded(EncodedEvents::new(
                    EventRange { batch: 0, first: 0, end: end - first },
                    &[encoded],
                )))
            };
            prepared.boxed().shared()
        });
        QueuedEvents::Lazy { count: end - first, events: lazy.clone() }
    }
}

/// Identifies responses for synced watchers: those whose events were all applied in this loop iteration.
pub(super) struct NewRevisions<'a> {
    earlier_revision: i64,
    batches: &'a [EventBatch],
    /// The revision of each event, by batch.
    revisions: BTreeMap<usize, Arc<[i64]>>,
}

impl<'a> NewRevisions<'a> {
    pub(super) fn after(earlier_revision: i64, batches: &'a [EventBatch]) -> NewRevisions<'a> {
        NewRevisions { earlier_revision, batches, revisions: BTreeMap::new() }
    }

    /// If `response` is for a synced watcher, sets its revision to that of its last event, as etcd does, and
    /// returns the value for `QueuedResponse::revisions`.
    pub(super) fn separate(
        &mut self,
        response: &mut WatchResponse<EventRange>,
    ) -> Option<(Arc<[i64]>, usize)> {
        let WatchResponse::Events { revision, events: EventRange { batch, first, end }, .. } = response
        else {
            return None;
        };
        let events = &self.batches[*batch].events;
        let [oldest, newest] = [*first, *end - 1].map(|at| events[at].record.mod_revision());
        if oldest <= self.earlier_revision {
            return None;
        }
        *revision = newest;
        (oldest < newest).then(|| {
            let all = || events.iter().map(|event| event.record.mod_revision()).collect();
            (Arc::clone(self.revisions.entry(*batch).or_insert_with(all)), *first)
        })
    }
}
