//! Buffers a call's request messages as they arrive over HTTP/2 and yields complete messages on demand.
//!
//! The connection calls `begin_turn` once per iteration to move received data into the call's own buffer, which has
//! no per-frame overhead. Flow control is separate: window capacity is released only for data that the call has
//! requested, so a call that does not read slows only its own sender. A large unary request is read only once
//! it has a reservation (`detcd_codec::request_memory`).

use super::gzip;
use super::head::Encoding;
use super::limits::{IDLE_WINDOW_BYTES, TURN_BYTES};
use super::spill::{Spill, Spilled};
use super::stream_window::Frames;
use super::unread::{Held, Stage, Unread};
use bytes::{BufMut, Bytes, BytesMut};
use detcd_codec::frame::PREFIX_BYTES;
use detcd_codec::request_memory::{Claim, RESERVED_BYTES_MIN, SMALL_BYTES};
use std::sync::{Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};
use tonic::Status;

/// How a call's messages are read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rules {
    pub(super) encoding: Encoding,
    /// The largest message, inflated.
    pub(super) message_bytes_max: usize,
    /// One message is awaited, and only one: a call without any is refused.
    pub(super) is_unary: bool,
    /// A small message reserves memory too. That of a read does not, because it can wait for its client to read another.
    pub(super) may_write: bool,
    /// There are few such streams, and they never stop reading. So each message is read at once, with at most one copy.
    pub(super) is_peer_log: bool,
}

/// See the module.
#[derive(Debug)]
pub(super) struct Messages {
    frames: Frames,
    rules: Rules,
    /// What came and was not handed over: one piece that is HTTP/2's own memory, or all of it copied together.
    piece: Bytes,
    copied: BytesMut,
    /// Came, and its window was not given back yet.
    unreleased_bytes: usize,
    /// The client said that nothing follows, or left.
    has_ended: bool,
    has_handed_over: bool,
    failure: Option<Status>,
    reader: Option<Waker>,
    unread: Unread,
    /// This call's part of `unread`.
    counted: Held,
    /// For the large request that is being received, or was handed over last.
    claim: Option<Box<Claim>>,
    /// The claim's message has arrived whole.
    has_arrived: bool,
    /// Nothing has arrived since a check of the claim at which the client had its whole window.
    is_silent: bool,
    /// What has left `copied` while the claim is queued or has yielded.
    spilled: Option<Box<Spilled>>,
    /// What may still be handed over in the present turn.
    turn_left_bytes: usize,
}

impl Messages {
    pub(super) fn new(frames: Frames, rules: Rules, unread: Unread) -> Messages {
        Messages {
            frames,
            rules,
            piece: Bytes::new(),
            copied: BytesMut::new(),
            unreleased_bytes: 0,
            has_ended: false,
            has_handed_over: false,
            failure: None,
            reader: None,
            unread,
            counted: Held::default(),
            claim: None,
            has_arrived: false,
            is_silent: false,
            spilled: None,
            turn_left_bytes: TURN_BYTES,
        }
    }

    /// Begins the call's next turn: takes what came. However much lies here when a call reads again after a while, other
    /// calls get their turns in between. Where too much lies here, it says so, and the call is to end.
    pub(super) fn begin_turn(&mut self, cx: &mut Context<'_>) -> Option<Status> {
        self.turn_left_bytes = TURN_BYTES;
        self.receive(cx);
        self.failure.clone()
    }

