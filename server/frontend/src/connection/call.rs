//! Runs one call from its request headers to the last byte of its response.
//!
//! A call ends when its response is sent, the client cancels it or its deadline expires. Its pending work is then
//! dropped, which tells the engine that the result is no longer needed.

use super::Answers;
use super::answer::{self, Answer};
use super::head::{self, Encoding, Head};
use super::http2_debug;
use super::messages::{Messages, Rules};
use super::stream_window::Frames;
use super::unread::Unread;
use crate::http::Site;
use crate::services::{Handler, Services, StreamHandler, UnaryHandler};
use bytes::Bytes;
use detcd_codec::request_memory::SMALL_BYTES;
use detcd_telemetry::metrics::Call;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use h2::server::SendResponse;
use http_body::Frame;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep};
use tonic::body::Body;
use tonic::{Code, Status};

const FULL_FRAME_BYTES_MIN: usize = 1024;

/// Serves a call that was accepted. Each kind of call gets a future of its own size, because copying one is a visible cost.
pub(super) fn serve(
    Answers { services, http, certificate_name, remote, .. }: Answers,
    request: http::Request<Frames>,
    mut respond: SendResponse<Bytes>,
    unread: Unread,
) -> BoxFuture<'static, ()> {
    let (mut parts, frames) = request.into_parts();
    http2_debug::tell(&parts);
    let services = match (services, http) {
        (Some(services), None) => services,
        (Some(services), Some(_)) if head::may_be_grpc(&parts.headers) => services,
        (_, Some(http)) => {
            parts.extensions.insert(remote);
            return Box::pin(plain(http, parts, frames, respond));
        }
        (None, None) => unreachable!("a connection is served where somebody answers"),
    };
    let found = head::read(&parts).and_then(|mut head| {
        certificate_name.into_iter().for_each(|name| head.note_certificate(name));
        let (method, call) = services.begin(&head.path, head.metadata.as_ref(), remote)?;
        let encoding = head.encoding.clone()?;
        Ok((head, method, call, encoding))
    });
    let (head, method, call, encoding) = match found {
        Ok(found) => found,
        Err(refusal) => return Box::pin(async move { answer::refuse(&mut respond, &refusal) }),
    };
    let (handler, deadline) = (services.handler(&head.path), Deadline::new(head.timeout));
    let is_peer_log = handler == Some(Handler::Stream(StreamHandler::PeerLog));
    let rules = Rules {
        encoding,
        message_bytes_max: services.message_bytes_max(),
        is_unary: method.is_unary(),
        may_write: matches!(handler, Some(Handler::Unary(handler)) if handler.may_write()),
        is_peer_log,
    };
    let messages = Messages::new(frames, rules, unread);
    let routed = Routed { services, call, encoding };
    match handler {
        Some(Handler::Unary(handler)) => {
            Box::pin(answer_unary(routed, handler, head, messages, deadline, respond))
        }
        Some(Handler::Stream(handler)) => {
            Box::pin(open_stream(routed, handler, head, messages, deadline, respond))
        }
        None => Box::pin(route(routed, head, parts, messages, deadline, respond)),
    }
}

/// A request that is not gRPC's.
async fn plain(
    http: Arc<Site>,
    request: http::request::Parts,
    frames: Frames,
    mut respond: SendResponse<Bytes>,
) {
    let mut deadline = Deadline::new(None);
    let body = Body::new(PlainBody { frames, read_bytes: 0 });
    let work = pin!(async { Ok(http.answer(&request, body, true).await) });
    if let Some(Ok(response)) = deadline.bound(&mut respond, work, |_| None).await
        && let Ok(answer) = Answer::of_http(&mut respond, response)
    {
        send(answer, &mut deadline, |_| None).await;
    }
}

/// A call that has no message ends with one error or another.
fn no_message() -> Result<Bytes, Status> {
    Err(Status::unknown("EOF"))
}

/// A call that has been accepted.
struct Routed {
    services: Arc<Services>,
    call: Arc<Call>,
    encoding: Encoding,
}

