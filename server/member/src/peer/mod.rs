//! Peer messaging. Sending never blocks: a message is dropped if its queue is full, and Raft retransmits. A
//! message is accepted only if `detcd_engine::frame` decodes it. Snapshots are transferred separately; see
//! `snapshot`.

mod addresses;
pub(crate) mod certificates;
pub(crate) mod duplicate;
pub mod grpc;
pub mod pb;
#[doc(hidden)]
pub mod race;
pub mod snapshot;
mod streams;

pub(crate) use addresses::Addresses;
#[doc(hidden)]
pub use certificates::{Identities, WITNESS_NAME};

use crate::clock::{BoxFuture, Clock};
use crate::line_limit::LineLimit;
use crate::metrics::PeerMetrics;
pub use crate::query::Inspection;
use crate::query::{Query, ask};
use crate::readers::Readers;
use bytes::Bytes;
use detcd_engine::frame::{self, FrameError};
use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use detcd_engine::input::Input;
use detcd_engine::interface::Event;
use detcd_engine::membership::Member;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::storage::Limits;
use detcd_engine::time::Time;
use futures_util::stream::{self, BoxStream, StreamExt};
use pb::{FetchRequest, FetchResponse, SnapshotAck, SnapshotChunk};
use snapshot::receiver::{Receiver, abort_when_idle};
use std::fmt;
use std::io;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// The limit on the bytes of messages from all peers that are queued for the main loop. It exceeds the
/// leader's send window, which allows 8 to 32 MiB of appends in flight. Messages that do not fit are dropped,
/// as when the queue is full.
pub(crate) const WAITING_BYTES_MAX: usize = Limits::PEER_QUEUE_BYTES;
/// The limit on the bytes of queued snapshot chunks. A leader sends one chunk at a time, of 256 KiB or,
/// for a large value, up to 4 MiB.
pub(crate) const WAITING_CHUNK_BYTES_MAX: usize = Limits::PEER_QUEUE_BYTES;

/// How far a frame may exceed `--max-request-bytes`, to allow for an entry's encoding and the entries before
/// it in an append.
const FRAME_OVERHEAD_BYTES: usize = 6 * 1024 * 1024;

/// Sends messages to the other members and receives theirs.
pub trait Transport: Send + Sync + fmt::Debug {
    /// Starts delivering incoming messages to `inbox`. Called once, before anything is sent.
    fn attach(&self, inbox: PeerInbox);
    /// Replaces the membership, which includes this member. Messages in flight to members whose peer URLs
    /// have not changed are unaffected.
    fn set_members(&self, members: &[Member]);
    /// Sends a message without blocking. Delivery is not guaranteed.
    fn send(&self, message: PeerMessage);
    /// Sends a snapshot chunk and waits for its acknowledgement. Returns `None` on failure. Messages passed
    /// to `send` do not queue behind the chunk.
    fn send_chunk(&self, to: MemberId, chunk: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>>;
    /// Like `send_chunk`, but returns the cause of a failure for the log.
    #[doc(hidden)]
    fn try_send_chunk(
        &self,
        to: MemberId,
        chunk: SnapshotChunk,
    ) -> BoxFuture<'static, Result<SnapshotAck, String>> {
        let sending = self.send_chunk(to, chunk);
        Box::pin(async move { sending.await.ok_or_else(|| "the peer is unreachable".to_owned()) })
    }
    /// Requests data for a repair. May be called before `attach`. The error's kind is `Unsupported` if the
    /// peer runs an older release.
    #[doc(hidden)]
    fn fetch(&self, _from: &Member, _request: FetchRequest) -> Fetched {
        stream::iter([Err(io::ErrorKind::Unsupported.into())]).boxed()
    }
    /// Serves peers' `fetch` calls with the given `Donor` until `attach` is called.
    #[doc(hidden)]
    fn offer(&self, _donor: Weak<dyn Donor>) {}
    /// The peers to contact when no manifest is readable. An ID is 0 if only the URLs are known.
    #[doc(hidden)]
    fn configured_peers(&self) -> Vec<Member> {
        Vec::new()
    }
    /// Closes all connections.
    fn detach(&self);
}

