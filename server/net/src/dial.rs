//! Opens connections to peers, using each URL's scheme and this member's peer TLS settings.

use crate::stream::Socket;
use crate::tls::{Tls, readable, reason};
use detcd_member::clock::BoxFuture;
use detcd_member::pb::AuthenticateRequest;
use detcd_member::pb::auth_client::AuthClient;
use detcd_member::peer::grpc::{CONNECT_TIMEOUT, Dial};
use detcd_member::url::{Place, Url};
use http::Uri;
use http::uri::Authority;
use hyper_util::rt::TokioIo;
use rustls::pki_types::ServerName;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream, UnixStream, lookup_host};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use tonic::transport::{Channel, Endpoint};
use tonic::{
    Status,
    metadata::{Ascii, MetadataValue},
};
use tower::{Service, service_fn};
use tracing::{info, warn};

/// From the first byte to the last of a handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(5);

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
    tls: Arc<Tls>,
    /// The address that connections are made from; `None`: the system chooses one.
    from: Option<IpAddr>,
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
        Ok(DialPeers { tls, from })
    }

    /// What members show and believe.
    pub fn tls(&self) -> &Arc<Tls> {
        &self.tls
    }

    /// A connection on which this protocol is spoken, as TLS names it.
    pub async fn connect(&self, url: Url, protocol: &[u8]) -> io::Result<Connection> {
        connect(url, Arc::clone(&self.tls), self.from, protocol).await
    }
}

impl Dial for DialPeers {
    fn dial(&self, url: &str) -> BoxFuture<'static, Option<Channel>> {
        let dialing = self.try_dial(url);
        Box::pin(async move { dialing.await.ok() })
    }

    fn try_dial(&self, url: &str) -> BoxFuture<'static, Result<Channel, String>> {
        let (url, tls, from) = (Url::parse(url), Arc::clone(&self.tls), self.from);
        Box::pin(async move {
            let url = url.map_err(|expected| format!("invalid URL: expected {expected}"))?;
            let endpoint = peer_endpoint(&url).ok_or("invalid URL")?;
            endpoint.connect_with_connector(connector(url, tls, from)).await.map_err(cause)
        })
    }

    fn dial_lazily(&self, url: &str) -> Option<Channel> {
        let (url, tls) = (Url::parse(url).ok()?, Arc::clone(&self.tls));
        let endpoint = peer_endpoint(&url)?;
        Some(endpoint.connect_with_connector_lazy(connector(url, tls, self.from)))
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
pub(crate) async fn to_client_port(url: &Url, tls: &Arc<Tls>, pings: Pings) -> Result<Channel, String> {
    let endpoint = endpoint(url).ok_or_else(|| "invalid URL".to_owned())?;
    let endpoint = endpoint
        .http2_keep_alive_interval(pings.after.max(PING_AFTER))
        .keep_alive_timeout(pings.answer_max)
        .keep_alive_while_idle(true);
    let connected = endpoint.connect_with_connector(connector(url.clone(), Arc::clone(tls), None)).await;
    connected.map_err(cause)
}

fn cause(error: tonic::transport::Error) -> String {
    std::error::Error::source(&error).unwrap_or(&error).to_string()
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

/// A connection whenever a channel wants one.
fn connector(
    url: Url,
    tls: Arc<Tls>,
    from: Option<IpAddr>,
) -> impl Service<Uri, Response = Connection, Error = io::Error, Future: Send> + Send + 'static {
    service_fn(move |_: Uri| connect(url.clone(), Arc::clone(&tls), from, HTTP2))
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

/// A connection on which this protocol is spoken, as TLS names it, from this address if there is one.
pub async fn connect(
    url: Url,
    tls: Arc<Tls>,
    from: Option<IpAddr>,
    protocol: &[u8],
) -> io::Result<Connection> {
    let socket = timeout(CONNECT_TIMEOUT, reach(&url, from)).await??;
    if !url.is_tls {
        return Ok(TokioIo::new(Either::Left(socket)));
    }
    let name = tls.name_of(url.host().unwrap_or("localhost")).to_owned();
    let name =
        ServerName::try_from(name).map_err(|error| io::Error::new(io::ErrorKind::InvalidInput, error))?;
    let mut config = (*tls.client().map_err(io::Error::other)?).clone();
    config.alpn_protocols = vec![protocol.to_vec()];
    let handshake = TlsConnector::from(Arc::new(config)).connect(name, socket);
    match timeout(HANDSHAKE_MAX, handshake).await? {
        Ok(stream) => Ok(TokioIo::new(Either::Right(stream))),
        Err(error) => {
            // At most as often as connections are tried: once a second.
            warn!(url = %url, error = reason(&error), "failed to connect: TLS handshake failed");
            Err(readable(error))
        }
    }
}

async fn reach(url: &Url, from: Option<IpAddr>) -> io::Result<Socket> {
    match &url.place {
        Place::Tcp { .. } => {
            let stream = match from {
                Some(from) => connect_from(from, &url.address()).await?,
                None => TcpStream::connect(url.address()).await?,
            };
            stream.set_nodelay(true)?;
            Ok(Either::Left(stream))
        }
        Place::Socket(path) => Ok(Either::Right(UnixStream::connect(path).await?)),
    }
}

/// Of the meanings of an address only those can be reached that are of the same kind: IPv4, or IPv6.
async fn connect_from(from: IpAddr, address: &str) -> io::Result<TcpStream> {
    let mut failure = io::Error::new(
        io::ErrorKind::AddrNotAvailable,
        format!("{address} has no address that is reachable from {from}"),
    );
    for meaning in lookup_host(address).await?.filter(|meaning| meaning.is_ipv4() == from.is_ipv4()) {
        let socket = if from.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.bind(SocketAddr::new(from, 0))?;
        match socket.connect(meaning).await {
            Ok(stream) => return Ok(stream),
            Err(error) => failure = error,
        }
    }
    Err(failure)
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
    async fn members_are_called_from_the_address_that_was_chosen() {
        let dialer = DialPeers::new(tls(), Some("127.0.0.2".parse().unwrap())).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = Url::parse(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
        let connection = dialer.connect(url, HTTP2).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip().to_string(), "127.0.0.2");
        drop(connection);
        let other = dialer.connect(Url::parse("http://[::1]:1").unwrap(), HTTP2).await.unwrap_err();
        assert!(other.to_string().contains("no address that is reachable from 127.0.0.2"), "{other}");
    }

    #[test]
    fn an_address_of_another_machine_is_refused() {
        let refused = DialPeers::new(tls(), Some("203.0.113.1".parse().unwrap())).unwrap_err();
        assert!(refused.contains("cannot bind to 203.0.113.1"), "{refused}");
    }
}
