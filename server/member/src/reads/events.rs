//! Carries watch events from the engine to a client.

use super::error::ReadError;
use super::event_cursor::{EventCursor, records};
use super::load::{Purpose, Source};
use super::records::field_bytes;
use super::size::small_bytes_max;
use crate::encoded_events::EncodedEvents;
use crate::wire::{DecodedEvent, encode_batch};
use detcd_engine::ids::WatchId;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::watch::{EventBatch, EventRange, WatchResponse};
use futures_util::future::{BoxFuture, Shared};
use std::ops::Range;
use std::sync::Arc;

/// The maximum number of events encoded at once. More would delay the main loop or a client thread by
/// milliseconds.
const ENCODED_EVENTS_MAX: usize = 4096;
/// The limit on the combined memory allowance of the streams that share a batch, because one stalled stream
/// retains the whole batch.
const SHARED_BYTES_MAX: usize = 64 * 1024;

/// The events of one response.
#[derive(Clone, Debug)]
pub(crate) enum Events {
    Encoded(EncodedEvents),
    Large(LargeEvents),
}

impl Events {
    /// Removes the first `count` events and returns them.
    pub(crate) fn split_to(&mut self, count: usize) -> Events {
        match self {
            Events::Encoded(events) => Events::Encoded(events.split_to(count)),
            Events::Large(rest) => {
                let range = rest.range.start..rest.range.start + count;
                let first = LargeEvents::measure(Arc::clone(&rest.batch), range, rest.source.clone());
                rest.range.start += count;
                rest.encoded_bytes -= first.encoded_bytes;
                Events::Large(first)
            }
        }
    }
}

/// Events that are prepared when a stream first polls them.
pub(crate) type LazyEvents = Shared<BoxFuture<'static, Result<Events, ReadError>>>;

/// The events of a response in a stream's queue.
#[derive(Clone, Debug)]
pub(crate) enum QueuedEvents {
    Ready(Events),
    Lazy { count: usize, events: LazyEvents },
}

/// How many events a response has.
pub(crate) fn event_count(response: &WatchResponse<QueuedEvents>) -> usize {
    let WatchResponse::Events { events, .. } = response else { return 0 };
    match events {
        QueuedEvents::Ready(Events::Encoded(events)) => events.bodies().len(),
        QueuedEvents::Ready(Events::Large(events)) => events.range.len(),
        QueuedEvents::Lazy { count, .. } => *count,
    }
}

/// Part of a batch that is too large to be held encoded. Each stream loads and encodes it as its client
/// reads.
#[derive(Clone, Debug)]
pub(crate) struct LargeEvents {
    batch: Arc<EventBatch>,
    range: Range<usize>,
    pub(super) source: Source,
    pub(super) encoded_bytes: usize,
    /// The response's size in the engine's accounting. `split_to` does not lower it.
    pub(crate) size_bytes: usize,
}

impl LargeEvents {
    /// Whether a batch is too large to be held encoded. `share_bytes` is the memory allowance of one watch
    /// stream, whose queue holds a few batches. `users` is the number of responses that share this batch.
    pub(crate) fn is_large(batch: &EventBatch, share_bytes: usize, users: usize) -> bool {
        let size_bytes = || batch.events.iter().flat_map(records).map(RecordRef::size_bytes).sum::<u64>();
        let shared_bytes = share_bytes.max(share_bytes.saturating_mul(users).min(SHARED_BYTES_MAX));
        batch.events.len() > ENCODED_EVENTS_MAX
            || size_bytes() > shared_bytes.min(4 * small_bytes_max()) as u64
    }

    /// Computes the sizes of the events, in linear time.
    pub(crate) fn measure(batch: Arc<EventBatch>, range: Range<usize>, source: Source) -> LargeEvents {
        let events = EventRange { batch: 0, first: range.start, end: range.end };
        let response = WatchResponse::Events { id: WatchId(0), revision: 0, events, fragment: false };
        let size_bytes = response.size_bytes(std::slice::from_ref(&batch));
        let encoded_bytes =
            batch.events[range.clone()].iter().map(|event| field_bytes(&DecodedEvent::of(event))).sum();
        LargeEvents { batch, range, source, encoded_bytes, size_bytes }
    }

    /// Loads and encodes all events at once.
    pub(crate) async fn encode(&self) -> Result<EncodedEvents, ReadError> {
        let batch = EventBatch { events: self.batch.events[self.range.clone()].to_vec() };
        let encoded = encode_batch(&self.source.load(batch, Purpose::STREAM).await?);
        Ok(EncodedEvents::new(EventRange { batch: 0, first: 0, end: self.range.len() }, &[encoded]))
    }

    pub(super) fn cursor(&self) -> EventCursor {
        EventCursor::new(Arc::clone(&self.batch), self.range.clone())
    }
}
