//! Many requests and responses at once stay within the memory budget, also while their clients do not read.

use detcd::pb;
use detcd::pb::request_op::Request;
use detcd_testkit::load::large::{all, fill};
use detcd_testkit::raw::{Connection, PUT, RANGE, framed, head};
use detcd_testkit::{Cluster, PATIENCE, Process, eventually, local_range, put};
use futures_util::future::{join_all, try_join_all};
use futures_util::{SinkExt, StreamExt, stream};
use rustix::process::Signal;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Message, Role};
use tonic::transport::Endpoint;

const BUDGET_BYTES: u64 = 96 << 20;

async fn cluster() -> Cluster {
    Cluster::alone(&[&format!("--memory-budget-bytes={BUDGET_BYTES}"), "--unsafe-no-fsync"]).await
}

/// Also returns the indexes of the leader and of a follower.
async fn three_members(budget_bytes: u64) -> (Cluster, [usize; 2]) {
    let budget = format!("--memory-budget-bytes={budget_bytes}");
    let mut cluster = Cluster::of(3, &[&budget, "--max-request-bytes=10485760", "--election-timeout=3000"]);
    cluster.start_all();
    join_all(cluster.members.iter().map(Process::ready)).await;
    let leader = cluster.leader().await;
    (cluster, [leader, (leader + 1) % 3])
}

async fn within_budget<T>(member: &Process, load: impl Future<Output = T>) -> T {
    within(BUDGET_BYTES, member, load).await
}

