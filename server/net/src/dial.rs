//! Opens connections to peers, using each URL's scheme and this member's peer TLS settings.

use crate::encoded_call;
use crate::stream::Socket;
use crate::tcp::{self, Deadline};
use crate::tls::{Tls, is_of_witness, readable, reason};
use detcd_member::clock::BoxFuture;
use detcd_member::pb::AuthenticateRequest;
use detcd_member::pb::auth_client::AuthClient;
use detcd_member::peer::WITNESS_NAME;
use detcd_member::peer::grpc::{Dial, FrameBatches, FrameCall, FrameResponses, dial_error};
use detcd_member::url::{Place, Url};
use http::Uri;
use http::uri::Authority;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use std::io;
use std::net::{IpAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tonic::Status;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tower::{Service, service_fn};
use tracing::{info, warn};

/// Covers DNS, TCP and TLS where no flag sets a timeout.
#[doc(hidden)]
pub const DIAL_TIMEOUT: Duration = Duration::from_secs(10);

/// A member of etcd's takes pings every 5 s, and no more.
const PING_AFTER: Duration = Duration::from_secs(10);

/// Detects a peer whose host vanished without closing the connection. TCP alone takes about 15 minutes.
const PEER_PINGS: Pings = Pings { after: Duration::from_secs(2), answer_max: Duration::from_secs(8) };

/// The protocol that calls are made in, as TLS names it.
pub const HTTP2: &[u8] = b"h2";

pub type Connection = TokioIo<Either<Socket, TlsStream<Socket>>>;

/// Dials peer URLs.
#[derive(Debug)]
pub struct DialPeers {
    connector: Connector,
}

/// The settings of an outgoing connection.
#[derive(Clone, Debug)]
#[doc(hidden)]
pub struct Connector {
    tls: Arc<Tls>,
    /// The local address. The system chooses one by default.
    from: Option<IpAddr>,
    /// Covers DNS, TCP and TLS.
    timeout: Duration,
    /// Covers the TCP handshake with one address.
    round_trip_timeout: Duration,
    rejects_witness: bool,
}

impl DialPeers {
    /// With the settings for peers.
    ///
    /// # Errors
    /// `from` is no address of this machine.
    pub fn new(tls: Arc<Tls>, from: Option<IpAddr>) -> Result<DialPeers, String> {
        if let Some(address) = from {
            UdpSocket::bind((address, 0)).map_err(|error| {
                format!(
                    "--feature-gates: SetMemberLocalAddr: cannot bind to {address} from \
                     --initial-advertise-peer-urls: {error}"
                )
            })?;
            info!("LocalAddr" = %address, "setting member local address");
        }
        Ok(DialPeers { connector: Connector { from, ..Connector::new(tls, DIAL_TIMEOUT) } })
    }

    /// Derives the timeouts from `--election-timeout`, with etcd's formulas for a request and for a peer dial. The TCP
    /// handshake gets the shorter one, because the kernel's growing delays between SYNs would delay the end of a partition.
    #[must_use]
    #[doc(hidden)]
    pub fn with_election_timeout(mut self, election_timeout: Duration) -> DialPeers {
        self.connector.timeout = Duration::from_secs(5) + 2 * election_timeout;
        self.connector.round_trip_timeout = Duration::from_secs(1) + election_timeout;
        self
    }

    /// The peer TLS settings.
    pub fn tls(&self) -> &Arc<Tls> {
        &self.connector.tls
    }

    /// Opens a connection. `protocol` is its ALPN name.
    pub async fn connect(&self, url: Url, protocol: &[u8]) -> io::Result<Connection> {
        self.connector.connect(&url, protocol).await
    }
}

impl Dial for DialPeers {
    fn dial(&self, url: &str) -> BoxFuture<'static, Option<Channel>> {
        let dialing = self.open(url);
        Box::pin(async move { dialing.await.ok() })
    }

    fn send_frames(
        &self,
        channel: Channel,
        call: FrameCall,
        batches: FrameBatches,
    ) -> BoxFuture<'static, Result<FrameResponses, Status>> {
        Box::pin(encoded_call::send_frames(channel, call, batches))
    }

    fn try_dial(&self, url: &str) -> BoxFuture<'static, Result<Channel, String>> {
        let dialing = self.open(url);
        Box::pin(async move { dialing.await.map_err(|error| error.to_string()) })
    }

    fn open(&self, url: &str) -> BoxFuture<'static, io::Result<Channel>> {
        let (url, connector) = (Url::parse(url), self.connector.clone());
        Box::pin(async move {
            let url =
                url.map_err(|expected| io::Error::other(format!("invalid URL: expected {expected}")))?;
            let endpoint = peer_endpoint(&url).ok_or_else(|| io::Error::other("invalid URL"))?;
            endpoint.connect_with_connector(connector.service(url)).await.map_err(dial_error)
        })
    }

    fn dial_lazily(&self, url: &str) -> Option<Channel> {
        let url = Url::parse(url).ok()?;
        Some(peer_endpoint(&url)?.connect_with_connector_lazy(self.connector.clone().service(url)))
    }

    fn for_data_members(&self) -> Option<Arc<dyn Dial>> {
        Some(Arc::new(DialPeers { connector: Connector { rejects_witness: true, ..self.connector.clone() } }))
    }

    fn setup_timeout(&self) -> Duration {
        self.connector.timeout
    }

    fn response_timeout(&self) -> Duration {
        self.connector.round_trip_timeout
    }
}

