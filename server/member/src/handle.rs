//! The services' handle to a member: submits requests and watch streams, and returns their responses.
//!
//! This code runs on the client tasks. They also evaluate reads, except long ones, which go to the reader threads. The
//! main loop only takes the view.

mod reads;

pub(crate) use reads::load_failed;

use crate::admission::{Admission, write_bytes};
use crate::audit::{self, Audited};
use crate::background::StorageEvent;
use crate::callers::{Callers, Proof};
use crate::clock::{Clock, Stopwatch};
use crate::compaction_hashes::CompactionHashes;
use crate::encoded_events::{EncodedEvents, QueuedEvents, event_count};
use crate::metrics::{Kind, Metrics, RequestMetrics};
use crate::readers::{KEYS_HERE_MAX, Readers, answering};
use crate::replies::{Answer, evaluate_small};
use crate::storage::value_store::ValueStore;
use detcd_engine::effects::Read;
use detcd_engine::engine::{Measurements, Status};
use detcd_engine::ids::{ClusterId, MemberId, StreamId};
use detcd_engine::input::Input;
use detcd_engine::membership::Member;
use detcd_engine::request::{Caller, Reply, Request, RequestError};
use detcd_engine::state::StateView;
use detcd_engine::tunable;
use detcd_engine::watch::{DRAINED_BYTES_DUE, LaggingWatcher, WatchCreate, WatchInput, WatchResponse};
use futures_util::FutureExt;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use tokio::sync::{mpsc, oneshot, watch};

/// What a gRPC service holds of the member: cheap to clone.
#[derive(Clone, Debug)]
pub struct MemberHandle {
    pub(crate) cluster: ClusterId,
    pub(crate) me: MemberId,
    pub(crate) admission: Arc<Admission>,
    pub(crate) requests: mpsc::Sender<RequestCall>,
    pub(crate) watches: mpsc::UnboundedSender<(StreamId, WatchCall)>,
    pub(crate) inputs: mpsc::UnboundedSender<Input>,
    pub(crate) views: mpsc::Sender<oneshot::Sender<StateView>>,
    pub(crate) status: watch::Receiver<Status>,
    /// As the status says, for every call to look at: that takes no lock.
    pub(crate) is_learner: Arc<AtomicBool>,
    pub(crate) is_on_standby: Arc<AtomicBool>,
    pub(crate) abandoned: Arc<AtomicBool>,
    /// Counts the watch streams opened so far.
    pub(crate) streams: Arc<AtomicU64>,
    pub(crate) readers: Arc<dyn Readers>,
    pub(crate) store: Arc<ValueStore>,
    pub(crate) storage_events: mpsc::UnboundedSender<StorageEvent>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) measurements: mpsc::Sender<oneshot::Sender<(Measurements, QueueLengths)>>,
    pub(crate) lag_queries: mpsc::Sender<LagQuery>,
    pub(crate) callers: Arc<Callers>,
    pub(crate) compaction_hashes: CompactionHashes,
    /// On whose behalf everything is asked.
    pub(crate) proof: Proof,
    /// False for a migration or a backup, whose requests release no lease of the standby.
    pub(crate) is_application: bool,
}

/// What waited for the main loop when it looked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLengths {
    /// Clients' requests.
    pub requests: usize,
    /// What watch streams have to say.
    pub watches: usize,
    /// Other members' messages.
    pub messages: usize,
    /// What the member's own tasks have done: writes of the log, snapshots.
    pub done: usize,
}

/// Asks the main loop for at most this many lagging watchers.
pub(crate) type LagQuery = (usize, oneshot::Sender<Vec<LaggingWatcher>>);

/// A request with the client that waits.
#[derive(Debug)]
pub(crate) struct RequestCall {
    pub(crate) request: Request,
    pub(crate) require_leader: bool,
    pub(crate) caller: Caller,
    pub(crate) is_application: bool,
    pub(crate) client: oneshot::Sender<Answer>,
}

