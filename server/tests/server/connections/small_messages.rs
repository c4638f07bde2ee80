//! However small the pieces are that a client sends, and however many: its stream is served, at worst slowly.

use super::http_requests::{address, get, say};
use bytes::Bytes;
use detcd::pb;
use detcd::pb::watch_request::RequestUnion;
use detcd_testkit::raw::{Connection, KEEP_ALIVE, PUT, WATCH, framed, head};
use detcd_testkit::{Cluster, Process};
use tokio::net::TcpStream;

#[tokio::test]
async fn many_renewals_on_one_stream_all_get_responses() {
    const RENEWALS: usize = 25_000;
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let mut leases = pb::lease_client::LeaseClient::new(member.channel());
    leases.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 60 }).await.unwrap();

    let mut connection = Connection::to(member).await;
    let mut call = connection.begin(head(KEEP_ALIVE)).await;
    let renewal = framed(&pb::LeaseKeepAliveRequest { id: 7 });
    // Each is a frame of its own, and nobody reads an answer before the last was given to the connection.
    for _ in 0..RENEWALS {
        call.send.send_data(renewal.clone(), false).unwrap();
    }
    for _ in 0..RENEWALS {
        let renewed: pb::LeaseKeepAliveResponse = call.message().await;
        assert_eq!((renewed.id, renewed.ttl), (7, 60));
    }
    connection.still_serves().await;
}

fn create(watch_id: i64) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: "k".into(), watch_id, ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

fn cancel(watch_id: i64) -> pb::WatchRequest {
    let cancel = pb::WatchCancelRequest { watch_id };
    pb::WatchRequest { request_union: Some(RequestUnion::CancelRequest(cancel)) }
}

#[tokio::test]
async fn one_stream_creates_and_cancels_many_watches() {
    const WATCHES: i64 = 10_000;
    let cluster = Cluster::alone(&[]).await;
    let mut connection = Connection::to(&cluster.members[0]).await;
    let mut call = connection.begin(head(WATCH)).await;
    for id in 1..=WATCHES {
        call.send.send_data(framed(&create(id)), false).unwrap();
    }
    for id in 1..=WATCHES {
        call.send.send_data(framed(&cancel(id)), false).unwrap();
    }
    let (mut created, mut canceled) = (0, 0);
    for _ in 0..2 * WATCHES {
        let response: pb::WatchResponse = call.message().await;
        if response.created {
            created += 1;
            assert_eq!(response.watch_id, created);
        } else {
            canceled += 1;
            assert!(response.canceled && response.watch_id == canceled, "{response:?}");
        }
    }
    assert_eq!((created, canceled), (WATCHES, WATCHES));
    connection.still_serves().await;
}

#[tokio::test]
async fn message_in_one_byte_frames_is_accepted() {
    let cluster = Cluster::alone(&[]).await;
    let mut connection = Connection::to(&cluster.members[0]).await;
    let put = detcd_testkit::put("k", vec![b'v'; 50_000]);
    let mut call = connection.begin(head(PUT)).await;
    call.send_in_pieces(framed(&put), 1).await;
    call.send.send_data(Bytes::new(), true).unwrap();
    assert_eq!(call.end().await.unwrap().code(), Some(0));
}

/// Frames of a call that has already received its response are discarded, and do not use up the connection's
/// resources.
#[tokio::test]
async fn frames_for_finished_calls_are_ignored() {
    let cluster = Cluster::alone(&[]).await;
    let mut connection = Connection::to(&cluster.members[0]).await;
    for _ in 0..200 {
        let mut refused = connection.begin(head("/etcdserverpb.KV/NoSuchMethod")).await;
        for _ in 0..100 {
            refused.send.send_data(Bytes::from_static(b"x"), false).unwrap();
        }
        assert_eq!(refused.end().await.unwrap().code(), Some(12));
    }
    connection.still_serves().await;
}

/// If a client does not read a call's responses, the server stops reading its requests once the window is
/// full. Other calls on the connection continue.
#[tokio::test]
async fn unread_stream_does_not_stall_other_streams() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let mut connection = Connection::to(member).await;
    let create = framed(&create(1 << 40));
    let count = (4 << 20) / create.len();
    let mut stalled = connection.begin(head(WATCH)).await;
    stalled.send.send_data(Bytes::from(create.repeat(count)), false).unwrap();
    // The stream has stalled once the member reads none of its requests during twenty puts on the same connection.
    let mut received = 0;
    loop {
        for _ in 0..20 {
            connection.still_serves().await;
        }
        let before = std::mem::replace(&mut received, watch_requests_received(member).await);
        assert!(received < count, "the member read all requests, although their responses were not read");
        if received > 0 && received == before {
            break;
        }
    }
    // It resumes when the client reads: there are responses to requests that had not been received.
    for _ in 0..received + 1000 {
        assert!(stalled.message::<pb::WatchResponse>().await.created);
    }
}

async fn watch_requests_received(member: &Process) -> usize {
    let socket = TcpStream::connect(address(&member.client_url)).await.unwrap();
    let metrics = say(socket, &get("/metrics")).await.body;
    let is_wanted = |line: &&str| line.starts_with("grpc_server_msg_received_total{grpc_method=\"Watch\"");
    metrics.lines().find(is_wanted).unwrap().rsplit(' ').next().unwrap().parse().unwrap()
}

/// Stream messages have no memory reservation. If they are never completed, only the call that exceeds the
/// connection's limit is rejected.
#[tokio::test]
async fn unread_bytes_per_connection_are_bounded() {
    let cluster = Cluster::alone(&[]).await;
    let mut connection = Connection::to(&cluster.members[0]).await;
    let begun = [b"\0\0\x20\0\0".to_vec(), vec![0; 2 << 20]].concat();
    let begun = Bytes::from(begun).slice(..2 << 20);
    let mut open = Vec::new();
    // 64 MiB in all.
    for _ in 0..32 {
        let mut call = connection.begin(head(WATCH)).await;
        call.send_in_pieces(begun.clone(), 1 << 16).await;
        open.push(call);
    }
    let mut beyond = connection.begin(head(WATCH)).await;
    beyond.send.send_data(begun.slice(..1 << 16), false).unwrap();
    open.push(beyond);
    // Whichever goes beyond: what was sent last need not come last.
    let ends = open.into_iter().map(|call| Box::pin(call.end()));
    let (end, _, open) = futures_util::future::select_all(ends).await;
    let end = end.unwrap();
    assert_eq!(end.code(), Some(8));
    assert!(
        end.text().starts_with("grpc: requests that wait to be read are larger than max"),
        "{}",
        end.text()
    );
    drop(open);
    connection.still_serves().await;
}
