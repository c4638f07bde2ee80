//! Encodes the events of a turn once for all watchers.
//!
//! A small batch whose values are in memory is encoded at once. Any other is loaded and encoded one response at a time,
//! by the first stream that needs the response.

use crate::encoded_events::{EncodedEvents, LazyEvents, QueuedEvents};
use crate::readers::{Readers, answering};
use crate::storage::value_store::{Caching, Loader, ValueStore};
use bytes::Bytes;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::probe;
use detcd_engine::storage::Values;
use detcd_engine::watch::{Event, EventBatch, EventRange};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Encoding more events than this would delay the main loop, or a client thread, by milliseconds.
const EVENTS_HERE_MAX: usize = 4096;

type Encode = fn(&EventBatch) -> Arc<[Bytes]>;

/// The batches of one turn.
pub(super) struct WatchOutput<'a> {
    batches: Vec<Arc<EventBatch>>,
    /// `None` for a batch that is encoded later.
    encoded: Vec<Option<Arc<[Bytes]>>>,
    /// By batch, first and end.
    lazy: BTreeMap<(usize, usize, usize), LazyEvents>,
    encode: Encode,
    store: &'a Arc<ValueStore>,
    values: &'a Values,
    readers: &'a Arc<dyn Readers>,
}

fn records(events: &mut [Event]) -> impl Iterator<Item = &mut RecordRef> {
    events.iter_mut().flat_map(|event| std::iter::once(&mut event.record).chain(&mut event.prev))
}

impl<'a> WatchOutput<'a> {
    pub(super) fn new(
        mut batches: Vec<EventBatch>,
        encode: Encode,
        store: &'a Arc<ValueStore>,
        values: &'a Values,
        readers: &'a Arc<dyn Readers>,
    ) -> WatchOutput<'a> {
        let encode_now = |batch: &mut EventBatch| {
            let is_ready = batch.events.len() <= EVENTS_HERE_MAX
                && records(&mut batch.events).all(|record| store.load_from_memory(values, record));
            is_ready.then(|| encode(batch))
        };
        let encoded = batches.iter_mut().map(encode_now).collect();
        let batches = batches.into_iter().map(Arc::new).collect();
        WatchOutput { batches, encoded, lazy: BTreeMap::new(), encode, store, values, readers }
    }

    pub(super) fn events(&mut self, range: EventRange) -> QueuedEvents {
        let EventRange { batch, first, end } = range;
        if let Some(encoded) = &self.encoded[batch] {
            let range = EventRange { batch: 0, first, end };
            return QueuedEvents::Ready(EncodedEvents::new(range, std::slice::from_ref(encoded)));
        }
        probe!("watch_events_loaded_later");
        let lazy = self.lazy.entry((batch, first, end)).or_insert_with(|| {
            let (events, loader) =
                (Arc::clone(&self.batches[batch]), self.store.loader(self.values, Caching::Bypass));
            load_and_encode(events, range, loader, self.encode, Arc::clone(self.readers)).boxed().shared()
        });
        QueuedEvents::Lazy { count: end - first, events: lazy.clone() }
    }
}

async fn load_and_encode(
    batch: Arc<EventBatch>,
    EventRange { first, end, .. }: EventRange,
    loader: Loader,
    encode: Encode,
    readers: Arc<dyn Readers>,
) -> Option<EncodedEvents> {
    let mut batch = EventBatch { events: { batch }.events[first..end].to_vec() };
    if let Err(error) = loader.load(records(&mut batch.events).collect()).await {
        tracing::error!(%error, "failed to read the events of a watch; closing its stream");
        return None;
    }
    let encoded = if batch.events.len() <= EVENTS_HERE_MAX {
        encode(&batch)
    } else {
        let (job, done) = answering(move || encode(&batch));
        readers.run(job);
        done.await.ok()?
    };
    Some(EncodedEvents::new(EventRange { batch: 0, first: 0, end: end - first }, &[encoded]))
}