/// How long a call waits for this member to hear of its token, which another member issued: as long as a request may.
const TOKEN_WAIT_MS: u64 = 5_000;
/// Between two looks whether it has, at most.
const TOKEN_LOOK_MS_MAX: u64 = 64;

/// When dropped, tells the main loop that a client left, unless it got its answer.
struct AbandonGuard<'a> {
    abandoned: &'a AtomicBool,
    is_answered: bool,
}

impl Drop for AbandonGuard<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            // The main loop is not woken for it: there is no hurry, and it looks at least once a second.
            self.abandoned.store(true, Ordering::Release);
        }
    }
}

impl MemberHandle {
    /// Has the state written anew: so many snapshots, as it changes, each in place of the oldest and of the log before that.
    pub(crate) fn renew_files(&self, snapshots: u8) {
        // A member that has stopped writes no more.
        drop(self.inputs.send(Input::CheckpointsWanted(snapshots)));
    }

    /// Hands a request to the engine and waits for its answer. A read's view is evaluated here, on the caller's
    /// task, or by the readers. Dropping the future abandons the request.
    pub async fn request(&self, request: Request, require_leader: bool) -> Result<Reply, RequestError> {
        self.request_by(&self.proof, request, require_leader).await
    }

    /// Likewise, on behalf of whoever this proves.
    pub(crate) async fn request_by(
        &self,
        proof: &Proof,
        request: Request,
        require_leader: bool,
    ) -> Result<Reply, RequestError> {
        let mut reply = match self.ask_by(proof, request, require_leader).await {
            Answer::Done(reply) => reply?,
            Answer::Read(read) => self.evaluate(read).await?.0,
        };
        reply.response.drop_unused_values();
        Ok(reply)
    }

    /// Evaluates a read that looks at few keys; `None` where it looks at more.
    pub(crate) fn evaluate_here(&self, read: &Read) -> Option<Result<Reply, RequestError>> {
        let began = Stopwatch::start();
        let reply = evaluate_small(read, KEYS_HERE_MAX)?;
        self.metrics.requests.evaluated(reply.is_ok(), began.elapsed());
        Some(reply)
    }