async fn within<T>(budget_bytes: u64, member: &Process, load: impl Future<Output = T>) -> T {
    let check = async {
        loop {
            let used_bytes = member.anonymous_bytes();
            assert!(used_bytes < budget_bytes, "the member uses {} MiB", used_bytes >> 20);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        result = load => result,
        never = check => never,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn transactions_and_sorts_over_compacted_keys_are_all_served() {
    const KEYS: usize = 60_000;
    let (_machine, cluster) = (crate::MACHINE.write().await, cluster().await);
    let member = &cluster.members[0];
    fill(member, KEYS).await;
    let revision = member.kv().put(put("other", "")).await.unwrap().into_inner().header.unwrap().revision;
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    let keys = pb::RangeRequest { keys_only: true, ..all() };
    let op = pb::RequestOp { request: Some(Request::RequestRange(keys.clone())) };
    let txn = framed(&pb::TxnRequest { success: vec![op], ..Default::default() });
    let sorted = framed(&pb::RangeRequest { sort_order: 2, sort_target: 3, ..keys });
    for (path, request) in [("/etcdserverpb.KV/Txn", txn), (RANGE, sorted)] {
        let read_late = async |_| {
            let mut connection = Connection::to(member).await;
            let mut call = connection.begin(head(path)).await;
            call.send.send_data(request.clone(), true).unwrap();
            tokio::time::sleep(Duration::from_secs(2)).await;
            let end = call.end().await.unwrap();
            assert!(end.code() == Some(0) && end.data.len() > 20 * KEYS, "{path}: {}", end.text());
        };
        within_budget(member, join_all((0..16).map(read_late))).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn concurrently_resumed_watches_receive_all_events() {
    const EVENTS: usize = 40;
    let (_machine, cluster) = (crate::MACHINE.write().await, cluster().await);
    let member = &cluster.members[0];
    for _ in 0..EVENTS {
        member.kv().put(put("key", vec![7; 5000])).await.unwrap();
    }
    let channels = Vec::from_iter((0..10).map(|_| member.channel()));
    let resume = async |number: usize| {
        let create = pb::WatchCreateRequest { key: "key".into(), start_revision: 2, ..Default::default() };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let mut client = pb::watch_client::WatchClient::new(channels[number % channels.len()].clone());
        let mut responses =
            client.watch(stream::iter([pb::WatchRequest { request_union }])).await.unwrap().into_inner();
        let mut events = 0;
        while events < EVENTS {
            events += responses.message().await.unwrap().unwrap().events.len();
        }
    };
    within_budget(member, join_all((0..1000).map(resume))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn small_write_burst_gets_backpressure() {
    let (_machine, cluster) = (crate::MACHINE.write().await, cluster().await);
    let member = &cluster.members[0];
    // The last write waits for all others, so its deadline must allow for a busy host.
    let endpoint = Endpoint::from_shared(member.client_url.clone()).unwrap().timeout(PATIENCE);
    let clients = Vec::from_iter((0..4).map(|_| pb::kv_client::KvClient::new(endpoint.connect_lazy())));
    let write = |number: usize| {
        let mut client = clients[number % clients.len()].clone();
        tokio::spawn(async move { client.put(put("key", vec![7; 12_000])).await.unwrap() })
    };
    within_budget(member, try_join_all((0..10_000).map(write))).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn large_request_burst_gets_backpressure() {
    let _machine = crate::MACHINE.write().await;
    let budget_bytes = 128 << 20;
    let cluster =
        Cluster::alone(&[&format!("--memory-budget-bytes={budget_bytes}"), "--unsafe-no-fsync"]).await;
    let member = &cluster.members[0];
    let connections = join_all((0..2).map(|_| Connection::to(member))).await;
    let request = framed(&put("key", vec![7; 70_000]));
    let write = |mut connection: Connection| {
        let request = request.clone();
        tokio::spawn(async move { connection.call(head(PUT), request).await })
    };
    let writes = try_join_all(connections.iter().cycle().take(4000).cloned().map(write));
    for end in within(budget_bytes, member, writes).await.unwrap() {
        assert_eq!(end.code(), Some(0), "{}", end.text());
    }
}

/// Like grpc-go, the clients send the headers of all calls before any request.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn calls_opened_on_many_connections_stay_within_budget() {
    let (_machine, cluster) = (crate::MACHINE.write().await, cluster().await);
    let member = &cluster.members[0];
    let mut connections = join_all((0..100).map(|_| Connection::to(member))).await;
    join_all(connections.iter_mut().map(Connection::still_serves)).await;
    let open = |mut connection: Connection| async move { connection.begin(head(PUT)).await };
    member.signal(Signal::STOP);
    let calls = connections.iter().cycle().take(50_000).cloned().map(open);
    let _calls: Vec<_> = stream::iter(calls).buffer_unordered(100).collect().await;
    member.signal(Signal::CONT);
    within_budget(member, tokio::time::sleep(Duration::from_secs(5))).await;
    member.kv().put(put("other", "")).await.unwrap();
}

/// The member is stopped while the clients send, so that it cannot shrink their windows in time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn write_burst_over_many_connections_succeeds() {
    const WRITES: usize = 2400;
    let (_machine, budget_bytes) = (crate::MACHINE.write().await, 128 << 20);
    let cluster =
        Cluster::alone(&[&format!("--memory-budget-bytes={budget_bytes}"), "--unsafe-no-fsync"]).await;
    let member = &cluster.members[0];
    let mut connections = join_all((0..200).map(|_| Connection::to(member))).await;
    join_all(connections.iter_mut().map(Connection::still_serves)).await;
    let value = |number: usize| format!("{number:06},").repeat(10_000);
    member.signal(Signal::STOP);
    let mut calls = Vec::new();
    for number in 0..WRITES {
        let mut call = connections[number % 200].begin(head(PUT)).await;
        call.send.send_data(framed(&put(number.to_string(), value(number))), true).unwrap();
        calls.push(call.end());
    }
    member.signal(Signal::CONT);
    for end in within(budget_bytes, member, try_join_all(calls)).await.unwrap() {
        assert_eq!(end.code(), Some(0), "{}", end.text());
    }
    let mut kv = member.kv();
    for number in (0..WRITES).step_by(7) {
        let get = pb::RangeRequest { key: number.to_string().into(), ..Default::default() };
        assert!(
            kv.range(get).await.unwrap().into_inner().kvs[0].value() == value(number).as_bytes(),
            "key {number}"
        );
    }
}

/// The sizes differ, so the allocator cannot reuse every freed buffer and must return them to the system.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn freed_memory_is_released_after_large_writes() {
    let (_machine, budget_bytes) = (crate::MACHINE.write().await, 128 << 20);
    let (cluster, [leader, follower]) = three_members(budget_bytes).await;
    let [leader, follower] = [leader, follower].map(|index| &cluster.members[index]);
    let mut connection = Connection::to(follower).await;
    let writes = async {
        for number in 0..12 {
            let request = framed(&put(number.to_string(), vec![7; (7 << 20) + number * 100_000]));
            let end = connection.call(head(PUT), request).await;
            assert_eq!(end.code(), Some(0), "{}", end.text());
        }
    };
    within(budget_bytes, leader, within(budget_bytes, follower, writes)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn leader_bounds_entries_queued_for_frozen_follower() {
    const WRITES: i64 = 130;
    let _machine = crate::MACHINE.write().await;
    let (cluster, [leader, follower]) = three_members(BUDGET_BYTES).await;
    let [leader, follower] = [leader, follower].map(|index| &cluster.members[index]);
    let count = async || {
        let request = pb::RangeRequest { count_only: true, ..local_range("key/") };
        Some(follower.kv().range(request).await.ok()?.into_inner().count)
    };
    follower.kv().put(put("other", "")).await.unwrap();
    follower.signal(Signal::STOP);
    let writes = async {
        let mut kv = leader.kv();
        for number in 0..WRITES {
            kv.put(put(format!("key/{number}"), vec![7; 1_000_000])).await.unwrap();
        }
        follower.signal(Signal::CONT);
        eventually("the follower to catch up", || async { count().await.filter(|count| *count == WRITES) })
            .await;
    };
    within_budget(leader, writes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn peer_streams_release_buffers_after_large_write() {
    const VALUE_BYTES: usize = 10_000_000;
    let _machine = crate::MACHINE.write().await;
    let (cluster, [_, follower]) = three_members(128 << 20).await;
    let used_bytes = || cluster.members.iter().map(Process::anonymous_bytes).sum::<u64>();
    let (idle_bytes, mut kv) = (used_bytes(), cluster.members[follower].kv());
    kv.put(put("large", vec![7; VALUE_BYTES])).await.unwrap();
    // Each member may cache the value.
    eventually("the members to free their buffers", || async {
        kv.clone().put(put("small", "")).await.unwrap();
        (used_bytes() < idle_bytes + 5 * VALUE_BYTES as u64).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn gateway_requests_get_socket_backpressure() {
    let (_machine, cluster) = (crate::MACHINE.write().await, cluster().await);
    let member = &cluster.members[0];
    let body = format!(r#"{{"key":"a2V5","value":"{}"}}"#, "A".repeat(200_000));
    let request = format!("POST /v3/kv/put HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let address = member.client_url.trim_start_matches("http://");
    let streams = try_join_all((0..900).map(|_| TcpStream::connect(address))).await.unwrap();
    let post = async |mut stream: TcpStream| {
        let mut response = String::new();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 200"), "{response}");
    };
    within_budget(member, join_all(streams.into_iter().map(post))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn large_json_is_parsed_without_building_tree() {
    let (_machine, cluster) = (crate::MACHINE.write().await, cluster().await);
    let member = &cluster.members[0];
    let post = async |(path, start, item, end): (&str, &str, &str, &str)| {
        let body = format!("{start}{}{end}", vec![item; 3_400_000 / (item.len() + 1)].join(","));
        let request = format!("POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let mut stream = TcpStream::connect(member.client_url.trim_start_matches("http://")).await.unwrap();
        let mut response = String::new();
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.read_to_string(&mut response).await.unwrap();
        response
    };
    let puts = ("/v3/kv/txn", r#"{"success":["#, r#"{"request_put":{"key":"YWJj","value":"YWJj"}}"#, "]}");
    let empty = ("/v3/kv/txn", r#"{"compare":["#, "{}", "]}");
    let unknown = ("/v3/kv/range", r#"{"key":"YQ==","unknown":["#, "{}", "]}");
    let wrong = ("/v3/auth/authenticate", r#"{"name":["#, "0", "]}");
    let responses =
        within_budget(member, join_all([puts, puts, puts, puts, empty, unknown, wrong].map(post))).await;
    assert!(responses[..4].iter().all(|text| text.contains("too many operations")), "{responses:?}");
    assert_eq!(Vec::from_iter(responses[4..].iter().map(|text| &text[9..12])), ["429", "200", "400"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn large_web_socket_messages_stay_within_budget() {
    let (_machine, cluster) = (crate::MACHINE.write().await, cluster().await);
    let (member, value) = (&cluster.members[0], "A".repeat(1_000_000));
    let call = async |method: &str, request: Message| {
        let mut stream = TcpStream::connect(member.client_url.trim_start_matches("http://")).await.unwrap();
        let upgrade = format!(
            "GET /v3/kv/{method} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
        );
        stream.write_all(upgrade.as_bytes()).await.unwrap();
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(stream.read_u8().await.unwrap());
        }
        let mut socket = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
        socket.send(request).await.unwrap();
        socket.next().await.unwrap().unwrap().into_text().unwrap()
    };
    let put = Message::text(format!(r#"{{"key":"a2V5","value":"{value}"}}"#));
    let get = Message::text(r#"{"key":"a2V5"}"#);
    for (method, request, end) in
        [("put", put, "\"}}".to_owned()), ("range", get, value + r#""}],"count":"1"}"#)]
    {
        for response in within_budget(member, join_all((0..80).map(|_| call(method, request.clone())))).await
        {
            assert!(response.ends_with(&end), "{method}: {:.200}", response.as_str());
        }
    }
}
