//! Calls over WebSocket obey `--cors` and `--auth-audit`.

use super::http_requests::address;
use detcd_testkit::Cluster;
use futures_util::{SinkExt, StreamExt};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::{Message, Role};

/// Returns the status and the connection.
async fn upgrade(url: &str, headers: &str) -> (String, TcpStream) {
    let mut stream = TcpStream::connect(address(url)).await.unwrap();
    let request = format!(
        "GET /v3/auth/role/add HTTP/1.1\r\nHost: etcd.test:2379\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n{headers}\r\n"
    );
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    (head.split(' ').nth(1).unwrap().to_owned(), stream)
}

#[tokio::test]
async fn origin_is_checked_and_call_is_audited() {
    let cluster = Cluster::alone(&["--cors=http://app.test", "--auth-audit"]).await;
    let member = &cluster.members[0];
    for (origin, status) in [
        ("http://app.test", "101"),
        ("http://etcd.test:2379", "101"),
        ("http://etcd.test", "403"),
        ("null", "403"),
    ] {
        assert_eq!(upgrade(&member.client_url, &format!("Origin: {origin}\r\n")).await.0, status, "{origin}");
    }
    let (_, stream) = upgrade(&member.client_url, "").await;
    let remote = stream.local_addr().unwrap();
    let mut socket = WebSocketStream::from_raw_socket(stream, Role::Client, None).await;
    socket.send(Message::text(r#"{"name":"r"}"#)).await.unwrap();
    assert!(socket.next().await.unwrap().unwrap().to_string().contains("header"));
    member.has_logged(&format!(r#""remote-addr":"{remote}","user":"","method":"/v3/auth/role/add""#)).await;
}
