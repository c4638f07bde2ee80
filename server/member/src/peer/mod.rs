//! Peer messaging. Sending never blocks: a message is dropped if its queue is full, and Raft retransmits. A message is
//! accepted only if `detcd_engine::frame` decodes it. Snapshots are transferred separately; see `snapshot`.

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
use snapshot::receiver::{Receiver, give_up_when_idle};
use std::fmt;
use std::io;
use std::sync::{Arc, Weak};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

/// Of messages that wait for the main loop, all members' together. A member that sends as fast as it can has 4 MiB of
/// appends on their way; what does not fit is dropped, as where the main loop is behind.
pub(crate) const WAITING_BYTES_MAX: usize = Limits::PEER_QUEUE_BYTES;
/// Of pieces of snapshots that wait for their turn: a leader sends one of 256 KiB or of one large value at a time.
pub(crate) const WAITING_PIECES_BYTES_MAX: usize = Limits::PEER_QUEUE_BYTES;

/// How far a frame may exceed `--max-request-bytes`: an entry's layout, and the entries before it in an append.
const FRAME_OVERHEAD_BYTES: usize = 6 * 1024 * 1024;

/// The way to the other members.
pub trait Transport: Send + Sync + fmt::Debug {
    /// Begins: what arrives goes to `inbox`. Called once, before anything else.
    fn attach(&self, inbox: PeerInbox);
    /// The members are these from now on, this one among them; their peer URLs say where they are reached. What is on its
    /// way to those that stay where they were is not disturbed.
    fn set_members(&self, members: &[Member]);
    /// Sends a message, soon or never. Does not wait.
    fn send(&self, message: PeerMessage);
    /// Hands a piece of a snapshot over and waits for the answer; `None` where none will come. The messages of
    /// `send` do not queue behind it.
    fn send_chunk(&self, to: MemberId, chunk: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>>;
    /// As `send_chunk`, with the cause of a failure for the log.
    #[doc(hidden)]
    fn try_send_chunk(
        &self,
        to: MemberId,
        chunk: SnapshotChunk,
    ) -> BoxFuture<'static, Result<SnapshotAck, String>> {
        let sending = self.send_chunk(to, chunk);
        Box::pin(async move { sending.await.ok_or_else(|| "the peer is unreachable".to_owned()) })
    }
    /// Requests data for a repair, also before `attach`. The error's kind is `Unsupported` for an older release.
    #[doc(hidden)]
    fn fetch(&self, _from: &Member, _request: FetchRequest) -> Fetched {
        stream::iter([Err(io::ErrorKind::Unsupported.into())]).boxed()
    }
    /// Serves peers' `fetch` calls from this donor until `attach`.
    #[doc(hidden)]
    fn offer(&self, _donor: Weak<dyn Donor>) {}
    /// The peers to ask when no manifest is readable. An ID is 0 if only the URLs are known.
    #[doc(hidden)]
    fn configured_peers(&self) -> Vec<Member> {
        Vec::new()
    }
    /// Ends all connections.
    fn detach(&self);
}

/// The responses to a `FetchRequest`. An error is the last item.
#[doc(hidden)]
pub type Fetched = BoxStream<'static, io::Result<FetchResponse>>;

/// Answers other members' requests for data.
#[doc(hidden)]
pub trait Donor: Send + Sync + fmt::Debug {
    fn serve(self: Arc<Self>, request: FetchRequest) -> Fetched;
    /// The members, for a donor that serves data before there is an inbox.
    fn identities(&self) -> Identities {
        Identities::default()
    }
}

/// Where a transport puts what arrives. Cheap to clone.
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
    pub(crate) waiting_piece_bytes: Arc<Semaphore>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) queries: mpsc::Sender<Query>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) readers: Arc<dyn Readers>,
    pub(crate) receiver: Arc<tokio::sync::Mutex<Receiver>>,
    pub(crate) refusals: Arc<LineLimit>,
    pub(crate) donor: Weak<dyn Donor>,
    pub(crate) metrics: Arc<PeerMetrics>,
}

/// What waits for the main loop, in the order of arrival.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are messages")]
pub(crate) enum Delivered {
    Message {
        message: PeerMessage,
        _room: OwnedSemaphorePermit,
    },
    /// This member's process has ended.
    Gone(MemberId),
}

impl PeerInbox {
    /// This member's cluster: the sender of frames.
    pub fn cluster(&self) -> ClusterId {
        self.cluster
    }

    /// A frame arrived; answers who sent it. Where the main loop is behind, it is dropped.
    ///
    /// # Errors
    /// It is not for this member, or damaged: the connection is to be closed.
    pub fn deliver(&self, bytes: Bytes) -> Result<MemberId, FrameError> {
        let length = bytes.len();
        Ok(self.enqueue(self.decode(bytes)?, length, Vec::new()))
    }