    /// Evaluates a read on the readers' threads, by what the caller has for that.
    pub(crate) async fn evaluate_elsewhere<T: Send + 'static>(
        &self,
        read: Box<Read>,
        evaluate: impl FnOnce(Read) -> Result<T, RequestError> + Send + 'static,
    ) -> Result<T, RequestError> {
        let (metrics, held) = (Arc::clone(&self.metrics.requests), self.metrics.views.hold());
        self.elsewhere(move || {
            let began = Stopwatch::start();
            let evaluated = evaluate(*read);
            drop(held);
            metrics.evaluated(evaluated.is_ok(), began.elapsed());
            evaluated
        })
        .await?
    }

    /// The whole state as it is here, never to change: at least all that this member has answered before.
    pub(crate) async fn state(&self) -> Result<StateView, RequestError> {
        let (asker, state) = oneshot::channel();
        self.views.send(asker).await.map_err(|_| RequestError::Stopped)?;
        state.await.map_err(|_| RequestError::Stopped)
    }

    /// The members as this one knows them; `None` while nothing of the cluster's state is here, and when it stops.
    pub async fn members(&self) -> Option<BTreeMap<MemberId, Member>> {
        let state = self.state().await.ok()?;
        (!state.is_joining()).then(|| state.members().clone())
    }

    /// Runs long work on the readers' threads and waits for it. Work whose caller has left is not begun.
    pub(crate) async fn elsewhere<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        let (job, done) = answering(work);
        self.readers.run(job);
        done.await.map_err(|_| RequestError::Stopped)
    }

    /// Runs long work on the readers' threads a piece at a time, until a piece gives the result: other long reads go on in
    /// between, and nothing more is done for a caller that left. The work comes back with its result.
    pub(crate) async fn elsewhere_in_pieces<W: Send + 'static, T: Send + 'static>(
        &self,
        mut work: W,
        piece: fn(&mut W) -> Option<T>,
    ) -> Result<(T, W), RequestError> {
        loop {
            let (result, rest) = self.elsewhere(move || (piece(&mut work), work)).await?;
            match result {
                Some(result) => return Ok((result, rest)),
                None => work = rest,
            }
        }
    }

    /// The same member, asked on behalf of whoever this proves.
    pub fn on_behalf_of(&self, proof: Proof) -> MemberHandle {
        MemberHandle { proof, ..self.clone() }
    }

    /// The same member, for requests that release no lease of the standby.
    #[doc(hidden)]
    pub fn for_migration(&self) -> MemberHandle {
        MemberHandle { is_application: false, ..self.clone() }
    }

    /// Whether the member is on standby; `None` once it has stopped.
    #[doc(hidden)]
    pub fn standby(&self) -> Option<bool> {
        (!self.watches.is_closed()).then(|| self.is_on_standby.load(Ordering::Relaxed))
    }

    /// Who asks by this proof. A token that this member has not heard of yet is waited for.
    ///
    /// # Errors
    /// The token is not good.
    pub(crate) async fn caller(&self, proof: &Proof) -> Result<Caller, RequestError> {
        self.heard_of(proof).await;
        // Before the token is looked up: see `callers`.
        let status = self.status.borrow().clone();
        self.callers.caller(proof, &status)
    }

    /// Waits until this member has applied what it must have to know who it is asked by, but not for long.
    pub(crate) async fn heard_of_caller(&self) {
        self.heard_of(&self.proof).await;
    }

    /// Waits until this member has applied what it must have to know this proof, but not for long.
    async fn heard_of(&self, proof: &Proof) {
        let Some(index) = self.callers.index_of(proof) else { return };
        let is_needed = |status: &Status| status.auth_enabled && status.applied < index;
        if !is_needed(&self.status.borrow()) {
            return;
        }
        // Looked at again and again: of several who wait for one `watch`, tokio wakes one or the other first, and no simulated
        // run would be the same twice. Ever less often: a token that somebody made up costs little.
        let deadline = self.clock.now().plus_ms(TOKEN_WAIT_MS);
        let mut look_ms = 1;
        while is_needed(&self.status.borrow())
            && self.clock.now() < deadline
            && self.status.has_changed().is_ok()
        {
            self.clock.sleep_until(self.clock.now().plus_ms(look_ms)).await;
            look_ms = (2 * look_ms).min(TOKEN_LOOK_MS_MAX);
        }
    }

    /// As `request_by`, with reads left to whoever asks.
    pub(crate) async fn ask_by(&self, proof: &Proof, request: Request, require_leader: bool) -> Answer {
        let caller = match proof {
            Proof::None => Caller::Anonymous,
            proof => match self.caller(proof).await {
                Ok(caller) => caller,
                Err(refusal) => {
                    self.callers.audit().inspect(|audit| audit.refused("", &refusal));
                    return Answer::Done(Err(refusal));
                }
            },
        };
        let audited = self.callers.audit().and_then(|audit| Audited::new(audit, &caller, &request));
        let (kind, began) = (Kind::of(&request), Stopwatch::start());
        let permit = match write_bytes(&request) {
            Some(bytes) => match self.admission.admit(&caller, bytes).await {
                Ok(permit) => Some(permit),
                Err(timeout) => {
                    self.metrics.requests.decided(kind, false, began.elapsed());
                    return Answer::Done(Err(timeout));
                }
            },
            None => None,
        };
        // Dropped in reverse order: the client's end is closed before the main loop is told to look.
        let mut waiting = AbandonGuard { abandoned: &self.abandoned, is_answered: false };
        let (client, answer) = oneshot::channel();
        let call =
            RequestCall { request, require_leader, caller, is_application: self.is_application, client };
        let answer = match self.requests.send(call).await {
            Ok(()) => answer.await.unwrap_or(Answer::Done(Err(RequestError::Stopped))),
            Err(_) => Answer::Done(Err(RequestError::Stopped)),
        };
        waiting.is_answered = true;
        let is_ok = matches!(&answer, Answer::Done(Ok(_)) | Answer::Read(_));
        if let Some(permit) = permit.filter(|_| is_ok) {
            permit.applied();
        }
        self.metrics.requests.decided(kind, is_ok, began.elapsed());
        if let Some(audited) = audited {
            audited.decided(if let Answer::Done(Err(refusal)) = &answer { Some(refusal) } else { None });
        }
        answer
    }

    /// Opens a watch stream.
    pub fn open_watch(&self, require_leader: bool) -> WatchStream {
        let id = StreamId(self.streams.fetch_add(1, Ordering::Relaxed));
        let (sender, responses) = mpsc::unbounded_channel();
        let (callers, proof) = (Arc::clone(&self.callers), self.proof.clone());
        let (watches, status) = (self.watches.clone(), self.status.clone());
        let metrics = Arc::clone(&self.metrics.requests);
        let stream = WatchStream {
            id,
            watches,
            responses,
            front: None,
            drained_bytes: 0,
            creates: AtomicUsize::new(0),
            metrics,
            callers,
            proof,
            is_application: self.is_application,
            status,
        };
        stream.call(WatchCall::Open { require_leader, responses: sender });
        stream
    }

    /// Returns when the member has stopped.
    pub(crate) async fn stopped(&self) {
        self.watches.closed().await;
    }

    /// How many long reads wait for a thread.
    pub fn reads_waiting(&self) -> usize {
        self.readers.waiting()
    }

    /// Where the member stands now.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// Whether this member only listens.
    pub(crate) fn is_learner(&self) -> bool {
        self.is_learner.load(Ordering::Relaxed)
    }

    /// What the member has done, what it holds and what waits for it; `None` when it stops.
    pub async fn measurements(&self) -> Option<(Measurements, QueueLengths)> {
        let (asker, answer) = oneshot::channel();
        self.measurements.send(asker).await.ok()?;
        answer.await.ok()
    }

    pub(crate) async fn lagging_watchers(&self, limit: usize) -> Result<Vec<LaggingWatcher>, RequestError> {
        let (asker, watchers) = oneshot::channel();
        self.lag_queries.send((limit, asker)).await.map_err(|_| RequestError::Stopped)?;
        watchers.await.map_err(|_| RequestError::Stopped)
    }

    /// What is measured of the member as it works.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Waits until where the member stands has this property; `false` when it stops before.
    pub async fn reaches(&self, property: impl FnMut(&Status) -> bool) -> bool {
        self.status.clone().wait_for(property).await.is_ok()
    }

    /// Waits until clients may be told that this member serves: its cluster knows it, and all that was acknowledged before is
    /// applied here, for those who read without asking the others. etcd has its members tell the cluster of themselves at
    /// each start, and waits for that entry. `false` when the member stops before.
    pub async fn serves(&self) -> bool {
        let of_the_process = self.on_behalf_of(Proof::OfTheProcess);
        while self.reaches(|status| status.is_ready).await {
            let latest = Request::MemberList { linearizable: true };
            if of_the_process.request(latest, false).await.is_ok() {
                return true;
            }
        }
        false
    }

    /// The cluster.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster
    }

    /// This member.
    pub fn member_id(&self) -> MemberId {
        self.me
    }
}

