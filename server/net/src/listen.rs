//! Listening sockets. All are bound before anything else starts, and accept connections until the member stops.

use crate::stream::Socket;
use detcd_member::clock::{Clock, RealClock};
use detcd_member::line_limit::LineLimit;
use detcd_member::url::{Place, Url};
use rustix::net::sockopt;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener};
use tokio::sync::watch;
use tokio_util::either::Either;
use tracing::warn;

/// Connections that wait to be accepted. More than most kernels allow (`net.core.somaxconn`), which then decide: a
/// thousand clients that come back at once are not turned away.
const BACKLOG: u32 = 4096;
/// After an accept that failed (too many open files, say), so long until the next.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A connection that is silent so long is asked by the kernel whether its other end lives, and again as often, as Go
/// does.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// Questions without an answer before it is closed.
const KEEPALIVE_PROBES: u32 = 9;

/// An address that could not be had.
#[derive(Debug, thiserror::Error)]
#[error("--{flag}: listen {network} {address}: bind: {source}")]
pub struct BindError {
    flag: &'static str,
    network: &'static str,
    address: String,
    source: io::Error,
}

/// A socket that listens, and the URLs that it was bound for: the same address may be named by several.
#[derive(Debug)]
pub struct Bound {
    pub listener: Listener,
    pub urls: Vec<Url>,
}

/// A socket that listens.
#[derive(Debug)]
pub enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener, SocketFile),
}

/// The file of a socket, removed with it.
#[derive(Debug)]
pub struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        // Gone already: fine. The next start removes what is left.
        _ = std::fs::remove_file(&self.0);
    }
}

impl Bound {
    /// Whether a URL without TLS led here.
    pub fn is_plain(&self) -> bool {
        self.urls.iter().any(|url| !url.is_tls)
    }

    /// Whether a URL with TLS led here.
    pub fn is_tls(&self) -> bool {
        self.urls.iter().any(|url| url.is_tls)
    }

    /// Whether only this machine reaches it, by an address. A socket's file is none: who may open it is the file's to say.
    pub fn is_loopback(&self) -> bool {
        match &self.listener {
            Listener::Tcp(listener) => {
                listener.local_addr().is_ok_and(|address| address.ip().to_canonical().is_loopback())
            }
            Listener::Unix(..) => false,
        }
    }
}

/// Binds every URL of a flag. URLs of one address are one socket: the same may be named for a host and for all, with
/// TLS and without. With `is_shared`, other processes that want that too may have the port at the same time.
pub async fn bind(flag: &'static str, urls: &[Url], is_shared: bool) -> Result<Vec<Bound>, BindError> {
    let mut all: Vec<Bound> = Vec::with_capacity(urls.len());
    // Wildcards come last, so that an explicit IPv6 address can have the same port as 0.0.0.0.
    let mut urls: Vec<&Url> = urls.iter().collect();
    urls.sort_by_key(|url| url.host() == Some("0.0.0.0"));
    for url in urls {
        let (network, bound) = match &url.place {
            Place::Tcp { .. } => ("tcp", bind_tcp(&url.address(), &all, is_shared).await),
            Place::Socket(path) => ("unix", bind_file(path, &all)),
        };
        match bound {
            Ok(Found::Bound(at)) => all[at].urls.push(url.clone()),
            Ok(Found::New(listener)) => all.push(Bound { listener, urls: vec![url.clone()] }),
            Err(source) => return Err(BindError { flag, network, address: url.address(), source }),
        }
    }
    Ok(all)
}

/// Where a URL leads.
enum Found {
    /// To what is bound already.
    Bound(usize),
    New(Listener),
}

