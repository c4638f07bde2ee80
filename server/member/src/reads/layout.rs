//! Splits a response into the fields that are encoded at once and the records, whose values are loaded later.
//!
//! The parts are in the order of the field numbers, so together they are the bytes that prost would produce.

use super::event_cursor::EventCursor;
use super::records::{Records, Rest, field_bytes, key_value, piece_keys};
use super::size::small_bytes_max;
use crate::metrics::HeldView;
use crate::pb;
use crate::wire::kv::count;
use crate::wire::within_txn;
use bytes::Bytes;
use detcd_engine::mvcc::Scan;
use detcd_engine::request::{DeleteRangeResponse, RangeResponse, RecordRef, TxnOpResponse, TxnResponse};
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use std::collections::VecDeque;
use std::sync::Arc;

/// `RangeResponse.kvs` and `PutResponse.prev_kv`.
const KVS: u32 = 2;
/// `RangeStreamResponse.range_response`.
const RANGE_RESPONSE: u32 = 1;
/// `DeleteRangeResponse.prev_kvs`.
const PREV_KVS: u32 = 3;
/// `TxnResponse.responses`.
const RESPONSES: u32 = 3;
/// `LeaseTimeToLiveResponse.keys`.
pub(super) const LEASE_KEYS: u32 = 5;
/// The cases of `ResponseOp`.
const OP_RANGE: u32 = 1;
const OP_PUT: u32 = 2;
const OP_DELETE: u32 = 3;
const OP_TXN: u32 = 4;

type Header = Option<pb::ResponseHeader>;

#[derive(Clone, Debug)]
pub(super) enum Part {
    Fields(Bytes),
    Records(RecordField),
    /// The elements of `LeaseTimeToLiveResponse.keys`.
    LeaseKeys(std::vec::IntoIter<Bytes>),
}

/// The records of one repeated field.
#[derive(Clone, Debug)]
pub(super) struct RecordField {
    pub(super) records: Records,
    /// The protobuf field number. Unused for events.
    pub(super) number: u32,
    pub(super) keys_only: bool,
    pub(super) bytes_left: usize,
}

/// The parts of one message. No part is empty.
#[derive(Clone, Debug, Default)]
pub(super) struct Layout {
    pub(super) parts: VecDeque<Part>,
    pub(super) length: usize,
}

impl Layout {
    pub(super) fn of_range(header: Header, found: RangeResponse) -> Layout {
        let RangeResponse { kvs, keys_only, more, count } = found;
        Layout::range(header, found_field(KVS, kvs, keys_only), more, count)
    }

    pub(super) fn of_range_chunk(header: Header, found: RangeResponse) -> Layout {
        Layout::default().nested(RANGE_RESPONSE, Layout::of_range(header, found))
    }

    fn range(header: Header, kvs: RecordField, more: bool, counted: u64) -> Layout {
        Layout::default()
            .fields(&pb::RangeResponse { header, ..Default::default() })
            .records(kvs)
            .fields(&pb::RangeResponse { more, count: count(counted), ..Default::default() })
    }

    pub(super) fn of_put(header: Header, prev_kv: Option<RecordRef>) -> Layout {
        let head = Layout::default().fields(&pb::PutResponse { header, prev_kv: None });
        head.records(found_field(KVS, Vec::from_iter(prev_kv), false))
    }

    pub(super) fn of_delete(header: Header, response: DeleteRangeResponse) -> Layout {
        Layout::default()
            .fields(&pb::DeleteRangeResponse {
                header,
                deleted: count(response.deleted),
                prev_kvs: Vec::new(),
            })
            .records(found_field(PREV_KVS, response.prev_kvs, false))
    }

    pub(super) fn of_txn<R>(
        header: Header,
        response: TxnResponse<R>,
        of_range: &mut dyn FnMut(Header, R) -> Layout,
    ) -> Layout {
        let head = pb::TxnResponse { header, succeeded: response.succeeded, responses: Vec::new() };
        response.responses.into_iter().fold(Layout::default().fields(&head), |txn, op| {
            let (case, response) = Layout::of_operation(op, of_range);
            txn.nested(RESPONSES, Layout::default().nested(case, response))
        })
    }