/// The responses to a `FetchRequest`. An error is the last item.
#[doc(hidden)]
pub type Fetched = BoxStream<'static, io::Result<FetchResponse>>;

/// Serves other members' requests for data.
#[doc(hidden)]
pub trait Donor: Send + Sync + fmt::Debug {
    fn serve(self: Arc<Self>, request: FetchRequest) -> Fetched;
    /// The identities against which callers' certificates are checked before the inbox exists.
    fn identities(&self) -> Identities {
        Identities::default()
    }
}

/// Receives a transport's incoming messages. Cheap to clone.
#[derive(Clone, Debug)]
pub struct PeerInbox {
    pub(crate) cluster: ClusterId,
    pub(crate) me: MemberId,
    pub(crate) incarnation: Incarnation,
    pub(crate) identity: Arc<duplicate::Identity>,
    /// `--max-request-bytes`.
    pub(crate) request_bytes_max: usize,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) messages: mpsc::Sender<Delivered>,
    pub(crate) waiting_bytes: Arc<Semaphore>,
    pub(crate) waiting_chunk_bytes: Arc<Semaphore>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) queries: mpsc::Sender<Query>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) readers: Arc<dyn Readers>,
    pub(crate) receiver: Arc<tokio::sync::Mutex<Receiver>>,
    pub(crate) refusals: Arc<LineLimit>,
    pub(crate) donor: Weak<dyn Donor>,
    pub(crate) metrics: Arc<PeerMetrics>,
}

/// An item in the main loop's peer queue, which preserves the order of arrival.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are messages")]
pub(crate) enum Delivered {
    Message {
        message: PeerMessage,
        _permit: OwnedSemaphorePermit,
    },
    /// The given member's process has exited.
    Gone(MemberId),
}

impl PeerInbox {
    /// The ID of this member's cluster, which outgoing frames carry.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// Delivers an incoming frame and returns its sender. Drops the message if the main loop is behind.
    ///
    /// # Errors
    /// Fails if the frame is corrupt or not addressed to this member. The caller must close the connection.
    pub fn deliver(&self, bytes: Bytes) -> Result<MemberId, FrameError> {
        let length = bytes.len();
        Ok(self.enqueue(self.decode(bytes)?, length, Vec::new()))
    }

    fn check_certificate(
        &self,
        certificate: &certificates::Certificate,
        claimed: MemberId,
    ) -> Result<(), tonic::Status> {
        let log = |denied: &tonic::Status| log_rejection(&self.refusals, self.clock.now(), denied.message());
        self.addresses.check_certificate(certificate, claimed).inspect_err(log)
    }

    /// Rejects oversized frames, because decoding takes several times a frame's length in memory. A sender
    /// with a larger `--max-request-bytes` may exceed the limit if it presents this member's incarnation,
    /// which only members know.
    fn check_frame_length(&self, start: &Bytes, length: usize) -> Result<(), tonic::Status> {
        let bytes_max = self.request_bytes_max.saturating_add(FRAME_OVERHEAD_BYTES);
        if length <= bytes_max || frame::recipient_incarnation(start) == Some(self.incarnation) {
            return Ok(());
        }
        let reason = format!(
            "peer frame of {length} bytes exceeds {bytes_max}, and its sender does not know this member's incarnation; \
             give all members the same --max-request-bytes"
        );
        log_rejection(&self.refusals, self.clock.now(), &reason);
        Err(tonic::Status::resource_exhausted(reason))
    }

    /// Queues a message for the main loop and returns its sender. `urls` are the sender's announced URLs, if
    /// any.
    fn enqueue(&self, message: PeerMessage, length: usize, urls: Vec<String>) -> MemberId {
        let from = message.from;
        if !urls.is_empty() {
            self.addresses.note(from, urls);
            if message.body != PeerBody::Removed {
                self.log_established(from);
            }
        }
        if self.addresses.is_other(from) {
            self.metrics.received(from, length);
        }
        if let Some(_permit) = room(&self.waiting_bytes, length) {
            // Drop the message if the queue is full. Raft retransmits, and an unbounded queue would only add
            // latency.
            drop(self.messages.try_send(Delivered::Message { message, _permit }));
        }
        from
    }

    /// Completes when this member has stopped and no longer processes incoming messages.
    pub async fn closed(&self) {
        self.messages.closed().await;
    }