/// Binds the first of an address's meanings that can be bound.
async fn bind_tcp(address: &str, all: &[Bound], is_shared: bool) -> io::Result<Found> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    for meaning in tokio::net::lookup_host(address).await?.flat_map(dual_stack_first) {
        let is_bound = |bound: &Bound| match &bound.listener {
            Listener::Tcp(listener) => listener.local_addr().is_ok_and(|address| address == meaning),
            Listener::Unix(..) => false,
        };
        if let Some(at) = all.iter().position(is_bound) {
            return Ok(Found::Bound(at));
        }
        match listen_on(meaning, is_shared) {
            Ok(listener) => return Ok(Found::New(Listener::Tcp(listener))),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

/// As in Go, 0.0.0.0 covers both families, or only IPv4 on a host without IPv6.
fn dual_stack_first(address: SocketAddr) -> impl Iterator<Item = SocketAddr> {
    let dual_stack =
        (address.ip() == Ipv4Addr::UNSPECIFIED).then(|| (Ipv6Addr::UNSPECIFIED, address.port()).into());
    dual_stack.into_iter().chain([address])
}

fn listen_on(address: SocketAddr, is_shared: bool) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if address.ip() == Ipv6Addr::UNSPECIFIED {
        sockopt::set_ipv6_v6only(&socket, false)?;
    }
    // A port whose last connections are not forgotten yet can be had again at once.
    socket.set_reuseaddr(true)?;
    socket.set_reuseport(is_shared)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// What a process that was killed has left there is removed, as etcd does; any other file is not.
fn bind_file(path: &Path, all: &[Bound]) -> io::Result<Found> {
    use std::os::unix::fs::FileTypeExt;
    let is_bound = |bound: &Bound| matches!(&bound.listener, Listener::Unix(_, file) if file.0 == path);
    if let Some(at) = all.iter().position(is_bound) {
        return Ok(Found::Bound(at));
    }
    if std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket()) {
        std::fs::remove_file(path)?;
    }
    let listener = UnixListener::bind(path)?;
    Ok(Found::New(Listener::Unix(listener, SocketFile(path.to_owned()))))
}

impl Listener {
    pub async fn accept(&self) -> io::Result<(Socket, Option<SocketAddr>)> {
        match self {
            Listener::Tcp(listener) => {
                let (connection, remote) = listener.accept().await?;
                // macOS rejects socket options once the client has reset the connection. An error here would pause the
                // acceptor, so the first read reports the reset instead.
                prepare(&connection)
                    .or_else(|error| if cfg!(target_os = "macos") { Ok(()) } else { Err(error) })?;
                Ok((Either::Left(connection), Some((remote.ip().to_canonical(), remote.port()).into())))
            }
            Listener::Unix(listener, _) => Ok((Either::Right(listener.accept().await?.0), None)),
        }
    }
}

/// A listener whose connections are served until the member stops.
#[derive(Debug)]
pub struct Acceptor {
    listener: Listener,
    stop: watch::Receiver<bool>,
    clock: RealClock,
    failures: LineLimit,
}

impl Acceptor {
    pub fn new(listener: Listener, stop: watch::Receiver<bool>) -> Acceptor {
        Acceptor { listener, stop, clock: RealClock::start(), failures: LineLimit::new() }
    }

    /// The next connection, ready to be served, and where it comes from; `None` once the member stops.
    pub async fn next(&mut self) -> Option<(Socket, Option<SocketAddr>)> {
        loop {
            let accepted = tokio::select! {
                biased;
                _ = self.stop.wait_for(|&stop| stop) => return None,
                accepted = self.listener.accept() => accepted,
            };
            match accepted {
                Ok(accepted) => return Some(accepted),
                Err(error) => {
                    if let Some(left_out) = self.failures.due(self.clock.now()) {
                        warn!(%error, left_out, "failed to accept a connection");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }
}

/// Without Nagle's delay: a small answer must not wait for the next one. One whose client is gone without a word is
/// found out.
pub(crate) fn prepare(connection: &TcpStream) -> io::Result<()> {
    connection.set_nodelay(true)?;
    sockopt::set_socket_keepalive(connection, true)?;
    sockopt::set_tcp_keepidle(connection, KEEPALIVE)?;
    sockopt::set_tcp_keepintvl(connection, KEEPALIVE)?;
    Ok(sockopt::set_tcp_keepcnt(connection, KEEPALIVE_PROBES)?)
}

/// Returns once `stop` is true, or nobody is left to say so.
pub async fn stopped(mut stop: watch::Receiver<bool>) {
    // An error means that the sender is gone, which is a stop too.
    _ = stop.wait_for(|&stop| stop).await;
}

#[cfg(test)]
mod tests;
