//! The gRPC peer transport. Each peer gets three connections: for the log, for control messages and for
//! snapshot chunks.

mod control;
mod fallback;
mod fallback_snapshots;
mod field_count;
mod frame_writer;
mod link;
mod parts;
mod probe;
mod repair;
mod repeated_acks;
mod sending;

#[doc(hidden)]
pub use {
    field_count::check_field_count,
    frame_writer::{FrameBatches, FrameCall, FrameResponses},
    repair::StartingService,
};

use super::addresses::NON_MEMBERS_MAX;
use super::pb::fetch_request::Wanted;
use super::pb::peer_client::PeerClient;
use super::pb::peer_server::Peer;
use super::pb::{Done, FetchRequest, Frame, InspectRequest, InspectResponse, SnapshotAck, SnapshotChunk};
use super::streams::{StreamSlot, Streams};
use super::{Donor, Fetched, Inspection, PeerInbox, Transport};
use crate::clock::{BoxFuture, Clock};
use crate::metrics::PeerMetrics;
use crate::peer::certificates::Certificate;
use control::Router;
use detcd_engine::frame::FrameError;
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::membership::Member;
use detcd_engine::peer_message::PeerMessage;
use frame_writer::Outbox;
use futures_util::stream::{BoxStream, StreamExt, TryStreamExt};
use link::{Link, cause};
use parts::Parts;
use probe::Prober;
use repeated_acks::RepeatedAcks;
use sending::{PeerStream, stream_to_non_member};
use std::collections::BTreeMap;
use std::error::Error;
use std::fmt;
use std::io;
use std::mem::take;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status, Streaming};

/// The capacity of the send queue to one member. Further messages are dropped.
const QUEUE_MESSAGES: usize = 4096;
/// The capacity of the send queue to a non-member.
const NON_MEMBER_QUEUE_MESSAGES: usize = 64;
/// The timeout of one connection attempt by [`DialPlain`]. The server derives its own from
/// `--election-timeout`.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The largest message of a peer call. A larger frame is sent in parts.
pub const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The delay before the control connection or a fallback call is opened again.
const RETRY_MS: u64 = 1000;

const UNKNOWN_SUBSCRIBER: &str = "unknown member or incarnation";
const STREAM_SUPERSEDED: &str = "stream superseded by a newer one";

/// Connects to peer URLs. The implementation decides whether to use TLS.
pub trait Dial: Send + Sync + fmt::Debug {
    /// Connects to `url`. Returns `None` on failure.
    fn dial(&self, url: &str) -> BoxFuture<'static, Option<Channel>>;
    /// Like `dial`, but returns the cause of a failure for the log.
    fn try_dial(&self, url: &str) -> BoxFuture<'static, Result<Channel, String>> {
        let dialing = self.dial(url);
        Box::pin(async move { dialing.await.ok_or_else(|| "connection failed".to_owned()) })
    }
    /// Returns a channel that connects on first use and reconnects after a failure, or `None` if the URL is
    /// invalid.
    fn dial_lazily(&self, url: &str) -> Option<Channel>;
    /// Like `try_dial`. The error's kind is `ConnectionRefused` only if nothing listens at the URL.
    #[doc(hidden)]
    fn open(&self, url: &str) -> BoxFuture<'static, io::Result<Channel>> {
        let dialing = self.try_dial(url);
        Box::pin(async move { dialing.await.map_err(io::Error::other) })
    }
    /// Returns a dialer for data members. It rejects a witness's certificate, which would otherwise be valid
    /// for a data member on the same host. `None` if this dialer does not use certificates.
    #[doc(hidden)]
    fn for_data_members(&self) -> Option<Arc<dyn Dial>> {
        None
    }
    /// How long it may take to set up a connection, which can involve DNS lookups at both ends.
    #[doc(hidden)]
    fn setup_timeout(&self) -> Duration {
        5 * CONNECT_TIMEOUT
    }
    /// How long one network round trip may take.
    #[doc(hidden)]
    fn response_timeout(&self) -> Duration {
        2 * CONNECT_TIMEOUT
    }
    /// Starts the RPC for a frame stream. The server's dialer sends the batches without re-encoding them,
    /// which the simulator's tonic cannot do.
    #[doc(hidden)]
    fn send_frames(
        &self,
        channel: Channel,
        call: FrameCall,
        batches: FrameBatches,
    ) -> BoxFuture<'static, Result<FrameResponses, Status>> {
        Box::pin(frame_writer::send_decoded(channel, call, batches))
    }
}

