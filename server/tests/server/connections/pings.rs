//! A client that answers nothing is gone: its connection ends, whatever it held with it, and a member that ends does not wait
//! for it.

use super::http_requests::address;
use detcd_testkit::raw::Connection;
use detcd_testkit::{Cluster, PATIENCE};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// What begins HTTP/2, and a SETTINGS frame that sets nothing.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

#[tokio::test]
async fn ping_timeout_disconnects_only_unresponsive_client() {
    let cluster = Cluster::alone(&["--grpc-keepalive-interval=1s", "--grpc-keepalive-timeout=500ms"]).await;
    let mut answering = Connection::to(&cluster.members[0]).await;
    let mut silent = TcpStream::connect(address(&cluster.members[0].client_url)).await.unwrap();
    silent.write_all(PREFACE).await.unwrap();
    let mut frames = Vec::new();
    // What ends it may be a reset: nobody has read our frames to their end.
    _ = timeout(PATIENCE, silent.read_to_end(&mut frames)).await.expect("the connection ends");
    assert!(frames.len() > 9, "it was spoken to: {frames:?}");
    answering.still_serves().await;
}

/// A client that is suspended, or whose host is down, never responds to the server's GOAWAY.
#[tokio::test]
async fn frozen_client_does_not_block_shutdown() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    let mut frozen = TcpStream::connect(address(&member.client_url)).await.unwrap();
    frozen.write_all(PREFACE).await.unwrap();
    // Once the server's own SETTINGS frame came, the connection is open.
    frozen.read_exact(&mut [0; 9]).await.unwrap();
    member.ask_to_stop();
    assert!(member.ended().await.success(), "{}", member.log());
}

#[tokio::test]
async fn every_bdp_ping_is_acknowledged_without_other_traffic() {
    let cluster = Cluster::alone(&[]).await;
    let mut client = TcpStream::connect(address(&cluster.members[0].client_url)).await.unwrap();
    client.write_all(PREFACE).await.unwrap();
    let ping = |flags| [0, 0, 8, 6, flags, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
    let began = std::time::Instant::now();
    for _ in 0..3 {
        client.write_all(&ping(0)).await.unwrap();
        let mut frames = Vec::new();
        while !frames.ends_with(&ping(1)) {
            frames.push(timeout(PATIENCE, client.read_u8()).await.expect("an acknowledgement").unwrap());
        }
    }
    assert!(began.elapsed().as_secs() >= 1, "they are not paced");
}