/// How a connection is kept alive, and found dead where the other side is gone without a word.
#[derive(Clone, Copy, Debug)]
pub struct Pings {
    /// Of silence before each.
    pub after: Duration,
    pub answer_max: Duration,
}

impl Default for Pings {
    fn default() -> Pings {
        Pings { after: PING_AFTER, answer_max: PING_AFTER }
    }
}

/// A connection to the client port of a member of another cluster, with the settings for that one.
pub(crate) async fn to_client_port(url: &Url, connector: Connector, pings: Pings) -> Result<Channel, String> {
    let endpoint = endpoint(url).ok_or_else(|| "invalid URL".to_owned())?;
    let endpoint = endpoint
        .http2_keep_alive_interval(pings.after.max(PING_AFTER))
        .keep_alive_timeout(pings.answer_max)
        .keep_alive_while_idle(true);
    let connected = endpoint.connect_with_connector(connector.service(url.clone())).await;
    connected.map_err(|error| dial_error(error).to_string())
}

fn peer_endpoint(url: &Url) -> Option<Endpoint> {
    Some(endpoint(url)?.http2_keep_alive_interval(PEER_PINGS.after).keep_alive_timeout(PEER_PINGS.answer_max))
}

/// Logs in to another cluster: what calls have as `token` from then on.
pub async fn log_in(channel: Channel, name: &str, password: &str) -> Result<MetadataValue<Ascii>, Status> {
    let proof = AuthenticateRequest { name: name.to_owned(), password: password.to_owned() };
    let answer = AuthClient::new(channel).authenticate(proof).await?.into_inner();
    MetadataValue::try_from(answer.token)
        .map_err(|_| Status::unauthenticated("the server returned an invalid auth token"))
}

/// For calls to this URL; the connection itself is `connect`'s.
pub fn endpoint(url: &Url) -> Option<Endpoint> {
    Endpoint::from_shared(format!("http://{}", authority(url)?)).ok()
}

/// What a call's `:authority` says.
pub fn authority(url: &Url) -> Option<Authority> {
    match &url.place {
        Place::Tcp { .. } => url.address().parse().ok(),
        // As Go's client: the name of the file, where that can stand there.
        Place::Socket(path) => {
            let name = Path::new(path).file_name().and_then(|name| name.to_str());
            let name = name.and_then(|name| name.parse().ok());
            Some(name.unwrap_or_else(|| Authority::from_static("localhost")))
        }
    }
}

/// Opens a connection within 10 s, from the local address `from` if it is set. `protocol` is its ALPN name.
pub async fn connect(
    url: Url,
    tls: Arc<Tls>,
    from: Option<IpAddr>,
    protocol: &[u8],
) -> io::Result<Connection> {
    Connector { from, ..Connector::new(tls, DIAL_TIMEOUT) }.connect(&url, protocol).await
}

impl Connector {
    /// `timeout` covers DNS, TCP and TLS.
    pub fn new(tls: Arc<Tls>, timeout: Duration) -> Connector {
        Connector { tls, from: None, timeout, round_trip_timeout: timeout, rejects_witness: false }
    }