    fn of_operation<R>(op: TxnOpResponse<R>, of_range: &mut dyn FnMut(Header, R) -> Layout) -> (u32, Layout) {
        match op {
            TxnOpResponse::Range { revision, response } => {
                (OP_RANGE, of_range(within_txn(revision), response))
            }
            TxnOpResponse::Put { revision, prev_kv } => {
                (OP_PUT, Layout::of_put(within_txn(revision), prev_kv))
            }
            TxnOpResponse::DeleteRange { revision, response } => {
                (OP_DELETE, Layout::of_delete(within_txn(revision), response))
            }
            TxnOpResponse::Txn(nested) => {
                (OP_TXN, Layout::of_txn(Some(pb::ResponseHeader::default()), nested, of_range))
            }
        }
    }

    pub(super) fn of_lease(mut response: pb::LeaseTimeToLiveResponse) -> Layout {
        let keys = std::mem::take(&mut response.keys);
        let keys_bytes = prost::encoding::bytes::encoded_len_repeated(LEASE_KEYS, &keys);
        Layout::default().fields(&response).with(keys_bytes, Part::LeaseKeys(keys.into_iter()))
    }

    /// The layout of a watch response. `head` holds all fields except the events.
    pub(super) fn of_events(head: &pb::WatchResponse, events: EventCursor, events_bytes: usize) -> Layout {
        let records = Records::of_rest(Rest::Events(events));
        let events = RecordField { records, number: 0, keys_only: false, bytes_left: events_bytes };
        Layout::default().fields(head).records(events)
    }

    fn fields(self, message: &impl Message) -> Layout {
        self.with(message.encoded_len(), Part::Fields(message.encode_to_vec().into()))
    }

    fn records(self, field: RecordField) -> Layout {
        self.with(field.bytes_left, Part::Records(field))
    }

    fn nested(self, number: u32, mut message: Layout) -> Layout {
        let mut head = Vec::new();
        encode_key(number, WireType::LengthDelimited, &mut head);
        encode_varint(message.length as u64, &mut head);
        let mut outer = self.with(head.len(), Part::Fields(head.into()));
        outer.parts.append(&mut message.parts);
        outer.length += message.length;
        outer
    }

    fn with(mut self, length: usize, part: Part) -> Layout {
        if length > 0 {
            self.parts.push_back(part);
            self.length += length;
        }
        self
    }
}

/// Computes the encoded sizes of one response's scans. Keeps the records of small scans, so that they are not
/// scanned twice.
pub(super) struct Scans {
    held: Arc<HeldView>,
    room_bytes: usize,
    room_records: usize,
}

impl Scans {
    /// The maximum number of records kept. A byte limit is not enough, because a record with a short key
    /// takes several times its encoded size in memory.
    const KEPT_RECORDS_MAX: usize = 4096;

    pub(super) fn new(held: HeldView) -> Scans {
        Scans { held: Arc::new(held), room_bytes: small_bytes_max(), room_records: Scans::KEPT_RECORDS_MAX }
    }

    pub(super) fn layout(&mut self, header: Header, scan: Scan) -> Layout {
        let (keys_only, count) = (scan.request().keys_only, scan.count());
        let (mut ahead, mut size_bytes, mut kept) = (scan.clone(), 0, Some(Vec::new()));
        while !ahead.is_done() {
            let found = ahead.next_keys(piece_keys());
            let bytes = |record: &RecordRef| field_bytes(&key_value(record.clone(), keys_only));
            size_bytes += found.iter().map(bytes).sum::<usize>();
            kept.take_if(|kept| size_bytes > self.room_bytes || kept.len() + found.len() > self.room_records);
            if let Some(kept) = &mut kept {
                kept.extend(found);
            }
        }
        let records = match kept {
            Some(kept) => {
                self.room_bytes -= size_bytes;
                self.room_records -= kept.len();
                Records::of_found(kept)
            }
            None => Records::of_scan(scan, Arc::clone(&self.held)),
        };
        let kvs = RecordField { records, number: KVS, keys_only, bytes_left: size_bytes };
        Layout::range(header, kvs, ahead.has_more(), count)
    }
}

fn found_field(number: u32, found: Vec<RecordRef>, keys_only: bool) -> RecordField {
    let bytes_left = found.iter().map(|record| field_bytes(&key_value(record.clone(), keys_only))).sum();
    RecordField { records: Records::of_found(found), number, keys_only, bytes_left }
}
