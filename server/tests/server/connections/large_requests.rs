//! Large requests wait for memory instead of being rejected.

use super::http_requests::{address, say};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::BytesMut;
use detcd::pb;
use detcd::pb::watch_request::RequestUnion;
use detcd_testkit::network::Relay;
use detcd_testkit::raw::{Connection, PUT, RANGE, WATCH, connect_to, framed, framed_bytes, head};
use detcd_testkit::{Cluster, PATIENCE, Process, eventually, local_range, put};
use flate2::write::GzEncoder;
use futures_util::future::join_all;
use prost::Message;
use rustix::process::Signal;
use std::future::poll_fn;
use std::io::Write;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};

const MIB: usize = 1024 * 1024;
/// About 7 MiB of large requests fit at once.
const BUDGET: &str = "--memory-budget-bytes=134217728";

async fn count(member: &Process) -> i64 {
    let request = pb::RangeRequest { count_only: true, ..local_range("key/") };
    member.kv().range(request).await.unwrap().into_inner().count
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_puts_exceeding_memory_budget_all_succeed() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    for (connections, puts, value_bytes) in [(1, 300, 100_000), (1, 100, 1_000_000), (100, 100, 900_000)] {
        let connections = join_all((0..connections).map(|_| Connection::to(member))).await;
        let request = framed(&put("key/", vec![7; value_bytes]));
        let revision = member.revision().await;
        let write = async |mut connection: Connection| connection.call(head(PUT), request.clone()).await;
        for end in join_all(connections.iter().cycle().take(puts).cloned().map(write)).await {
            assert_eq!(end.code(), Some(0), "{puts} puts of {value_bytes} bytes: {}", end.text());
        }
        assert_eq!(member.revision().await, revision + puts as i64);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn compressed_and_json_puts_wait_for_memory() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    let (connection, value) = (Connection::to(member).await, vec![7; 500_000]);
    let mut encoder = GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&put("key/gzip", value.clone()).encode_to_vec()).unwrap();
    let request = framed_bytes(1, &encoder.finish().unwrap());
    let gzip = async |_| {
        let end = connection.clone().call(head(PUT).header("grpc-encoding", "gzip"), request.clone()).await;
        assert_eq!(end.code(), Some(0), "{}", end.text());
    };
    let body =
        format!(r#"{{"key":"{}","value":"{}"}}"#, STANDARD.encode("key/json"), STANDARD.encode(&value));
    let post = format!("POST /v3/kv/put HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let json = async |_| {
        let answer = say(TcpStream::connect(address(&member.client_url)).await.unwrap(), &post).await;
        assert_eq!(answer.status, 200, "{answer:?}");
    };
    tokio::join!(join_all((0..40).map(gzip)), join_all((0..40).map(json)));
    assert_eq!((count(member).await, member.revision().await), (2, 81));
}

#[tokio::test(flavor = "multi_thread")]
async fn small_puts_overtake_unfinished_uploads_on_same_connection() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let mut connection = Connection::to(&cluster.members[0]).await;
    let (upload, mut calls) = (framed(&put("key/large", vec![7; MIB])), Vec::new());
    for _ in 0..100 {
        let mut call = connection.begin(head(PUT)).await;
        call.send_in_pieces(upload.slice(..1000), 1000).await;
        calls.push(call);
    }
    for value_bytes in [100, 15_000, 20_000, 200_000] {
        let end = connection.call(head(PUT), framed(&put("key/small", vec![7; value_bytes]))).await;
        assert_eq!(end.code(), Some(0), "{value_bytes} bytes: {}", end.text());
    }
    calls.iter_mut().for_each(|call| call.send.send_data(upload.slice(1000..), true).unwrap());
    for end in join_all(calls.into_iter().map(|call| call.end())).await {
        assert_eq!(end.unwrap().code(), Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn large_request_gets_large_flow_control_window() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let request = framed(&put("key/large", vec![7; 1_400_000]));
    let mut call = Connection::to(&cluster.members[0]).await.begin(head(PUT)).await;
    call.send_in_pieces(request.slice(..1000), 1000).await;
    // h2's client caps the capacity of a stream at its send buffer.
    call.send.reserve_capacity(300_000);
    while call.send.capacity() < 300_000 {
        let widened = timeout(PATIENCE, poll_fn(|cx| call.send.poll_capacity(cx))).await;
        widened.expect("the window stays small").unwrap().unwrap();
    }
    call.send.send_data(request.slice(1000..), true).unwrap();
    assert_eq!(call.end().await.unwrap().code(), Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_window_grows_on_fast_link() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let request = framed(&put("key/large", vec![7; 1_400_000]));
    let (mut connection, widened_by) = (Connection::to(&cluster.members[0]).await, Instant::now() + PATIENCE);
    let mut widest_bytes = 0;
    // The connection's window follows the rate, which is low at times on a busy machine.
    while widest_bytes < 300_000 {
        assert!(Instant::now() < widened_by, "the window stays at {widest_bytes} bytes");
        let (mut call, mut rest) = (connection.begin(head(PUT)).await, request.clone());
        while !rest.is_empty() {
            call.send.reserve_capacity(rest.len());
            while call.send.capacity() == 0 {
                let opened = timeout(PATIENCE, poll_fn(|cx| call.send.poll_capacity(cx))).await;
                opened.expect("the window stays closed").unwrap().unwrap();
            }
            let piece = rest.split_to(call.send.capacity().min(rest.len()));
            widest_bytes = piece.len().max(widest_bytes);
            call.send.send_data(piece, rest.is_empty()).unwrap();
        }
        assert_eq!(call.end().await.unwrap().code(), Some(0));
    }
}

/// Forwards one connection to a member, the first 400 kB of it slowly. Returns the most that waited in its buffer meanwhile.
async fn buffer_and_forward(listener: TcpListener, member: &Process) -> usize {
    let (mut client, _) = listener.accept().await.unwrap();
    let mut server = TcpStream::connect(address(&member.client_url)).await.unwrap();
    let (mut buffer, mut forwarded_bytes, mut peak_bytes) = (BytesMut::new(), 0, 0);
    let (mut responses, mut ticks) = (BytesMut::new(), interval(Duration::from_millis(20)));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while forwarded_bytes < 400_000 {
        tokio::select! {
            read = client.read_buf(&mut buffer) => assert!(read.unwrap() > 0),
            read = server.read_buf(&mut responses) => {
                assert!(read.unwrap() > 0);
                client.write_all_buf(&mut responses).await.unwrap();
            }
            _ = ticks.tick() => {
                let piece = buffer.split_to(buffer.len().min(4096));
                server.write_all(&piece).await.unwrap();
                forwarded_bytes += piece.len();
            }
        }
        peak_bytes = buffer.len().max(peak_bytes);
    }
    server.write_all(&buffer).await.unwrap();
    tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
    peak_bytes
}

/// A lease renewal would wait behind all that is in the link's buffer.
#[tokio::test(flavor = "multi_thread")]
async fn burst_waits_in_the_client_and_not_in_a_slow_link() {
    let cluster = Cluster::alone(&[]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let connection = connect_to(&format!("http://{}", listener.local_addr().unwrap())).await;
    let request = framed(&put("key/", vec![7; 60_000]));
    let puts = join_all((0..60).map(async |_| connection.clone().call(head(PUT), request.clone()).await));
    let (peak_bytes, ends) = tokio::join!(buffer_and_forward(listener, &cluster.members[0]), puts);
    assert!(ends.iter().all(|end| end.code() == Some(0)));
    assert!(peak_bytes < MIB, "{peak_bytes} bytes waited in the link");
}

#[tokio::test(flavor = "multi_thread")]
async fn blocked_writes_do_not_stall_reads_on_same_connection() {
    let cluster = Cluster::of_three(&[BUDGET, "--election-timeout=5000"]).await;
    let leader = cluster.leader().await;
    let mut connection = Connection::to(&cluster.members[leader]).await;
    let followers = || cluster.members.iter().enumerate().filter(|(place, _)| *place != leader);
    followers().for_each(|(_, member)| member.signal(Signal::STOP));
    let (request, mut calls) = (framed(&put("key/", vec![7; 15_000])), Vec::new());
    for _ in 0..2000 {
        let mut call = connection.begin(head(PUT)).await;
        call.send.send_data(request.clone(), true).unwrap();
        calls.push(call.end());
    }
    let read = timeout(PATIENCE, connection.call(head(RANGE), framed(&local_range("key/")))).await;
    assert_eq!(read.expect("the socket is read").code(), Some(0));
    followers().for_each(|(_, member)| member.signal(Signal::CONT));
    for end in join_all(calls).await {
        assert_eq!(end.unwrap().code(), Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn open_streams_continue_beside_more_calls_than_can_wait() {
    let cluster = Cluster::of_three(&[BUDGET, "--election-timeout=10000"]).await;
    let leader = cluster.leader().await;
    let mut connection = Connection::to(&cluster.members[leader]).await;
    let mut watches = connection.begin(head(WATCH)).await;
    let create =
        RequestUnion::CreateRequest(pb::WatchCreateRequest { key: "other".into(), ..Default::default() });
    let create = framed(&pb::WatchRequest { request_union: Some(create) });
    let followers = || cluster.members.iter().enumerate().filter(|(place, _)| *place != leader);
    followers().for_each(|(_, member)| member.signal(Signal::STOP));
    // About 5,000 of them can wait, and 700 more get memory.
    let (request, mut calls) = (framed(&put("key/", vec![7; 2000])), Vec::new());
    for _ in 0..20 {
        for _ in 0..400 {
            let (mut connection, request) = (connection.clone(), request.clone());
            calls.push(tokio::spawn(async move { connection.call(head(PUT), request).await.code() }));
        }
        watches.send.send_data(create.clone(), false).unwrap();
        assert!(watches.message::<pb::WatchResponse>().await.created);
    }
    assert!((2000..8000).contains(&connection.calls_max()), "the limit is {}", connection.calls_max());
    followers().for_each(|(_, member)| member.signal(Signal::CONT));
    for call in calls {
        assert_eq!(call.await.unwrap(), Some(0));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_share_the_call_limit_and_a_busy_one_gets_more() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let mut connections = join_all((0..100).map(|_| Connection::to(&cluster.members[0]))).await;
    join_all(connections.iter_mut().map(Connection::still_serves)).await;
    let is_shared = async || connections.iter().all(|connection| connection.calls_max() < 80).then_some(());
    eventually("a share for each connection", is_shared).await;
    let mut watches = Vec::new();
    for _ in 0..1000 {
        watches.push(timeout(PATIENCE, connections[0].begin(head(WATCH))).await.expect("the limit rises"));
    }
    connections[0].still_serves().await;
}

/// The member answers these reads at once, so it never has many of them open.
#[tokio::test(flavor = "multi_thread")]
async fn call_limit_rises_for_a_distant_reader_and_falls_when_it_is_idle() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let mut idle = join_all((0..100).map(|_| Connection::to(&cluster.members[0]))).await;
    join_all(idle.iter_mut().map(Connection::still_serves)).await;
    let relay = Relay::to(&cluster.members[0].client_url, Duration::from_millis(100)).await;
    let mut distant = connect_to(&relay.url).await;
    distant.still_serves().await;
    let read = async |mut connection: Connection| {
        assert_eq!(connection.call(head(RANGE), framed(&local_range("key/"))).await.code(), Some(0));
        connection.calls_max()
    };
    let limits = join_all((0..1000).map(|_| read(distant.clone()))).await;
    assert!(limits.iter().any(|limit| (200..10_000).contains(limit)), "{limits:?}");
    eventually("an equal share again", async || (distant.calls_max() < 80).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_requests_wait_on_disk_and_succeed() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    let value = Vec::from_iter((0..1_500_000_u32).map(|at| (at % 251) as u8));
    let (request, mut stalled) = (framed(&put("key/stalled", value.clone())), Vec::new());
    let [sent, next, last] = [0..1_400_000, 1_400_000..1_450_000, 1_450_000..request.len()];
    // Together they send more than can be kept in memory.
    for _ in 0..40 {
        let mut call = Connection::to(member).await.begin(head(PUT)).await;
        // More than one stream window, so this returns only once the member reads the request.
        call.send_in_pieces(request.slice(sent.clone()), 16 * 1024).await;
        stalled.push(call);
    }
    member.kv().put(put("key/large", vec![7; MIB])).await.unwrap();
    for call in &mut stalled {
        call.send_in_pieces(request.slice(next.clone()), 16 * 1024).await;
    }
    for mut call in stalled {
        call.send.send_data(request.slice(last.clone()), true).unwrap();
        let end = call.end().await.unwrap();
        assert_eq!(end.code(), Some(0), "{}", end.text());
        let stored = member.kv().range(local_range("key/stalled")).await.unwrap().into_inner();
        assert!(stored.kvs[0].value() == value);
    }
}

/// The gateway cannot move a request to disk.
#[tokio::test(flavor = "multi_thread")]
async fn stalled_json_senders_release_request_memory() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    let sent_bytes = 2_000_000;
    let start = format!("POST /v3/kv/put HTTP/1.0\r\nContent-Length: {}\r\n\r\n", sent_bytes + 1);
    let post = format!("{start}{{\"value\":\"{}", "A".repeat(sent_bytes - 10));
    // Together they send more than can be kept without a reservation.
    let mut stalled = Vec::new();
    for _ in 0..60 {
        let socket = TcpStream::connect(address(&member.client_url)).await.unwrap();
        stalled.push(Box::pin(say(socket, &post)));
    }
    let (ended, ..) = futures_util::future::select_all(stalled).await;
    assert!(ended.status == 503 && format!("{ended:?}").contains("did not arrive"), "{ended:?}");
    // The others have closed their connections, so this need not wait for their eviction.
    let end = Connection::to(member).await.call(head(PUT), framed(&put("key/large", vec![7; MIB]))).await;
    assert_eq!(end.code(), Some(0), "{}", end.text());
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_senders_do_not_block_others_and_eventually_succeed() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let (member, value) = (&cluster.members[0], vec![7; MIB]);
    let request = framed(&put("key/grpc", value.clone()));
    let body =
        format!(r#"{{"key":"{}","value":"{}"}}"#, STANDARD.encode("key/json"), STANDARD.encode(&value));
    let post = format!("POST /v3/kv/put HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let (sent_bytes, mut slow) = (100_000, Vec::new());
    for _ in 0..16 {
        let mut socket = TcpStream::connect(address(&member.client_url)).await.unwrap();
        socket.write_all(&post.as_bytes()[..sent_bytes]).await.unwrap();
        let mut call = Connection::to(member).await.begin(head(PUT)).await;
        call.send_in_pieces(request.slice(..sent_bytes), 16 * 1024).await;
        slow.push((call, socket));
    }
    member.kv().put(put("key/fast", value)).await.unwrap();
    for (mut call, socket) in slow {
        call.send.send_data(request.slice(sent_bytes..), true).unwrap();
        let (end, answer) = (call.end().await.unwrap(), say(socket, &post[sent_bytes..]).await);
        assert!(end.code() == Some(0) && answer.status == 200, "{end:?} {answer:?}");
    }
}
