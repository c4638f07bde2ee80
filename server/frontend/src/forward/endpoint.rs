//! The proxy's connection to one endpoint, and its health checks.
//!
//! A frozen member keeps its connections open, and its kernel accepts new ones, so only a response shows that it works. The
//! checks are gRPC calls, because etcd disconnects a client that sends HTTP/2 pings more often than every 5 s.

use detcd_member::url::Url;
use detcd_net::dial::{self, Pings};
use detcd_net::tls::Tls;
use http::header::{CONTENT_TYPE, TE};
use http::{Request, Uri};
use http_body_util::{BodyExt, Full};
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioTimer};
use std::convert::Infallible;
use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::body::Body;
use tonic::{Code, Status};
use tracing::{info, warn};

/// The least time between two connection attempts.
const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An endpoint that takes longer gets calls only if no other is healthy.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// An empty `HealthCheckRequest` in gRPC's framing.
const CHECK_REQUEST: &[u8] = &[0; 5];
/// A `HealthCheckResponse` with that status, in gRPC's framing.
const NOT_SERVING: &[u8] = &[0, 0, 0, 0, 2, 0x08, 2];
/// How much of a response is buffered for a client that does not read it.
const STREAM_WINDOW_BYTES: u32 = 1024 * 1024;
/// HTTP/2's maximum, so that clients that do not read cannot block the others.
const CONNECTION_WINDOW_BYTES: u32 = (1 << 31) - 1;

type BoxError = Box<dyn Error + Send + Sync>;

/// The keepalive settings of connections to members.
#[derive(Clone, Copy, Debug)]
pub struct Keeping {
    pub pings: Pings,
    /// `--permit-without-stream`: also while there are no calls.
    pub is_pinged_idle: bool,
}

#[derive(Clone, Debug)]
pub(super) enum State {
    /// Calls wait for the outcome. Retries after a failed attempt stay `Down`.
    Connecting,
    Healthy(SendRequest<Body>),
    /// It responds, but has no leader or reports `NOT_SERVING`. It can still serve serializable reads.
    Unready(SendRequest<Body>),
    /// A health check is overdue. Open calls continue until the keepalive closes the connection.
    Slow(SendRequest<Body>),
    Down,
}

impl State {
    pub(super) fn is_settled(&self) -> bool {
        match self {
            State::Connecting => false,
            State::Healthy(connection) | State::Unready(connection) | State::Slow(connection) => {
                !connection.is_closed()
            }
            State::Down => true,
        }
    }
}

/// Keeps a connection open until the receivers are dropped.
pub(super) fn maintain(url: Url, tls: Arc<Tls>, keeping: Keeping) -> watch::Receiver<State> {
    let (state, receiver) = watch::channel(State::Connecting);
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = state.closed() => {}
            never = reconnect(&url, &tls, keeping, &state) => match never {},
        }
    });
    receiver
}

async fn reconnect(url: &Url, tls: &Arc<Tls>, keeping: Keeping, state: &watch::Sender<State>) -> Infallible {
    loop {
        let next_attempt = Instant::now() + RECONNECT_INTERVAL;
        let Err(error) = serve(url, tls, keeping, state).await;
        if matches!(*state.borrow(), State::Healthy(_)) && Instant::now() >= next_attempt {
            info!(endpoint = %url, %error, "reconnecting to an endpoint");
            state.send_replace(State::Connecting);
        } else if !matches!(state.send_replace(State::Down), State::Down) {
            warn!(endpoint = %url, %error, "failed to connect to an endpoint");
        }
        sleep_until(next_attempt).await;
    }
}

/// Connects, and checks the endpoint until the connection fails.
async fn serve(
    url: &Url,
    tls: &Arc<Tls>,
    keeping: Keeping,
    state: &watch::Sender<State>,
) -> Result<Infallible, BoxError> {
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
    let checks = async {
        loop {
            let mut response = pin!(check(url, calls.clone()));
            let is_serving = if let Ok(response) = timeout(CHECK_TIMEOUT, &mut response).await {
                response?
            } else {
                warn!(endpoint = %url, timeout = ?CHECK_TIMEOUT, "avoiding an endpoint whose health check timed out");
                state.send_replace(State::Slow(calls.clone()));
                response.await?
            };
            let next = if is_serving { State::Healthy(calls.clone()) } else { State::Unready(calls.clone()) };
            match (state.send_replace(next), is_serving) {
                (State::Unready(_) | State::Slow(_) | State::Down, true) => {
                    info!(endpoint = %url, "endpoint is responding again")
                }
                (State::Unready(_), false) | (_, true) => {}
                (_, false) => {
                    warn!(endpoint = %url, "avoiding an endpoint that reports NOT_SERVING or has no leader")
                }
            }
            sleep(CHECK_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        // A task of its own, because open calls continue after the endpoint is removed.
        closed = tokio::spawn(connection) => {
            closed??;
            Err("the connection was closed".into())
        }
        failed = checks => failed,
    }
}

/// Whether the endpoint serves. Any status but `Unavailable` counts as yes, because not every server implements the health service.
async fn check(url: &Url, mut calls: SendRequest<Body>) -> Result<bool, BoxError> {
    let request = Request::post(uri(url, "/grpc.health.v1.Health/Check")?)
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .header("hasleader", "true")
        .body(Body::new(Full::new(bytes::Bytes::from_static(CHECK_REQUEST))))?;
    let (head, mut body) = calls.send_request(request).await?.into_parts();
    let is_unavailable =
        Status::from_header_map(&head.headers).is_some_and(|status| status.code() == Code::Unavailable);
    // Dropping an unfinished body would reset the stream.
    let mut message: Vec<u8> = Vec::new();
    while let Some(Ok(frame)) = body.frame().await {
        let room = (NOT_SERVING.len() + 1).saturating_sub(message.len());
        message.extend(frame.data_ref().into_iter().flatten().take(room));
    }
    Ok(!is_unavailable && message != NOT_SERVING)
}

/// The URI of a call to an endpoint.
pub(super) fn uri(url: &Url, path: &str) -> Result<Uri, Status> {
    let uri =
        dial::authority(url).and_then(|authority| Uri::try_from(format!("http://{authority}{path}")).ok());
    uri.ok_or_else(|| Status::internal(format!("invalid endpoint URL {url}")))
}