    /// Reports that a member is unreachable.
    pub fn unreachable(&self, member: MemberId) {
        // The send fails only if this member has stopped.
        drop(self.events.send(Input::PeerUnreachable(member).into()));
    }

    /// Reports that `member` closed a connection and refused the next one. If it was the leader, an election
    /// starts immediately.
    #[doc(hidden)]
    pub fn connection_refused(&self, member: MemberId) {
        // If the queue is full, the election timeout applies.
        drop(self.messages.try_send(Delivered::Gone(member)));
    }

    /// Duplicate detection for a transport without pings. `registered` is the process that responded at this
    /// member's peer URLs. Returns whether this process is a duplicate of it, in which case this process
    /// exits.
    #[doc(hidden)]
    pub fn yields_to(&self, registered: &PeerInbox) -> bool {
        self.identity.yields_to(Some(registered.identity.process))
    }

    /// Delivers a snapshot chunk and returns its acknowledgement. Once started, processing continues even if
    /// the caller stops waiting.
    pub async fn deliver_chunk(&self, chunk: SnapshotChunk) -> SnapshotAck {
        let refusal = SnapshotAck { offset: 0, refused: true };
        let Ok(message) = self.decode(chunk.announcement.clone()) else {
            return refusal;
        };
        let Some(room) = room(&self.waiting_chunk_bytes, chunk.piece.len()) else {
            return refusal;
        };
        let (receiver, clock) = (Arc::clone(&self.receiver), Arc::clone(&self.clock));
        let (acknowledge, acknowledged) = oneshot::channel();
        // The last chunk builds the index, which can take seconds.
        self.readers.spawn(Box::pin(async move {
            let mut held = receiver.lock().await;
            let before = held.arriving();
            held.take_pipelined(message, chunk, |ack| _ = acknowledge.send(ack)).await;
            let begun = held.arriving().filter(|number| Some(*number) != before);
            drop((held, room));
            if let Some(number) = begun {
                tokio::spawn(abort_when_idle(Arc::downgrade(&receiver), clock, number));
            }
        }));
        // The task is cancelled only when the process exits.
        acknowledged.await.unwrap_or(refusal)
    }

    /// Serves a peer's `Transport::fetch`.
    #[doc(hidden)]
    pub fn serve_fetch(&self, request: FetchRequest) -> Fetched {
        match self.donor.upgrade() {
            Some(donor) => donor.serve(request),
            None => stream::iter([Err(io::Error::other("the member is stopping"))]).boxed(),
        }
    }

    /// The member's term, applied index and state hash, or `None` if it has stopped.
    pub async fn inspect(&self) -> Option<Inspection> {
        ask(&self.queries, Query::Inspection).await.ok()
    }

    /// Logs that a peer connection is established. Container entrypoints infer membership from this line, so
    /// call this only for a peer that treats this process as a member.
    fn log_established(&self, peer: MemberId) {
        if self.addresses.may_log(peer, self.clock.now()) {
            tracing::info!(local_member_id = %self.me, remote_peer_id = %peer, "established TCP streaming connection with remote peer");
        }
    }

    fn decode(&self, bytes: Bytes) -> Result<PeerMessage, FrameError> {
        frame::decode(bytes, self.cluster, self.me).inspect_err(|reason| self.log_rejection(reason))
    }

    fn log_rejection(&self, reason: &FrameError) {
        log_rejection(&self.refusals, self.clock.now(), &reason.to_string());
    }
}

/// Reserves `length` bytes of queue capacity, if available. An item larger than the whole capacity is
/// admitted only when the queue is empty.
fn room(bytes: &Arc<Semaphore>, length: usize) -> Option<OwnedSemaphorePermit> {
    let wanted = u32::try_from(length.clamp(1, WAITING_BYTES_MAX)).expect("the limit fits in a u32");
    Arc::clone(bytes).try_acquire_many_owned(wanted).ok()
}

/// Logs why a message was rejected, at most once per second.
pub(crate) fn log_rejection(lines: &LineLimit, now: Time, reason: &str) {
    if let Some(left_out) = lines.due(now) {
        tracing::warn!(reason, left_out, "rejected a peer message");
    }
}

#[cfg(test)]
mod tests;
