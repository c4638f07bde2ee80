//! The proxy's endpoints, each with one connection that is opened on demand. Calls are distributed round-robin. An
//! unreachable endpoint is skipped and retried after a short delay.

use detcd_member::url::Url;
use detcd_net::dial::{self, Pings};
use detcd_net::tls::Tls;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::Mutex;
use tonic::body::Body;
use tracing::{debug, info, warn};

/// Before one that could not be reached is tried again.
const PAUSE: Duration = Duration::from_secs(1);
/// Of one answer that its client does not read yet.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// HTTP/2's largest: clients that do not read are not to hold up the others.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

/// How members are called.
#[derive(Clone, Copy, Debug)]
pub struct Keeping {
    pub pings: Pings,
    /// `--permit-without-stream`: also while there are no calls.
    pub is_pinged_idle: bool,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Members {
    all: RwLock<Arc<[Arc<Member>]>>,
    next: AtomicUsize,
    pub(super) tls: Arc<Tls>,
    keeping: Keeping,
}

#[derive(Debug)]
pub(super) struct Member {
    pub(super) url: Url,
    connection: Mutex<Connection>,
}

#[derive(Debug)]
enum Connection {
    None,
    Open(SendRequest<Body>),
    Failed(Instant),
}

impl Members {
    pub(super) fn new(urls: Vec<Url>, tls: Arc<Tls>, keeping: Keeping) -> Members {
        let members = Members { all: RwLock::default(), next: AtomicUsize::new(0), tls, keeping };
        members.replace(urls);
        members
    }

    /// From now on they are these. Those that stay keep their connections.
    pub(super) fn replace(&self, urls: Vec<Url>) {
        let mut all = self.all.write().expect("no panic while it is held");
        if all.len() == urls.len() && all.iter().zip(&urls).all(|(member, url)| member.url == *url) {
            return;
        }
        let endpoints: Vec<&str> = urls.iter().map(|url| url.text.as_str()).collect();
        info!(?endpoints, "forwarding requests to these endpoints");
        let member = |url: Url| {
            let known = all.iter().find(|member| member.url == url).cloned();
            known.unwrap_or_else(|| Arc::new(Member { url, connection: Mutex::new(Connection::None) }))
        };
        let members: Vec<Arc<Member>> = urls.into_iter().map(member).collect();
        *all = members.into();
    }

    /// All of them, the one whose turn it is first.
    pub(super) fn in_turn(&self) -> impl Iterator<Item = Arc<Member>> + use<> {
        let all = Arc::clone(&self.all.read().expect("no panic while it is held"));
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        (0..all.len()).map(move |number| Arc::clone(&all[first.wrapping_add(number) % all.len()]))
    }

    /// The next one that can be reached, and the connection to it.
    pub(super) async fn reached(&self) -> Option<(Arc<Member>, SendRequest<Body>)> {
        for member in self.in_turn() {
            if let Some(connection) = member.connected(&self.tls, self.keeping).await {
                return Some((member, connection));
            }
        }
        None
    }
}

impl Member {
    /// Whoever comes while a connection is being made waits for the same one.
    async fn connected(&self, tls: &Arc<Tls>, keeping: Keeping) -> Option<SendRequest<Body>> {
        let mut connection = self.connection.lock().await;
        match &*connection {
            Connection::Open(open) if !open.is_closed() => return Some(open.clone()),
            Connection::Failed(at) if at.elapsed() < PAUSE => return None,
            Connection::None | Connection::Open(_) | Connection::Failed(_) => {}
        }
        match open(&self.url, tls, keeping).await {
            Ok(open) => {
                *connection = Connection::Open(open.clone());
                Some(open)
            }
            Err(error) => {
                warn!(endpoint = %self.url, %error, "failed to connect to an endpoint");
                *connection = Connection::Failed(Instant::now());
                None
            }
        }
    }
}

async fn open(
    url: &Url,
    tls: &Arc<Tls>,
    keeping: Keeping,
) -> Result<SendRequest<Body>, Box<dyn Error + Send + Sync>> {
    let socket = dial::connect(url.clone(), Arc::clone(tls), None, dial::HTTP2).await?;
    let mut settings = Builder::new(TokioExecutor::new());
    settings
        .timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .keep_alive_interval(keeping.pings.after)
        .keep_alive_timeout(keeping.pings.answer_max)
        .keep_alive_while_idle(keeping.is_pinged_idle);
    let (calls, connection) = settings.handshake(socket).await?;
    let endpoint = url.text.clone();
    tokio::spawn(async move {
        // Its calls have failed, and say so.
        let ended = connection.await;
        debug!(endpoint, ?ended, "connection to an endpoint closed");
    });
    Ok(calls)
}
