//! Ranges and transactions over a large key space.

use crate::raw::{Connection, RANGE, framed, head};
use crate::{Process, put};
use detcd_member::pb;
use futures_util::StreamExt;
use prost::Message;
use tokio::sync::watch;

const TXN: &str = "/etcdserverpb.KV/Txn";
/// Of 100 bytes each, in the answer 15 MB.
pub const KEYS: usize = 100_000;
/// Ranges of all keys in one transaction: half a second's work.
const LOOKS: usize = 8;

pub fn key(number: usize) -> String {
    format!("large/{number:08}")
}

/// Several transactions at once: while the member applies one, others are on their way.
pub async fn fill(member: &Process, keys: usize) {
    let kv = member.kv();
    let fill = |first: usize| {
        let puts = (first..first + 100).map(|number| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(key(number), vec![b'v'; 100]))),
        });
        let txn = pb::TxnRequest { success: puts.collect(), ..Default::default() };
        let mut kv = kv.clone();
        async move { kv.txn(txn).await.unwrap() }
    };
    let answers = futures_util::stream::iter((0..keys).step_by(100)).map(fill).buffer_unordered(8);
    answers.for_each(async |_| ()).await;
}

pub fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "large/".into(), range_end: "large0".into(), ..Default::default() }
}

/// Asks for all keys and reads the answer to its end, again and again.
pub async fn ask_for_all(mut connection: Connection, stop: watch::Receiver<bool>) -> usize {
    let mut answers = 0;
    while !*stop.borrow() {
        let end = connection.call(head(RANGE), framed(&all())).await;
        assert_eq!(end.code(), Some(0));
        assert!(end.data.len() > KEYS * 100);
        answers += 1;
    }
    answers
}

/// One put, and ranges of all keys, of which each must see all to answer with one.
fn put_and_look_at_all() -> pb::TxnRequest {
    let last_changed = pb::RangeRequest { sort_order: 2, sort_target: 3, limit: 1, ..all() };
    let look = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(last_changed)) };
    let put = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put("large/last", "x"))) };
    pb::TxnRequest { success: [put].into_iter().chain(vec![look; LOOKS]).collect(), ..Default::default() }
}

/// Repeats `put_and_look_at_all`, every other time with 128 compares of all keys.
pub async fn put_and_look(mut connection: Connection, stop: watch::Receiver<bool>) -> usize {
    let looks_at_all = pb::Compare {
        result: pb::compare::CompareResult::Greater.into(),
        key: "large/".into(),
        range_end: "large0".into(),
        ..Default::default()
    };
    let comparing = pb::TxnRequest { compare: vec![looks_at_all; 128], ..put_and_look_at_all() };
    let mut answers = 0;
    while !*stop.borrow() {
        let end = connection.call(head(TXN), framed(&comparing)).await;
        assert_eq!(end.code(), Some(0), "{}", end.text());
        assert!(pb::TxnResponse::decode(&end.data[5..]).unwrap().succeeded);
        let end = connection.call(head(TXN), framed(&put_and_look_at_all())).await;
        assert_eq!(end.code(), Some(0));
        let answer = pb::TxnResponse::decode(&end.data[5..]).unwrap();
        let revision = answer.header.unwrap().revision;
        assert_eq!(answer.responses.len(), 1 + LOOKS);
        for found in answer.responses.into_iter().skip(1) {
            let Some(pb::response_op::Response::ResponseRange(found)) = found.response else {
                panic!("{found:?}")
            };
            assert_eq!((found.count, found.more), (KEYS as i64 + 1, true));
            // What the transaction itself has put, and not what another has since.
            assert_eq!(
                (found.kvs[0].key(), found.kvs[0].mod_revision()),
                (b"large/last".as_slice(), revision)
            );
        }
        answers += 1;
    }
    answers
}
