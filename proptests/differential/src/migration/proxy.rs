//! A TCP proxy on loopback whose connections can be cut.

use std::sync::Arc;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;
use tokio::task::JoinSet;

pub(super) struct Proxy {
    pub(super) urls: String,
    cuts: Arc<Notify>,
    _listeners: JoinSet<()>,
}

impl Proxy {
    pub(super) async fn to(ports: Vec<u16>) -> std::io::Result<Proxy> {
        let (mut urls, cuts, mut listeners) = (Vec::new(), Arc::new(Notify::new()), JoinSet::new());
        for port in ports {
            let (listener, cuts) = (TcpListener::bind("127.0.0.1:0").await?, Arc::clone(&cuts));
            urls.push(format!("http://{}", listener.local_addr()?));
            listeners.spawn(async move {
                while let Ok((client, _)) = listener.accept().await {
                    tokio::spawn(forward(client, port, Arc::clone(&cuts)));
                }
            });
        }
        Ok(Proxy { urls: urls.join(","), cuts, _listeners: listeners })
    }

    pub(super) fn cut(&self) {
        self.cuts.notify_waiters();
    }
}

async fn forward(mut client: TcpStream, port: u16, cuts: Arc<Notify>) -> std::io::Result<()> {
    let mut server = TcpStream::connect(("127.0.0.1", port)).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    tokio::select! {
        copied = copy_bidirectional(&mut client, &mut server) => copied.map(drop),
        () = cuts.notified() => Ok(()),
    }
}