/// A response with the size that the engine counts, in bytes.
pub(crate) type SizedResponse = (WatchResponse<QueuedEvents>, usize);

/// What a watch stream says to the main loop.
#[derive(Debug)]
pub(crate) enum WatchCall {
    /// It begins.
    Open { require_leader: bool, responses: mpsc::UnboundedSender<SizedResponse> },
    /// It asks for a watcher.
    Create { caller: Result<Caller, RequestError>, create: WatchCreate, is_application: bool },
    /// It was dropped, after asking for this many watchers.
    Close { watchers: usize },
    /// Anything else.
    Input(WatchInput),
}

/// One watch stream: inputs go in at once, responses come out in order. Dropping it closes the stream.
#[derive(Debug)]
pub struct WatchStream {
    id: StreamId,
    watches: mpsc::UnboundedSender<(StreamId, WatchCall)>,
    /// Bounded by the room that the engine gives a stream.
    responses: mpsc::UnboundedReceiver<SizedResponse>,
    /// The next response, while its events are being loaded. Later responses wait behind it.
    front: Option<SizedResponse>,
    /// Taken, and not yet told to the engine.
    drained_bytes: usize,
    creates: AtomicUsize,
    metrics: Arc<RequestMetrics>,
    callers: Arc<Callers>,
    /// On whose behalf watchers are asked for: looked up for each.
    proof: Proof,
    is_application: bool,
    status: watch::Receiver<Status>,
}