    /// Opens a connection. `protocol` is its ALPN name.
    pub async fn connect(&self, url: &Url, protocol: &[u8]) -> io::Result<Connection> {
        let deadline = Deadline::after(self.timeout);
        let socket = self.socket(url, deadline).await?;
        if !url.is_tls {
            return Ok(TokioIo::new(Either::Left(socket)));
        }
        let name = self.tls.name_of(url.host().unwrap_or("localhost")).to_owned();
        let name =
            ServerName::try_from(name).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
        let mut config = (*self.tls.client().map_err(io::Error::other)?).clone();
        config.alpn_protocols = vec![protocol.to_vec()];
        let handshake = TlsConnector::from(Arc::new(config)).connect(name, socket);
        match deadline.limit("TLS handshake", handshake).await? {
            Ok(stream) => match stream.get_ref().1.peer_certificates() {
                Some([leaf, ..]) if self.rejects_witness && is_of_witness(leaf) => {
                    Err(io::Error::other(format!(
                        "a witness's certificate cannot act as a data member; unless this peer is the witness, issue its certificate without {WITNESS_NAME}"
                    )))
                }
                _ => Ok(TokioIo::new(Either::Right(stream))),
            },
            Err(error) => {
                // The caller's backoff limits the rate of this line.
                warn!(url = %url, error = reason(&error), "failed to connect: TLS handshake failed");
                Err(readable(error))
            }
        }
    }

    /// The alert with which a server rejects this side's certificate, or its lack.
    ///
    /// With TLS 1.3, it follows the handshake, and a client that writes first may only see the connection reset.
    pub(crate) async fn rejection(&self, url: &Url) -> Option<io::Error> {
        let error = self.connect(url, HTTP2).await.ok()?.into_inner().read(&mut [0]).await.err()?;
        (error.kind() == io::ErrorKind::InvalidData).then_some(error)
    }

    async fn socket(&self, url: &Url, deadline: Deadline) -> io::Result<Socket> {
        match &url.place {
            Place::Tcp { .. } => {
                let addresses = tcp::resolve(&url.address(), self.from, deadline).await?;
                let deadline = deadline.at_most(self.round_trip_timeout);
                Ok(Either::Left(tcp::connect_any(&addresses, self.from, deadline).await?))
            }
            Place::Socket(path) => match deadline.limit("connection", UnixStream::connect(path)).await? {
                // A process that stops gracefully removes its socket.
                Err(error) if error.kind() == io::ErrorKind::NotFound => {
                    Err(io::Error::new(io::ErrorKind::ConnectionRefused, error))
                }
                connected => connected.map(Either::Right),
            },
        }
    }

    /// Connects whenever a tonic channel needs a connection.
    pub(crate) fn service(
        self,
        url: Url,
    ) -> impl Service<Uri, Response = Connection, Error = io::Error, Future: Send> + Send + 'static {
        service_fn(move |_: Uri| {
            let (connector, url) = (self.clone(), url.clone());
            async move { connector.connect(&url, HTTP2).await }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_flags::TlsSettings;
    use tokio::net::TcpListener;

    fn tls() -> Arc<Tls> {
        Arc::new(Tls::new(TlsSettings::default()).unwrap())
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs loopback addresses other than 127.0.0.1")]
    async fn dialer_binds_to_configured_local_address() {
        let dialer = DialPeers::new(tls(), Some("127.0.0.2".parse().unwrap())).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let connection = dialer.connect(url, HTTP2).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), "127.0.0.2");
        drop(connection);
        let other = dialer.connect(Url::parse("http://[::1]:1").unwrap(), HTTP2).await.unwrap_err();
        assert!(other.to_string().contains("no address that is reachable from 127.0.0.2"), "{other}");
    }

    #[tokio::test]
    async fn closed_port_and_missing_socket_return_connection_refused() {
        let (dialer, dir) = (DialPeers::new(tls(), None).unwrap(), tempfile::tempdir().unwrap());
        let (port, socket) = (detcd_testkit::free_port(), dir.path().join("missing"));
        for url in [format!("http://localhost:{port}"), format!("unix://{}", socket.display())] {
            assert_eq!(
                dialer.open(&url).await.unwrap_err().kind(),
                io::ErrorKind::ConnectionRefused,
                "{url}"
            );
        }
    }

    #[test]
    fn non_local_bind_address_is_rejected() {
        let refused = DialPeers::new(tls(), Some("203.0.113.1".parse().unwrap())).unwrap_err();
        assert!(refused.contains("cannot bind to 203.0.113.1"), "{refused}");
    }
}
