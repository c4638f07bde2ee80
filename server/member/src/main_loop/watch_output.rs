//! Encodes the events of a turn once for all watchers.
//!
//! A small batch whose values are in memory is encoded at once. Any other is loaded and encoded one response at a time,
//! by the first stream that needs the response.

use crate::encoded_events::{EncodedEvents, LazyEvents, QueuedEvents};
use crate::readers::{Readers, run_on};
use crate::reads::{MaybeLoaded, Purpose};
use crate::storage::value_store::ValueStore;
use bytes::Bytes;
use detcd_engine::probe;
use detcd_engine::storage::Values;
use detcd_engine::watch::{EventBatch, EventRange};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Encoding more events than this would delay the main loop, or a client thread, by milliseconds.
const EVENTS_HERE_MAX: usize = 4096;

type Encode = fn(&EventBatch) -> Arc<[Bytes]>;

enum Batch {
    Encoded(Arc<[Bytes]>),
    Deferred(Arc<MaybeLoaded<EventBatch>>),
}

/// The batches of one turn.
pub(super) struct WatchOutput<'a> {
    batches: Vec<Batch>,
    /// By batch, first and end.
    lazy: BTreeMap<(usize, usize, usize), LazyEvents>,
    encode: Encode,
    readers: &'a Arc<dyn Readers>,
}

impl<'a> WatchOutput<'a> {
    pub(super) fn new(
        batches: Vec<EventBatch>,
        encode: Encode,
        store: &Arc<ValueStore>,
        values: &Values,
        readers: &'a Arc<dyn Readers>,
    ) -> WatchOutput<'a> {
        let prepare = |batch: EventBatch| {
            if batch.events.len() > EVENTS_HERE_MAX {
                return Batch::Deferred(Arc::new(MaybeLoaded::deferred(batch, store, values)));
            }
            match MaybeLoaded::new(batch, store, values, usize::MAX) {
                MaybeLoaded::Loaded(batch) => Batch::Encoded(encode(&batch)),
                unloaded => Batch::Deferred(Arc::new(unloaded)),
            }
        };
        WatchOutput {
            batches: batches.into_iter().map(prepare).collect(),
            lazy: BTreeMap::new(),
            encode,
            readers,
        }
    }

    pub(super) fn events(&mut self, range: EventRange) -> QueuedEvents {
        let EventRange { batch, first, end } = range;
        match &self.batches[batch] {
            Batch::Encoded(encoded) => {
                let range = EventRange { batch: 0, first, end };
                QueuedEvents::Ready(EncodedEvents::new(range, std::slice::from_ref(encoded)))
            }
            Batch::Deferred(events) => {
                probe!("watch_events_loaded_later");
                let lazy = self.lazy.entry((batch, first, end)).or_insert_with(|| {
                    load_and_encode(Arc::clone(events), range, self.encode, Arc::clone(self.readers))
                        .boxed()
                        .shared()
                });
                QueuedEvents::Lazy { count: end - first, events: lazy.clone() }
            }
        }
    }
}

/// `None` if a value cannot be read, which closes the stream.
async fn load_and_encode(
    batch: Arc<MaybeLoaded<EventBatch>>,
    EventRange { first, end, .. }: EventRange,
    encode: Encode,
    readers: Arc<dyn Readers>,
) -> Option<EncodedEvents> {
    let events = batch.slice(first..end);
    drop(batch);
    let Ok(batch) = events.load(Purpose::STREAM).await else {
        tracing::error!("failed to read the events of a watch; closing its stream");
        return None;
    };
    let encoded = match batch.events.len() <= EVENTS_HERE_MAX {
        true => encode(&batch),
        false => run_on(&*readers, move || encode(&batch)).await.ok()?,
    };
    Some(EncodedEvents::new(EventRange { batch: 0, first: 0, end: end - first }, &[encoded]))
}
