//! The storage engine as operators see it: the memory budget, disk use, backups and `detcd convert`.

mod repair;

use crate::disk::files;
use crate::restore::{backup, hash, restore};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use detcd::pb;
use detcd::wire::KeyValue;
use detcd_testkit::{Cluster, Process, detcd, eventually, local_range, output, put, raw};
use futures_util::{SinkExt, StreamExt, stream};
use std::fs;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};
use tonic::{Code, Streaming};

/// Write buffers of 1 MiB, a cache of 8 MiB, and an index of at most 24 MiB.
const BUDGET: &str = "--memory-budget-bytes=67108864";
const READYZ: &str = "GET /readyz HTTP/1.0\r\nHost: a\r\n\r\n";
const MIB: u64 = 1024 * 1024;
const VALUE_BYTES: usize = 128 * 1024;

fn value(number: u8) -> Vec<u8> {
    (0..VALUE_BYTES).map(|at| number.wrapping_add((at / 251) as u8)).collect()
}

/// A member with `count` values, most of them in value files.
async fn filled(count: u8) -> Cluster {
    let cluster = Cluster::alone(&[BUDGET]).await;
    for number in 0..count {
        cluster.members[0].kv().put(put(format!("key/{number:03}"), value(number))).await.unwrap();
    }
    let dir = cluster.members[0].data_dir.join("member/snap");
    eventually("a checkpoint", || async { (files(&dir, ".snap").len() >= 2).then_some(()) }).await;
    cluster
}

async fn assert_filled(member: &Process, count: u8) {
    let mut kv = member.kv().max_decoding_message_size(usize::MAX);
    let found = kv.range(local_range("key/")).await.unwrap().into_inner().kvs;
    assert!(found.iter().map(|kv| kv.value().to_vec()).eq((0..count).map(value)), "{} keys", found.len());
}

fn stored_bytes(member: &Process) -> u64 {
    let entries = fs::read_dir(member.data_dir.join("member/values")).unwrap();
    entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len())).sum()
}

async fn restart(member: &mut Process) {
    member.kill();
    member.start();
    member.ready().await;
}

fn convert(member: &Process) -> Output {
    output(detcd().args(["convert", "--to-format=1", "--data-dir"]).arg(&member.data_dir))
}

#[tokio::test]
async fn disk_usage_drops_after_delete_and_compaction() {
    let mut cluster = filled(200).await;
    let member = &mut cluster.members[0];
    restart(member).await;
    // The response is larger than the budget allows to load at once.
    assert_filled(member, 200).await;
    assert!(stored_bytes(member) > 20 * MIB);
    let delete = pb::DeleteRangeRequest { key: "key/016".into(), range_end: "l".into(), prev_kv: false };
    let revision = member.kv().delete_range(delete).await.unwrap().into_inner().header.unwrap().revision;
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    eventually("less than twice the live data", || async { (stored_bytes(member) < 4 * MIB).then_some(()) })
        .await;
    restart(member).await;
    assert_filled(member, 16).await;
}

/// Sends an HTTP request, and returns the connection after the headers of the response.
async fn http(member: &Process, request: &str, status: &str) -> TcpStream {
    let mut stream = TcpStream::connect(member.client_url.trim_start_matches("http://")).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    assert_eq!(head.split(' ').nth(1), Some(status), "{head}");
    stream
}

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
async fn watch(member: &Process, start_revision: i64, fragment: bool) -> Streaming<pb::WatchResponse> {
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

#[tokio::test]
async fn leases_and_attached_keys_count_towards_index_limit() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    let mut leases = pb::lease_client::LeaseClient::new(member.channel());
    let lease = leases.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().into_inner().id;
    // A leased key is in memory twice, and also pays for its tombstone.
    let leased = |number| pb::PutRequest { lease, ..put(vec![number; MIB as usize], "") };
    for number in 0..8 {
        member.kv().put(leased(number)).await.unwrap();
    }
    assert_eq!(member.kv().put(leased(8)).await.unwrap_err().code(), Code::ResourceExhausted);
}

/// Puts keys of 1 MiB until NOSPACE is raised.
async fn fill_index(member: &Process, expected_mib: u8) {
    let mut written = 0;
    let error = loop {
        match member.kv().put(put(vec![written; MIB as usize], "")).await {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        assert!(written < expected_mib + 3, "the index grows without a limit");
    };
    assert_eq!(
        (error.code(), error.message()),
        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
    );
    assert!(written >= expected_mib, "only {written} MiB were accepted");
}

#[tokio::test]
async fn full_index_raises_nospace_and_documented_remedy_clears_it() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    fill_index(member, 24).await;
    member.has_logged("raise --memory-budget-bytes").await;
    let delete = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    let header = member.kv().delete_range(delete).await.unwrap().into_inner().header.unwrap();
    member.kv().compact(pb::CompactionRequest { revision: header.revision, physical: true }).await.unwrap();
    let disarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate.into(),
        member_id: header.member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    pb::maintenance_client::MaintenanceClient::new(member.channel()).alarm(disarm).await.unwrap();
    // The tombstones of the compacted revision are still in memory, and count half.
    fill_index(member, 12).await;
}

/// Puts keys of 40 bytes, and returns the last revision.
pub(crate) async fn put_small_keys(
    member: &Process,
    numbers: std::ops::Range<usize>,
) -> Result<i64, tonic::Status> {
    let (mut kv, mut revision) = (member.kv(), 0);
    for numbers in Vec::from_iter(numbers).chunks(128) {
        let op = |number| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(format!("{number:040}"), ""))),
        };
        let txn = pb::TxnRequest { success: numbers.iter().map(op).collect(), ..Default::default() };
        revision = kv.txn(txn).await?.into_inner().header.unwrap().revision;
    }
    Ok(revision)
}

