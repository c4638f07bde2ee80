//! The clients' requests and responses, in one format for all workloads and with a total order in time.
//!
//! Every request is an `Operation`, and every watch stream a `StreamLog`. A `Claim` is a conclusion that a
//! client draws from several responses, such as that it holds a lock.

use crate::watch_response::WatchResponse;
use bytes::Bytes;
use detcd_engine::request::{RecordRef, Reply, Request, RequestError};
use detcd_engine::watch::WatchInput;
use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub use detcd_proptests::reference::KeyValue;

/// Converts an engine record to the reference model's type.
pub fn key_value(record: &RecordRef) -> KeyValue {
    KeyValue {
        key: Bytes::copy_from_slice(record.key()),
        value: Bytes::copy_from_slice(record.value()),
        create_revision: record.create_revision(),
        mod_revision: record.mod_revision(),
        version: record.version(),
        lease: record.lease().0,
    }
}

/// A point in time. No two events of a history have the same `order`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment {
    /// The number of the event in the history.
    pub order: u64,
    /// Simulated time since the run began.
    pub at: Duration,
}

/// The outcome of a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// There was no response, or an ambiguous error. A write may have been applied, or may be applied later.
    Unknown,
    /// The request was not applied and never will be.
    NotDone,
    /// The request was rejected and changed nothing.
    Refused(RequestError),
    /// The request succeeded.
    Done(Reply),
}

/// One request of one client.
#[derive(Clone, Debug)]
pub struct Operation {
    /// The index of the client.
    pub client: usize,
    /// The index of the member that the request was sent to.
    pub member: usize,
    /// The request.
    pub request: Request,
    /// Whether it repeats a request with an unknown outcome.
    pub is_retry: bool,
    /// When the request was sent.
    pub invoked: Moment,
    /// When the client learned the outcome. `None` if it never did, so a write may still be applied.
    pub answered: Option<Moment>,
    /// Its outcome.
    pub outcome: Outcome,
}

impl Operation {
    /// Returns the reply if the request succeeded.
    pub fn reply(&self) -> Option<&Reply> {
        match &self.outcome {
            Outcome::Done(reply) => Some(reply),
            Outcome::Unknown | Outcome::NotDone | Outcome::Refused(_) => None,
        }
    }
}

/// One watch stream of one client.
#[derive(Clone, Debug)]
pub struct StreamLog {
    /// The index of the client.
    pub client: usize,
    /// The index of the member that serves the stream.
    pub member: usize,
    /// The requests, in order.
    pub asked: Vec<(Moment, WatchInput)>,
    /// The responses, in order.
    pub received: Vec<(Moment, WatchResponse)>,
    /// Whether the client is still reading the stream.
    pub is_open: bool,
}

/// A conclusion that a client draws from several responses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The client wrote while its key was the oldest under a prefix, and compared the fence in that
    /// transaction.
    FencedWrite {
        /// The prefix of all contenders' keys.
        prefix: Bytes,
        /// The create revision of the client's key.
        fence: i64,
        /// The revision of the write.
        revision: i64,
    },
    /// The client enqueued the element with this key.
    Enqueued(Bytes),
    /// The client dequeued an element, so no other client may dequeue it.
    Dequeued {
        /// The element's key.
        element: Bytes,
        /// Its value.
        value: Bytes,
    },
}

/// A successful response of the Lock or Election service. `fence` is the create revision of the caller's key,
/// and `revision` is from the response header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ServiceResult {
    Locked {
        key: Bytes,
        revision: i64,
    },
    Unlocked {
        key: Bytes,
        revision: i64,
    },
    /// The campaign was won at or before `by_revision`.
    Elected {
        key: Bytes,
        fence: i64,
        by_revision: i64,
    },
    Proclaimed {
        fence: i64,
        value: Bytes,
        revision: i64,
    },
    Resigned {
        key: Bytes,
        fence: i64,
        revision: i64,
    },
    /// A response to `Leader`. The client had seen revision `floor` before the call.
    Leader {
        leader: KeyValue,
        revision: i64,
        floor: i64,
    },
    /// The responses of one Observe stream, in order, with their revisions.
    Observed(Vec<(i64, KeyValue)>),
}

