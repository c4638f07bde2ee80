//! Sends a response as HTTP/2 frames at the rate that the client reads them, followed by the status.

use super::gzip;
use super::head::{Encoding, Refusal};
use super::limits::{RESERVED_SEND_BYTES, SENT_BYTES_A_TURN};
use crate::services::Responses;
use bytes::{Bytes, BytesMut};
use detcd_codec::frame::Framed;
use detcd_member::wire::RangeAnswer;
use futures_util::StreamExt;
use futures_util::stream::BoxStream;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{HeaderMap, Response, StatusCode};
use http_body::Body as _;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tonic::Status;
use tonic::body::Body;

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");
const STATUS: HeaderName = HeaderName::from_static("grpc-status");
const STATUS_OK: HeaderValue = HeaderValue::from_static("0");
const ENCODING: HeaderName = HeaderName::from_static("grpc-encoding");
const GZIP: HeaderValue = HeaderValue::from_static("gzip");

/// A message up to this is given to HTTP/2 whole; what is larger waits here for the client to have room.
const WHOLE_BYTES_MAX: usize = 16 * 1024;

/// The ready messages of a stream share a DATA frame until it has this size. Beyond it, the copy costs more than a frame.
const BATCH_BYTES: usize = 4 * 1024;

/// A message that comes in pieces is put together up to this, to be compressed: no key is looked at for it any more.
const COMPRESSED_BYTES_MAX: usize = RangeAnswer::FOUND_BYTES_MAX;

/// An error that is the whole answer.
pub(super) fn refuse(respond: &mut SendResponse<Bytes>, refusal: &Refusal) {
    let mut response = head(refusal.http, Encoding::Identity);
    add_status(&refusal.status, response.headers_mut());
    // The client may be gone: then nobody waits for it.
    _ = respond.send_response(response, true);
}

fn head(http: StatusCode, encoding: Encoding) -> Response<()> {
    let mut response = Response::new(());
    *response.status_mut() = http;
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    if encoding == Encoding::Gzip {
        response.headers_mut().insert(ENCODING, GZIP);
    }
    response
}

fn add_status(status: &Status, headers: &mut HeaderMap) {
    if status.add_header(headers).is_err() {
        // Texts are percent-encoded; only metadata of the status could be at fault, and we send none.
        headers.insert(STATUS, HeaderValue::from(status.code() as i32));
    }
}

fn failed(status: &Status) -> HeaderMap {
    let mut trailers = HeaderMap::new();
    add_status(status, &mut trailers);
    trailers
}

fn ok() -> HeaderMap {
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(STATUS, STATUS_OK);
    trailers
}

/// An answer that has begun.
pub(super) struct Answer {
    stream: SendStream<Bytes>,
    encoding: Encoding,
    /// Has to go before anything else.
    unsent: Bytes,
    /// A part of that has gone.
    is_cut: bool,
    /// The rest of the message that `unsent` ends with, encoded as the client has room.
    pieces: Option<BoxStream<'static, Result<Bytes, Status>>>,
    rest: Rest,
}

enum Rest {
    /// More of this.
    Body(Body),
    /// More messages.
    Messages(Responses),
    /// More of this, and no trailers behind it.
    Plain(Body),
    /// The status, and with it the end.
    Trailers(HeaderMap),
    Nothing,
}

impl Answer {
    fn new(stream: SendStream<Bytes>, encoding: Encoding, rest: Rest) -> Answer {
        Answer { stream, encoding, unsent: Bytes::new(), is_cut: false, pieces: None, rest }
    }

    /// Begins an answer of one message.
    pub(super) fn of_message(
        respond: &mut SendResponse<Bytes>,
        message: Framed,
        encoding: Encoding,
    ) -> Result<Answer, h2::Error> {
        let stream = respond.send_response(head(StatusCode::OK, encoding), false)?;
        let mut answer = Answer::new(stream, encoding, Rest::Trailers(ok()));
        match answer.begin_message(message) {
            // `pieces` holds the message's reservation, which must last until the client has room for it.
            first if first.len() <= WHOLE_BYTES_MAX && answer.pieces.is_none() => {
                answer.stream.send_data(first, false)?;
            }
            first => answer.unsent = first,
        }
        Ok(answer)
    }

    /// Begins an answer of any number of messages.
    pub(super) fn of_messages(
        respond: &mut SendResponse<Bytes>,
        messages: Responses,
        encoding: Encoding,
    ) -> Result<Answer, h2::Error> {
        let stream = respond.send_response(head(StatusCode::OK, encoding), false)?;
        Ok(Answer::new(stream, encoding, Rest::Messages(messages)))
    }

    /// Returns the first bytes of a message, and leaves the rest in `pieces`. A large message is not compressed, which
    /// would need all of it at once; gRPC allows that.
    fn begin_message(&mut self, Framed { first, rest }: Framed) -> Bytes {
        match rest {
            None => compressed(first, self.encoding),
            Some(mut rest)
                if self.encoding == Encoding::Gzip
                    && rest.is_loaded()
                    && rest.encoded_len() <= COMPRESSED_BYTES_MAX =>
            {
                let mut whole = BytesMut::from(first);
                while rest.next_piece(&mut whole) {}
                // No piece is left, but this keeps the reservation.
                self.pieces = Some(rest.into_pieces());
                compressed(whole.freeze(), self.encoding)
            }
            Some(rest) => {
                self.pieces = Some(rest.into_pieces());
                first
            }
        }
    }

