//! Encodes watch events one record at a time.

use crate::wire::{DecodedEvent, KeyValue};
use bytes::BytesMut;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::watch::{Event, EventBatch};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, int32, message};
use std::ops::Range;
use std::sync::Arc;

/// `WatchResponse.events`.
const EVENTS: u32 = 11;
/// The fields of `mvccpb.Event`.
const KIND: u32 = 1;
const KV: u32 = 2;
const PREV_KV: u32 = 3;

pub(super) fn records(event: &Event) -> impl Iterator<Item = &RecordRef> {
    std::iter::once(&event.record).chain(&event.prev)
}

/// Yields the records of watch events for loading, and encodes them in the same order.
#[derive(Clone, Debug)]
pub(super) struct EventCursor {
    batch: Arc<EventBatch>,
    remaining: Range<usize>,
    /// The index of the event being encoded, and whether its `prev_kv` is the next record.
    encoding: usize,
    is_at_prev: bool,
}

impl EventCursor {
    pub(super) fn new(batch: Arc<EventBatch>, range: Range<usize>) -> EventCursor {
        EventCursor { batch, encoding: range.start, remaining: range, is_at_prev: false }
    }

    /// The records of the next events. `None` at the end.
    pub(super) fn next_records(&mut self, events_max: usize) -> Option<Vec<RecordRef>> {
        let events = self.remaining.by_ref().take(events_max).map(|at| &self.batch.events[at]);
        Some(events.flat_map(records).cloned().collect::<Vec<_>>()).filter(|records| !records.is_empty())
    }

    /// Appends the next record, which must be loaded. The first record of an event is preceded by the event's
    /// header.
    pub(super) fn encode(&mut self, record: RecordRef, piece: &mut BytesMut) {
        let event = &self.batch.events[self.encoding];
        if !self.is_at_prev {
            let fields = DecodedEvent::of(event);
            encode_key(EVENTS, WireType::LengthDelimited, piece);
            encode_varint(fields.encoded_len() as u64, piece);
            if fields.kind != 0 {
                int32::encode(KIND, &fields.kind, piece);
            }
        }
        message::encode(if self.is_at_prev { PREV_KV } else { KV }, &KeyValue::of(record), piece);
        self.is_at_prev = !self.is_at_prev && event.prev.is_some();
        self.encoding += usize::from(!self.is_at_prev);
    }
}
