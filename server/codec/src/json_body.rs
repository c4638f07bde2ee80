//! Reads a request body as a sequence of JSON values, one per message. The body is parsed incrementally, with a
//! size limit per message. A large message waits for memory before the rest of it is read.

use crate::frame::PREFIX_BYTES;
use crate::json;
use crate::request_memory::{Claim, RequestMemory, SMALL_BYTES};
use bytes::{Bytes, BytesMut};
use futures_util::future::Either;
use futures_util::stream;
use http_body::{Body as _, Frame};
use http_body_util::StreamBody;
use prost_reflect::MessageDescriptor;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tonic::body::Body;
use tonic::{Code, Status};

/// The longest silence within the first message.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The memory of all requests that are being read.
#[derive(Clone, Debug, Default)]
pub struct BufferedBytes {
    unreserved_bytes: Arc<AtomicUsize>,
    /// The part of `unreserved_bytes` in the later messages of streams.
    stream_bytes: Arc<AtomicUsize>,
    memory: RequestMemory,
}

impl BufferedBytes {
    /// Large messages reserve their size from `memory`.
    #[doc(hidden)]
    pub fn within(memory: RequestMemory) -> BufferedBytes {
        BufferedBytes { unreserved_bytes: Arc::default(), stream_bytes: Arc::default(), memory }
    }

    /// The bytes currently held without a reservation.
    pub fn bytes(&self) -> usize {
        self.unreserved_bytes.load(Ordering::Relaxed)
    }

    fn has_room(&self, added_bytes: usize) -> bool {
        self.memory.has_room_for_text(self.bytes() + added_bytes)
    }

    /// Streams cannot wait for memory, so they keep a share that paused uploads cannot take.
    fn has_room_for_streams(&self) -> bool {
        self.bytes() <= self.memory.queued_bytes_max()
            || self.memory.has_room_for_text(self.stream_bytes.load(Ordering::Relaxed))
    }

    fn update(&self, old: Counted, new: Counted) {
        self.stream_bytes.fetch_add(new.stream_bytes.wrapping_sub(old.stream_bytes), Ordering::Relaxed);
        self.unreserved_bytes.fetch_add(new.bytes.wrapping_sub(old.bytes), Ordering::Relaxed);
        self.memory.note_text(old.capacity_bytes, new.capacity_bytes);
    }
}

/// One body's part of [`BufferedBytes`].
#[derive(Clone, Copy, Debug, Default)]
struct Counted {
    bytes: usize,
    capacity_bytes: usize,
    stream_bytes: usize,
}

/// Reads messages off a body.
#[derive(Debug)]
pub struct Messages {
    body: Body,
    described: MessageDescriptor,
    /// Of a message that is encoded.
    limit_bytes: usize,
    read: BytesMut,
    /// What of `read` was looked at.
    scan: Scan,
    held: BufferedBytes,
    counted: Counted,
    is_first: bool,
    /// For the first message.
    claim: Option<Claim>,
}

/// Where a value ends, found without reading it: the first place where everything that was opened is closed.
#[derive(Debug, Default)]
struct Scan {
    at: usize,
    depth: usize,
    has_begun: bool,
    in_text: bool,
    is_escaped: bool,
}

/// A body that is cut short is the client's error, as in etcd. The transport reports it without a code.
fn read_error(status: Status) -> Status {
    if status.code() == Code::Unknown { Status::invalid_argument("unexpected EOF") } else { status }
}

impl Messages {
    pub fn new(
        body: Body,
        described: MessageDescriptor,
        limit_bytes: usize,
        held: &BufferedBytes,
    ) -> Messages {
        let (read, scan, held) = (BytesMut::new(), Scan::default(), held.clone());
        Messages {
            body,
            described,
            limit_bytes,
            read,
            scan,
            held,
            counted: Counted::default(),
            is_first: true,
            claim: None,
        }
    }

    /// The first message, framed. No body at all is an empty message, but for a stream, which ends with it.
    pub async fn first(&mut self, is_stream: bool) -> Result<Option<Bytes>, Status> {
        match self.next().await? {
            Some(message) => Ok(Some(message)),
            None if is_stream => Ok(None),
            None => self.encoded(b"{}").map(Some),
        }
    }

    /// Discards the rest of the body. The first message keeps its memory until the result is dropped.
    #[doc(hidden)]
    pub fn finish(mut self) -> Option<Claim> {
        self.claim.take()
    }