/// Extracts the I/O error that tonic wraps when it fails to connect.
#[doc(hidden)]
pub fn dial_error(error: tonic::transport::Error) -> io::Error {
    let outermost: &(dyn Error + 'static) = &error;
    let mut causes = std::iter::successors(Some(outermost), |&error| error.source());
    match causes.find_map(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
        None => io::Error::other(error.source().unwrap_or(outermost).to_string()),
    }
}

/// TCP without TLS.
#[derive(Clone, Copy, Debug)]
pub struct DialPlain;

impl Dial for DialPlain {
    fn dial(&self, url: &str) -> BoxFuture<'static, Option<Channel>> {
        let dialing = self.open(url);
        Box::pin(async move { dialing.await.ok() })
    }

    fn open(&self, url: &str) -> BoxFuture<'static, io::Result<Channel>> {
        let endpoint = endpoint(url).ok_or_else(|| io::Error::other("invalid URL"));
        Box::pin(async move { endpoint?.connect().await.map_err(dial_error) })
    }

    fn dial_lazily(&self, url: &str) -> Option<Channel> {
        Some(endpoint(url)?.connect_lazy())
    }
}

/// A `Transport` over tonic channels to the peer URLs.
#[derive(Debug)]
pub struct GrpcTransport {
    clock: Arc<dyn Clock>,
    dialer: Arc<dyn Dial>,
    metrics: Arc<PeerMetrics>,
    peers: Mutex<Peers>,
    configured: Vec<Member>,
    starting: StartingService,
    /// The runtime on which `attach` was called. Connections run there, not on the main loop's thread.
    runtime: OnceLock<Handle>,
}

#[derive(Debug, Default)]
struct Peers {
    /// Set while the transport is attached.
    inbox: Option<PeerInbox>,
    others: BTreeMap<MemberId, Outgoing>,
    /// The send queues to non-members. Their tasks exit on their own.
    non_members: BTreeMap<MemberId, mpsc::Sender<PeerMessage>>,
    /// `Prober::watch_own_urls`, while this is one of several members. A copy of a single member is a new cluster.
    own_urls_watch: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Outgoing {
    urls: Vec<String>,
    queue: mpsc::Sender<PeerMessage>,
    link: Arc<Link>,
    label: String,
    acks: RepeatedAcks,
    control: Router,
    task: JoinHandle<()>,
    /// The last incarnation passed to `Addresses::record`, cached so that sending a message does not take
    /// that lock.
    recorded: Option<Incarnation>,
}

impl GrpcTransport {
    /// Creates a transport, which has no peers until it is attached.
    pub fn new(clock: Arc<dyn Clock>, dialer: Arc<dyn Dial>, metrics: Arc<PeerMetrics>) -> GrpcTransport {
        let (peers, configured, starting, runtime) = Default::default();
        GrpcTransport { clock, dialer, metrics, peers, configured, starting, runtime }
    }

    /// The service for the peer URLs while the member repairs its files.
    #[doc(hidden)]
    pub fn starting_service(&self) -> StartingService {
        self.starting.clone()
    }

    /// Sets the peer URLs of the other members in `--initial-cluster`.
    #[doc(hidden)]
    #[must_use]
    pub fn with_configured_peers(self, urls: impl Iterator<Item = Vec<String>>) -> GrpcTransport {
        GrpcTransport { configured: urls.map(|urls| Member::new(MemberId(0), urls, false)).collect(), ..self }
    }

    fn peers(&self) -> std::sync::MutexGuard<'_, Peers> {
        self.peers.lock().expect("no panic while it is held")
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
        self.runtime.get().expect("the transport is attached").spawn(task)
    }

    fn dialer_for(&self, peer: MemberId) -> Arc<dyn Dial> {
        self.dialer
            .for_data_members()
            .filter(|_| !peer.is_witness())
            .unwrap_or_else(|| Arc::clone(&self.dialer))
    }

    fn prober(&self, peer: MemberId, inbox: &PeerInbox) -> Prober {
        Prober { peer, inbox: inbox.clone(), dialer: self.dialer_for(peer) }
    }

    fn begin(&self, member: &Member, inbox: &PeerInbox) -> Outgoing {
        let (id, urls) = (member.id, member.peer_urls.clone());
        let (queue, messages) = mpsc::channel(QUEUE_MESSAGES);
        self.metrics.knows(inbox.me, id);
        let link = Arc::new(Link::new(inbox.me, id, &urls));
        let (router, control) = control::channel();
        let stream = PeerStream {
            control,
            link: Arc::clone(&link),
            prober: self.prober(id, inbox),
            label: id.to_string(),
            urls: urls.clone(),
            clock: Arc::clone(&self.clock),
            metrics: Arc::clone(&self.metrics),
            messages: Outbox::new(messages),
        };
        Outgoing {
            urls,
            queue,
            link,
            label: id.to_string(),
            acks: RepeatedAcks::default(),
            control: router,
            task: self.spawn(stream.run()),
            recorded: None,
        }
    }