    /// Takes what came. The task of `cx` is woken when there is more.
    fn receive(&mut self, cx: &mut Context<'_>) {
        let mut anything = false;
        while !self.has_ended && self.failure.is_none() && !(self.rules.is_peer_log && self.has_message()) {
            match self.frames.poll_data(cx) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(data))) => self.take_in(data),
                // Reset by the client, or the connection is gone: the call is dropped by whoever sees that.
                Poll::Ready(Some(Err(_)) | None) => self.has_ended = true,
            }
            anything = true;
        }
        if anything && let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    /// The next message behind a prefix of its own, not compressed; `None` where the client has no more.
    pub(super) fn poll_framed(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        self.receive(cx);
        if let Some(failure) = self.failure.take() {
            self.has_ended = true;
            self.clear();
            return Poll::Ready(Some(Err(failure)));
        }
        if self.turn_left_bytes == 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let found = match self.poll_whole(cx) {
            Poll::Ready(Ok(Some(message))) => self.open(message),
            Poll::Ready(Ok(None)) => return Poll::Ready(self.last_words().map(Err)),
            Poll::Ready(Err(refusal)) => Err(refusal),
            Poll::Pending => {
                // A piece from HTTP/2 would keep the whole buffer of its read alive.
                self.copy_piece();
                self.reader = Some(cx.waker().clone());
                self.count();
                return Poll::Pending;
            }
        };
        match &found {
            Ok(framed) => {
                self.has_handed_over = true;
                self.frames.set_wide(false);
                self.turn_left_bytes = self.turn_left_bytes.saturating_sub(framed.len());
                self.release_all_but(self.held_bytes());
            }
            Err(_) => {
                self.has_ended = true;
                self.clear();
            }
        }
        self.count();
        Poll::Ready(Some(found))
    }

    /// The next message alone.
    pub(super) fn poll_message(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        self.poll_framed(cx).map_ok(|framed| framed.slice(PREFIX_BYTES..))
    }

    /// The reservation of the last message. Until it is taken, the next message cannot get one.
    pub(super) fn take_claim(&mut self) -> Option<Box<Claim>> {
        let claim = self.claim.take()?;
        self.count();
        Some(claim)
    }

    /// For a call whose service reads them while the connection adds to them.
    pub(super) fn lock(shared: &Mutex<Messages>) -> MutexGuard<'_, Messages> {
        shared.lock().expect("no panic while it is held")
    }

    pub(super) fn held_bytes(&self) -> usize {
        self.piece.len() + self.copied.len()
    }

    fn take_in(&mut self, data: Bytes) {
        self.unreleased_bytes += data.len();
        self.is_silent = false;
        // A request that comes in one piece is read at once, and needs no copy. Those of a stream may lie for long.
        if (self.rules.is_unary || self.rules.is_peer_log) && self.held_bytes() == 0 {
            self.piece = data;
        } else {
            self.copy_piece();
            self.copied.extend_from_slice(&data);
        }
        if let Some(claim) = &self.claim {
            claim.note_arrival();
        }
        self.count();
        self.failure = self.unread.rejection(self.counted).filter(|_| !self.can_wait_on_disk());
    }

    fn copy_piece(&mut self) {
        // The first message of a stream is the one that identifies its sender.
        if self.rules.is_peer_log
            && self.has_handed_over
            && let Ok(Some(length)) = self.next_length()
        {
            self.copied.reserve((PREFIX_BYTES + length).saturating_sub(self.copied.len()));
        }
        self.copied.extend_from_slice(&std::mem::take(&mut self.piece));
    }

    fn has_message(&self) -> bool {
        matches!(self.next_length(), Ok(Some(length)) if self.held_bytes() >= PREFIX_BYTES + length)
    }

    fn can_wait_on_disk(&self) -> bool {
        let is_large =
            self.claim.is_some() || self.next_length().is_ok_and(|length| length > Some(SMALL_BYTES));
        is_large
            && self.rules.is_unary
            && !self.has_handed_over
            && self.spilled.as_ref().map_or(self.unread.spill().is_some(), |spilled| !spilled.has_failed())
    }

    /// Whether a slow request may go on arriving without a reservation, however little memory is free.
    fn has_disk_room(&self) -> bool {
        self.unread.spill().is_some_and(Spill::has_room) && self.can_wait_on_disk()
    }

    fn is_spilling(&self) -> bool {
        self.spilled.as_ref().is_some_and(|spilled| spilled.is_writing())
    }

    /// The next message with its prefix, or `None` if the client has ended without one.
    fn poll_whole(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if let Some(length) = self.next_length()? {
            let memory = self.poll_memory(cx, length);
            self.frames.set_wide(memory.is_ready() && length > IDLE_WINDOW_BYTES as usize);
            ready!(memory)?;
            let whole_bytes = PREFIX_BYTES + length;
            if self.piece.len() >= whole_bytes {
                return Poll::Ready(Ok(Some(self.piece.split_to(whole_bytes))));
            } else if self.copied.len() >= whole_bytes {
                let message = self.copied.split_to(whole_bytes).freeze();
                // Otherwise a stream would keep the buffer of its largest message for ever.
                if whole_bytes > SMALL_BYTES.max(self.copied.len()) {
                    self.copied = BytesMut::from(&self.copied[..]);
                }
                return Poll::Ready(Ok(Some(message)));
            } else if self.claim.as_ref().is_some_and(|claim| !claim.has_yielded()) {
                self.copied.reserve(whole_bytes - self.copied.len());
            }
        }
        if self.has_ended {
            return Poll::Ready(Ok(None));
        }
        // The end of the write wakes the call. Until then, flow control keeps its sender from outrunning the disk.
        if !self.is_spilling() {
            self.release_all_but(0);
        }
        let (held_bytes, has_disk_room) = (self.held_bytes(), self.has_disk_room());
        if let Some(claim) = &mut self.claim {
            let had_yielded = claim.has_yielded();
            ready!(claim.poll_check(cx, || has_disk_room || self.unread.has_room(held_bytes)))?;
            if claim.has_yielded() && !had_yielded {
                // This frees the capacity for the rest.
                self.copied = BytesMut::from(&self.copied[..]);
            }
            self.is_silent = had_yielded && self.unreleased_bytes == 0;
            self.count();
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }

    fn received(&self) -> &[u8] {
        if self.piece.is_empty() { &self.copied } else { &self.piece }
    }

    /// The length in the next message's prefix, if that has arrived.
    fn next_length(&self) -> Result<Option<usize>, Status> {
        let Some(&[_, length @ ..]) = self.received().first_chunk::<PREFIX_BYTES>() else { return Ok(None) };
        let (length, max) = (u32::from_be_bytes(length) as usize, self.rules.message_bytes_max);
        if length > max {
            let text = format!("grpc: received message larger than max ({length} vs. {max})");
            return Err(Status::resource_exhausted(text));
        }
        Ok(Some(length))
    }

    /// A stream's messages do not wait, because its call can stop reading for ever and would then block the queue.
    fn poll_memory(&mut self, cx: &mut Context<'_>, length: usize) -> Poll<Result<(), Status>> {
        let spilled_bytes = self.spilled.as_ref().map_or(0, |spilled| spilled.written_bytes());
        let is_complete = self.held_bytes() + spilled_bytes >= PREFIX_BYTES + length;
        if self.claim.is_none()
            && self.rules.is_unary
            && let size_bytes = self.inflated_bytes(length)
            && (size_bytes > SMALL_BYTES
                || self.rules.may_write && is_complete && size_bytes >= RESERVED_BYTES_MIN)
            && let Some(memory) = self.unread.memory()
        {
            self.claim = Some(Box::new(Claim::new(memory, size_bytes)));
        }
        if !is_complete && self.claim.as_ref().is_some_and(|claim| claim.has_yielded()) {
            if self.has_disk_room() {
                self.spill_if_needed(cx);
                return Poll::Ready(Ok(()));
            } else if self.spilled.is_none() && self.unread.has_room(0) {
                return Poll::Ready(Ok(()));
            }
        }
        let Some(claim) = &mut self.claim else { return Poll::Ready(Ok(())) };
        self.has_arrived |= is_complete || self.has_ended;
        if self.has_arrived {
            claim.note_complete();
        }
        let polled = match (claim.poll_granted(cx), &mut self.spilled) {
            (Poll::Ready(()), None) => Poll::Ready(Ok(())),
            (Poll::Ready(()), Some(spilled)) => spilled.poll_restored(cx, &mut self.copied),
            (Poll::Pending, _) => {
                self.spill_if_needed(cx);
                Poll::Pending
            }
        };
        self.spilled.take_if(|_| polled.is_ready());
        self.count();
        polled
    }

    fn spill_if_needed(&mut self, cx: &mut Context<'_>) {
        if self.spilled.is_none() && self.held_bytes() > Spilled::KEPT_BYTES_MAX {
            self.spilled = self.unread.begin_spill().map(Box::new);
        }
        if let Some(spilled) = &mut self.spilled {
            self.copied.extend_from_slice(&std::mem::take(&mut self.piece));
            spilled.store(cx, &mut self.copied);
        }
    }

    /// The memory that the next message will take. gzip states the size only at the end.
    fn inflated_bytes(&self, length: usize) -> usize {
        let (received, max_bytes) = (self.received(), self.rules.message_bytes_max);
        match received.get(PREFIX_BYTES..PREFIX_BYTES + length).and_then(<[u8]>::last_chunk) {
            _ if received[0] == 0 || self.rules.encoding == Encoding::Identity => length,
            Some(size) => (u32::from_le_bytes(*size) as usize).clamp(length, max_bytes),
            None if length > SMALL_BYTES => max_bytes,
            None => length,
        }
    }

    /// Inflates a message where it is compressed.
    fn open(&self, framed: Bytes) -> Result<Bytes, Status> {
        match (framed[0], self.rules.encoding) {
            (0, _) => Ok(framed),
            (1, Encoding::Gzip) => {
                let inflated = gzip::inflate(&framed[PREFIX_BYTES..], self.rules.message_bytes_max)?;
                let mut framed = BytesMut::with_capacity(PREFIX_BYTES + inflated.len());
                framed.put_u8(0);
                framed.put_u32(u32::try_from(inflated.len()).expect("within the largest message"));
                framed.extend_from_slice(&inflated);
                Ok(framed.freeze())
            }
            (1, Encoding::Identity) => {
                Err(Status::internal("grpc: compressed flag set with identity or empty encoding"))
            }
            (flag, _) => Err(Status::internal(format!("grpc: received unexpected payload format {flag}"))),
        }
    }

    /// What is wrong with how the messages ended, in grpc-go's words and codes.
    fn last_words(&mut self) -> Option<Status> {
        let is_cut = self.held_bytes() >= PREFIX_BYTES;
        self.clear();
        match (self.rules.is_unary, is_cut) {
            (true, true) => Some(Status::unknown("unexpected EOF")),
            (true, false) if !self.has_handed_over => Some(Status::unknown("EOF")),
            (false, true) => Some(Status::internal("unexpected EOF")),
            (_, false) => None,
        }
    }

    fn clear(&mut self) {
        self.piece.clear();
        self.frames.set_wide(false);
        (self.copied, self.claim, self.spilled) = (BytesMut::new(), None, None);
        self.count();
    }

    /// Gives the window of what came back, but for so many bytes.
    fn release_all_but(&mut self, kept_bytes: usize) {
        let released = self.unreleased_bytes.saturating_sub(kept_bytes);
        self.unreleased_bytes -= released;
        // A stream that has ended gives everything back by itself.
        if released > 0 && !self.has_ended {
            // An error means that the stream was reset meanwhile, which is the same.
            _ = self.frames.release(released);
        }
    }

    fn count(&mut self) {
        let granted_bytes = self.claim.as_ref().map(|claim| claim.granted_bytes());
        let reserved_bytes = granted_bytes.flatten().map_or(0, |bytes| PREFIX_BYTES + bytes);
        let held = Held {
            bytes: self.held_bytes().saturating_sub(reserved_bytes),
            stage: match (granted_bytes, self.has_arrived) {
                (None, _) if self.rules.is_unary && self.reader.is_some() => Stage::Opened,
                (None, _) | (Some(Some(_)), true) => Stage::Unreserved,
                (Some(None), false) => Stage::Queued,
                (Some(None), true) => Stage::Arrived,
                (Some(Some(_)), false) => Stage::Receiving,
            },
            is_spilling: self.is_spilling(),
            is_silent: self.is_silent
                && !self.has_arrived
                && self.claim.as_ref().is_some_and(|claim| claim.has_yielded()),
        };
        self.unread.update(std::mem::replace(&mut self.counted, held), held);
    }
}

impl Drop for Messages {
    fn drop(&mut self) {
        self.unread.update(self.counted, Held::default());
    }
}
