//! etcd's JSON gateway: one path per method and JSON messages, on top of the gRPC services.
//!
//! ```text
//!    body ── json ── message ── services ── message ── json ── body
//! ```
//!
//! The services validate requests and produce the errors; this module only maps them to HTTP. Messages are
//! converted by their descriptors, so a new method needs only a line in `bindings`.

mod bindings;
mod framing;
mod range;
mod status;
mod web_socket;

use crate::services::{self, Direct, Services};
use bindings::Binding;
use bytes::Bytes;
use detcd_codec::{json, json_body, timeout};
use detcd_member::grpc::CERTIFICATE_NAME;
use framing::Unframe;
use futures_util::stream;
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Method, Response};
use http_body::Frame;
use http_body_util::{Full, StreamBody};
use hyper::upgrade::Upgraded;
use json::Described;
use json_body::{BufferedBytes, Messages};
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio::time::{Instant, timeout_at};
use tonic::Status;
use tonic::body::Body;

const JSON: HeaderValue = HeaderValue::from_static("application/json");
const METADATA_CONTENT_TYPE: (HeaderName, HeaderValue) =
    (HeaderName::from_static("grpc-metadata-content-type"), HeaderValue::from_static("application/grpc"));
/// Headers with this in front are metadata of the call.
const METADATA: &str = "grpc-metadata-";

/// How long the client waits, as gRPC writes it.
const TIMEOUT: HeaderName = HeaderName::from_static("grpc-timeout");

/// The gateway of a port.
#[derive(Debug)]
pub struct Gateway {
    services: Arc<Services>,
    /// Read with the first request: a member that is never asked in JSON does without.
    described: OnceLock<Described>,
    held: BufferedBytes,
}

impl Gateway {
    pub fn new(services: Arc<Services>) -> Gateway {
        Gateway { services, described: OnceLock::new(), held: BufferedBytes::default() }
    }

    /// Answers a request below `/v3/`. A status of 101 says that the call goes on in `serve`.
    pub async fn answer(&self, request: &Parts, body: Body) -> Response<Body> {
        if request.method == Method::GET && web_socket::is_wanted(&request.headers) {
            return web_socket::accept(&request.headers);
        }
        // As etcd: older programs ask for it under another name.
        let path = match request.uri.path().strip_prefix("/v3beta/") {
            Some(rest) => format!("/v3/{rest}"),
            None => request.uri.path().to_owned(),
        };
        let answer = async {
            let deadline = deadline(&request.headers)?;
            within(deadline, self.call(&path, request, body, deadline)).await
        };
        answer.await.unwrap_or_else(|status| status::response(&status))
    }

    /// The call that a WebSocket was asked for.
    pub async fn serve(&self, request: Parts, socket: Upgraded) {
        web_socket::serve(self, request, socket).await;
    }

