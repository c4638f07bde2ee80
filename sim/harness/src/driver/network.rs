//! Carries gRPC calls between application nodes and members.
//!
//! A call is a pair of ordered pipes, and a task on the member's host. As with TCP, nothing is lost while the network is cut:
//! messages, and the news that the other side is gone, arrive when it heals.

use super::faults::sleep_until;
use super::methods::{self, Described, Method};
use super::plan::member_name;
use super::world::World;
use bytes::Bytes;
use detcd_sim::clock::simulated_now;
use futures_util::stream::{self, Stream, StreamExt};
use madsim::time::sleep;
use server_sim::callers::Proof;
use server_sim::grpc::{Service, ServiceConfig, service};
use std::fmt::{self, Display};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Status};

/// The path between a node and a member.
#[derive(Clone)]
pub(crate) struct Route {
    world: Arc<World>,
    node: Arc<str>,
    member: Arc<str>,
    place: usize,
}

/// What a pipe carries. Requests are only messages.
pub(crate) enum Frame {
    Headers,
    Message(Bytes),
    End(Result<(), Status>),
}

struct Packet {
    frame: Frame,
    arrives_at: Duration,
    /// Lets the timeline match the two ends. It includes the message, so that a different one changes the trace's hash.
    identity: Vec<u8>,
}

/// The direction of a pipe.
#[derive(Clone)]
struct Ends {
    route: Route,
    from: Arc<str>,
    to: Arc<str>,
    describe: fn(&[u8]) -> String,
}

struct Sender(Ends, mpsc::UnboundedSender<Packet>);

pub(crate) struct Receiver(Ends, mpsc::UnboundedReceiver<Packet>);

/// The client's end of a call. Dropping it cancels the call.
pub(crate) struct Call {
    pub(crate) responses: Receiver,
    _cancel: oneshot::Sender<()>,
}

struct Words<'a>(&'a Ends, &'a Frame);

impl Display for Words<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            Frame::Message(bytes) => Described(self.0.describe, bytes).fmt(f),
            Frame::End(Err(status)) => write!(f, "{:?}: {}", status.code(), status.message()),
            Frame::Headers | Frame::End(Ok(())) => Ok(()),
        }
    }
}

impl Sender {
    fn send(&self, frame: Frame) {
        let Sender(ends @ Ends { route, from, to, .. }, packets) = self;
        let mut identity = route.world.trace.events().to_le_bytes().to_vec();
        match &frame {
            Frame::Message(bytes) => identity.extend_from_slice(bytes),
            Frame::End(Err(_)) => {}
            Frame::Headers | Frame::End(Ok(())) => identity.clear(),
        }
        if !identity.is_empty() {
            route.world.trace.sent(from, to, &Words(ends, &frame), &identity);
        }
        // If the receiver is gone, the call is being cancelled.
        _ = packets.send(Packet { frame, arrives_at: simulated_now() + route.delay(), identity });
    }
}

impl Receiver {
    /// `None` once the sender is gone. Not cancel safe.
    pub(crate) async fn receive(&mut self) -> Option<Frame> {
        let Receiver(ends, packets) = self;
        let packet = packets.recv().await;
        ends.route
            .transit(
                packet
                    .as_ref()
                    .map_or_else(|| simulated_now() + ends.route.delay(), |packet| packet.arrives_at),
            )
            .await;
        let Packet { frame, identity, .. } = packet?;
        if !identity.is_empty() {
            ends.route.world.trace.received(&ends.to, &ends.from, &Words(ends, &frame), &identity);
        }
        Some(frame)
    }
}

impl Route {
    pub(crate) fn new(world: Arc<World>, node: &str, place: usize) -> Route {
        Route { world, node: node.into(), member: member_name(place).into(), place }
    }

    fn delay(&self) -> Duration {
        self.world.random(|random| random.delay(Duration::from_micros(500)))
    }

    async fn transit(&self, arrives_at: Duration) {
        sleep_until(arrives_at).await;
        while self.is_cut() {
            sleep_until(self.world.cut_until(&self.node, &self.member)).await;
        }
    }

