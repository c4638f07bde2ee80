use super::*;
use crate::metrics::HeldViews;
use crate::wire::RangeAnswer;
use crate::wire::kv::{range_response, range_stream_request};
use bytes::{Bytes, BytesMut};
use detcd_engine::key_range::KeyRange;
use detcd_engine::mvcc::{Store, View};
use detcd_engine::random::Random;
use detcd_engine::request::{LeaseId, RangeRequest};
use futures_util::TryStreamExt;
use prost::Message;

const HEADER: Option<pb::ResponseHeader> =
    Some(pb::ResponseHeader { cluster_id: 1, member_id: 2, revision: 3, raft_term: 4 });
const KEYS: u64 = 80;
/// Large enough that a full range takes about ten chunks, and that one value can fill a chunk.
const VALUE_BYTES_MAX: u64 = 300_000;

fn key(number: u64) -> Bytes {
    format!("{number:03}").into()
}

/// A store with values of many sizes, deleted keys, history and a compaction.
fn store(random: &mut Random) -> Store {
    let mut store = Store::new();
    for _ in 0..KEYS * 3 {
        let mut write = store.write();
        let key = key(random.below(KEYS));
        if random.below(4) == 0 {
            write.delete_range(&KeyRange::One(key));
        } else {
            let length = if random.below(2) == 0 { 10 } else { random.below(VALUE_BYTES_MAX) };
            let value = vec![b'v'; usize::try_from(length).unwrap()];
            write.put(&key, &value, LeaseId(i64::try_from(random.below(3)).unwrap()));
        }
        write.finish();
    }
    store.compact(store.revision() / 2).unwrap();
    store
}

fn request(random: &mut Random, view: &View) -> RangeRequest {
    let revisions = u64::try_from(view.revision()).unwrap() + 3;
    let mut below = |bound: u64| random.below(bound);
    let range_end = match below(4) {
        0 => Bytes::new(),
        1 => Bytes::from_static(b"\0"),
        _ => key(below(KEYS)),
    };
    let asked = pb::RangeRequest {
        key: key(below(KEYS)),
        range_end,
        limit: i64::try_from(below(2) * below(KEYS)).unwrap(),
        revision: i64::try_from(below(2) * below(revisions)).unwrap(),
        sort_order: i32::try_from(below(2)).unwrap(),
        sort_target: if below(4) == 0 { i32::try_from(below(5)).unwrap() } else { 0 },
        keys_only: below(4) == 0,
        count_only: below(8) == 0,
        ..Default::default()
    };
    range_stream_request(asked).unwrap_or_else(|_| RangeRequest::of(KeyRange::From(key(0))))
}

/// Merges the chunks as a client would. Also returns their number.
fn merged(mut chunks: RangeChunks) -> (pb::RangeResponse, usize) {
    let (mut merged, mut count) = (pb::RangeResponse::default(), 0);
    while let Some(chunk) = chunks.next_chunk() {
        let chunk = chunk.range_response.unwrap();
        let (encoded, largest) = (chunk.encode_to_vec(), VALUE_BYTES_MAX as usize + 1000);
        assert!(encoded.len() < RangeChunks::CHUNK_BYTES + largest, "a chunk of {} bytes", encoded.len());
        assert!(merged.header.is_none(), "a chunk follows the last one");
        assert!(chunk.header.is_some() || !chunk.kvs.is_empty(), "an empty chunk");
        assert!(chunk.header.is_some() || (!chunk.more && chunk.count == 0), "only the last has these");
        merged.merge(encoded.as_slice()).unwrap();
        count += 1;
    }
    (merged, count)
}

/// Concatenates the encoded chunks of a response.
fn joined(mut answer: RangeAnswer) -> BytesMut {
    let (mut joined, length) = (BytesMut::new(), answer.encoded_len());
    let mut before = 0;
    while answer.next_piece(&mut joined) {
        let (piece, largest) = (joined.len() - before, VALUE_BYTES_MAX as usize + 1000);
        assert!(piece < RangeAnswer::PIECE_BYTES + largest, "a piece of {piece} bytes");
        before = joined.len();
    }
    assert_eq!(joined.len(), length);
    joined
}

#[test]
fn merged_chunks_and_joined_pieces_match_range_response() {
    let mut random = Random::new(7);
    let mut chunks_max = 0;
    for _ in 0..5 {
        let view = store(&mut random).view();
        for _ in 0..100 {
            let request = request(&mut random, &view);
            let Ok(found) = view.range(&request) else {
                assert!(view.scan(&request).is_err(), "{request:?}");
                continue;
            };
            let whole = range_response(HEADER, found.clone());
            let encoded = whole.encode_to_vec();
            assert!(joined(RangeAnswer::of_found(HEADER, found.clone())) == encoded, "{request:?}");
            let [mut built, mut streamed] = [(); 2].map(|()| RangeChunks::of_found(HEADER, found.clone()));
            while let Some(chunk) = streamed.next_streamed(usize::MAX) {
                assert!(joined(chunk) == built.next_chunk().unwrap().encode_to_vec(), "{request:?}");
            }
            assert!(built.next_chunk().is_none(), "{request:?}");
            let (of_found, chunks) = merged(RangeChunks::of_found(HEADER, found));
            assert!(of_found == whole, "{request:?}");
            chunks_max = chunks_max.max(chunks);
            if let Some(scan) = view.scan(&request).unwrap() {
                let answer = RangeAnswer::of_scan(HEADER, scan.clone(), HeldViews::default().hold());
                assert!(joined(answer) == encoded, "{request:?}");
                let (of_scan, of_chunks) =
                    merged(RangeChunks::of_scan(HEADER, scan, HeldViews::default().hold()));
                assert!(of_scan == whole, "{request:?}");
                assert_eq!(of_chunks, chunks);
            }
        }
    }
    assert!(chunks_max > 5, "no answer took more than {chunks_max} chunks");
}

#[tokio::test]
async fn large_value_is_sent_in_short_pieces() {
    let mut store = Store::new();
    let mut write = store.write();
    write.put(&key(0), &vec![b'v'; 1_000_000], LeaseId(0));
    write.finish();
    let found = store.view().range(&RangeRequest::of(KeyRange::One(key(0)))).unwrap();
    let pieces = RangeAnswer::of_found(HEADER, found.clone()).into_pieces();
    let pieces: Vec<Bytes> = pieces.try_collect().await.unwrap();
    assert!(pieces.iter().all(|piece| piece.len() <= 2 * RangeAnswer::PIECE_BYTES));
    assert!(pieces.concat() == range_response(HEADER, found).encode_to_vec());
}