impl WatchStream {
    pub(crate) fn id(&self) -> StreamId {
        self.id
    }

    /// Hands an input to the engine.
    pub fn send(&self, input: WatchInput) {
        self.call(match input {
            WatchInput::Create(create) => {
                self.creates.fetch_add(1, Ordering::Relaxed);
                // Before the token is looked up: see `callers`.
                let status = self.status.borrow().clone();
                let caller = self.callers.caller(&self.proof, &status);
                WatchCall::Create { caller, create, is_application: self.is_application }
            }
            input => WatchCall::Input(input),
        });
    }

    /// The next response; `None` when the member stops or cannot read an event. Taking responses tells the engine there is room again, though
    /// not for each: with many streams, waking the main loop for every one of them costs more than the event.
    pub async fn recv(&mut self) -> Option<WatchResponse<EncodedEvents>> {
        if self.front.is_none() {
            self.front = Some(self.responses.recv().await?);
        }
        if let Some((WatchResponse::Events { events, .. }, _)) = &mut self.front
            && let QueuedEvents::Lazy { events: lazy, .. } = events
        {
            // A clone, so that this function can be cancelled and called again.
            let loaded = tokio::select! {
                biased;
                loaded = lazy.clone() => loaded?,
                // The disk of a member that has ended may never respond.
                () = self.watches.closed() => return None,
            };
            *events = QueuedEvents::Ready(loaded);
        }
        let (response, bytes) = self.front.take()?;
        self.taken(&response, bytes);
        Some(response.map_events(|events| match events {
            QueuedEvents::Ready(events) => events,
            QueuedEvents::Lazy { .. } => unreachable!("they were loaded above"),
        }))
    }

    /// The next response, if one waits.
    pub(crate) fn try_recv(&mut self) -> Option<WatchResponse<EncodedEvents>> {
        if self.front.is_none() {
            self.front = Some(self.responses.try_recv().ok()?);
        }
        self.recv().now_or_never().flatten()
    }

    fn taken(&mut self, response: &WatchResponse<QueuedEvents>, bytes: usize) {
        if let WatchResponse::Rejected { reason, .. } = response
            && let Some(audit) = self.callers.audit()
            && audit::is_watch_about_rights(reason)
        {
            let asker = self.callers.caller(&self.proof, &self.status.borrow());
            audit.refused(asker.as_ref().map_or("", audit::name), reason);
        }
        self.metrics.events_taken(event_count(response), true);
        self.drained_bytes += bytes;
        if self.drained_bytes >= tunable!(WatchDrainedBytes, DRAINED_BYTES_DUE) {
            let bytes = std::mem::take(&mut self.drained_bytes);
            self.send(WatchInput::Drained { bytes });
        }
    }

    fn call(&self, call: WatchCall) {
        // A member that stops closes the stream from its side.
        drop(self.watches.send((self.id, call)));
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        self.call(WatchCall::Close { watchers: self.creates.load(Ordering::Relaxed) });
        self.responses.close();
        while let Some((response, _)) = self.front.take().or_else(|| self.responses.try_recv().ok()) {
            self.metrics.events_taken(event_count(&response), false);
        }
    }
}

pub use crate::released::handle::*;

#[cfg(test)]
mod tests;