/// A unary call with a direct handler.
async fn answer_unary(
    Routed { services, call, encoding }: Routed,
    handler: UnaryHandler,
    head: Head,
    mut messages: Messages,
    mut deadline: Deadline,
    mut respond: SendResponse<Bytes>,
) {
    let work = async {
        let message = poll_fn(|cx| messages.poll_message(cx)).await.unwrap_or_else(no_message)?;
        // The message stays in memory until it has been applied.
        let _claim = messages.take_claim();
        // HTTP/2 discards whatever else comes.
        drop(messages);
        call.received(message.len());
        call.keep_request(|| message.clone());
        call.metered(pin!(services.answer_unary(handler, &head.metadata, message))).await
    };
    let answered = deadline.bound(&mut respond, pin!(work), |_| None).await;
    match answered {
        None => {}
        Some(Err(status)) => {
            call.ended(status.code());
            answer::refuse(&mut respond, &status.into());
        }
        Some(Ok(framed)) => {
            call.sent(1, framed.message_bytes());
            call.ended(Code::Ok);
            if let Ok(answer) = Answer::of_message(&mut respond, framed, encoding) {
                send(answer, &mut deadline, |_| None).await;
            }
        }
    }
}

/// A stream with a direct handler.
async fn open_stream(
    Routed { services, call, encoding }: Routed,
    handler: StreamHandler,
    head: Head,
    messages: Messages,
    mut deadline: Deadline,
    mut respond: SendResponse<Bytes>,
) {
    let messages = Arc::new(Mutex::new(messages));
    let begin_turn = |cx: &mut Context<'_>| Messages::lock(&messages).begin_turn(cx);
    let work = async {
        let (has_request, requests) = (Messages::lock(&messages).held_bytes() > 0, Arc::clone(&messages));
        let requests = stream::poll_fn(move |cx| {
            let mut messages = Messages::lock(&requests);
            let message = ready!(messages.poll_message(cx));
            // A stream can stay open for ever, so it keeps no reservation.
            drop(messages.take_claim());
            Poll::Ready(message)
        });
        let mut responses =
            services.answer_stream(handler, &head.metadata, requests, Arc::clone(&call)).await?.fuse();
        // A renewal that came with the headers is answered in one write with the response's. Otherwise the client may
        // be waiting for those.
        let first =
            if has_request && handler == StreamHandler::KeepAlive { responses.next().await } else { None };
        Ok(stream::iter(first).chain(responses).boxed())
    };
    match deadline.bound(&mut respond, pin!(work), begin_turn).await {
        None => {}
        Some(Err(status)) => {
            call.ended(status.code());
            answer::refuse(&mut respond, &status.into());
        }
        Some(Ok(responses)) => {
            if let Ok(answer) = Answer::of_messages(&mut respond, responses, encoding)
                && let Some(ended_by) = send(answer, &mut deadline, begin_turn).await
            {
                call.ended(ended_by);
            }
        }
    }
}

/// A call through tonic or a proxy. Its data is taken out of HTTP/2 whether or not the service reads it.
async fn route(
    Routed { services, call, encoding }: Routed,
    head: Head,
    parts: http::request::Parts,
    messages: Messages,
    mut deadline: Deadline,
    mut respond: SendResponse<Bytes>,
) {
    let messages = Arc::new(Mutex::new(messages));
    let begin_turn = |cx: &mut Context<'_>| Messages::lock(&messages).begin_turn(cx);
    let work = async {
        let mut request = http::Request::new(Body::new(RequestBody { messages: Arc::clone(&messages) }));
        *request.method_mut() = parts.method;
        *request.uri_mut() = parts.uri;
        *request.headers_mut() = head.metadata.into_headers();
        Ok(services.route(request, Arc::clone(&call)).await)
    };
    let answered = deadline.bound(&mut respond, pin!(work), begin_turn).await;
    match answered {
        None => {}
        Some(Err(status)) => {
            call.ended(status.code());
            answer::refuse(&mut respond, &status.into());
        }
        Some(Ok(response)) => {
            if let Ok(Some(answer)) = Answer::of_service(&mut respond, response, encoding)
                && let Some(ended_by) = send(answer, &mut deadline, begin_turn).await
            {
                call.ended(ended_by);
            }
        }
    }
}

