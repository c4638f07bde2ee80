use super::*;
use crate::metrics::HeldViews;
use crate::wire::kv::range_response;
use detcd_engine::key_range::KeyRange;
use detcd_engine::mvcc::Store;
use detcd_engine::request::{LeaseId, RangeRequest};

const HEADER: Option<pb::ResponseHeader> =
    Some(pb::ResponseHeader { cluster_id: 1, member_id: 2, revision: 3, raft_term: 4 });
const KEYS: usize = 20_000;

/// All keys are old, but for one of so many, which has a large value.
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

/// The pieces' lengths. Together they are what was announced, and the answer.
fn pieces(new_each: usize) -> Vec<usize> {
    let (store, newest) = store(new_each);
    let view = store.view();
    let request = RangeRequest { min_mod_revision: newest, ..RangeRequest::of(KeyRange::From(Bytes::new())) };
    let expected = range_response(HEADER, view.range(&request).unwrap()).encode_to_vec();
    let mut answer =
        RangeAnswer::of_scan(HEADER, view.scan(&request).unwrap().unwrap(), HeldViews::default().hold());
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
fn keys_that_nobody_asks_for_are_passed_over_in_pieces() {
    // Twenty values; between two of them a thousand keys, of which a piece looks at half.
    let lengths = pieces(1000);
    let in_vain = lengths.iter().filter(|length| **length == 0).count();
    assert!(in_vain >= 19, "{lengths:?}");
}

#[test]
fn what_is_found_of_a_small_answer_is_not_looked_for_again() {
    // Four values, and many keys between them.
    assert!(pieces(5000).iter().all(|length| *length > 0));
}
