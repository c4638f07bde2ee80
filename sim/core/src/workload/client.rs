//! The client that all workloads use. It sends a request with a timeout, records the outcome, and switches to
//! another member if there is no response.

use super::keys::{everything, prefix};
use super::load::Load;
use crate::check::event_log::EventLog;
use crate::client_transport::grpc::Services;
use crate::client_transport::{CallMetadata, ClientTransport, Loss, WatchFeed};
use crate::history::{History, Outcome};
use crate::phase::Phase;
use crate::random::{Seed, Stream};
use crate::trace::Trace;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    LeaseId, PutLease, PutRequest, PutValue, RangeRequest, Reply, Request, Response,
};
use madsim::time::{sleep, timeout};
use std::sync::Arc;
use std::time::Duration;

/// The maximum number of retries per request.
const RETRIES_MAX: usize = 3;
/// The interval at which a paused client polls the phase.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The minimum request timeout in a saturated run. It is the second shortest timeout that a run draws.
const SATURATED_TIMEOUT: Duration = Duration::from_secs(3);

/// A simulated client.
pub struct Client {
    /// The client's index.
    pub place: usize,
    /// The transport to the members.
    pub transport: Arc<dyn ClientTransport>,
    /// The history that records its requests and responses.
    pub history: History,
    /// The event log. Only revisions that it contains may be compacted.
    pub event_log: EventLog,
    /// The settings of the workload.
    pub load: Arc<Load>,
    /// The client's random stream.
    pub stream: Stream,
    /// The trace of the run.
    pub trace: Trace,
    /// The phase of the run.
    pub phase: Phase,
    /// The index of the member that it sends requests to.
    pub member: usize,
    /// How many values it has created.
    pub values: u64,
    /// How many more requests it sends while faults are injected; `None` for no limit.
    pub calls_left: Option<u64>,
    /// The session number: 0 for the client itself, and nonzero for a concurrent session.
    pub session: u8,
    /// Seeds the random numbers of its concurrent sessions.
    pub sessions: Stream,
}

impl Client {
    /// Creates a concurrent session of this client, which uses the next member and its own random stream.
    pub fn concurrent_session(&mut self) -> Client {
        let chance = Seed(self.sessions.any());
        Client {
            place: self.place,
            transport: Arc::clone(&self.transport),
            history: self.history.clone(),
            event_log: self.event_log.clone(),
            load: Arc::clone(&self.load),
            stream: chance.stream("second hand"),
            trace: self.trace.clone(),
            phase: self.phase.clone(),
            member: (self.member + 1) % self.transport.members(),
            values: 0,
            calls_left: self.calls_left,
            session: 1,
            sessions: chance.stream("other hands"),
        }
    }

    /// Draws the first member.
    pub(super) fn choose_member(&mut self) {
        self.member = self.stream.index(self.transport.members());
    }

    /// Sleeps for the think time and returns whether the client should continue.
    pub async fn goes_on(&mut self) -> bool {
        sleep(self.stream.delay(self.load.think())).await;
        while self.calls_left == Some(0) && self.phase.has_faults() {
            sleep(POLL_INTERVAL).await;
        }
        !self.phase.is_quiet()
    }

    /// Sends a request once. If the outcome is unknown, the next request goes to another member.
    pub async fn ask(&mut self, request: Request) -> Outcome {
        self.ask_again(request, false).await
    }

    /// Sends a request, and sometimes retries it if the outcome is unknown.
    pub async fn ask_with_retries(&mut self, request: Request) -> Outcome {
        let mut outcome = self.ask_again(request.clone(), false).await;
        for _ in 0..RETRIES_MAX {
            if outcome != Outcome::Unknown || !self.stream.happens(self.load.retries_per_million) {
                break;
            }
            outcome = self.ask_again(request.clone(), true).await;
        }
        outcome
    }

    /// Sends a request with retries and returns the reply if it succeeded.
    pub async fn done(&mut self, request: Request) -> Option<Reply> {
        match self.ask_with_retries(request).await {
            Outcome::Done(reply) => Some(reply),
            Outcome::Unknown | Outcome::NotDone | Outcome::Refused(_) => None,
        }
    }