impl ServiceResult {
    /// Returns the latest revision that the result refers to.
    fn revision(&self) -> i64 {
        match self {
            ServiceResult::Locked { revision, .. }
            | ServiceResult::Unlocked { revision, .. }
            | ServiceResult::Elected { by_revision: revision, .. }
            | ServiceResult::Proclaimed { revision, .. }
            | ServiceResult::Resigned { revision, .. }
            | ServiceResult::Leader { revision, .. } => *revision,
            ServiceResult::Observed(responses) => responses.last().map_or(0, |(revision, _)| *revision),
        }
    }
}

/// One client's request outcomes and watch activity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientCounts {
    /// Requests that succeeded.
    pub done: usize,
    /// Requests that a member rejected.
    pub refused: usize,
    /// Requests that no member accepted.
    pub not_done: usize,
    /// Requests whose outcome the client does not know.
    pub unknown: usize,
    /// Watch streams that were opened.
    pub streams: usize,
    /// Responses received on watch streams.
    pub responses: usize,
}

impl ClientCounts {
    /// Returns the total number of requests.
    pub fn calls(&self) -> usize {
        let ClientCounts { done, refused, not_done, unknown, streams: _, responses: _ } = self;
        done + refused + not_done + unknown
    }
}

impl AddAssign for ClientCounts {
    fn add_assign(&mut self, other: ClientCounts) {
        let ClientCounts { done, refused, not_done, unknown, streams, responses } = other;
        self.done += done;
        self.refused += refused;
        self.not_done += not_done;
        self.unknown += unknown;
        self.streams += streams;
        self.responses += responses;
    }
}

/// Everything that clients sent and received in a run. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct History(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    events: u64,
    operations: Vec<Operation>,
    streams: Vec<StreamLog>,
    claims: Vec<(usize, Moment, Claim)>,
    service_results: Vec<(usize, ServiceResult)>,
    /// When each client was last rejected for too many pending requests.
    sent_away: BTreeMap<usize, Moment>,
}

/// A handle to a pending request.
#[derive(Debug)]
pub struct Open(usize);

/// A handle to a watch stream in the history.
#[derive(Clone, Copy, Debug)]
pub struct StreamPlace(usize);

impl History {
    /// Records that a client has sent a request.
    pub fn invoke(&self, client: usize, member: usize, request: Request, is_retry: bool) -> Open {
        let mut inner = self.lock();
        let invoked = inner.moment();
        let (answered, outcome) = (None, Outcome::Unknown);
        inner.operations.push(Operation { client, member, request, is_retry, invoked, answered, outcome });
        Open(inner.operations.len() - 1)
    }

    /// Records a request's outcome. An unknown outcome gets no response time, because the write may still be
    /// applied.
    pub fn answer(&self, open: Open, outcome: Outcome) {
        let mut inner = self.lock();
        let now = inner.moment();
        let operation = &mut inner.operations[open.0];
        operation.answered = (outcome != Outcome::Unknown).then_some(now);
        operation.outcome = outcome;
    }

    /// Records that a client has opened a watch stream.
    pub fn open_stream(&self, client: usize, member: usize) -> StreamPlace {
        let mut inner = self.lock();
        let (asked, received) = (Vec::new(), Vec::new());
        inner.streams.push(StreamLog { client, member, asked, received, is_open: true });
        StreamPlace(inner.streams.len() - 1)
    }

    /// Records a request on a watch stream.
    pub fn watch_asked(&self, stream: StreamPlace, ask: WatchInput) {
        let mut inner = self.lock();
        let now = inner.moment();
        inner.streams[stream.0].asked.push((now, ask));
    }

    /// Records a response on a watch stream.
    pub fn watch_received(&self, stream: StreamPlace, response: WatchResponse) {
        let mut inner = self.lock();
        let now = inner.moment();
        inner.streams[stream.0].received.push((now, response));
    }

    /// Records that a stream has ended, or that its client has stopped reading it.
    pub fn close_stream(&self, stream: StreamPlace) {
        self.lock().streams[stream.0].is_open = false;
    }

    /// Records a client's claim.
    pub fn claim(&self, client: usize, claim: Claim) {
        let mut inner = self.lock();
        let now = inner.moment();
        inner.claims.push((client, now, claim));
    }

