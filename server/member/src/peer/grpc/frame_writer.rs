//! Writes the request body of a frame stream.
//!
//! tonic's encoder would copy each frame, into a buffer that keeps the size of the largest one while the
//! stream is open. So frames are encoded in place, as `Frame` messages that any gRPC server can decode. That
//! happens when the connection polls for more data; until then, a message shares its entries with the log.

use super::{FRAME_BYTES_MAX, parts};
use crate::peer::PeerInbox;
use crate::peer::pb::control_client::ControlClient;
use crate::peer::pb::peer_client::PeerClient;
use crate::peer::pb::{Done, Frame};
use bytes::{Buf, BufMut, Bytes};
use detcd_engine::frame;
use detcd_engine::peer_message::PeerMessage;
use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, Stream, StreamExt};
use prost::Message;
use std::convert::Infallible;
use std::fmt;
use std::mem::take;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, ready};
use tokio::sync::{mpsc, oneshot};
use tonic::transport::Channel;
use tonic::{Request, Status, Streaming};

/// Queued messages are added to a batch until it reaches this size.
const BATCH_BYTES: usize = 32 * 1024;
/// The size of the gRPC message prefix: the compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// The protobuf key of `Frame::frame`.
const FRAME_KEY: u8 = 0x0a;
/// The size of the frame length varint. It is padded to a fixed size, because the length is known only after
/// the frame is encoded.
const LENGTH_BYTES: usize = 4;
const HEADER_BYTES: usize = PREFIX_BYTES + 1 + LENGTH_BYTES;
const _: () = assert!(FRAME_BYTES_MAX < 1 << (7 * LENGTH_BYTES));

/// The calls that carry frames.
#[derive(Clone, Copy, Debug)]
pub enum FrameCall {
    /// `Peer/Messages`. The call returns when the stream has ended.
    Log,
    /// `Control/Open`. The call returns when the peer has accepted the stream.
    Control,
}

/// The response stream of a frame call. `None` if the call has ended.
pub type FrameResponses = Option<Streaming<Done>>;

/// The request body of a frame stream. Each item contains complete `Frame` messages with their gRPC prefixes.
// Not an alias: rustc cannot prove that a future with the bare trait object is `Send`.
pub struct FrameBatches(BoxStream<'static, Bytes>);

impl Stream for FrameBatches {
    type Item = Bytes;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        self.0.poll_next_unpin(cx)
    }
}

impl fmt::Debug for FrameBatches {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameBatches").finish_non_exhaustive()
    }
}

/// The queue of messages to one peer. It outlives the calls, whose request bodies read from it one after
/// another.
pub(super) struct Outbox(Arc<Mutex<mpsc::Receiver<PeerMessage>>>);

/// A handle to the request body of a frame stream. Dropping it ends the body.
pub(super) struct FrameWriter(oneshot::Sender<Infallible>);

impl FrameWriter {
    /// Waits until the queue or the call has ended.
    pub(super) async fn ended(mut self) {
        self.0.closed().await;
    }
}

impl Outbox {
    pub(super) fn new(messages: mpsc::Receiver<PeerMessage>) -> Outbox {
        Outbox(Arc::new(Mutex::new(messages)))
    }

    pub(super) fn is_closed(&self) -> bool {
        lock(&self.0).is_closed()
    }

    /// Discards the waiting messages, and returns their number.
    pub(super) fn clear(&self) -> usize {
        let mut queue = lock(&self.0);
        std::iter::from_fn(|| queue.try_recv().ok()).count()
    }