    /// Moves the messages that are ready to `unsent`.
    fn poll_messages(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut batch = BytesMut::new();
        while batch.len() < BATCH_BYTES
            && self.pieces.is_none()
            && let Rest::Messages(messages) = &mut self.rest
        {
            match messages.poll_next_unpin(cx) {
                Poll::Pending if batch.is_empty() => return Poll::Pending,
                Poll::Pending => break,
                Poll::Ready(None) => self.rest = Rest::Trailers(ok()),
                Poll::Ready(Some(Err(status))) => self.rest = Rest::Trailers(failed(&status)),
                Poll::Ready(Some(Ok(message))) => batch.unsplit(self.begin_message(message).into()),
            }
        }
        self.unsent = batch.freeze();
        Poll::Ready(())
    }

    /// Begins an answer that is not gRPC's.
    pub(super) fn of_http(
        respond: &mut SendResponse<Bytes>,
        response: http::Response<Body>,
    ) -> Result<Answer, h2::Error> {
        let (parts, body) = response.into_parts();
        let stream = respond.send_response(Response::from_parts(parts, ()), false)?;
        Ok(Answer::new(stream, Encoding::Identity, Rest::Plain(body)))
    }

    /// Begins the answer that a tonic service gave; `None` where it ended with its head.
    pub(super) fn of_service(
        respond: &mut SendResponse<Bytes>,
        response: http::Response<Body>,
        encoding: Encoding,
    ) -> Result<Option<Answer>, h2::Error> {
        let (mut parts, body) = response.into_parts();
        parts.extensions.clear();
        if body.is_end_stream() {
            respond.send_response(Response::from_parts(parts, ()), true)?;
            return Ok(None);
        }
        if encoding == Encoding::Gzip {
            parts.headers.insert(ENCODING, GZIP);
        }
        let stream = respond.send_response(Response::from_parts(parts, ()), false)?;
        Ok(Some(Answer::new(stream, encoding, Rest::Body(body))))
    }

    /// Sends what can be sent; ready when all of it is. An error means that the client is gone.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        let mut sent_bytes = 0;
        loop {
            while !self.unsent.is_empty() {
                if sent_bytes >= SENT_BYTES_A_TURN {
                    cx.waker().wake_by_ref();
                    return Poll::Pending;
                }
                sent_bytes += ready!(self.poll_send_unsent(cx))?;
            }
            if let Some(pieces) = &mut self.pieces {
                match ready!(pieces.poll_next_unpin(cx)) {
                    None => self.pieces = None,
                    // The message has begun, so no status can follow.
                    Some(Err(_)) => {
                        self.stream.send_reset(Reason::INTERNAL_ERROR);
                        return Poll::Ready(Err(Reason::INTERNAL_ERROR.into()));
                    }
                    Some(Ok(piece)) => {
                        // A short piece took as long as a full one, because it scanned keys that did not match.
                        sent_bytes += RangeAnswer::PIECE_BYTES.saturating_sub(piece.len());
                        self.unsent = piece;
                        if self.unsent.is_empty() && sent_bytes >= SENT_BYTES_A_TURN {
                            cx.waker().wake_by_ref();
                            return Poll::Pending;
                        }
                    }
                }
                continue;
            }
            match &mut self.rest {
                Rest::Nothing => return Poll::Ready(Ok(())),
                Rest::Plain(body) => match ready!(Pin::new(body).poll_frame(cx)) {
                    Some(Ok(frame)) => self.unsent = frame.into_data().unwrap_or_default(),
                    // Cut short, which is all that HTTP has for it.
                    Some(Err(_)) => return Poll::Ready(Err(Reason::INTERNAL_ERROR.into())),
                    None => {
                        self.rest = Rest::Nothing;
                        self.stream.send_data(Bytes::new(), true)?;
                    }
                },
                Rest::Trailers(trailers) => {
                    let trailers = std::mem::take(trailers);
                    self.rest = Rest::Nothing;
                    self.stream.send_trailers(trailers)?;
                }
                Rest::Messages(_) => ready!(self.poll_messages(cx)),
                Rest::Body(body) => match ready!(Pin::new(body).poll_frame(cx)) {
                    None => self.rest = Rest::Trailers(ok()),
                    Some(Err(status)) => self.rest = Rest::Trailers(failed(&status)),
                    Some(Ok(frame)) => match frame.into_data() {
                        Ok(data) => self.unsent = compressed(data, self.encoding),
                        Err(frame) => self.rest = Rest::Trailers(frame.into_trailers().unwrap_or_default()),
                    },
                },
            }
        }
    }

    /// Ready when the client no longer wants the answer.
    pub(super) fn poll_cancelled(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.stream.poll_reset(cx).map(drop)
    }

    /// Ends an answer that is not whole. A status behind a part of a message would be taken for the end of that message: a
    /// client whose deadline has passed would be told of an internal error.
    pub(super) fn end(mut self, status: &Status) {
        if self.is_cut || self.pieces.is_some() {
            return self.stream.send_reset(Reason::CANCEL);
        }
        // The client may be gone.
        _ = self.stream.send_trailers(failed(status));
    }

    fn poll_send_unsent(&mut self, cx: &mut Context<'_>) -> Poll<Result<usize, h2::Error>> {
        self.stream.reserve_capacity(self.unsent.len().min(RESERVED_SEND_BYTES));
        while self.stream.capacity() == 0 {
            match ready!(self.stream.poll_capacity(cx)) {
                Some(capacity) => _ = capacity?,
                None => return Poll::Ready(Err(Reason::CANCEL.into())),
            }
        }
        let piece = self.unsent.split_to(self.stream.capacity().min(self.unsent.len()));
        let length = piece.len();
        self.stream.send_data(piece, false)?;
        self.is_cut = !self.unsent.is_empty();
        Poll::Ready(Ok(length))
    }
}

fn compressed(framed: Bytes, encoding: Encoding) -> Bytes {
    match encoding {
        Encoding::Identity => framed,
        Encoding::Gzip => gzip::deflate_each(framed),
    }
}
