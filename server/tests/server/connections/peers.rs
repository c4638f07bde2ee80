//! The peer port, which speaks the same HTTP/2: small frames do no harm there either, and what nobody needs is bounded.

use detcd::peer::pb::fetch_request::Wanted;
use detcd::peer::pb::{FetchRequest, Frame, InspectRequest, WantedValue, WantedValues};
use detcd_testkit::raw::{connect_to, framed, head};
use detcd_testkit::{Cluster, eventually};
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

#[tokio::test]
async fn peer_connection_survives_many_small_frames() {
    let cluster = Cluster::alone(&[]).await;
    let mut connection = connect_to(&cluster.members[0].peer_url).await;
    let mut call = connection.begin(head("/detcd.peer.Peer/Messages")).await;
    let small = framed(&Frame { frame: "no frame of ours".into(), urls: Vec::new() });
    for _ in 0..10_000 {
        call.send.send_data(small.clone(), false).unwrap();
    }
    // The first of them is refused, and with it the stream; the connection is not.
    assert_eq!(call.end().await.unwrap().code(), Some(9));
    let end = connection.call(head("/detcd.peer.Peer/Inspect"), framed(&InspectRequest {})).await;
    assert_eq!(end.code(), Some(0));
}

#[tokio::test]
async fn peer_port_connections_are_bounded() {
    let cluster = Cluster::alone(&[]).await;
    let address = cluster.members[0].peer_url.strip_prefix("http://").unwrap().to_owned();
    let mut connections = Vec::new();
    for _ in 0..200 {
        connections.push(TcpStream::connect(&address).await.unwrap());
    }
    // The last ones are closed as they are accepted; the first ones may still begin to speak.
    let last = connections.last_mut().unwrap();
    let read = tokio::time::timeout(Duration::from_secs(5), last.read(&mut [0; 100])).await;
    assert!(matches!(read, Ok(Ok(0) | Err(_))), "{read:?}");
    drop(connections);
    eventually("the port to serve again", || async { cluster.members[0].inspect().await }).await;
}

#[tokio::test]
async fn oversized_input_from_unknown_sender_is_rejected_before_decoding() {
    let cluster = Cluster::alone(&[]).await;
    let mut connection = connect_to(&cluster.members[0].peer_url).await;
    let wanted = Some(Wanted::Values(WantedValues { values: vec![WantedValue::default(); 2000] }));
    let fetch = framed(&FetchRequest { wanted, ..FetchRequest::default() });
    let frame = |bytes: Vec<u8>| framed(&Frame { frame: bytes.into(), urls: Vec::new() });
    let first_part = [&b"dtpp"[..], &(1_u64 << 30).to_le_bytes(), &[0; 100]].concat();
    for (method, request, reason) in [
        ("Repair/Fetch", fetch, "more than 1024 fields"),
        ("Peer/Messages", frame(vec![0; 8 << 20]), "peer frame of 8388608 bytes exceeds"),
        ("Peer/Messages", frame(first_part), "peer frame of 1073741824 bytes exceeds"),
    ] {
        let end = connection.call(head(&format!("/detcd.peer.{method}")), request).await;
        assert!(end.text().contains(reason), "{method}: {end:?}");
    }
}
