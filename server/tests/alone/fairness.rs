//! Large reads run off the main loop and in chunks, so they block no other client and take bounded memory.

use detcd::pb;
use detcd_testkit::load::large::{KEYS, all, ask_for_all, fill, key, put_and_look};
use detcd_testkit::raw::{Connection, PUT, RANGE, framed, head};
use detcd_testkit::{Cluster, Process, put};
use prost::Message;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const DEFAULT_REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// Makes small puts while `clients` connections run `load`. Each of those must complete a request too.
async fn put_beside<F: Future<Output = usize> + Send + 'static>(
    member: &Process,
    clients: usize,
    load: impl Fn(Connection, watch::Receiver<bool>) -> F,
) {
    let (stop, stopped) = watch::channel(false);
    let mut tasks = Vec::new();
    for _ in 0..clients {
        tasks.push(tokio::spawn(load(Connection::to(member).await, stopped.clone())));
    }
    let mut connection = Connection::to(member).await;
    for _ in 0..200 {
        timeout(DEFAULT_REQUEST_TIMEOUT, connection.still_serves()).await.expect("a small put has timed out");
    }
    stop.send_replace(true);
    for task in tasks {
        assert!(task.await.unwrap() > 0, "the load did not overlap the puts");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn puts_proceed_beside_large_ranges_and_transactions() {
    let _machine = crate::MACHINE.write().await;
    // This raises the request timeout. One transaction compares 13 million keys, which takes a busy host longer than the default.
    let cluster = Cluster::alone(&["--election-timeout=25000"]).await;
    let member = &cluster.members[0];
    fill(member, KEYS).await;
    put_beside(member, 8, ask_for_all).await;
    put_beside(member, 2, put_and_look).await;
}

/// If a client does not read a response, neither the range's records nor their encoding is held in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn unread_responses_are_not_materialized() {
    let _machine = crate::MACHINE.read().await;
    const UNREAD: usize = 50;
    let keys = 40_000;
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    fill(member, keys).await;
    // The memory of a whole answer is given back some time after.
    let before = member.anon_kb();
    let mut unread = Vec::new();
    for _ in 0..UNREAD {
        let mut connection = Connection::to(member).await;
        let mut call = connection.begin(head(RANGE)).await;
        call.send.send_data(framed(&all()), true).unwrap();
        unread.push((connection, call));
    }
    // All have begun: whoever asks last is answered last.
    let mut connection = Connection::to(member).await;
    assert_eq!(connection.call(head(RANGE), framed(&all())).await.code(), Some(0));
    let grown_kb = member.anon_kb().saturating_sub(before);
    assert!(grown_kb < 60 * 1024, "{UNREAD} answers of 6 MB that nobody reads hold {grown_kb} kB");
    // As messages they hold one each, encoded and not.
    let before = member.anon_kb();
    let mut streams = Vec::new();
    for _ in 0..UNREAD {
        let mut stream = member.kv().range_stream(all()).await.unwrap().into_inner();
        let first = stream.message().await.unwrap().unwrap().range_response.unwrap();
        assert_eq!((&first.header, first.count), (&None, 0));
        streams.push((stream, first));
    }
    let grown_kb = member.anon_kb().saturating_sub(before);
    assert!(grown_kb < UNREAD as u64 * 1024, "{UNREAD} streams that nobody reads hold {grown_kb} kB");
    // Now they are read, from the state that they asked about.
    let mut revision = 0;
    for number in 0..keys / 100 {
        let answer = member.kv().put(put(key(number * 100), "changed")).await.unwrap();
        revision = answer.into_inner().header.unwrap().revision;
    }
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    for (_, call) in unread.into_iter().take(3) {
        let end = call.end().await.unwrap();
        assert_eq!(end.code(), Some(0));
        let answer = pb::RangeResponse::decode(&end.data[5..]).unwrap();
        assert_eq!((answer.kvs.len(), answer.count, answer.more), (keys, keys as i64, false));
        assert!(answer.kvs.iter().all(|record| record.value() == [b'v'; 100]));
    }
    for (stream, first) in streams.into_iter().take(3) {
        let answer = merged(first, stream).await;
        assert_eq!((answer.kvs.len(), answer.count, answer.more), (keys, keys as i64, false));
        assert!(answer.kvs.iter().all(|record| record.value() == [b'v'; 100]));
    }
}

/// The memory of waiting responses is bounded whatever their size, and they arrive intact.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn unread_responses_of_any_size_stay_within_the_budget() {
    let _machine = crate::MACHINE.read().await;
    const BUDGET_KB: u64 = 128 * 1024;
    let cluster = Cluster::alone(&[&format!("--memory-budget-bytes={}", BUDGET_KB * 1024)]).await;
    let member = &cluster.members[0];
    let range = pb::RangeRequest { key: "k".into(), ..Default::default() };
    let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(range.clone())) };
    let txn = pb::TxnRequest { success: vec![op], ..Default::default() };
    for (calls, value_bytes) in [(1500, 120_000), (3000, 50_000)] {
        let value = "v".repeat(value_bytes);
        member.kv().put(put("k", value.clone())).await.unwrap();
        for (method, request) in [(RANGE, framed(&range)), ("/etcdserverpb.KV/Txn", framed(&txn))] {
            let (mut connection, mut unread) = (Connection::to(member).await, Vec::new());
            for _ in 0..calls {
                let mut call = connection.begin(head(method)).await;
                call.send.send_data(request.clone(), true).unwrap();
                unread.push(call);
            }
            for call in &mut unread {
                call.wait_for_head().await.unwrap();
            }
            let used_kb = member.anon_kb();
            assert!(
                used_kb < BUDGET_KB,
                "{calls} calls of {method} for {value_bytes} bytes take {used_kb} kB"
            );
            let last = unread.pop().unwrap();
            drop(unread);
            let end = last.end().await.unwrap();
            assert_eq!(end.code(), Some(0));
            assert!(end.data.windows(value_bytes).any(|bytes| bytes == value.as_bytes()));
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn unread_range_streams_stay_within_the_budget() {
    let _machine = crate::MACHINE.read().await;
    const BUDGET_KB: u64 = 128 * 1024;
    let cluster = Cluster::alone(&[&format!("--memory-budget-bytes={}", BUDGET_KB * 1024)]).await;
    let member = &cluster.members[0];
    for number in 0..200 {
        member.kv().put(put(key(number), vec![b'v'; 4000])).await.unwrap();
    }
    let (mut connection, mut unread) = (Connection::to(member).await, Vec::new());
    for _ in 0..1000 {
        let mut call = connection.begin(head("/etcdserverpb.KV/RangeStream")).await;
        call.send.send_data(framed(&all()), true).unwrap();
        call.wait_for_head().await.unwrap();
        unread.push(call);
    }
    let mut stream = member.kv().range_stream(all()).await.unwrap().into_inner();
    let first = stream.message().await.unwrap().unwrap().range_response.unwrap();
    assert_eq!(merged(first, stream).await.kvs.len(), 200);
    let used_kb = member.anon_kb();
    assert!(used_kb < BUDGET_KB, "1,000 unread streams take {used_kb} kB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn unread_range_streams_and_puts_do_not_hold_large_values() {
    let _machine = crate::MACHINE.read().await;
    const BUDGET_KB: u64 = 128 * 1024;
    let cluster = Cluster::alone(&[&format!("--memory-budget-bytes={}", BUDGET_KB * 1024)]).await;
    let (member, value) = (&cluster.members[0], vec![b'v'; 200_000]);
    for number in 0..1000 {
        member.kv().put(put(key(number), value.clone())).await.unwrap();
    }
    for method in ["/etcdserverpb.KV/RangeStream", PUT] {
        let (mut connection, mut unread) = (Connection::to(member).await, Vec::new());
        for key in (0..1000).map(key) {
            let request = match method {
                PUT => framed(&pb::PutRequest { prev_kv: true, ..put(key, "") }),
                _ => framed(&pb::RangeRequest { key: key.into(), ..Default::default() }),
            };
            let mut call = connection.begin(head(method)).await;
            call.send.send_data(request, true).unwrap();
            unread.push(call);
        }
        for call in &mut unread {
            call.wait_for_head().await.unwrap();
        }
        // The headers of a stream precede its first message.
        tokio::time::sleep(Duration::from_secs(1)).await;
        let used_kb = member.anon_kb();
        assert!(used_kb < BUDGET_KB, "1,000 unread calls of {method} take {used_kb} kB");
        let last = unread.pop().unwrap();
        drop(unread);
        let end = last.end().await.unwrap();
        assert_eq!(end.code(), Some(0));
        assert!(end.data.windows(value.len()).any(|bytes| bytes == value));
    }
}

/// The chunks of a stream as one answer.
async fn merged(
    mut merged: pb::RangeResponse,
    mut stream: tonic::Streaming<pb::RangeStreamResponse>,
) -> pb::RangeResponse {
    while let Some(chunk) = stream.message().await.unwrap() {
        let chunk = chunk.range_response.unwrap();
        assert!(merged.header.is_none(), "a chunk behind the last");
        merged.kvs.extend(chunk.kvs);
        (merged.header, merged.more, merged.count) = (chunk.header, chunk.more, chunk.count);
    }
    merged
}

/// A response that is encoded in chunks has the same bytes as one that is encoded at once.
#[tokio::test]
async fn chunked_range_response_matches_unchunked() {
    let _machine = crate::MACHINE.read().await;
    // Many pieces and chunks, and more than a reader looks at at once.
    let keys = 25_000;
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    fill(member, keys).await;
    let mut connection = Connection::to(member).await;
    let descending = |sort_target| pb::RangeRequest { sort_order: 2, sort_target, ..all() };
    for request in [
        all(),
        pb::RangeRequest { limit: 12_000, ..all() },
        pb::RangeRequest { keys_only: true, ..all() },
        pb::RangeRequest { min_mod_revision: 120, ..all() },
        descending(0),
        descending(3),
        pb::RangeRequest { limit: keys as i64, revision: 200, ..all() },
    ] {
        let end = connection.call(head(RANGE), framed(&request)).await;
        assert_eq!(end.code(), Some(0), "{request:?}");
        let answer = pb::RangeResponse::decode(&end.data[5..]).unwrap();
        // Through tonic's service, which a transaction of one range goes to: found at once and encoded whole.
        let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestRange(request.clone())) };
        let txn = pb::TxnRequest { success: vec![op], ..Default::default() };
        let mut told = member.kv().txn(txn).await.unwrap().into_inner();
        let whole = told.responses.remove(0).response;
        let Some(pb::response_op::Response::ResponseRange(whole)) = whole else { panic!("{whole:?}") };
        assert_eq!(answer.header, told.header, "{request:?}");
        assert_eq!((answer.count, answer.more), (whole.count, whole.more), "{request:?}");
        assert_eq!(answer.kvs, whole.kvs, "{request:?}");
        assert_eq!(answer.encode_to_vec().len(), end.data.len() - 5, "{request:?}");
        // The streams of the others are refused.
        if let Ok(stream) = member.kv().range_stream(request.clone()).await {
            assert_eq!(
                merged(pb::RangeResponse::default(), stream.into_inner()).await,
                answer,
                "{request:?}"
            );
        }
    }
}
