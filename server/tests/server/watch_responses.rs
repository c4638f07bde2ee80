//! Where watch responses begin and end, and the revisions in their headers.

use detcd::pb;
use detcd::pb::watch_request::RequestUnion;
use detcd_testkit::{Cluster, Process, put};
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use tonic::Streaming;

async fn watch(member: &Process, start_revision: i64) -> Streaming<pb::WatchResponse> {
    let (key, range_end) = ("k".into(), "l".into());
    let create = pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
    let request = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut client = pb::watch_client::WatchClient::new(member.channel());
    let mut responses =
        client.watch(stream::iter([request]).chain(stream::pending())).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    responses
}

/// The revisions of the header and of the events.
async fn next(responses: &mut Streaming<pb::WatchResponse>) -> (i64, Vec<i64>) {
    let pb::WatchResponse { header, events, .. } = responses.message().await.unwrap().unwrap();
    (
        header.unwrap().revision,
        events.iter().map(|event| event.decoded().kv.unwrap().mod_revision()).collect(),
    )
}

fn puts(keys: impl Iterator<Item = String>, value_bytes: usize) -> pb::TxnRequest {
    let request = |key| Some(pb::request_op::Request::RequestPut(put(key, vec![7; value_bytes])));
    pb::TxnRequest {
        success: keys.map(|key| pb::RequestOp { request: request(key) }).collect(),
        ..Default::default()
    }
}

/// With many streams and a small budget, the larger values are streamed instead of being encoded once.
#[tokio::test(flavor = "multi_thread")]
async fn synced_watcher_gets_one_response_per_revision() {
    let cluster = Cluster::alone(&["--memory-budget-bytes=67108864"]).await;
    let (member, kv) = (&cluster.members[0], cluster.members[0].kv());
    let mut watchers = join_all((0..64).map(|_| watch(member, 0))).await;
    let mut revision = 1;
    for value_bytes in [10, 8000] {
        let write = async |number| {
            let keys = ["a", "b"].into_iter().map(|name| format!("k{name}{number}"));
            kv.clone().txn(puts(keys, value_bytes)).await.unwrap()
        };
        join_all((0..30).map(write)).await;
        for _ in 0..30 {
            revision += 1;
            for watcher in &mut watchers {
                assert_eq!(next(watcher).await, (revision, vec![revision; 2]));
            }
        }
    }
}

#[tokio::test]
async fn replayed_events_carry_current_revision_and_batch_by_matching_events() {
    let cluster = Cluster::alone(&[]).await;
    let (member, mut kv) = (&cluster.members[0], cluster.members[0].kv());
    for _ in 0..2 {
        kv.put(put("k", "")).await.unwrap();
    }
    for _ in 0..9 {
        kv.txn(puts((0..128).map(|number| format!("other{number}")), 0)).await.unwrap();
    }
    for key in ["k", "other"] {
        kv.put(put(key, "")).await.unwrap();
    }
    assert_eq!(next(&mut watch(member, 1).await).await, (14, vec![2, 3, 13]));

    join_all((0..1001).map(async |_| kv.clone().put(put("k", "")).await.unwrap())).await;
    let mut watcher = watch(member, 15).await;
    assert_eq!(next(&mut watcher).await, (1015, Vec::from_iter(15..1015)));
    assert_eq!(next(&mut watcher).await, (1015, vec![1015]));
}
