//! Small responses overtake large ones on their connection.

use bytes::Bytes;
use detcd_testkit::raw::{RANGE, framed, head};
use detcd_testkit::{Cluster, local_range, put};
use h2::RecvStream;
use h2::client::SendRequest;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::net::TcpStream;

const DOWNLOADS: usize = 32;
const WINDOW_BYTES: usize = 512 * 1024;

async fn get(requests: &SendRequest<Bytes>, key: &'static str) -> RecvStream {
    let mut requests = requests.clone().ready().await.unwrap();
    let (response, mut send) = requests.send_request(head(RANGE).body(()).unwrap(), false).unwrap();
    send.send_data(framed(&local_range(key)), true).unwrap();
    response.await.unwrap().into_body()
}

/// The connection's window stands for a slow link.
#[tokio::test]
async fn small_response_waits_for_one_frame_of_each_large_one() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    member.kv().put(put("large", vec![7; 1_000_000])).await.unwrap();
    let socket = TcpStream::connect(member.client_url.trim_start_matches("http://")).await.unwrap();
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(1 << 20).initial_connection_window_size(WINDOW_BYTES as u32);
    let (requests, connection) = builder.handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let (read_bytes, mut downloads) = (Arc::new(AtomicUsize::new(0)), Vec::new());
    for _ in 0..DOWNLOADS {
        downloads.push(get(&requests, "large").await);
    }
    // Its headers arrive at once, and its message waits for the window.
    let mut small = get(&requests, "small").await;
    tokio::time::sleep(Duration::from_millis(200)).await;
    for mut download in downloads {
        let read_bytes = Arc::clone(&read_bytes);
        tokio::spawn(async move {
            while let Some(Ok(data)) = download.data().await {
                read_bytes.fetch_add(data.len(), Ordering::Relaxed);
                _ = download.flow_control().release_capacity(data.len());
            }
        });
    }
    small.data().await.unwrap().unwrap();
    let read_bytes = read_bytes.load(Ordering::Relaxed);
    assert!(read_bytes <= 3 * WINDOW_BYTES + DOWNLOADS * 16 * 1024, "it waited for {read_bytes} bytes");
}
