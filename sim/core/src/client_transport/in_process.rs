//! Calls into the main loop of a simulated member, with a delay of a few milliseconds. Watch events are
//! encoded as for gRPC, and are decoded here.

use super::{CallMetadata, ClientTransport, Loss, WatchFeed};
use crate::cluster::Cluster;
use crate::random::Stream;
use crate::watch_response::{WatchEvent, WatchResponse};
use detcd_engine::request::{Reply, Request, Secret};
use detcd_engine::watch::WatchInput;
use madsim::time::sleep;
use server_sim::callers::Proof;
use server_sim::clock::BoxFuture;
use server_sim::encoded_events::EncodedEvents;
use server_sim::handle::{MemberHandle, WatchStream};
use server_sim::log_in::log_in;
use server_sim::wire::Event;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Calls into the main loops of the members.
#[derive(Clone)]
pub struct InProcess {
    cluster: Cluster,
    /// The random stream for message delays.
    stream: Arc<Mutex<Stream>>,
}

impl InProcess {
    /// Creates a transport to `cluster`. `stream` draws the message delays.
    pub fn new(cluster: Cluster, stream: Stream) -> InProcess {
        InProcess { cluster, stream: Arc::new(Mutex::new(stream)) }
    }

    /// Returns a handle to a member that authenticates with `token`.
    fn member(&self, place: usize, token: Option<String>) -> Option<MemberHandle> {
        let proof = token.map_or(Proof::None, |token| Proof::Token(Secret::new(token)));
        Some(self.cluster.handle_for_clients(place)?.on_behalf_of(proof))
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(self.stream.lock().expect("no panic while it is held").within(1..4))
    }
}

impl ClientTransport for InProcess {
    fn members(&self) -> usize {
        self.cluster.data_members()
    }

    fn ask(
        &self,
        member: usize,
        request: Request,
        metadata: CallMetadata,
    ) -> BoxFuture<'static, Result<Reply, Loss>> {
        let (there, back, transport) = (self.delay(), self.delay(), self.clone());
        Box::pin(async move {
            sleep(there).await;
            let member = transport.member(member, metadata.token).ok_or(Loss::NotDone)?;
            let answer = member.request(request, metadata.require_leader).await;
            sleep(back).await;
            answer.map_err(Loss::of)
        })
    }

    fn watch(&self, member: usize, metadata: CallMetadata) -> BoxFuture<'static, Option<Box<dyn WatchFeed>>> {
        let (delay, transport) = (self.delay(), self.clone());
        Box::pin(async move {
            sleep(delay).await;
            let stream = transport.member(member, metadata.token)?.open_watch(metadata.require_leader);
            Some(Box::new(Feed(stream)) as Box<dyn WatchFeed>)
        })
    }

    fn log_in(&self, member: usize, user: &'static str) -> BoxFuture<'static, Result<String, Loss>> {
        self.log_in_with(member, user, user.to_owned())
    }

    fn log_in_with(
        &self,
        member: usize,
        user: &'static str,
        password: String,
    ) -> BoxFuture<'static, Result<String, Loss>> {
        let (there, back, transport) = (self.delay(), self.delay(), self.clone());
        Box::pin(async move {
            sleep(there).await;
            let member = transport.member(member, None).ok_or(Loss::NotDone)?;
            let answer = log_in(&member, user.to_owned(), password).await;
            sleep(back).await;
            answer.map(|reply| reply.response).map_err(Loss::of)
        })
    }
}

struct Feed(WatchStream);

impl WatchFeed for Feed {
    fn send(&mut self, ask: WatchInput) {
        self.0.send(ask);
    }

    fn next(&mut self) -> BoxFuture<'_, Option<WatchResponse>> {
        Box::pin(async move { Some(self.0.recv().await?.map_events(|events| decoded(&events))) })
    }
}

pub(crate) fn decoded(events: &EncodedEvents) -> Vec<WatchEvent> {
    events.bodies().iter().map(|body| WatchEvent::of(&Event::of_encoded(body.clone()))).collect()
}
