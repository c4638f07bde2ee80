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
mod json_pieces;
mod short_frames;
mod status;
mod web_socket;
mod whole_lines;

use crate::services::{Handler, Responses, Services, UnaryHandler};
use bindings::Binding;
use bytes::Bytes;
use detcd_codec::frame::PREFIX_BYTES;
use detcd_codec::request_memory::RequestMemory;
use detcd_codec::{json, json_body, timeout};
use detcd_member::grpc::CERTIFICATE_NAME;
use detcd_telemetry::metrics::Call;
use framing::Unframe;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt, TryStreamExt};
use http::header::{AUTHORIZATION, CONTENT_TYPE, HeaderName, HeaderValue};
use http::request::Parts;
use http::{HeaderMap, Method, Response, Version};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::upgrade::Upgraded;
use json::Described;
use json_body::{BufferedBytes, Messages};
use json_pieces::{Chunks, Text};
use prost_reflect::MessageDescriptor;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use tokio::time::{Instant, timeout_at};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};
use whole_lines::WholeLines;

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
    whole_lines: Arc<WholeLines>,
}

impl Gateway {
    pub fn new(services: Arc<Services>) -> Gateway {
        Gateway {
            services,
            described: OnceLock::new(),
            held: BufferedBytes::default(),
            whole_lines: Arc::default(),
        }
    }

    /// Large requests and watch responses wait for this memory.
    #[doc(hidden)]
    #[must_use]
    pub fn with_memory(self, memory: RequestMemory) -> Gateway {
        let whole_lines = Arc::new(WholeLines::within(memory.clone()));
        Gateway { held: BufferedBytes::within(memory), whole_lines, ..self }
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
        let grpc_path = format!("/{}", binding.method);
        let (_, call) = self.services.begin(&grpc_path, &metadata, remote)?;
        let output = method.output();
        let body = match self.services.handler(&grpc_path) {
            Some(Handler::Unary(handler)) => {
                let _memory = messages.finish();
                return self.call_unary(handler, metadata, first.unwrap_or_default(), &call, output).await;
            }
            Some(Handler::Stream(handler)) => {
                let requests = messages
                    .framed_after(first)
                    .into_data_stream()
                    .map_ok(|framed| framed.slice(PREFIX_BYTES..));
                let metadata = MetadataMap::from_headers(metadata);
                let opened =
                    self.services.answer_stream(handler, &metadata, requests, Arc::clone(&call)).await;
                let responses = match opened.inspect_err(|status| call.ended(status.code())) {
                    Ok(responses) => responses,
                    Err(status) => return Ok(status::stream_response(&status)),
                };
                return Ok(lines(self.to_lines(request, responses, output), deadline).await);
            }
            None if method.is_client_streaming() => messages.framed_after(first),
            None => {
                // The rest of the body, if any, is of no interest.
                drop(messages);
                Body::new(Full::new(first.unwrap_or_default()))
            }
        };
        let mut answers =
            Unframe::new(self.services.route(grpc_request(binding, metadata, body), call).await, output);
        if method.is_server_streaming() {
            let next = async |mut answers: Unframe| {
                Ok(answers
                    .next()
                    .await?
                    .map(|message| (Text::whole(json::text(&message)).into_line(), answers)))
            };
            return Ok(lines(stream::try_unfold(answers, next).boxed(), deadline).await);
        }
        let answer =
            answers.next().await?.ok_or_else(|| Status::internal("unary call returned no response"))?;
        answers.end().await?;
        Ok(json_response(Full::new(Bytes::from(json::text(&answer)))))
    }

    fn to_lines(
        &self,
        request: &Parts,
        responses: Responses,
        output: MessageDescriptor,
    ) -> BoxStream<'static, Result<Chunks, Status>> {
        let has_chunks = request.version == Version::HTTP_11 && !web_socket::is_wanted(&request.headers);
        let whole_lines = Arc::clone(&self.whole_lines);
        let lines = responses.and_then(move |framed| {
            let (whole_lines, size_bytes) = (Arc::clone(&whole_lines), framed.message_bytes());
            let text = Text::of(framed, output.clone());
            async move {
                match text? {
                    text @ Text::Pieces(_) if has_chunks => {
                        whole_lines.join(text.into_line(), size_bytes).await
                    }
                    text => Ok(text.into_line()),
                }
            }
        });
        lines.boxed()
    }

    /// `request` has its gRPC prefix. The values of a large response are read twice, so that a corrupt one gives an error
    /// status: HTTP/1.0 cannot tell an aborted body from a complete one.
    async fn call_unary(
        &self,
        handler: UnaryHandler,
        metadata: HeaderMap,
        request: Bytes,
        call: &Call,
        output: MessageDescriptor,
    ) -> Result<Response<Body>, Status> {
        let request = request.slice(PREFIX_BYTES.min(request.len())..);
        call.received(request.len());
        call.keep_request(|| request.clone());
        let answered = async {
            let metadata = MetadataMap::from_headers(metadata);
            let framed =
                call.metered(std::pin::pin!(self.services.answer_unary(handler, &metadata, request))).await?;
            if let Some(rest) = &framed.rest {
                rest.check_values().await?;
            }
            Ok::<_, Status>(framed)
        };
        let framed = answered.await.inspect_err(|status| call.ended(status.code()))?;
        call.sent(1, framed.message_bytes());
        call.ended(Code::Ok);
        Ok(match Text::of(framed, output)? {
            Text::Whole(text) => json_response(Full::new(Bytes::from_owner(text))),
            Text::Pieces(pieces) => streamed_response(pieces.map_ok(Bytes::from)),
        })
    }
}

/// The response of a stream, with one line for each message. An error before the first message is the HTTP status too;
/// a later one is only the last line.
async fn lines(
    mut messages: BoxStream<'static, Result<Chunks, Status>>,
    deadline: Option<Instant>,
) -> Response<Body> {
    let first = match within(deadline, messages.try_next()).await {
        Ok(Some(first)) => first,
        Ok(None) => {
            // etcd sets the content type with the first message.
            let mut response = streamed_response(stream::empty());
            response.headers_mut().remove(CONTENT_TYPE);
            return response;
        }
        Err(status) => return status::stream_response(&status),
    };
    let later = stream::unfold(Some(messages), move |messages| async move {
        let mut messages = messages?;
        match within(deadline, messages.try_next()).await {
            Ok(message) => Some((message?, Some(messages))),
            Err(status) => Some((stream::iter([Ok(status::line(&status).into())]).boxed(), None)),
        }
    });
    streamed_response(first.chain(later.flatten()))
}

fn streamed_response(texts: impl Stream<Item = Result<Bytes, Status>> + Send + 'static) -> Response<Body> {
    json_response(StreamBody::new(texts.map_ok(Frame::data)))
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