    fn check_certificate(
        &self,
        certificate: &certificates::Certificate,
        claimed: MemberId,
    ) -> Result<(), tonic::Status> {
        let log = |denied: &tonic::Status| log_refusal(&self.refusals, self.clock.now(), denied.message());
        self.addresses.check_certificate(certificate, claimed).inspect_err(log)
    }

    /// A frame takes several times its length to decode. The sender's `--max-request-bytes` may be larger than this member's, but
    /// then it must know this member's incarnation, which only members do.
    fn check_frame_length(&self, start: &Bytes, length: usize) -> Result<(), tonic::Status> {
        let bytes_max = self.request_bytes_max.saturating_add(FRAME_OVERHEAD_BYTES);
        if length <= bytes_max || frame::recipient_incarnation(start) == Some(self.incarnation) {
            return Ok(());
        }
        let reason = format!(
            "peer frame of {length} bytes exceeds {bytes_max}, and its sender does not know this member's incarnation; \
             give all members the same --max-request-bytes"
        );
        log_refusal(&self.refusals, self.clock.now(), &reason);
        Err(tonic::Status::resource_exhausted(reason))
    }

    /// Returns the sender. `urls` are those that it announced, if any.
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
        if let Some(_room) = room(&self.waiting_bytes, length) {
            // Full: raft sends again what is lost, and an unbounded queue would only make messages older.
            drop(self.messages.try_send(Delivered::Message { message, _room }));
        }
        from
    }

    /// Returns when this member has stopped: nothing that arrives will be looked at any more.
    pub async fn closed(&self) {
        self.messages.closed().await;
    }

    /// A member cannot be reached.
    pub fn unreachable(&self, member: MemberId) {
        // Only a stopped member has no main loop.
        drop(self.events.send(Input::PeerUnreachable(member).into()));
    }

    /// A connection to this member was closed, and the next one was refused. If it led, an election begins at once.
    #[doc(hidden)]
    pub fn connection_refused(&self, member: MemberId) {
        // If the queue is full, the election timeout applies.
        drop(self.messages.try_send(Delivered::Gone(member)));
    }

    /// For a transport without pings: `registered` has responded at this member's peer URLs. Returns whether this process is
    /// its duplicate, which then exits.
    #[doc(hidden)]
    pub fn yields_to(&self, registered: &PeerInbox) -> bool {
        self.identity.yields_to(Some(registered.identity.process))
    }

    /// A piece of a snapshot arrived. Once begun it is taken to its end, whether or not its sender waits.
    pub async fn deliver_chunk(&self, chunk: SnapshotChunk) -> SnapshotAck {
        let refusal = SnapshotAck { offset: 0, refused: true };
        let Ok(message) = self.decode(chunk.announcement.clone()) else {
            return refusal;
        };
        let Some(room) = room(&self.waiting_piece_bytes, chunk.piece.len()) else {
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
                tokio::spawn(give_up_when_idle(Arc::downgrade(&receiver), clock, number));
            }
        }));
        // It ends early only with the whole process.
        acknowledged.await.unwrap_or(refusal)
    }

    /// Answers a peer's `Transport::fetch`.
    #[doc(hidden)]
    pub fn serve_fetch(&self, request: FetchRequest) -> Fetched {
        match self.donor.upgrade() {
            Some(donor) => donor.serve(request),
            None => stream::iter([Err(io::Error::other("the member is stopping"))]).boxed(),
        }
    }

    /// The member's term, applied index and state hash; `None` when it stops.
    pub async fn inspect(&self) -> Option<Inspection> {
        ask(&self.queries, Query::Inspection).await.ok()
    }

    /// Container entrypoints take this line as proof of membership, so it needs a peer that treats this member as one.
    fn log_established(&self, peer: MemberId) {
        if self.addresses.may_log(peer, self.clock.now()) {
            tracing::info!(local_member_id = %self.me, remote_peer_id = %peer, "established TCP streaming connection with remote peer");
        }
    }

    fn decode(&self, bytes: Bytes) -> Result<PeerMessage, FrameError> {
        frame::decode(bytes, self.cluster, self.me).inspect_err(|reason| self.log_refusal(reason))
    }

    fn log_refusal(&self, reason: &FrameError) {
        log_refusal(&self.refusals, self.clock.now(), &reason.to_string());
    }
}

/// Room for so many bytes, if there is; one that could never fit is let in alone.
fn room(bytes: &Arc<Semaphore>, length: usize) -> Option<OwnedSemaphorePermit> {
    let wanted = u32::try_from(length.clamp(1, WAITING_BYTES_MAX)).expect("the bound fits");
    Arc::clone(bytes).try_acquire_many_owned(wanted).ok()
}

/// Logs why a message was refused, one line a second at most.
pub(crate) fn log_refusal(lines: &LineLimit, now: Time, reason: &str) {
    if let Some(left_out) = lines.due(now) {
        tracing::warn!(reason, left_out, "rejected a peer message");
    }
}

#[cfg(test)]
mod tests;