    fn is_cut(&self) -> bool {
        self.world.cut_until(&self.node, &self.member) > simulated_now()
    }

    /// Identifies the member's current process, or `None` if it does not listen.
    pub(crate) fn process(&self) -> Option<u32> {
        self.world.listening_process(self.place)
    }

    pub(crate) async fn round_trip(&self) {
        self.transit(simulated_now() + self.delay() + self.delay()).await;
    }

    /// Returns when a ping has gone unanswered.
    pub(crate) async fn keepalive_fails(&self, interval: Duration, timeout: Duration) {
        let is_silent = || self.is_cut() || self.world.is_paused(&self.member);
        loop {
            sleep(interval).await;
            if is_silent() {
                sleep(timeout).await;
                if is_silent() {
                    return;
                }
            }
        }
    }

    fn pipe(&self, from: &Arc<str>, to: &Arc<str>, describe: fn(&[u8]) -> String) -> (Sender, Receiver) {
        let ends = Ends { route: self.clone(), from: Arc::clone(from), to: Arc::clone(to), describe };
        let (sender, receiver) = mpsc::unbounded_channel();
        (Sender(ends.clone(), sender), Receiver(ends, receiver))
    }

    /// Starts a call from the current task's node.
    pub(crate) fn call(
        &self,
        path: &str,
        requires_leader: bool,
        requests: impl Stream<Item = Bytes> + Send + 'static,
    ) -> Result<Call, Status> {
        let (method, cluster) = (methods::find(path)?, &self.world.cluster);
        let (Some(host), Some(member), Some(_)) =
            (cluster.node(self.place), cluster.handle(self.place), self.process())
        else {
            return Err(Status::unavailable("tcp connect error"));
        };
        let (request_sender, request_receiver) = self.pipe(&self.node, &self.member, method.describe_request);
        let (response_sender, responses) = self.pipe(&self.member, &self.node, method.describe_response);
        let ((_cancel, cancelled), route) = (oneshot::channel(), self.clone());
        madsim::task::spawn(async move {
            let mut requests = pin!(requests.take_until(request_sender.1.closed()));
            while let Some(request) = requests.next().await {
                request_sender.send(Frame::Message(request));
            }
        });
        let service = service(
            member.on_behalf_of(Proof::None),
            ServiceConfig { txn_ops_max: 128, learner_serves_reads: false },
        );
        let reset = async move {
            _ = cancelled.await;
            // It follows the requests, so a write that timed out at the client can still be applied.
            route.round_trip().await;
            sleep(route.delay()).await;
        };
        host.spawn(async move {
            tokio::select! {
                biased;
                ended = serve(&service, method, requires_leader, request_receiver, &response_sender) => response_sender.send(Frame::End(ended)),
                () = reset => {}
            }
        });
        Ok(Call { responses, _cancel })
    }
}

async fn serve(
    service: &Service,
    method: &'static Method,
    requires_leader: bool,
    requests: Receiver,
    responses: &Sender,
) -> Result<(), Status> {
    let requests = stream::unfold(requests, async |mut requests| match requests.receive().await? {
        Frame::Message(bytes) => Some(((method.decode_request)(bytes), requests)),
        Frame::Headers | Frame::End(_) => None,
    });
    // The headers travel with the first message. The simulated server panics if a unary call has none.
    let mut requests = requests.boxed().peekable();
    std::pin::Pin::new(&mut requests)
        .peek()
        .await
        .ok_or_else(|| Status::cancelled("the call has no request"))?;
    let mut request = Request::new(requests.boxed());
    if requires_leader {
        request.metadata_mut().insert("hasleader", "true".parse().expect("it is ASCII"));
    }
    let mut messages =
        detcd_sim::served::call(service, PathAndQuery::from_static(method.path), request).await?.into_inner();
    responses.send(Frame::Headers);
    while let Some(message) = messages.next().await {
        responses.send(Frame::Message((method.encode_response)(message?)));
    }
    Ok(())
}
