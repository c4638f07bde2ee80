//! Performs the TLS handshake, if any, and detects the HTTP version.
//!
//! ```text
//!    socket ── TLS? (first byte) ── handshake ── client certificate ─┬─ HTTP/2 (ALPN, or its preface)
//!          └── no ───────────────────────────────────────────────────┴─ HTTP/1.1 (anything else)
//! ```
//!
//! TLS and plaintext URLs may share an address. This runs in the connection's own task and has a timeout, so a silent
//! client delays no other.

use detcd_codec::sniff::{self, Rewound, Version};
use detcd_member::clock::{Clock, RealClock};
use detcd_member::line_limit::LineLimit;
use detcd_net::stream::{Socket, Stream};
use detcd_net::tls::{NameFilter, Tls, check_address, common_name, reason};
use http::HeaderValue;
use rustls::server::Acceptor;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;
use tokio_rustls::LazyConfigAcceptor;
use tokio_util::either::Either;
use tracing::warn;

/// From the socket to the first bytes of HTTP, a handshake of TLS included. etcd gives the handshake as much.
const OPEN_MAX: Duration = Duration::from_secs(10);

/// The protocols that a port accepts.
#[derive(Debug)]
pub struct Handshake {
    /// Whose port it is, for the log.
    side: Side,
    /// Whether a connection may be without TLS.
    is_plain: bool,
    /// For connections with TLS.
    tls: Option<Arc<Tls>>,
    clock: RealClock,
    rejected: LineLimit,
}

/// Who comes to a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Side {
    Client,
    Peer,
}

/// A connection that was admitted.
#[derive(Debug)]
pub struct Admitted {
    pub stream: Stream,
    pub version: Version,
    pub is_tls: bool,
    /// With `--client-cert-auth`, a client's common name, which is the user of calls without a token. For a peer, all names in
    /// its certificate, separated by commas.
    pub(crate) certificate_name: Option<HeaderValue>,
}

impl Handshake {
    /// For the connections of one address: `is_plain` and `tls` as the URLs are that name it.
    pub fn new(side: Side, is_plain: bool, tls: Option<Arc<Tls>>) -> Handshake {
        assert!(is_plain || tls.is_some(), "a port admits something");
        Handshake { side, is_plain, tls, clock: RealClock::start(), rejected: LineLimit::new() }
    }

    /// Finds out what a connection is; `None` where it is not admitted, has ended, or took too long.
    pub async fn open(&self, socket: Socket, remote: Option<SocketAddr>) -> Option<Admitted> {
        match timeout(OPEN_MAX, self.admit(Rewound::new(socket), remote)).await {
            Ok(Ok(admitted)) => admitted,
            Ok(Err(rejected)) => {
                self.log(remote, &rejected);
                None
            }
            Err(_) => None,
        }
    }

    async fn admit(
        &self,
        mut socket: Rewound<Socket>,
        remote: Option<SocketAddr>,
    ) -> Result<Option<Admitted>, Rejected> {
        let tls = match (&self.tls, self.is_plain) {
            (None, _) => None,
            (Some(tls), false) => Some(tls),
            (Some(tls), true) => match socket.sniff(sniff::is_tls).await {
                Ok(Some(is_tls)) => is_tls.then_some(tls),
                Ok(None) | Err(_) => return Ok(None),
            },
        };
        let Some(tls) = tls else { return Ok(versioned(Rewound::new(Either::Left(socket)), false).await) };
        let Some(stream) = self.accept_tls(tls, socket, remote).await? else { return Ok(None) };
        let certificate_name = match (self.side, stream.get_ref().1.peer_certificates()) {
            (Side::Client, Some([leaf, ..])) if tls.names_users() => {
                // Without a name that metadata can hold it says nothing of who asks.
                common_name(leaf).and_then(|name| HeaderValue::from_bytes(name.as_bytes()).ok())
            }
            (Side::Peer, Some([leaf, ..])) => {
                let mut names = tls.names_of_peer(leaf);
                names.retain(|name| !name.contains(|c: char| c == ',' || c.is_control()));
                Some(
                    HeaderValue::from_bytes(names.join(",").as_bytes())
                        .expect("it has no control characters"),
                )
            }
            _ => None,
        };
        let by_alpn = match stream.get_ref().1.alpn_protocol() {
            Some(b"h2") => Some(Version::Http2),
            Some(_) => Some(Version::Http1),
            None => None,
        };
        let stream = Rewound::new(Either::Right(Box::new(stream)));
        Ok(match by_alpn {
            Some(version) => Some(Admitted { stream, version, is_tls: true, certificate_name }),
            None => versioned(stream, true).await.map(|admitted| Admitted { certificate_name, ..admitted }),
        })
    }

    /// `None` for those that ended before they said hello: whoever looks whether a port is open does so.
    async fn accept_tls(
        &self,
        tls: &Tls,
        socket: Rewound<Socket>,
        remote: Option<SocketAddr>,
    ) -> Result<Option<tokio_rustls::server::TlsStream<NameFilter<Rewound<Socket>>>>, Rejected> {
        let rejected = |server_name: Option<String>, error: io::Error| Rejected {
            server_name: server_name.unwrap_or_default(),
            reason: reason(&error),
        };
        let hello = match LazyConfigAcceptor::new(Acceptor::default(), NameFilter::new(socket)).await {
            Ok(hello) => hello,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
            Err(error) => return Err(rejected(None, error)),
        };
        let server_name = hello.client_hello().server_name().map(str::to_owned);
        let config = tls.server_for(&hello.io).expect("a port with TLS has a certificate");
        let stream = hello.into_stream(config).await.map_err(|error| rejected(server_name.clone(), error))?;
        if tls.checks_address()
            && let Some([leaf, ..]) = stream.get_ref().1.peer_certificates()
            && let Some(remote) = remote
        {
            let found = check_address(leaf, remote.ip().to_canonical()).await;
            found.map_err(|reason| Rejected { server_name: server_name.unwrap_or_default(), reason })?;
        }
        Ok(Some(stream))
    }

    /// As etcd words it, but at most once a second.
    fn log(&self, remote: Option<SocketAddr>, rejected: &Rejected) {
        let Some(left_out) = self.rejected.due(self.clock.now()) else { return };
        let remote_addr = remote.map(|remote| remote.to_string()).unwrap_or_default();
        let Rejected { server_name, reason: error } = rejected;
        match self.side {
            Side::Client => {
                warn!(remote_addr, server_name, error, left_out, "rejected connection on client endpoint");
            }
            Side::Peer => {
                warn!(remote_addr, server_name, error, left_out, "rejected connection on peer endpoint");
            }
        }
    }
}

/// A connection that TLS refused.
#[derive(Debug)]
struct Rejected {
    server_name: String,
    reason: String,
}

async fn versioned(mut stream: Stream, is_tls: bool) -> Option<Admitted> {
    let version = stream.sniff(sniff::version).await.ok().flatten()?;
    Some(Admitted { stream, version, is_tls, certificate_name: None })
}