/// Sends an answer to its end, or to the client's. `begin_turn` says why the call must end before, if it must. Where it
/// was ended before, by which code.
async fn send(
    mut answer: Answer,
    deadline: &mut Deadline,
    mut begin_turn: impl FnMut(&mut Context<'_>) -> Option<Status>,
) -> Option<Code> {
    let ended_by = poll_fn(|cx| {
        if let Some(refusal) = begin_turn(cx) {
            return Poll::Ready(Some(refusal));
        }
        if answer.poll_send(cx).is_ready() || answer.poll_cancelled(cx).is_ready() {
            return Poll::Ready(None);
        }
        deadline.poll_passed(cx).map(|()| Some(Deadline::status()))
    })
    .await;
    let status = ended_by?;
    answer.end(&status);
    Some(status.code())
}

/// When a call's time is over.
struct Deadline {
    sleep: Option<Pin<Box<Sleep>>>,
}

impl Deadline {
    fn new(timeout: Option<Duration>) -> Deadline {
        Deadline { sleep: timeout.map(|timeout| Box::pin(tokio::time::sleep(timeout))) }
    }

    fn status() -> Status {
        Status::deadline_exceeded("context deadline exceeded")
    }

    fn poll_passed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        match &mut self.sleep {
            None => Poll::Pending,
            // The runtime's timers count milliseconds; a client may give less.
            Some(sleep) if sleep.deadline() <= Instant::now() => Poll::Ready(()),
            Some(sleep) => sleep.as_mut().poll(cx),
        }
    }

    /// Works until the work is done, the time is over (then the error says so), or the client cancels (`None`).
    /// `begin_turn` says why the call must end before, if it must.
    async fn bound<T>(
        &mut self,
        respond: &mut SendResponse<Bytes>,
        mut work: Pin<&mut impl Future<Output = Result<T, Status>>>,
        mut begin_turn: impl FnMut(&mut Context<'_>) -> Option<Status>,
    ) -> Option<Result<T, Status>> {
        poll_fn(|cx| {
            if let Some(refusal) = begin_turn(cx) {
                return Poll::Ready(Some(Err(refusal)));
            }
            if respond.poll_reset(cx).is_ready() {
                return Poll::Ready(None);
            }
            // The clock first: a call whose time is over changes nothing any more.
            if self.poll_passed(cx).is_ready() {
                return Poll::Ready(Some(Err(Deadline::status())));
            }
            work.as_mut().poll(cx).map(Some)
        })
        .await
    }
}

/// What is read of a request that is not gRPC's.
struct PlainBody {
    frames: Frames,
    /// Since the last frame that was not full, which probably ended a message.
    read_bytes: usize,
}

impl http_body::Body for PlainBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let ended = |error: h2::Error| Status::cancelled(error.to_string());
        match ready!(self.frames.poll_data(cx)) {
            None => Poll::Ready(None),
            Some(Err(error)) => Poll::Ready(Some(Err(ended(error)))),
            Some(Ok(data)) => {
                self.read_bytes =
                    if data.len() < FULL_FRAME_BYTES_MIN { 0 } else { self.read_bytes + data.len() };
                let is_wide = self.read_bytes > SMALL_BYTES;
                self.frames.set_wide(is_wide);
                let released = self.frames.release(data.len());
                Poll::Ready(Some(released.map(|()| Frame::data(data)).map_err(ended)))
            }
        }
    }
}

/// What a tonic service reads of a call.
struct RequestBody {
    messages: Arc<Mutex<Messages>>,
}

impl http_body::Body for RequestBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let mut messages = Messages::lock(&self.messages);
        let message = ready!(messages.poll_framed(cx));
        // A call such as Campaign can wait for ever, so it keeps no reservation.
        drop(messages.take_claim());
        Poll::Ready(message.map(|message| message.map(Frame::data)))
    }
}