    async fn ask_again(&mut self, request: Request, is_retry: bool) -> Outcome {
        let metadata = self.metadata();
        self.calls_left = self.calls_left.map(|left| left.saturating_sub(1));
        let lane = match self.session {
            0 => format!("client {}", self.place),
            // "hand" means session. The label is part of the trace hash, so it must not change.
            session => format!("client {}, hand {session}", self.place),
        };
        self.trace.begins(&lane, "call", format_args!("at m{}: {request:?}", self.member));
        let open = self.history.invoke(self.place, self.member, request.clone(), is_retry);
        let answer = self.transport.ask(self.member, request.clone(), metadata);
        let least = if self.phase.is_saturated() { SATURATED_TIMEOUT } else { Duration::ZERO };
        let answer = timeout(self.load.patience().max(least), answer).await;
        let is_lost = self.stream.happens(self.load.lost_answers_per_million);
        let outcome = match answer {
            _ if is_lost => Outcome::Unknown,
            Ok(Ok(reply)) => Outcome::Done(reply),
            Ok(Err(Loss::NotDone)) => Outcome::NotDone,
            Ok(Err(Loss::SentAway)) => {
                self.history.sent_away(self.place);
                Outcome::NotDone
            }
            Ok(Err(Loss::Refused(error))) => Outcome::Refused(error),
            Ok(Err(Loss::Unknown)) | Err(_) => Outcome::Unknown,
        };
        let kind = match outcome {
            Outcome::Done(_) => "done",
            Outcome::Unknown => "unknown",
            Outcome::NotDone | Outcome::Refused(_) => "refused",
        };
        self.trace.ends(&lane, kind, format_args!("{outcome:?}"));
        if matches!(outcome, Outcome::Unknown | Outcome::NotDone) {
            // Another member may be available.
            self.use_next_member();
        }
        self.history.answer(open, outcome.clone());
        outcome
    }

    /// Switches to the next member.
    pub fn use_next_member(&mut self) {
        self.member = (self.member + 1) % self.transport.members();
    }

    fn metadata(&mut self) -> CallMetadata {
        let require_leader = self.stream.happens(self.load.require_leader_per_million);
        CallMetadata { require_leader, token: None }
    }

    /// Opens a watch stream on the current member, with a timeout in case the member is unreachable.
    pub async fn open_watch(&mut self) -> Option<Box<dyn WatchFeed>> {
        let metadata = self.metadata();
        let open = self.transport.watch(self.member, metadata);
        timeout(self.load.patience(), open).await.ok().flatten()
    }

    /// Returns the Lock and Election services of the current member.
    pub(super) fn services(&mut self) -> Option<Services> {
        let metadata = self.metadata();
        self.transport.services(self.member, metadata)
    }

    /// Reads a range, and returns the response's revision and keys.
    pub async fn read(&mut self, range: RangeRequest) -> Option<(i64, Vec<crate::history::KeyValue>)> {
        let reply = self.done(Request::Range(range)).await?;
        let Response::Range(found) = reply.response else {
            panic!("a range was answered with {:?}", reply.response)
        };
        Some((reply.revision, found.kvs.iter().map(crate::history::key_value).collect()))
    }

    /// Draws one of the keys that all clients share.
    pub fn key(&mut self) -> Bytes {
        let keys = self.load.keys;
        let draws = 1 + self.load.skew;
        let index = (0..draws).map(|_| self.stream.index(keys)).min().expect("at least one draw");
        Bytes::from(format!("k{index}"))
    }

    /// Draws a key range, which is usually a single key.
    pub fn some_keys(&mut self) -> KeyRange {
        let (one, other) = (self.key(), self.key());
        match self.stream.index(10) {
            0 => KeyRange::Span { start: one.clone().min(other.clone()), end: one.max(other) },
            1 => KeyRange::From(one),
            2 => prefix(b"k"),
            3 if self.stream.happens(100_000) => everything(),
            _ => KeyRange::One(one),
        }
    }

    /// Returns a value that no client has written before.
    pub fn value(&mut self) -> Bytes {
        self.values += 1;
        let mut value = format!("{}.{}", self.place, self.values).into_bytes();
        let length = self.stream.index(self.load.value_bytes_max);
        value.resize(length.max(value.len()), b'.');
        Bytes::from(value)
    }
}

/// Builds a put without a lease.
pub fn put(key: &Bytes, value: Bytes) -> PutRequest {
    PutRequest {
        key: key.clone(),
        value: PutValue::Set(value),
        lease: PutLease::Set(LeaseId(0)),
        prev_kv: false,
    }
}
