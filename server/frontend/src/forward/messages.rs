//! Reassembles a proxied call's messages from HTTP/2 frames, so that they can be counted, compressed and rewritten.
//!
//! The client connection's task, which does the flow control accounting, reads request messages and passes them to
//! the member connection's task.

use super::namespace::Change;
use bytes::{Bytes, BytesMut};
use detcd_codec::frame::PREFIX_BYTES;
use detcd_member::clock::BoxFuture;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::body::Body;

/// Taken from a client before the member's connection has room for them.
const WAITING_MAX: usize = 4;

/// A body in whole messages, each of which is changed where something is to be.
pub(super) struct Messages {
    inner: Body,
    change: Option<Change>,
    message_bytes_max: usize,
    /// The beginning of what follows.
    held: BytesMut,
}

impl Messages {
    pub(super) fn new(inner: Body, change: Option<Change>, message_bytes_max: usize) -> Messages {
        Messages { inner, change, message_bytes_max, held: BytesMut::new() }
    }

    /// The next message with its prefix, once all of it is here.
    fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Some((prefix, _)) = self.held.split_first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let [_, length @ ..] = *prefix;
        let (length, max) = (u32::from_be_bytes(length) as usize, self.message_bytes_max);
        if length > max {
            let text = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::resource_exhausted(text));
        }
        if self.held.len() < PREFIX_BYTES + length {
            return Ok(None);
        }
        let message = self.held.split_to(PREFIX_BYTES + length).freeze();
        match &self.change {
            None => Ok(Some(message)),
            Some(change) => change.of(&message).map(Some),
        }
    }
}

impl http_body::Body for Messages {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            match self.next() {
                Ok(None) => {}
                Ok(Some(message)) => return Poll::Ready(Some(Ok(Frame::data(message)))),
                Err(refusal) => return Poll::Ready(Some(Err(refusal))),
            }
            match ready!(Pin::new(&mut self.inner).poll_frame(cx)) {
                None if self.held.is_empty() => return Poll::Ready(None),
                None => return Poll::Ready(Some(Err(Status::internal("unexpected EOF")))),
                Some(Err(status)) => return Poll::Ready(Some(Err(status))),
                Some(Ok(frame)) => match frame.into_data() {
                    Ok(data) => self.held.extend_from_slice(&data),
                    Err(trailers) => return Poll::Ready(Some(Ok(trailers))),
                },
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.held.is_empty() && self.inner.is_end_stream()
    }
}

/// A client's messages being handed over, for as long as there are any.
pub(super) struct Upload(Option<BoxFuture<'static, Result<(), Status>>>);

impl Upload {
    /// With what the member's connection takes them from.
    pub(super) fn of(mut messages: Messages) -> (Body, Upload) {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        let work = async move {
            while let Some(frame) = messages.frame().await {
                if sender.send(Ok::<Frame<Bytes>, Status>(frame?)).await.is_err() {
                    // The member wants no more, and its answer says why.
                    break;
                }
            }
            Ok::<(), Status>(())
        };
        let body = Body::new(StreamBody::new(ReceiverStream::new(receiver)));
        (body, Upload(Some(Box::pin(work))))
    }

    /// Goes on. Where there is something wrong with the messages, it is the end of the call.
    fn poll_failed(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        match self.0.as_mut()?.as_mut().poll(cx) {
            Poll::Pending => None,
            Poll::Ready(ended) => {
                self.0 = None;
                ended.err()
            }
        }
    }

    /// Goes on until this is done.
    pub(super) async fn during<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Status> {
        let mut work = pin!(work);
        poll_fn(|cx| match self.poll_failed(cx) {
            Some(failure) => Poll::Ready(Err(failure)),
            None => work.as_mut().poll(cx).map(Ok),
        })
        .await
    }
}

/// A member's answer, during which the client may have more to say.
pub(super) struct Answer {
    pub(super) messages: Messages,
    pub(super) upload: Upload,
}

impl http_body::Body for Answer {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if let Some(failure) = self.upload.poll_failed(cx) {
            return Poll::Ready(Some(Err(failure)));
        }
        Pin::new(&mut self.messages).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.messages.is_end_stream()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(pieces: &[&'static [u8]], message_bytes_max: usize) -> Result<Vec<Bytes>, String> {
        let pieces: Vec<_> =
            pieces.iter().map(|piece| Ok::<_, Status>(Frame::data(Bytes::from_static(piece)))).collect();
        let body = Body::new(StreamBody::new(tokio_stream::iter(pieces)));
        let (mut body, mut upload) = Upload::of(Messages::new(body, None, message_bytes_max));
        let mut read = Vec::new();
        let all = async {
            while let Some(frame) = body.frame().await {
                read.push(frame.expect("no error comes this way").into_data().expect("no trailers"));
            }
        };
        upload.during(all).await.map_err(|status| status.message().to_owned())?;
        Ok(read)
    }

    #[tokio::test]
    async fn messages_are_reassembled_across_chunks() {
        let expected = vec![Bytes::from_static(b"\0\0\0\0\x02ab"), Bytes::from_static(b"\0\0\0\0\0")];
        assert_eq!(read(&[b"\0\0\0", b"\0\x02a", b"b\0\0\0\0\0"], 2).await, Ok(expected.clone()));
        assert_eq!(read(&[b"\0\0\0\0\x02ab\0\0\0\0\0"], 2).await, Ok(expected));
        let too_large = "grpc: received message larger than max (3 vs. 2)";
        assert_eq!(read(&[b"\0\0\0\0\x03"], 2).await, Err(too_large.to_owned()));
    }
}
