//! Ordered pipes between application nodes and members.
//!
//! As with TCP, nothing is lost while the network is cut: messages, and the news that the other side is gone, arrive when
//! it heals.

use super::describe;
use super::faults::sleep_until;
use super::methods::Method;
use super::plan::member_name;
use super::world::World;
use bytes::Bytes;
use madsim::time::sleep;
use sim_core::clock::simulated_now;
use std::fmt::{self, Display};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tonic::Status;

/// The path between a node and a member.
#[derive(Clone)]
pub(crate) struct Route {
    pub(super) world: Arc<World>,
    pub(super) node: Arc<str>,
    pub(super) member: Arc<str>,
    pub(super) place: usize,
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
    method: &'static Method,
    is_request: bool,
}

pub(super) struct Sender(Ends, mpsc::UnboundedSender<Packet>);

pub(super) struct Receiver(Ends, mpsc::UnboundedReceiver<Packet>);

struct Words<'a>(&'a Ends, &'a Frame);

impl Display for Words<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            Frame::Message(bytes) => describe::message(self.0.method.path, self.0.is_request, bytes).fmt(f),
            Frame::End(Err(status)) => {
                write!(f, "{} fails with {:?}: {}", self.0.method.name(), status.code(), status.message())
            }
            Frame::Headers | Frame::End(Ok(())) => Ok(()),
        }
    }
}

impl Sender {
    pub(super) fn send(&self, frame: Frame) {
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
    pub(super) async fn receive(&mut self) -> Option<Frame> {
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

    pub(super) fn delay(&self) -> Duration {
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

    pub(super) fn pipe(&self, method: &'static Method, is_request: bool) -> (Sender, Receiver) {
        let [from, to] =
            if is_request { [&self.node, &self.member] } else { [&self.member, &self.node] }.map(Arc::clone);
        let ends = Ends { route: self.clone(), from, to, method, is_request };
        let (sender, receiver) = mpsc::unbounded_channel();
        (Sender(ends.clone(), sender), Receiver(ends, receiver))
    }
}
