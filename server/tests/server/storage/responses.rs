//! Responses that are larger than their memory, or that their clients read slowly.

use super::{BUDGET, MIB, VALUE_BYTES, filled, http, restart, value};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use detcd::pb;
use detcd::wire::KeyValue;
use detcd_testkit::{Cluster, Process, eventually, local_range, put, raw};
use futures_util::{SinkExt, StreamExt, stream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};
use tonic::Streaming;

#[tokio::test]
async fn responses_in_flight_can_read_their_values_during_shutdown() {
    let mut cluster = filled(100).await;
    let member = &mut cluster.members[0];
    restart(member).await;
    // Its client reads only one window ahead.
    let mut client =
        pb::maintenance_client::MaintenanceClient::connect(member.client_url.clone()).await.unwrap();
    let mut snapshot = client.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    let first = snapshot.message().await.unwrap().unwrap();
    let mut events = watch(member, 0, false).await;
    member.ask_to_stop();
    // The watch ends with the main loop, which the WAL outlives by a sync.
    while let Ok(Some(_)) = events.message().await {}
    tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    let mut received_bytes = first.blob.len();
    while let Some(part) = snapshot.message().await.unwrap() {
        received_bytes += part.blob.len();
    }
    assert!(received_bytes > 100 * VALUE_BYTES, "{received_bytes}");
    assert!(member.ended().await.success());
}

/// One request may hold 16 MiB in memory, and the values are 18 MiB.
#[tokio::test]
async fn gateway_serves_range_larger_than_request_limit() {
    let mut cluster = filled(144).await;
    let member = &mut cluster.members[0];
    restart(member).await;
    let body = r#"{"key":"aw==","range_end":"bA=="}"#;
    let post =
        format!("POST /v3/kv/range HTTP/1.0\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut text = String::new();
    http(member, &post, "200").await.read_to_string(&mut text).await.unwrap();
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((json["count"].as_str(), json["header"]["revision"].as_str()), (Some("144"), Some("145")));
    let kvs = json["kvs"].as_array().unwrap().iter();
    assert!(kvs.map(|kv| STANDARD.decode(kv["value"].as_str().unwrap()).unwrap()).eq((0..144).map(value)));

    let mut socket = socket(member, "/v3/kv/range").await;
    socket.send(Message::text(body)).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap() == Message::text(text), "the same text, in one message");
    assert!(socket.next().await.unwrap().unwrap().is_close());
}

async fn socket(member: &Process, path: &str) -> WebSocketStream<TcpStream> {
    let upgrade = format!(
        "GET {path} HTTP/1.1\r\nHost: a\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    );
    let config = WebSocketConfig::default().max_message_size(None);
    WebSocketStream::from_raw_socket(http(member, &upgrade, "101").await, Role::Client, Some(config)).await
}

/// A `prev_kv` watcher of all keys, after its creation.
pub(super) async fn watch(
    member: &Process,
    start_revision: i64,
    fragment: bool,
) -> Streaming<pb::WatchResponse> {
    let (key, range_end) = ("k".into(), "l".into());
    let create = pb::WatchCreateRequest {
        key,
        range_end,
        start_revision,
        prev_kv: true,
        fragment,
        ..Default::default()
    };
    let request =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let mut client =
        pb::watch_client::WatchClient::new(member.channel()).max_decoding_message_size(usize::MAX);
    let mut responses = client.watch(stream::iter([request])).await.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    responses
}

/// Requests may hold 16 MiB in memory, and the values are 18 MiB.
#[tokio::test]
async fn txn_delete_and_watch_responses_may_exceed_request_limit() {
    let mut cluster = filled(144).await;
    let member = &mut cluster.members[0];
    restart(member).await;
    let are_all = |kvs: &[KeyValue]| kvs.iter().map(|kv| kv.value().to_vec()).eq((0..144).map(value));
    let mut kv = member.kv().max_decoding_message_size(usize::MAX);
    let range = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(local_range("key/"))) };
    let read =
        kv.txn(pb::TxnRequest { success: vec![range], ..Default::default() }).await.unwrap().into_inner();
    let response = read.responses[0].response.as_ref();
    assert!(matches!(response, Some(pb::response_op::Response::ResponseRange(range)) if are_all(&range.kvs)));

    let watchers = [watch(member, 0, false).await, watch(member, 0, true).await];
    let mut socket = socket(member, "/v3/watch").await;
    socket
        .send(Message::text(r#"{"create_request":{"key":"aw==","range_end":"bA==","prev_kv":true}}"#))
        .await
        .unwrap();
    let mut next_events = async || {
        let text = socket.next().await.unwrap().unwrap().into_text().unwrap();
        serde_json::from_str::<serde_json::Value>(&text).unwrap()["result"]["events"].take()
    };
    assert!(next_events().await.is_null());
    let delete = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true };
    assert!(are_all(&kv.delete_range(delete).await.unwrap().into_inner().prev_kvs));
    kv.put(put("key/later", "")).await.unwrap();
    for (mut watcher, is_fragmented) in watchers.into_iter().zip([false, true]) {
        let (mut previous, mut responses) = (Vec::new(), 0);
        while previous.len() < 144 {
            let response = watcher.message().await.unwrap().unwrap();
            previous.extend(response.events.iter().map(|event| event.decoded().prev_kv.unwrap()));
            assert_eq!(response.fragment, previous.len() < 144);
            responses += 1;
        }
        assert!(are_all(&previous) && is_fragmented == (responses > 1), "{responses} responses");
        assert_eq!(watcher.message().await.unwrap().unwrap().events.len(), 1);
    }
    let events = next_events().await;
    let previous = events.as_array().unwrap().iter().map(|event| event["prev_kv"]["value"].as_str().unwrap());
    assert!(previous.map(|text| STANDARD.decode(text).unwrap()).eq((0..144).map(value)));
    assert_eq!(next_events().await[0]["kv"]["key"], STANDARD.encode("key/later"));
}

