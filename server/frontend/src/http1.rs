//! Serves an HTTP/1.1 connection with hyper: sequential requests, the last of which may upgrade it to a WebSocket.

mod half_close;
mod shared_body;
mod short_reads;

use crate::acceptor::linger::Linger;
use crate::http::Site;
use detcd_net::stream::Stream;
use detcd_telemetry::audit_log;
use half_close::{Grace, HalfClose};
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use shared_body::SharedBody;
use short_reads::ShortReads;
use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::body::Body;

/// From the end of one request to the end of the next one's head. Probes and scrapes come more often.
const HEAD_MAX: Duration = Duration::from_secs(120);
/// The head of a request; a longer one is refused with 431.
const HEAD_BYTES_MAX: usize = 64 * 1024;
/// Headers of a request; more are refused with 431.
const HEADERS_MAX: usize = 128;

/// Serves a connection until the client closes it, or, once `stop` is ready, until its request has ended.
pub(crate) async fn serve(
    stream: Linger<Stream>,
    http: Arc<Site>,
    is_tls: bool,
    remote: Option<SocketAddr>,
    audited: Option<Arc<str>>,
    stop: impl Future<Output = ()>,
) {
    let (upgraded, grace) = (Mutex::new(None), Grace::default());
    let answer = service_fn(|mut request: Request<Incoming>| {
        let (http, audited, upgraded) = (Arc::clone(&http), audited.clone(), &upgraded);
        let (answering, grace) = (grace.begin(request.uri().path()), grace.clone());
        async move {
            let upgrade = hyper::upgrade::on(&mut request);
            request.extensions_mut().insert(remote);
            let (parts, body) = request.into_parts();
            let body = SharedBody::new(body, grace);
            let mut response: Response<Body> = audit_log::audited(
                audited.as_ref(),
                parts.uri.path(),
                http.answer(&parts, Body::new(body.clone()), is_tls),
            )
            .await;
            if response.status() == StatusCode::SWITCHING_PROTOCOLS {
                *upgraded.lock().expect("no panic while it is held") = Some((parts, upgrade));
            } else if !body.discard_rest().await {
                response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
            }
            // Unlike `map_frame`, this keeps the body's length.
            let keep = move |error| {
                let _until_the_body_is_dropped = &answering;
                error
            };
            Ok::<_, Infallible>(response.map(|body| body.map_err(keep)))
        }
    });
    let mut settings = http1::Builder::new();
    settings
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX);
    let mut stop = pin!(stop);
    let socket = TokioIo::new(HalfClose::new(ShortReads(stream), grace.clone()));
    let mut connection = pin!(settings.serve_connection(socket, answer).with_upgrades());
    tokio::select! {
        biased;
        // An error is the client's own: it is gone, or did not speak HTTP, and was told.
        _ = &mut connection => {}
        () = &mut stop => {
            connection.as_mut().graceful_shutdown();
            _ = connection.await;
            return;
        }
    }
    let upgraded = upgraded.lock().expect("no panic while it is held").take();
    let Some((request, upgrade)) = upgraded else { return };
    if let Ok(socket) = upgrade.await {
        let path = request.uri.path().to_owned();
        tokio::select! {
            biased;
            () = stop => {}
            () = audit_log::audited(audited.as_ref(), &path, http.serve_upgraded(request, socket)) => {}
        }
    }
}
