//! Clients that ask for much, and those beside them: what takes long is done elsewhere, in pieces, and nobody waits for it.

use crate::canary::{Canary, P99, are_in_time, quiet_member};
use detcd::pb;
use detcd_testkit::raw::{Connection, framed, head};
use detcd_testkit::{Cluster, Process, put};
use futures_util::StreamExt;
use prost::Message;
use std::future::Future;
use std::time::{Duration, Instant};
use tokio::sync::watch;

const RANGE: &str = "/etcdserverpb.KV/Range";
const TXN: &str = "/etcdserverpb.KV/Txn";
/// Of 100 bytes each, in the answer 15 MB.
const KEYS: usize = 100_000;
/// Ranges of all keys in one transaction: half a second's work.
const LOOKS: usize = 8;
/// How long puts go on before it is asked whether they were in time.
const ROUND: Duration = Duration::from_secs(2);

fn key(number: usize) -> String {
    format!("large/{number:08}")
}

/// Several transactions at once: while the member applies one, others are on their way.
async fn fill(member: &Process, keys: usize) {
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

fn all() -> pb::RangeRequest {
    pb::RangeRequest { key: "large/".into(), range_end: "large0".into(), ..Default::default() }
}

/// Asks for all keys and reads the answer to its end, again and again.
async fn ask_for_all(mut connection: Connection, stop: watch::Receiver<bool>) -> usize {
    let mut answers = 0;
    while !*stop.borrow() {
        let end = connection.call(head(RANGE), framed(&all())).await;
        assert_eq!(end.code(), Some(0));
        assert!(end.data.len() > KEYS * 100);
        answers += 1;
    }
    answers
}

/// On a thread of their own: what the others of this process have to read would be waited for here, and not at the member.
async fn puts_beside(member: &Process, quiet: &Cluster) -> P99 {
    std::thread::scope(|scope| {
        let puts = async {
            let mut canary = Canary::at(member, quiet).await;
            let since = Instant::now();
            while since.elapsed() < ROUND {
                canary.put().await;
            }
            canary.end().p99()
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let thread = scope.spawn(move || runtime.block_on(puts));
        tokio::task::block_in_place(|| thread.join().unwrap())
    })
}

/// Puts go on beside so many clients that `ask` without a pause, and wait for none of them. How often those were answered.
async fn answers_beside_puts<F: Future<Output = usize> + Send + 'static>(
    (member, quiet): (&Process, &Cluster),
    beside: &str,
    clients: usize,
    ask: impl Fn(Connection, watch::Receiver<bool>) -> F,
) -> usize {
    let (stop, stopped) = watch::channel(false);
    let mut asking = Vec::new();
    for _ in 0..clients {
        asking.push(tokio::spawn(ask(Connection::to(member).await, stopped.clone())));
    }
    are_in_time(beside, async || puts_beside(member, quiet).await).await;
    stop.send_replace(true);
    let mut answers = 0;
    for task in asking {
        answers += task.await.unwrap();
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

/// Asks for it again and again; and in between, with compares that look at all keys too, which is refused.
async fn put_and_look(mut connection: Connection, stop: watch::Receiver<bool>) -> usize {
    let looks_at_all = pb::Compare {
        result: pb::compare::CompareResult::Greater.into(),
        key: "large/".into(),
        range_end: "large0".into(),
        ..Default::default()
    };
    let too_many = pb::TxnRequest { compare: vec![looks_at_all; 128], ..put_and_look_at_all() };
    let mut answers = 0;
    while !*stop.borrow() {
        let end = connection.call(head(TXN), framed(&too_many)).await;
        assert_eq!(
            (end.code(), end.text().as_str()),
            (Some(3), "etcdserver: too many keys compared in txn request")
        );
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_looks_at_much_keeps_nobody_waiting() {
    let _machine = crate::MACHINE.write().await;
    let (cluster, quiet) = (Cluster::alone(&[]).await, quiet_member().await);
    let members = (&cluster.members[0], &quiet);
    fill(members.0, KEYS).await;
    let answers = answers_beside_puts(members, "large ranges", 8, ask_for_all).await;
    assert!(answers >= 8, "only {answers} large ranges were answered meanwhile");
    // A transaction is applied by the thread that applies everybody's.
    let answers = answers_beside_puts(members, "large transactions", 2, put_and_look).await;
    assert!(answers >= 2, "only {answers} transactions were answered meanwhile");
}

/// An answer that nobody reads is not built: neither the range nor its bytes lie in memory.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_that_are_not_read_are_not_built() {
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

/// Pieces are the same bytes as the whole.
#[tokio::test]
async fn a_large_answer_is_what_the_pages_are() {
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