    /// Returns a body for `Dial::send_frames`. `sent` is called with the size of each frame.
    pub(super) fn open(
        &self,
        inbox: &PeerInbox,
        sent: impl Fn(usize) + Send + 'static,
    ) -> (FrameWriter, FrameBatches) {
        let (queue, cluster, mut urls) = (Arc::clone(&self.0), inbox.cluster(), inbox.addresses.own());
        let ((writer, mut writer_dropped), mut messages) = (oneshot::channel(), Vec::new());
        let batches = stream::poll_fn(move |cx| {
            let mut queue = lock(&queue);
            // Check under the lock, so that a finished body cannot overwrite the waker of the next call's
            // body.
            let mut next = match writer_dropped.poll_unpin(cx) {
                Poll::Ready(_) => None,
                Poll::Pending => ready!(queue.poll_recv(cx)),
            };
            if next.is_none() {
                writer_dropped.close();
                return Poll::Ready(None);
            }
            let mut size_bytes = 0;
            while let Some(message) = next {
                size_bytes += HEADER_BYTES + frame::size_hint(&message);
                messages.push(message);
                next = if size_bytes < BATCH_BYTES { queue.try_recv().ok() } else { None };
            }
            drop(queue);
            let mut batch = Vec::with_capacity(size_bytes);
            for message in messages.drain(..) {
                sent(append(&mut batch, take(&mut urls), |out| frame::append(out, &message, cluster)));
            }
            Poll::Ready(Some(batch.into()))
        });
        (FrameWriter(writer), FrameBatches(batches.fuse().boxed()))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while it is held")
}

/// Appends the gRPC messages for the frame that `encode` writes, and returns the frame's size.
fn append(batch: &mut Vec<u8>, urls: Vec<String>, encode: impl FnOnce(&mut Vec<u8>)) -> usize {
    let (start, frame_start) = (batch.len(), batch.len() + HEADER_BYTES);
    batch.resize(frame_start, 0);
    encode(batch);
    let (frame_bytes, message_bytes) = (batch.len() - frame_start, batch.len() - start - PREFIX_BYTES);
    if urls.is_empty() && message_bytes <= FRAME_BYTES_MAX {
        let mut header = &mut batch[start..frame_start];
        put_prefix(&mut header, message_bytes);
        header.put_u8(FRAME_KEY);
        for (index, byte) in header.iter_mut().enumerate() {
            let continues = if index + 1 < LENGTH_BYTES { 0x80 } else { 0 };
            *byte = (frame_bytes >> (7 * index)) as u8 & 0x7f | continues;
        }
    } else {
        let frame = batch.split_off(frame_start);
        batch.truncate(start);
        parts::split(frame, urls).for_each(|message| put_message(batch, &message));
    }
    frame_bytes
}

fn put_message(batch: &mut Vec<u8>, message: &Frame) {
    batch.reserve_exact(PREFIX_BYTES + message.encoded_len());
    put_prefix(batch, message.encoded_len());
    message.encode(batch).expect("the buffer grows as needed");
}

fn put_prefix(out: &mut impl BufMut, message_bytes: usize) {
    out.put_u8(0);
    out.put_u32(u32::try_from(message_bytes).expect("larger frames are split"));
}

/// The default implementation of `Dial::send_frames`.
pub(super) async fn send_decoded(
    channel: Channel,
    call: FrameCall,
    batches: FrameBatches,
) -> Result<FrameResponses, Status> {
    let request = Request::new(batches.map(decode_batch).flat_map(stream::iter));
    match call {
        FrameCall::Log => PeerClient::new(channel).messages(request).await.map(|_| None),
        FrameCall::Control => Ok(Some(ControlClient::new(channel).open(request).await?.into_inner())),
    }
}

fn decode_batch(mut batch: Bytes) -> impl Iterator<Item = Frame> {
    std::iter::from_fn(move || {
        let (flag, length) = (batch.try_get_u8().ok()?, batch.get_u32() as usize);
        assert!(flag == 0 && length <= FRAME_BYTES_MAX, "a prefix has flag {flag} and length {length}");
        Some(Frame::decode(batch.split_to(length)).expect("`append` writes valid messages"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn assert_round_trip(shapes: &[(usize, bool)]) {
        let frames = Vec::from_iter(shapes.iter().map(|&(length, has_urls)| Frame {
            frame: vec![length as u8; length].into(),
            urls: Vec::from_iter(has_urls.then(|| "http://m:1".to_owned())),
        }));
        let mut batch = Vec::new();
        for Frame { frame, urls } in &frames {
            assert_eq!(append(&mut batch, urls.clone(), |out| out.extend_from_slice(frame)), frame.len());
        }
        let (mut parts, mut decoded) = (parts::Parts::default(), Vec::new());
        for message in decode_batch(batch.into()) {
            decoded.extend(parts.push(message, |_, _| Ok(())).expect("the parts fit"));
        }
        assert!(decoded == frames, "{shapes:?}");
    }

    proptest! {
        #[test]
        fn prost_decodes_every_batch(
            shapes in prop::collection::vec((prop_oneof![1..300_usize, 16_380..16_390_usize], any::<bool>()), 1..6),
        ) {
            assert_round_trip(&shapes);
        }
    }

    #[test]
    fn frames_around_the_message_limit_arrive_whole() {
        for length in [FRAME_BYTES_MAX - 5, FRAME_BYTES_MAX - 4] {
            assert_round_trip(&[(1, false), (length, false)]);
        }
    }
}