    pub(crate) fn service_result(&self, client: usize, result: ServiceResult) {
        self.lock().service_results.push((client, result));
    }

    /// Every result of the Lock and Election services, with its client.
    pub(crate) fn service_results(&self) -> Vec<(usize, ServiceResult)> {
        self.lock().service_results.clone()
    }

    /// Returns a new, unique moment at the current time.
    pub fn now(&self) -> Moment {
        self.lock().moment()
    }

    /// Whether a client has received a watch response after `after`, or a response to a request sent after
    /// it.
    pub fn is_served(&self, client: usize, after: Moment) -> bool {
        let inner = self.lock();
        let since = inner.operations.iter().rev().take_while(|operation| operation.invoked > after);
        let is_answered = |operation: &Operation| {
            // Ignore alarm requests. They come from the operator, whose session shares its index with a
            // client.
            operation.client == client
                && !matches!(operation.request, Request::Alarm(_))
                && matches!(operation.outcome, Outcome::Done(_) | Outcome::Refused(_))
        };
        since.into_iter().any(is_answered)
            || inner.streams.iter().any(|stream| {
                stream.client == client && stream.received.last().is_some_and(|(at, _)| *at > after)
            })
    }

    /// Records that a client was rejected for too many pending requests.
    pub fn sent_away(&self, client: usize) {
        let mut inner = self.lock();
        let now = inner.moment();
        inner.sent_away.insert(client, now);
    }

    /// Whether a client was rejected for too many pending requests after `after`.
    pub fn was_sent_away(&self, client: usize, after: Moment) -> bool {
        self.lock().sent_away.get(&client).is_some_and(|at| *at > after)
    }

    /// Returns the history as of just before `time`. Service results have no timestamp, so they are cut off
    /// at `revision`.
    pub(crate) fn before(&self, time: Duration, revision: i64) -> History {
        let Inner { events, operations, streams, claims, service_results, .. } = &*self.lock();
        let operation = |operation: &Operation| match operation.answered {
            Some(answered) if answered.at < time => operation.clone(),
            _ => Operation { answered: None, outcome: Outcome::Unknown, ..operation.clone() },
        };
        let stream = |stream: &StreamLog| {
            let mut stream = StreamLog { is_open: false, ..stream.clone() };
            stream.received.retain(|(moment, _)| moment.at < time);
            stream
        };
        History(Arc::new(Mutex::new(Inner {
            events: *events,
            operations: operations.iter().map(operation).collect(),
            streams: streams.iter().map(stream).collect(),
            claims: claims.iter().filter(|(_, moment, _)| moment.at < time).cloned().collect(),
            service_results: service_results
                .iter()
                .filter(|(_, it)| it.revision() <= revision)
                .cloned()
                .collect(),
            sent_away: BTreeMap::new(),
        })))
    }

    /// Returns all operations in invocation order.
    pub fn operations(&self) -> Vec<Operation> {
        self.lock().operations.clone()
    }

    /// All watch streams, in the order in which they were opened.
    pub fn streams(&self) -> Vec<StreamLog> {
        self.lock().streams.clone()
    }

    /// All claims, in the order in which they were made, each with its client.
    pub fn claims(&self) -> Vec<(usize, Moment, Claim)> {
        self.lock().claims.clone()
    }

    /// Counts for each of the first `clients` clients.
    pub fn counts(&self, clients: usize) -> Vec<ClientCounts> {
        let inner = self.lock();
        let mut counts = vec![ClientCounts::default(); clients];
        for Operation { client, outcome, .. } in &inner.operations {
            let Some(counts) = counts.get_mut(*client) else { continue };
            *match outcome {
                Outcome::Done(_) => &mut counts.done,
                Outcome::Refused(_) => &mut counts.refused,
                Outcome::NotDone => &mut counts.not_done,
                Outcome::Unknown => &mut counts.unknown,
            } += 1;
        }
        for StreamLog { client, received, .. } in &inner.streams {
            let Some(counts) = counts.get_mut(*client) else { continue };
            counts.streams += 1;
            counts.responses += received.len();
        }
        counts
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no panic while it is held")
    }
}

impl Inner {
    fn moment(&mut self) -> Moment {
        self.events += 1;
        Moment { order: self.events, at: crate::clock::simulated_now() }
    }
}
