use super::*;
use crate::metrics::HeldViews;
use crate::reads::event_cursor::EventCursor;
use crate::wire::kv::range_response;
use crate::wire::txn::txn_response;
use crate::wire::{Event, encode_batch};
use detcd_engine::key_range::KeyRange;
use detcd_engine::mvcc::RecordHeader;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::mvcc::Store;
use detcd_engine::request::{DeleteRangeResponse, LeaseId, RangeRequest, TxnOpResponse, TxnResponse};
use detcd_engine::watch::{self, EventBatch};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use std::sync::Arc;

const HEADER: Option<pb::ResponseHeader> =
    Some(pb::ResponseHeader { cluster_id: 1, member_id: 2, revision: 3, raft_term: 4 });
const KEYS: usize = 20_000;

/// A store in which every `new_each`th key has a newer, large value. Also returns the revision of those
/// values.
fn store(new_each: usize) -> (Store, i64) {
    let mut store = Store::new();
    let mut put = |numbers: &mut dyn Iterator<Item = usize>, value: &[u8]| {
        let mut write = store.write();
        numbers.for_each(|number| _ = write.put(format!("{number:05}").as_bytes(), value, LeaseId(0)));
        write.finish();
    };
    put(&mut (0..KEYS), b"old");
    put(&mut (0..KEYS).step_by(new_each), &[b'v'; 100_000]);
    let newest = store.revision();
    (store, newest)
}

/// Returns the lengths of the chunks, after checking that they match the announced length and the response.
fn pieces(new_each: usize) -> Vec<usize> {
    let (store, newest) = store(new_each);
    let view = store.view();
    let request = RangeRequest { min_mod_revision: newest, ..RangeRequest::of(KeyRange::From(Bytes::new())) };
    let expected = range_response(HEADER, view.range(&request).unwrap()).encode_to_vec();
    let mut answer =
        StreamedResponse::of_scan(HEADER, view.scan(&request).unwrap().unwrap(), HeldViews::default().hold());
    assert_eq!(answer.encoded_len(), expected.len());
    let (mut message, mut lengths) = (BytesMut::new(), Vec::new());
    let mut before = 0;
    while answer.next_piece(&mut message) {
        lengths.push(message.len() - before);
        before = message.len();
    }
    assert!(message == expected, "{} bytes of {}", message.len(), expected.len());
    lengths
}

#[test]
fn filtered_keys_are_skipped_across_pieces() {
    // Twenty values, a thousand keys apart. Each chunk scans half that many keys.
    let lengths = pieces(1000);
    let in_vain = lengths.iter().filter(|length| **length == 0).count();
    assert!(in_vain >= 19, "{lengths:?}");
}

#[test]
fn small_response_is_scanned_only_once() {
    // Four values, and many keys between them.
    assert!(pieces(5000).iter().all(|length| *length > 0));
}

fn record() -> impl Strategy<Value = RecordRef> {
    (1..300_i64, 0..3_i64, prop_oneof![0..200_usize, 0..40_000_usize]).prop_map(
        |(revision, lease, value_bytes)| {
            let header = RecordHeader {
                create_revision: 1,
                mod_revision: revision,
                sub: 0,
                version: 1,
                lease: LeaseId(lease),
            };
            RecordRef::new(header, b"key", &vec![b'v'; value_bytes])
        },
    )
}

fn txn() -> impl Strategy<Value = TxnResponse> {
    let op = prop_oneof![
        (vec(record(), 0..4), any::<(bool, bool)>()).prop_map(|(kvs, (keys_only, more))| {
            let response = RangeResponse { count: kvs.len() as u64, kvs, keys_only, more };
            TxnOpResponse::Range { revision: 5, response }
        }),
        option::of(record()).prop_map(|prev_kv| TxnOpResponse::Put { revision: 6, prev_kv }),
        (vec(record(), 0..4), 0..2_u64).prop_map(|(prev_kvs, deleted)| {
            TxnOpResponse::DeleteRange { revision: 7, response: DeleteRangeResponse { deleted, prev_kvs } }
        }),
    ];
    let of = |(succeeded, responses)| TxnResponse { succeeded, responses };
    let op = op.prop_recursive(3, 16, 4, move |op| {
        (any::<bool>(), vec(op, 0..4)).prop_map(of).prop_map(TxnOpResponse::Txn)
    });
    (any::<bool>(), vec(op, 0..5)).prop_map(of)
}

fn encoded(mut response: StreamedResponse) -> Vec<u8> {
    let mut message = BytesMut::new();
    while response.next_piece(&mut message) {}
    assert_eq!(message.len(), response.encoded_len());
    message.into()
}

proptest! {
    #[test]
    fn lease_pieces_match_prost_encoding(key_lengths in vec(1..50_000_usize, 0..6)) {
        let keys = key_lengths.into_iter().map(|length| vec![b'k'; length].into()).collect();
        let response = pb::LeaseTimeToLiveResponse { header: HEADER, id: 7, ttl: 8, granted_ttl: 9, keys };
        prop_assert!(encoded(StreamedResponse::of_lease(response.clone())) == response.encode_to_vec());
    }

    #[test]
    fn txn_pieces_match_prost_encoding(txn in txn()) {
        let expected = txn_response(HEADER, txn.clone()).encode_to_vec();
        prop_assert!(encoded(StreamedResponse::of_reply(HEADER, Response::Txn(txn))) == expected);
    }

    #[test]
    fn event_pieces_match_prost_encoding(
        events in vec((option::of(record()), option::of(record())), 1..8),
        first in 0..8_usize,
    ) {
        let event = |(put, prev): (Option<_>, _)| watch::Event { record: put.unwrap_or(RecordRef::tombstone(9, 0, b"key")), prev };
        let batch = Arc::new(EventBatch { events: events.into_iter().map(event).collect() });
        let range = first % batch.events.len()..batch.events.len();
        let head = pb::WatchResponse { header: HEADER, watch_id: 3, fragment: true, ..Default::default() };
        let events = encode_batch(&batch)[range.clone()].iter().cloned().map(Event::of_encoded).collect();
        let expected = pb::WatchResponse { events, ..head.clone() }.encode_to_vec();
        let layout = Layout::of_events(&head, EventCursor::new(batch, range), expected.len() - head.encoded_len());
        prop_assert!(encoded(StreamedResponse::new(layout)) == expected);
    }
}
