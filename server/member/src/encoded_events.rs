//! The encoded events of a watch response. Each batch is encoded once and shared by all its watchers.

use bytes::Bytes;
use detcd_engine::watch::{EventRange, WatchResponse};
use futures_util::future::{BoxFuture, Shared};
use std::sync::Arc;

/// Some events of a batch that is encoded and shared: to refer to them costs no allocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedEvents {
    batch: Arc<[Bytes]>,
    first: usize,
    end: usize,
}

impl EncodedEvents {
    /// The events of a range. `encoded` are all batches that the range may refer to, as `wire::encode_batch` makes them.
    pub fn new(range: EventRange, encoded: &[Arc<[Bytes]>]) -> EncodedEvents {
        let EventRange { batch, first, end } = range;
        EncodedEvents { batch: Arc::clone(&encoded[batch]), first, end }
    }

    /// Each event as an encoded `mvccpb.Event` (body only, no field tag).
    pub fn bodies(&self) -> &[Bytes] {
        &self.batch[self.first..self.end]
    }
}

/// Events that are loaded and encoded when a stream first polls them. `None` if a value cannot be read.
pub(crate) type LazyEvents = Shared<BoxFuture<'static, Option<EncodedEvents>>>;

/// The events of a response in a stream's queue.
#[derive(Clone, Debug)]
pub(crate) enum QueuedEvents {
    Ready(EncodedEvents),
    Lazy { count: usize, events: LazyEvents },
}

/// How many events a response has.
pub(crate) fn event_count(response: &WatchResponse<QueuedEvents>) -> usize {
    match response {
        WatchResponse::Events { events: QueuedEvents::Ready(events), .. } => events.bodies().len(),
        WatchResponse::Events { events: QueuedEvents::Lazy { count, .. }, .. } => *count,
        _ => 0,
    }
}
