//! A `range_end` that is present but empty selects one key, like one that is absent. Generated clients never encode it.

use super::http_requests::{address, post, say};
use detcd::pb;
use detcd_testkit::raw::{Connection, RANGE, WATCH, framed_bytes, head};
use detcd_testkit::{Cluster, Process, put};
use prost::Message;
use prost::encoding::bytes::encode;

const KEYS: [&str; 3] = ["a", "b", "c"];

fn field(tag: u32, content: &[u8]) -> Vec<u8> {
    let mut encoded = Vec::new();
    encode(tag, &content.to_vec(), &mut encoded);
    encoded
}

/// The start of a `RangeRequest`, a `DeleteRangeRequest` or a `WatchCreateRequest`.
fn one_key(key: &str) -> Vec<u8> {
    [field(1, key.as_bytes()), field(2, b"")].concat()
}

async fn call<M: Message + Default>(member: &Process, path: &str, request: &[u8]) -> M {
    let mut call = Connection::to(member).await.begin(head(path)).await;
    call.send.send_data(framed_bytes(0, request), true).unwrap();
    call.message().await
}

/// Each key's value is its name.
async fn filled() -> Cluster {
    let cluster = Cluster::alone(&[]).await;
    for key in KEYS {
        cluster.members[0].kv().put(put(key, key)).await.unwrap();
    }
    cluster
}

#[tokio::test]
async fn range_and_delete_select_one_key() {
    let cluster = filled().await;
    let member = &cluster.members[0];
    assert_eq!(call::<pb::RangeResponse>(member, RANGE, &one_key("a")).await.count, 1);
    let streamed: pb::RangeStreamResponse = call(member, "/etcdserverpb.KV/RangeStream", &one_key("a")).await;
    assert_eq!(streamed.range_response.unwrap().kvs.len(), 1);
    let deleted: pb::DeleteRangeResponse = call(member, "/etcdserverpb.KV/DeleteRange", &one_key("a")).await;
    assert_eq!(deleted.deleted, 1);
}

#[tokio::test]
async fn txn_compares_reads_and_deletes_one_key() {
    use pb::response_op::Response::{ResponseDeleteRange, ResponseRange};
    let cluster = filled().await;
    let target_value = pb::Compare { target: pb::compare::CompareTarget::Value.into(), ..Default::default() };
    let compare = [target_value.encode_to_vec(), field(3, b"a"), field(7, b"a"), field(64, b"")].concat();
    let [range, delete] = [1, 3].map(|operation| field(2, &field(operation, &one_key("a"))));
    let request = [field(1, &compare), range, delete].concat();
    let response: pb::TxnResponse = call(&cluster.members[0], "/etcdserverpb.KV/Txn", &request).await;
    assert!(response.succeeded, "other keys were compared");
    match &response.responses.into_iter().filter_map(|operation| operation.response).collect::<Vec<_>>()[..] {
        [ResponseRange(range), ResponseDeleteRange(delete)] => {
            assert_eq!((range.count, delete.deleted), (1, 1))
        }
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn watch_reports_one_key() {
    let cluster = filled().await;
    let member = &cluster.members[0];
    let mut watch = Connection::to(member).await.begin(head(WATCH)).await;
    watch.send.send_data(framed_bytes(0, &field(1, &one_key("a"))), false).unwrap();
    assert!(watch.message::<pb::WatchResponse>().await.created);
    for key in ["b", "a"] {
        member.kv().put(put(key, "new")).await.unwrap();
    }
    let events = watch.message::<pb::WatchResponse>().await.events;
    assert_eq!(events[0].decoded().kv.unwrap().mod_revision(), member.revision().await, "b was reported");
}

#[tokio::test]
async fn json_selects_one_key() {
    let cluster = filled().await;
    for (path, expected) in [("/v3/kv/range", r#""count":"1""#), ("/v3/kv/deleterange", r#""deleted":"1""#)] {
        let socket = tokio::net::TcpStream::connect(address(&cluster.members[0].client_url)).await.unwrap();
        let response = say(socket, &post(path, r#"{"key":"YQ==","range_end":""}"#)).await;
        assert!(response.body.contains(expected), "{path}: {}", response.body);
    }
}