/// Release bfecb36e charges 136 bytes for each of these keys, against half of the budget. That is ten parts.
#[tokio::test]
async fn key_capacity_exceeds_bfecb36e_and_batched_deletes_succeed() {
    const PART: usize = 24_000;
    let cluster = Cluster::alone(&[BUDGET, "--unsafe-no-fsync"]).await;
    let member = &cluster.members[0];
    let compact = async |revision| {
        member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap()
    };
    for part in 0..13 {
        compact(put_small_keys(member, part * PART..(part + 1) * PART).await.unwrap()).await;
    }
    let delete_below = async |end: usize| {
        let range_end = format!("{end:040}").into();
        member.kv().delete_range(pb::DeleteRangeRequest { key: "0".into(), range_end, prev_kv: false }).await
    };
    assert_eq!(delete_below(13 * PART).await.unwrap_err().message(), "etcdserver: request is too large");
    member.has_logged("delete fewer keys at a time").await;
    for part in (2..=12).step_by(2).chain([13]) {
        compact(delete_below(part * PART).await.unwrap().into_inner().header.unwrap().revision).await;
    }
}

/// A put that reads the stored value when it is applied.
fn touch(key: &str) -> pb::PutRequest {
    pb::PutRequest { ignore_value: true, ..put(key.to_owned(), "") }
}

/// Pending writes may read 4 MiB together, and one alone 8 MiB.
#[tokio::test]
async fn value_copying_writes_wait_for_memory_unless_oversized() {
    let cluster = filled(70).await;
    let mut kv = cluster.members[0].kv();
    let op = |number| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(touch(&format!("key/{number:03}")))),
    };
    let touches = |count| pb::TxnRequest { success: (0..count).map(op).collect(), ..Default::default() };
    let compare = pb::Compare {
        key: "k".into(),
        range_end: "l".into(),
        target: pb::compare::CompareTarget::Value.into(),
        target_union: Some(pb::compare::TargetUnion::Value(value(0).into())),
        ..Default::default()
    };
    assert_eq!(kv.txn(touches(70)).await.unwrap_err().message(), "etcdserver: request is too large");
    let compared =
        kv.txn(pb::TxnRequest { compare: vec![compare], ..touches(1) }).await.unwrap().into_inner();
    assert!(!compared.succeeded);
    let concurrent =
        [60, 20, 20, 20].map(async |count| cluster.members[0].kv().txn(touches(count)).await.unwrap());
    futures_util::future::join_all(concurrent).await;
    assert_eq!(cluster.members[0].revision().await, 75);
}

#[tokio::test]
async fn txn_with_maximum_compares_succeeds_on_any_member() {
    let mut cluster = Cluster::of(3, &["--max-txn-ops=16384"]);
    cluster.start_all();
    for member in &cluster.members {
        member.ready().await;
    }
    cluster.leader().await;
    let absent = |number| pb::Compare { key: format!("key/{number}").into(), ..Default::default() };
    let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put("key/16383", ""))) };
    let txn =
        pb::TxnRequest { compare: (0..16384).map(absent).collect(), success: vec![op], failure: Vec::new() };
    for (member, expected) in cluster.members.iter().zip([true, false, false]) {
        assert_eq!(member.kv().txn(txn.clone()).await.unwrap().into_inner().succeeded, expected);
    }
}

#[tokio::test]
async fn check_config_warns_when_keys_exceed_budget() {
    let cluster = Cluster::alone(&["--memory-budget-bytes=268435456"]).await;
    let member = &cluster.members[0];
    for number in 0..48 {
        member.kv().put(put(vec![number; MIB as usize], "")).await.unwrap();
    }
    let check = |budget: &str| {
        let checked = output(detcd().args(["--check-config", budget, "--data-dir"]).arg(&member.data_dir));
        String::from_utf8_lossy(&checked.stdout).contains("need a memory budget of about")
    };
    eventually("a checkpoint with enough keys", || async { check(BUDGET).then_some(()) }).await;
    assert!(!check("--memory-budget-bytes=268435456"));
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

#[tokio::test]
async fn backup_of_value_files_restores_same_state() {
    let cluster = filled(40).await;
    let (dir, mut restored) = (tempfile::tempdir().unwrap(), Cluster::of(1, &[BUDGET]));
    let file = dir.path().join("backup.db");
    fs::write(&file, backup(&cluster.members[0]).await).unwrap();
    let member = &mut restored.members[0];
    assert!(restore(&file, member, &[]).status.success());
    member.start();
    member.ready().await;
    assert_filled(member, 40).await;
    assert_eq!(hash(member, 0).await, hash(&cluster.members[0], 0).await);
}

#[tokio::test]
async fn conversion_to_format_1_is_reversed_at_next_start() {
    let mut cluster = filled(32).await;
    let member = &mut cluster.members[0];
    let refused = convert(member);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8(refused.stderr).unwrap().contains("is locked by another process"));
    member.kill();
    let meta = member.data_dir.join("member/meta");
    for _ in 0..2 {
        let converted = convert(member);
        assert!(converted.status.success(), "{converted:?}");
        assert!(fs::read_to_string(&meta).unwrap().contains("format 1\n"));
        assert!(!member.data_dir.join("member/values").exists());
    }
    member.start();
    member.ready().await;
    assert_filled(member, 32).await;
    assert!(fs::read_to_string(&meta).unwrap().contains("format 5\n"));
    assert!(member.log().contains("converting the snapshot to the current directory format"));
}
