//! Network faults on the loopback interface.

use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::watch;
use tokio::time::sleep;

/// An address that drops SYNs like a firewall, because its accept queue is full. That relies on how Linux treats a backlog
/// of 0. Elsewhere the socket is bound but does not listen, so a connection may time out or be refused.
pub struct BlackHole {
    pub address: SocketAddr,
    _sockets: Box<dyn std::any::Any + Send + Sync>,
}

impl BlackHole {
    pub async fn new() -> BlackHole {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        if !cfg!(target_os = "linux") {
            return BlackHole { address, _sockets: Box::new(socket) };
        }
        // Linux queues one connection more than the backlog.
        let listener = socket.listen(0).unwrap();
        BlackHole { address, _sockets: Box::new((listener, TcpStream::connect(address).await.unwrap())) }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }
}

/// Forwards connections to another URL.
pub struct Relay {
    pub url: String,
    is_frozen: watch::Sender<bool>,
}

impl Relay {
    /// Delays the bytes in each direction by at least `delay`.
    pub async fn to(url: &str, delay: Duration) -> Relay {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (target, (is_frozen, seen)) = (url.replace("http://", ""), watch::channel(false));
        let url = format!("http://{}", listener.local_addr().unwrap());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let Ok(server) = TcpStream::connect(&target).await else { continue };
                let ((from_client, to_client), (from_server, to_server)) =
                    (client.into_split(), server.into_split());
                tokio::spawn(forward(from_client, to_server, delay, seen.clone()));
                tokio::spawn(forward(from_server, to_client, delay, seen.clone()));
            }
        });
        Relay { url, is_frozen }
    }

    /// Stops forwarding. Connections stay open, and new ones are accepted.
    pub fn freeze(&self) {
        self.is_frozen.send_replace(true);
    }
}

async fn forward(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    delay: Duration,
    mut is_frozen: watch::Receiver<bool>,
) {
    let mut buffer = vec![0; 1 << 20];
    loop {
        let length = from.read(&mut buffer).await.unwrap_or(0);
        sleep(delay).await;
        _ = is_frozen.wait_for(|is_frozen| !is_frozen).await;
        if length == 0 || to.write_all(&buffer[..length]).await.is_err() {
            return;
        }
    }
}

/// A URL that accepts connections and never responds, like a frozen process, until the listener is dropped.
pub fn unresponsive() -> (String, std::net::TcpListener) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    (format!("http://{}", listener.local_addr().unwrap()), listener)
}
