//! Gateway calls over WebSocket, for browsers, which cannot stream a request over HTTP/1.1. The client's messages
//! form the request body, and each response line is sent as one message. As in etcd, every gateway path accepts a
//! WebSocket upgrade by GET.

use super::short_frames::{self, PART_BYTES};
use super::{Gateway, status};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures_util::{FutureExt, SinkExt, StreamExt, stream};
use http::header::{
    AUTHORIZATION, CONNECTION, COOKIE, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode};
use http_body::{Body as _, Frame};
use http_body_util::{BodyExt, StreamBody};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use sha1::{Digest, Sha1};
use std::convert::Infallible;
use std::future::pending;
use tokio::io::BufReader;
use tokio::sync::mpsc;
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Message, Role, WebSocketConfig};
use tonic::Status;
use tonic::body::Body;

/// Behind a client's key, RFC 6455 section 4.2.2.
const KEY_SUFFIX: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const VERSION: &str = "13";
/// RFC 6455 section 5.5: a control frame holds 125 bytes, two of which are the close code.
const CLOSE_REASON_BYTES_MAX: usize = 123;
/// The protocol that a browser names to show a token in the next one: it can set no other header.
const BEARER: &str = "Bearer";
/// A cookie that shows one.
const TOKEN_COOKIE: &str = "token=";

/// Whether a request asks for a WebSocket.
pub(super) fn is_wanted(headers: &HeaderMap) -> bool {
    has(headers, &CONNECTION, "upgrade") && has(headers, &UPGRADE, "websocket")
}

/// Whether one of a header's values, which are lists, has this word.
fn has(headers: &HeaderMap, name: &HeaderName, word: &str) -> bool {
    let values = headers.get_all(name).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|found| found.trim().eq_ignore_ascii_case(word))
}

/// Agrees to it.
pub(super) fn accept(headers: &HeaderMap) -> Response<Body> {
    let key = headers.get(SEC_WEBSOCKET_KEY);
    let Some(key) = key.filter(|_| has(headers, &SEC_WEBSOCKET_VERSION, VERSION)) else {
        let problem =
            format!("expected a WebSocket handshake with version {VERSION} and a Sec-WebSocket-Key header");
        let mut refusal = status::response(&Status::invalid_argument(problem));
        refusal.headers_mut().insert(SEC_WEBSOCKET_VERSION, HeaderValue::from_static(VERSION));
        return refusal;
    };
    let accepted = STANDARD.encode(Sha1::new().chain_update(key).chain_update(KEY_SUFFIX).finalize());
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let answered = response.headers_mut();
    answered.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    answered.insert(UPGRADE, HeaderValue::from_static("websocket"));
    answered
        .insert(SEC_WEBSOCKET_ACCEPT, HeaderValue::try_from(accepted).expect("base64 is a header's value"));
    if headers
        .get(SEC_WEBSOCKET_PROTOCOL)
        .is_some_and(|named| named.as_bytes().starts_with(BEARER.as_bytes()))
    {
        answered.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    response
}

/// `Authorization`, by what a browser can send of it.
fn authorization(headers: &HeaderMap) -> Option<HeaderValue> {
    let text = |name| headers.get(name).and_then(|value: &HeaderValue| value.to_str().ok());
    let cookie = text(COOKIE)
        .and_then(|cookies| cookies.split(';').find_map(|cookie| cookie.trim().strip_prefix(TOKEN_COOKIE)));
    let named = text(SEC_WEBSOCKET_PROTOCOL).and_then(|named| named.split_once(','));
    let named = named.filter(|(first, _)| first.trim() == BEARER).map(|(_, token)| token.trim());
    HeaderValue::try_from(format!("{BEARER} {}", cookie.or(named)?)).ok()
}

/// The call, until it has ended or the client has left.
pub(super) async fn serve(gateway: &Gateway, mut request: Parts, socket: Upgraded) {
    let (from_client, to_client) = tokio::io::split(TokioIo::new(socket));
    let (short_frames, pipe) = tokio::io::duplex(PART_BYTES);
    // Its end closes the pipe, and so ends `reading`.
    let copying = short_frames::copy(BufReader::new(from_client), pipe).then(|_| pending());
    let config = WebSocketConfig::default().read_buffer_size(PART_BYTES);
    let socket = WebSocketStream::from_raw_socket(
        tokio::io::join(short_frames, to_client),
        Role::Server,
        Some(config),
    )
    .await;
    let (mut answers, mut messages) = socket.split();
    let (pieces, read) = mpsc::channel::<Bytes>(1);
    // Read on to the end, whether or not the call wants more: only so it is seen that the client leaves.
    let reading = async {
        while let Some(Ok(message)) = messages.next().await {
            if matches!(message, Message::Text(_) | Message::Binary(_)) {
                // A call that takes one message leaves the others.
                _ = pieces.send(message.into_data()).await;
            }
        }
    };
    if let Some(token) = authorization(&request.headers) {
        request.headers.insert(AUTHORIZATION, token);
    }
    request.method = Method::POST;
    let body = stream::unfold(read, async |mut read| {
        let piece = read.recv().await?;
        Some((Ok::<_, Infallible>(Frame::data(piece)), read))
    });
    let calling = async {
        let mut body = gateway.answer(&request, Body::new(StreamBody::new(body))).await.into_body();
        // Each line is one message. A large one is sent in fragments.
        let mut kind = Data::Text;
        loop {
            let (text, is_final) = match body.frame().await.map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(text))) if text.ends_with(b"\n") => (text.slice(..text.len() - 1), true),
                Some(Ok(Ok(text))) => (text, body.is_end_stream()),
                Some(Ok(Err(_trailers))) => continue,
                None if kind == Data::Continue => {
                    // A body must not be polled after its end.
                    body = Body::empty();
                    (Bytes::new(), true)
                }
                None => break,
                // A message that has begun cannot be replaced by an error, but a close frame may interrupt it.
                Some(Err(status)) => {
                    let reason =
                        &status.message()[..status.message().floor_char_boundary(CLOSE_REASON_BYTES_MAX)];
                    let close = frame::CloseFrame { code: CloseCode::Error, reason: reason.into() };
                    _ = answers.send(Message::Close(Some(close))).await;
                    break;
                }
            };
            if answers
                .send(Message::Frame(frame::Frame::message(text, OpCode::Data(kind), is_final)))
                .await
                .is_err()
            {
                return;
            }
            kind = if is_final { Data::Text } else { Data::Continue };
        }
        // Whoever has left hears nothing of it.
        _ = answers.close().await;
    };
    tokio::select! {
        biased;
        () = calling => {}
        () = reading => {}
        () = copying => {}
    }
}
