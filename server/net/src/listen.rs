//! Listening sockets. All are bound before anything else starts, and accept connections until the member stops.

use crate::stream::Socket;
use detcd_member::clock::{Clock, RealClock};
use detcd_member::line_limit::LineLimit;
use detcd_member::url::{Place, Url};
use rustix::net::sockopt;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::{TcpListener, TcpSocket, TcpStream, UnixListener};
use tokio::sync::watch;
use tokio_util::either::Either;
use tracing::{info, warn};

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
    /// The address or path that the socket is bound to.
    #[doc(hidden)]
    pub fn address(&self) -> String {
        match &self.listener {
            Listener::Tcp(listener) => {
                listener.local_addr().map(|address| address.to_string()).unwrap_or_default()
            }
            Listener::Unix(_, file) => file.0.display().to_string(),
        }
    }

    /// A second handle of a TCP socket, which stays bound until both are dropped.
    #[doc(hidden)]
    pub fn duplicate(&self) -> io::Result<Listener> {
        let Listener::Tcp(listener) = &self.listener else { return Err(io::ErrorKind::Unsupported.into()) };
        TcpListener::from_std(listener.as_fd().try_clone_to_owned()?.into()).map(Listener::Tcp)
    }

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
    for &url in &urls {
        let network = if url.host().is_some() { "tcp" } else { "unix" };
        let failed = |source| BindError { flag, network, address: url.address(), source };
        let found = match &url.place {
            Place::Tcp { host, port } if host.eq_ignore_ascii_case("localhost") => {
                let wildcard = format!("0.0.0.0:{port}");
                let has_wildcard = urls.iter().any(|other| other.address() == wildcard);
                bind_localhost(*port, has_wildcard, &all, is_shared).map_err(failed)?
            }
            Place::Tcp { .. } => vec![bind_tcp(&url.address(), &all, is_shared).await.map_err(failed)?],
            Place::Socket(path) => vec![bind_file(path, &all).map_err(failed)?],
        };
        for found in found {
            match found {
                Found::Bound(at) => all[at].urls.push(url.clone()),
                Found::New(listener) => all.push(Bound { listener, urls: vec![url.clone()] }),
            }
        }
    }
    for bound in &all {
        info!(flag, address = bound.address(), "bound a listener");
    }
    Ok(all)
}

/// Where a URL leads.
enum Found {
    /// To what is bound already.
    Bound(usize),
    New(Listener),
}

/// Binds both loopback addresses, whatever the hosts file says: clients default to 127.0.0.1, but may resolve `localhost` to ::1.
/// With `has_wildcard`, another socket will cover IPv4.
fn bind_localhost(port: u16, has_wildcard: bool, all: &[Bound], is_shared: bool) -> io::Result<Vec<Found>> {
    let ipv6 = || bind_address((Ipv6Addr::LOCALHOST, port).into(), all, is_shared);
    if has_wildcard {
        return Ok(vec![ipv6()?]);
    }
    let ipv4 = match bind_address((Ipv4Addr::LOCALHOST, port).into(), all, is_shared) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => return Ok(vec![ipv6()?]),
        // A second socket would get another port.
        ipv4 if port == 0 => return Ok(vec![ipv4?]),
        ipv4 => ipv4?,
    };
    // etcd binds only IPv4, so a host without IPv6 or a port that is taken there is no error.
    let ipv6 = ipv6().inspect_err(|error| {
        if error.kind() == io::ErrorKind::AddrInUse {
            warn!(port, "another process listens on [::1], so clients of localhost may reach it instead");
        }
    });
    Ok([ipv4].into_iter().chain(ipv6).collect())
}

/// Binds the first usable address of a host. As in Go, IPv4 is preferred.
async fn bind_tcp(address: &str, all: &[Bound], is_shared: bool) -> io::Result<Found> {
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host has no address");
    let mut addresses: Vec<SocketAddr> = tokio::net::lookup_host(address).await?.collect();
    addresses.sort_by_key(SocketAddr::is_ipv6);
    for address in addresses.into_iter().flat_map(dual_stack_first) {
        match bind_address(address, all, is_shared) {
            Ok(found) => return Ok(found),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

fn bind_address(address: SocketAddr, all: &[Bound], is_shared: bool) -> io::Result<Found> {
    let is_bound = |bound: &Bound| match &bound.listener {
        Listener::Tcp(listener) => listener.local_addr().is_ok_and(|bound| bound == address),
        Listener::Unix(..) => false,
    };
    match all.iter().position(is_bound) {
        Some(at) => Ok(Found::Bound(at)),
        None => Ok(Found::New(Listener::Tcp(listen_on(address, is_shared)?))),
    }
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