    async fn call(
        &self,
        path: &str,
        request: &Parts,
        body: Body,
        deadline: Option<Instant>,
    ) -> Result<Response<Body>, Status> {
        let binding = bindings::find(path).ok_or_else(|| Status::not_found("Not Found"))?;
        if request.method != Method::POST {
            return Err(Status::unimplemented("Method Not Allowed"));
        }
        let described = self.described.get_or_init(Described::of_all);
        let method = described.method(binding.method);
        let limit_bytes = self.services.message_bytes_max();
        let mut messages = Messages::new(body, method.input(), limit_bytes, &self.held);
        // Before the call: what cannot be read is refused as such.
        let first = messages.first(method.is_client_streaming()).await?;
        let metadata = metadata(&request.headers);
        let remote = request.extensions.get::<Option<SocketAddr>>().copied().flatten();
        let (handler, call) = self.services.begin(&format!("/{}", binding.method), &metadata, remote)?;
        if handler == services::Method::Direct(Direct::Range) {
            drop(messages);
            return range::answer(
                &self.services,
                &call,
                metadata,
                first.unwrap_or_default(),
                method.output(),
            )
            .await;
        }
        let response = if method.is_client_streaming() {
            self.services.route(grpc_request(binding, metadata, messages.framed_after(first)), call).await
        } else {
            // The rest of the body, if any, is of no interest.
            drop(messages);
            let body = Body::new(Full::new(first.unwrap_or_default()));
            self.services.route(grpc_request(binding, metadata, body), call).await
        };
        let mut answers = Unframe::new(response, method.output());
        if !method.is_server_streaming() {
            let answer =
                answers.next().await?.ok_or_else(|| Status::internal("unary call returned no response"))?;
            answers.end().await?;
            return Ok(json_response(Full::new(Bytes::from(json::text(&answer)))));
        }
        // A stream that is refused is refused with its status, too; later, in its last line alone.
        let first = match within(deadline, answers.next()).await {
            Ok(first) => first,
            Err(status) => return Ok(status::stream_response(&status)),
        };
        let says_something = first.is_some();
        let lines = stream::unfold((first, Some(answers)), move |(ready, answers)| async move {
            let mut answers = answers?;
            let next = match ready {
                Some(message) => Ok(Some(message)),
                None => within(deadline, answers.next()).await,
            };
            let (line, rest) = match next {
                Ok(Some(message)) => (format!("{{\"result\":{}}}\n", json::text(&message)), Some(answers)),
                Ok(None) => return None,
                Err(status) => (status::line(&status), None),
            };
            Some((Ok::<_, Status>(Frame::data(Bytes::from(line))), (None, rest)))
        });
        let mut response = json_response(StreamBody::new(lines));
        if !says_something {
            // As etcd: it gives a type with the first message.
            response.headers_mut().remove(CONTENT_TYPE);
        }
        Ok(response)
    }
}

/// When the client stops waiting, if it says so.
fn deadline(headers: &HeaderMap) -> Result<Option<Instant>, Status> {
    let Some(value) = headers.get(TIMEOUT) else { return Ok(None) };
    let waits = timeout::parse(value.as_bytes()).map_err(|_| {
        Status::invalid_argument(format!(
            "invalid grpc-timeout: {}",
            String::from_utf8_lossy(value.as_bytes())
        ))
    })?;
    // Beyond what a clock can tell, it is no bound.
    Ok(Instant::now().checked_add(waits))
}

async fn within<T>(
    deadline: Option<Instant>,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    match deadline {
        None => work.await,
        Some(deadline) => {
            let done = timeout_at(deadline, work).await;
            done.unwrap_or_else(|_| Err(Status::deadline_exceeded("context deadline exceeded")))
        }
    }
}

fn json_response<B>(body: B) -> Response<Body>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let mut response = Response::new(Body::new(body));
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response.headers_mut().insert(METADATA_CONTENT_TYPE.0, METADATA_CONTENT_TYPE.1);
    response
}

fn grpc_request(binding: &Binding, metadata: HeaderMap, body: Body) -> http::Request<Body> {
    let mut request = http::Request::new(body);
    *request.method_mut() = Method::POST;
    *request.uri_mut() = format!("/{}", binding.method).parse().expect("a method's name is a path");
    *request.headers_mut() = metadata;
    request
}

/// What of the headers is for the call: its token, and whatever says that it is.
fn metadata(headers: &HeaderMap) -> HeaderMap {
    let mut metadata = HeaderMap::new();
    metadata.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    metadata.insert("te", HeaderValue::from_static("trailers"));
    for (name, value) in headers {
        if name == AUTHORIZATION {
            metadata.append(AUTHORIZATION, value.clone());
        } else if let Some(name) = name.as_str().strip_prefix(METADATA)
            && let Ok(name) = HeaderName::from_bytes(name.as_bytes())
            && name != CONTENT_TYPE
            // What says who a certificate is of: the gateway shows none, and nobody may show one through it.
            && name != CERTIFICATE_NAME
        {
            metadata.append(name, value.clone());
        }
    }
    metadata
}

#[cfg(test)]
mod tests;