#[tokio::test]
async fn stalled_watcher_does_not_pin_compacted_keys() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    // With their tombstones, these exceed the 32 MiB that the index may take.
    for number in 0..18 {
        member.kv().put(put([&b"k"[..], &vec![number; MIB as usize]].concat(), "")).await.unwrap();
    }
    let mut stalled = watch(member, 0, false).await;
    let delete = pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    let revision = member.kv().delete_range(delete).await.unwrap().into_inner().header.unwrap().revision;
    let reaches = async |name: &str, least: u64| {
        let metrics = crate::half_broken::http_get(member, "/metrics").await;
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        (value.unwrap() >= least).then_some(())
    };
    eventually("the response to begin", || reaches("etcd_network_client_grpc_sent_bytes_total", 18 * MIB))
        .await;
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    eventually("the watch and its response to be revoked", || reaches("detcd_revoked_streams_total", 2))
        .await;
    member.has_logged("ending responses that their clients do not read").await;
    stalled.message().await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_ranges_release_write_buffers_and_slow_readers_continue() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let (member, large) = (&cluster.members[0], vec![7; 1_000_000]);
    for number in 0..4 {
        member.kv().put(put(format!("k{number}"), large.clone())).await.unwrap();
    }
    let open = async |connection: &mut raw::Connection, method| {
        // A view holds a write buffer only if that is not empty.
        member.kv().put(put("other", vec![7; 500_000])).await.unwrap();
        let mut call = connection.begin(raw::head(method)).await;
        call.send.send_data(raw::framed(&local_range("k")), true).unwrap();
        call.wait_for_head().await.unwrap();
        call
    };
    let is_done = Arc::new(AtomicBool::new(false));
    let mut readers = Vec::new();
    for method in [raw::RANGE, "/etcdserverpb.KV/RangeStream"] {
        let mut connection = raw::connect_with_window(&member.client_url, 65_535).await;
        let (mut call, is_done) = (open(&mut connection, method).await, Arc::clone(&is_done));
        readers.push(tokio::spawn(async move {
            // At this pace, one value takes longer than a stall may.
            while !is_done.load(Ordering::Relaxed) && call.more().await.unwrap() {
                tokio::time::sleep(std::time::Duration::from_millis(150)).await;
            }
            (call.end().await.unwrap(), connection)
        }));
    }
    let (mut connection, mut stalled) = (raw::Connection::to(member).await, Vec::new());
    for _ in 0..120 {
        stalled.push(open(&mut connection, raw::RANGE).await);
    }
    member.has_logged("ending responses that their clients do not read").await;
    tokio::time::sleep(std::time::Duration::from_secs(1)).await;
    is_done.store(true, Ordering::Relaxed);
    for reader in readers {
        let (end, _) = reader.await.unwrap();
        assert!(end.code() == Some(0) && end.data.len() > 4 * large.len(), "{}", end.text());
    }
}

#[tokio::test]
async fn paused_backup_survives_compaction_within_memory_budget() {
    let cluster = filled(100).await;
    let (member, mut kv) = (&cluster.members[0], cluster.members[0].kv());
    for number in 0..6 {
        kv.put(put([&b"k"[..], &vec![number; MIB as usize]].concat(), "")).await.unwrap();
    }
    let mut maintenance = pb::maintenance_client::MaintenanceClient::new(member.channel());
    let mut backup = maintenance.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    let mut left_bytes = backup.message().await.unwrap().unwrap().remaining_bytes;
    kv.delete_range(pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false })
        .await
        .unwrap();
    let revision = kv.put(put("last", "")).await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    eventually("the backup to pin the old files", || async {
        let metrics = crate::half_broken::http_get(member, "/metrics").await;
        (!metrics.contains("\ndetcd_pinned_file_bytes 0\n")).then_some(())
    })
    .await;
    // A stream counts as stalled after 5 s.
    tokio::time::sleep(std::time::Duration::from_secs(7)).await;
    while let Some(response) = backup.message().await.unwrap() {
        left_bytes = response.remaining_bytes;
    }
    assert_eq!(left_bytes, 0);
}

/// Responses may hold 4 MiB of large values, so these are always sent in slices.
#[tokio::test]
async fn values_over_response_memory_limit_arrive_intact() {
    let cluster = Cluster::alone(&[BUDGET, "--max-request-bytes=8000000"]).await;
    let member = &cluster.members[0];
    let mut leases = pb::lease_client::LeaseClient::new(member.channel());
    let lease = leases.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().into_inner().id;
    let large: Vec<u8> = (0..50).flat_map(value).collect();
    let written = [("key/a", lease, &large[..]), ("key/b", 0, &large[..99]), ("key/c", 0, &large[1..])];
    for (key, lease, value) in written {
        member.kv().put(pb::PutRequest { lease, ..put(key, value.to_vec()) }).await.unwrap();
    }
    let mut kv = member.kv().max_decoding_message_size(usize::MAX);
    let found = kv.range(local_range("key/")).await.unwrap().into_inner().kvs;
    assert!(
        found.iter().map(|kv| (kv.lease(), kv.value())).eq(written.map(|(_, lease, value)| (lease, value)))
    );
    let event = watch(member, 2, false).await.message().await.unwrap().unwrap().events[0].decoded();
    assert!(event.kv.is_some_and(|kv| kv.lease() == lease && kv.value() == large));
}