    fn send_to_non_member(&self, peers: &mut Peers, message: PeerMessage) {
        let Peers { inbox: Some(inbox), non_members, .. } = peers else { return };
        non_members.retain(|_, queue| !queue.is_closed());
        let to = message.to;
        if let Some(queue) = non_members.get(&to) {
            // Drop the message if the queue is full. Any message may be lost.
            drop(queue.try_send(message));
        } else if let Some(urls) = inbox.addresses.of_non_member(to)
            && non_members.len() < NON_MEMBERS_MAX
        {
            let (queue, messages) = mpsc::channel(NON_MEMBER_QUEUE_MESSAGES);
            queue.try_send(message).expect("the new queue is empty");
            non_members.insert(to, queue);
            self.spawn(stream_to_non_member(
                urls,
                Outbox::new(messages),
                self.prober(to, inbox),
                Arc::clone(&self.clock),
            ));
        }
    }
}

impl Transport for GrpcTransport {
    fn attach(&self, inbox: PeerInbox) {
        self.metrics.is(inbox.me);
        self.runtime.get_or_init(Handle::current);
        self.peers().inbox = Some(inbox);
    }

    fn set_members(&self, members: &[Member]) {
        let mut peers = self.peers();
        let Some(inbox) = peers.inbox.clone() else { return };
        let mut before = take(&mut peers.others);
        for member in members.iter().filter(|member| member.id != inbox.me) {
            let outgoing = match before.remove(&member.id) {
                Some(outgoing) if outgoing.urls == member.peer_urls => outgoing,
                moved => {
                    if let Some(moved) = moved {
                        moved.task.abort();
                    }
                    self.begin(member, &inbox)
                }
            };
            peers.others.insert(member.id, outgoing);
        }
        if peers.others.is_empty() || members.iter().all(|member| member.id != inbox.me) {
            peers.own_urls_watch.take().inspect(JoinHandle::abort);
        } else if peers.own_urls_watch.is_none() {
            peers.own_urls_watch = Some(self.spawn(self.prober(inbox.me, &inbox).watch_own_urls()));
        }
        // Dropping a removed member's queue ends its stream, but only after the queued messages are sent.
        // They may include the notice of its removal.
        drop(before);
    }

    fn send(&self, message: PeerMessage) {
        let mut peers = self.peers();
        let peer = peers.others.get_mut(&message.to);
        if peer.is_some_and(|peer| peer.acks.is_redundant(&message, self.clock.now())) {
            return;
        }
        let Peers { inbox, others, .. } = &mut *peers;
        match others.get_mut(&message.to) {
            Some(peer) => {
                if let (Some(inbox), Some(incarnation)) = (&inbox, message.to_incarnation)
                    // Skip history claims: they are addressed to whichever incarnation sent a message, which
                    // need not be the recorded one.
                    && !message.body.is_claim()
                    && peer.recorded.replace(incarnation) != Some(incarnation)
                {
                    inbox.addresses.record(message.to, incarnation);
                }
                let inbox = inbox.as_ref().filter(|_| !peer.link.is_up());
                let fallback = inbox.and_then(|inbox| inbox.addresses.subscription(message.to));
                let queue = peer.control.route(&message).or(fallback.as_ref()).unwrap_or(&peer.queue);
                if queue.try_send(message).is_err() {
                    // The queue is full or the transport is detaching. Any message may be lost.
                    self.metrics.not_sent(&peer.label);
                }
            }
            None => self.send_to_non_member(&mut peers, message),
        }
    }

    fn send_chunk(&self, to: MemberId, chunk: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        let sending = self.try_send_chunk(to, chunk);
        Box::pin(async move { sending.await.ok() })
    }

    fn try_send_chunk(
        &self,
        to: MemberId,
        chunk: SnapshotChunk,
    ) -> BoxFuture<'static, Result<SnapshotAck, String>> {
        let peers = self.peers();
        let bulk = peers
            .others
            .get(&to)
            .map_or_else(|| Err(format!("{to} is not a member")), |peer| peer.link.bulk());
        let fallback = peers.inbox.as_ref().and_then(|inbox| inbox.addresses.chunk_subscription(to));
        Box::pin(async move {
            match (bulk, fallback) {
                (Ok(channel), _) => {
                    let response = PeerClient::new(channel).snapshot(Request::new(chunk)).await;
                    response.map(Response::into_inner).map_err(|status| cause(&status))
                }
                (Err(_), Some(queue)) => fallback_snapshots::send(queue, chunk).await,
                (Err(error), None) => Err(error),
            }
        })
    }

    fn fetch(&self, from: &Member, request: FetchRequest) -> Fetched {
        // Open a new connection for a joining node, which is not a member yet and so has no link, and for
        // `doctor`, which tests whether new connections work.
        let dials = matches!(request.wanted, Some(Wanted::ApplicantNonce(_) | Wanted::ReportIntervalMs(_)));
        match self.peers().others.get(&from.id).filter(|_| !dials) {
            Some(peer) => repair::fetch(peer.link.bulk().map_err(io::Error::other), request),
            None => repair::dial_and_fetch(&self.clock, &self.dialer_for(from.id), &from.peer_urls, request),
        }
    }

    fn offer(&self, donor: Weak<dyn Donor>) {
        self.starting.offer(donor);
    }

    fn configured_peers(&self) -> Vec<Member> {
        self.configured.clone()
    }

    fn detach(&self) {
        let Peers { others, own_urls_watch, .. } = take(&mut *self.peers());
        others.into_values().map(|peer| peer.task).chain(own_urls_watch).for_each(|task| task.abort());
    }
}

