//! The time that a client gives a call: over, the call is answered so, whatever kind it is, and its work is given up.

use bytes::Bytes;
use detcd::pb;
use detcd_testkit::raw::{Connection, KEEP_ALIVE, PUT, RANGE, WATCH, framed, head};
use detcd_testkit::{Cluster, PATIENCE, eventually, put};
use std::future::poll_fn;
use std::time::{Duration, Instant};
use tokio::time::timeout;

#[tokio::test]
async fn deadline_ends_unary_and_streaming_calls() {
    let cluster = Cluster::alone(&[]).await;
    let mut connection = Connection::to(&cluster.members[0]).await;
    for (path, body) in [
        // Waits for its message.
        (PUT, Bytes::new()),
        (WATCH, Bytes::new()),
        (KEEP_ALIVE, framed(&pb::LeaseKeepAliveRequest { id: 5 })),
    ] {
        let since = Instant::now();
        let mut call = connection.begin(head(path).header("grpc-timeout", "300m")).await;
        if !body.is_empty() {
            call.send.send_data(body, false).unwrap();
        }
        let end = call.end().await.unwrap();
        assert_eq!((end.code(), end.text().as_str()), (Some(4), "context deadline exceeded"), "{path}");
        let took = since.elapsed();
        assert!(took >= Duration::from_millis(300), "{path}: {took:?}");
    }
    connection.still_serves().await;
}

/// The flow-control window admits only a third of the response, and the client does not read.
#[tokio::test]
async fn deadline_during_response_resets_stream() {
    let cluster = Cluster::alone(&[]).await;
    for key in ["a", "b", "c"] {
        cluster.members[0].kv().put(put(key, vec![b'v'; 1_000_000])).await.unwrap();
    }
    let mut connection = Connection::to(&cluster.members[0]).await;
    let all = pb::RangeRequest { key: "a".into(), range_end: "d".into(), ..Default::default() };
    let mut call = connection.begin(head(RANGE).header("grpc-timeout", "300m")).await;
    call.send.send_data(framed(&all), false).unwrap();
    let reason = timeout(PATIENCE, poll_fn(|cx| call.send.poll_reset(cx))).await;
    assert_eq!(reason.expect("it ends in time").unwrap(), h2::Reason::CANCEL);
    connection.still_serves().await;
}

#[tokio::test]
async fn zero_timeout_exceeds_deadline() {
    let cluster = Cluster::alone(&[]).await;
    let mut connection = Connection::to(&cluster.members[0]).await;
    for timeout in ["0S", "1n"] {
        let end = connection.call(head(PUT).header("grpc-timeout", timeout), framed(&put("k", "v"))).await;
        assert_eq!((end.code(), end.text().as_str()), (Some(4), "context deadline exceeded"), "{timeout}");
    }
    let long = head(PUT).header("grpc-timeout", "99999999H");
    assert_eq!(connection.call(long, framed(&put("k", "v"))).await.code(), Some(0));
}

/// Without a quorum, a put waits for seven seconds. The client's deadline is shorter, and its proposal is
/// then dropped, which makes room for other proposals.
#[tokio::test]
async fn put_without_quorum_fails_at_client_deadline() {
    let mut cluster = Cluster::of_three(&[]).await;
    let leader = cluster.leader().await;
    for other in (0..3).filter(|other| *other != leader) {
        cluster.members[other].kill();
    }
    let mut connection = Connection::to(&cluster.members[leader]).await;
    let end = connection.call(head(PUT).header("grpc-timeout", "400m"), framed(&put("k", "late"))).await;
    assert_eq!((end.code(), end.text().as_str()), (Some(4), "context deadline exceeded"));
    cluster.start_all();
    eventually("the member to serve again", || async {
        cluster.members[leader].kv().put(put("k", "v")).await.ok()
    })
    .await;
}