    /// The next message, framed; `None` at the end. Later messages of a stream do not wait for memory, because its call can
    /// stop reading for ever and would then block the queue.
    async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let silence_max = if self.is_first { SILENCE_MAX } else { Duration::MAX };
        loop {
            if let Some(end) = self.scan.end(&self.read) {
                self.claim.iter_mut().for_each(Claim::note_complete);
                self.wait_for_memory().await;
                let text = self.take(end);
                return self.encoded(&text).map(Some);
            }
            if self.is_first && self.claim.is_none() && self.is_large() {
                self.claim = Some(self.new_claim());
                self.wait_for_memory().await;
            }
            let Some(frame) = self.next_frame(silence_max).await? else {
                self.wait_for_memory().await;
                let rest = self.take(self.read.len());
                // A truncated value, or none.
                return if rest.trim_ascii().is_empty() { Ok(None) } else { self.encoded(&rest).map(Some) };
            };
            if let Ok(data) = frame.into_data() {
                self.push(&data)?;
            }
        }
    }

    /// Whether a message has begun that needs a reservation.
    fn is_large(&self) -> bool {
        let size_bytes = self.body.size_hint().lower().saturating_add(self.read.len() as u64);
        !self.read.is_empty() && size_bytes > SMALL_BYTES as u64
    }

    fn new_claim(&self) -> Claim {
        let rest_bytes = self.body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
        let size_bytes = rest_bytes.unwrap_or(usize::MAX).saturating_add(self.read.len());
        Claim::new(&self.held.memory.for_connection(), size_bytes.min(self.text_bytes_max()))
    }

    fn has_yielded(&self) -> bool {
        self.claim.as_ref().is_some_and(Claim::has_yielded)
    }

    async fn wait_for_memory(&mut self) {
        if let Some(claim) = &mut self.claim {
            poll_fn(|cx| claim.poll_granted(cx)).await;
            // Growing by doubling would leave freed buffers of every size with the allocator.
            let rest_bytes = self.body.size_hint().lower().min(self.text_bytes_max() as u64);
            self.read.reserve(rest_bytes as usize);
            self.count();
        }
    }

    /// The time that it waits for memory does not count as silence.
    async fn next_frame(&mut self, mut silence_left: Duration) -> Result<Option<Frame<Bytes>>, Status> {
        loop {
            if self.has_yielded() && !self.held.has_room(0) {
                self.wait_for_memory().await;
            }
            let (began, had_yielded) = (Instant::now(), self.has_yielded());
            let frame_or_check =
                poll_fn(|cx| match (Pin::new(&mut self.body).poll_frame(cx), &mut self.claim) {
                    (Poll::Pending, Some(claim)) => {
                        claim.poll_check(cx, || self.held.has_room(self.read.len())).map(Either::Right)
                    }
                    (polled, _) => polled.map(Either::Left),
                });
            match timeout(silence_left, frame_or_check).await {
                Ok(Either::Left(frame)) => return frame.transpose().map_err(read_error),
                Ok(Either::Right(checked)) => checked?,
                Err(_) => return Err(Status::deadline_exceeded("timed out reading the request body")),
            }
            if self.has_yielded() && !had_yielded {
                // This frees the capacity for the rest.
                self.read = BytesMut::from(&self.read[..]);
            }
            silence_left = silence_left.saturating_sub(began.elapsed());
            self.count();
        }
    }

    fn encoded(&self, text: &[u8]) -> Result<Bytes, Status> {
        let framed = json::framed(&self.described, text)?;
        let (length, max) = (framed.len() - PREFIX_BYTES, self.limit_bytes);
        if length > max {
            let text = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::resource_exhausted(text));
        }
        Ok(framed)
    }

    /// As a body of gRPC: this message, then all others.
    pub fn framed_after(mut self, first: Option<Bytes>) -> Body {
        (self.is_first, self.claim) = (false, None);
        self.count();
        let messages = stream::unfold((first, Some(self)), async |(ready, messages)| {
            let mut messages = messages?;
            let (next, rest) = match ready {
                Some(message) => (Ok(message), Some(messages)),
                None => match messages.next().await {
                    Ok(Some(message)) => (Ok(message), Some(messages)),
                    Ok(None) => return None,
                    Err(status) => (Err(status), None),
                },
            };
            Some((next.map(Frame::data), (None, rest)))
        });
        Body::new(StreamBody::new(messages))
    }

    /// Base64 is a third longer than its bytes, and JSON adds names and escapes.
    fn text_bytes_max(&self) -> usize {
        self.limit_bytes.saturating_mul(2)
    }

    fn push(&mut self, data: &[u8]) -> Result<(), Status> {
        let text_bytes_max = self.text_bytes_max();
        if self.read.len() + data.len() > text_bytes_max {
            let text =
                format!("grpc: received message larger than max (JSON of more than {text_bytes_max} bytes)");
            return Err(Status::resource_exhausted(text));
        }
        self.read.extend_from_slice(data);
        self.count();
        match &self.claim {
            Some(claim) => claim.note_arrival(),
            // A large first message is about to wait for memory, and a burst of those must not end a keepalive stream.
            None if self.is_first || self.read.len() <= SMALL_BYTES => {}
            None if !self.held.has_room_for_streams() => {
                return Err(Status::resource_exhausted(
                    "too much data is buffered for incomplete requests; retry later",
                ));
            }
            None => {}
        }
        Ok(())
    }

    fn take(&mut self, bytes: usize) -> BytesMut {
        self.scan = Scan::default();
        let taken = self.read.split_to(bytes);
        self.count();
        taken
    }

    fn count(&mut self) {
        let counted = match self.claim.as_ref().and_then(Claim::granted_bytes) {
            Some(_) => Counted::default(),
            None => Counted {
                bytes: self.read.len(),
                capacity_bytes: self.read.capacity(),
                stream_bytes: if self.is_first { 0 } else { self.read.len() },
            },
        };
        self.held.update(std::mem::replace(&mut self.counted, counted), counted);
    }
}

impl Drop for Messages {
    fn drop(&mut self) {
        self.held.update(self.counted, Counted::default());
    }
}

impl Scan {
    /// The end of the first value in `text`, if it is there: of an object or an array, which messages are, or of whatever
    /// else is followed by space. It goes on where it left off.
    fn end(&mut self, text: &[u8]) -> Option<usize> {
        while let Some(&byte) = text.get(self.at) {
            self.at += 1;
            if self.in_text {
                match byte {
                    _ if self.is_escaped => self.is_escaped = false,
                    b'\\' => self.is_escaped = true,
                    b'"' => self.in_text = false,
                    _ => {}
                }
                continue;
            }
            match byte {
                b'"' => self.in_text = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b' ' | b'\t' | b'\r' | b'\n' if !self.has_begun => continue,
                b' ' | b'\t' | b'\r' | b'\n' if self.depth == 0 => return Some(self.at),
                _ => {}
            }
            self.has_begun = true;
            if self.depth == 0 && matches!(byte, b'}' | b']') {
                return Some(self.at);
            }
        }
        None
    }
}