fn endpoint(url: &str) -> Option<Endpoint> {
    let found = Endpoint::from_shared(url.to_owned()).ok()?;
    Some(found.connect_timeout(CONNECT_TIMEOUT))
}

/// The receiving side: a tonic service for the peer URLs. The server must allow messages of
/// `FRAME_BYTES_MAX`.
#[derive(Clone, Debug)]
pub struct PeerService {
    inbox: PeerInbox,
    streams: Streams,
    control_streams: Streams,
}

impl PeerService {
    /// Creates a service that delivers incoming messages to `inbox`.
    pub fn new(inbox: PeerInbox) -> PeerService {
        let [streams, control_streams] = [(); 2].map(|()| Streams::new(Arc::clone(&inbox.addresses)));
        PeerService { inbox, streams, control_streams }
    }

    /// Serves `Peer/Messages` for a server that decodes the messages itself.
    ///
    /// # Errors
    /// Fails if the stream breaks, contains an invalid frame, or is superseded.
    #[doc(hidden)]
    pub async fn receive_log(
        &self,
        request: Request<BoxStream<'_, Result<Frame, Status>>>,
    ) -> Result<Done, Status> {
        self.receive(request, self.streams.enter()).await
    }

    async fn receive(
        &self,
        request: Request<BoxStream<'_, Result<Frame, Status>>>,
        mut place: StreamSlot,
    ) -> Result<Done, Status> {
        let (certificate, mut frames) = (Certificate::of(&request), request.into_inner());
        let mut parts = Parts::default();
        loop {
            // End the call on shutdown, because the sender never would and a stopping server waits for its
            // calls.
            let frame = tokio::select! {
                biased;
                () = self.inbox.closed() => None,
                () = place.ended() => return Err(Status::resource_exhausted(STREAM_SUPERSEDED)),
                frame = frames.try_next() => match frame {
                    Ok(frame) => frame,
                    Err(status) => {
                        if let Some(from) = place.from() {
                            self.inbox.metrics.not_received(from);
                        }
                        return Err(status);
                    }
                },
            };
            let Some(frame) = frame else { return Ok(Done {}) };
            let admit = |start: &_, length| self.inbox.check_frame_length(start, length);
            let Some(Frame { frame, urls }) = parts.push(frame, admit)? else { continue };
            let refused = |reason: FrameError| Status::failed_precondition(reason.to_string());
            let (length, message) = (frame.len(), self.inbox.decode(frame).map_err(refused)?);
            self.inbox.check_certificate(&certificate, message.from)?;
            place.named(self.inbox.enqueue(message, length, urls));
        }
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn messages(&self, request: Request<Streaming<Frame>>) -> Result<Response<Done>, Status> {
        self.receive_log(request.map(StreamExt::boxed)).await.map(Response::new)
    }

    async fn snapshot(&self, request: Request<SnapshotChunk>) -> Result<Response<SnapshotAck>, Status> {
        let announcement = &request.get_ref().announcement;
        self.inbox.check_frame_length(announcement, announcement.len())?;
        if let Ok(message) = self.inbox.decode(announcement.clone()) {
            self.inbox.check_certificate(&Certificate::of(&request), message.from)?;
        }
        Ok(Response::new(self.inbox.deliver_chunk(request.into_inner()).await))
    }

    async fn inspect(&self, _: Request<InspectRequest>) -> Result<Response<InspectResponse>, Status> {
        let stopped = || Status::unavailable("the member is stopping");
        let Inspection { term, applied, revision, state_hash } =
            self.inbox.inspect().await.ok_or_else(stopped)?;
        Ok(Response::new(InspectResponse {
            cluster: self.inbox.cluster().0,
            member: self.inbox.me.0,
            term,
            applied_index: applied.0,
            applied_term: applied.1,
            revision,
            state_hash: state_hash.to_le_bytes().to_vec().into(),
        }))
    }
}

#[cfg(test)]
mod tests;
