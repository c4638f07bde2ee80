//! The services' handle to a member: submits requests and watch streams, and returns their responses.
//!
//! This code runs on the client tasks. A read gets its view from `published` or from the main loop, and
//! `reads` evaluates it.

mod authentication;
mod lost_values;
mod replacement;
mod watch_stream;

pub(crate) use replacement::ReplaceError;

pub use crate::query::QueueLengths;
pub use watch_stream::WatchStream;
pub(crate) use watch_stream::{QueuedResponse, WatchCall};

use crate::admission::{Admission, write_bytes};
use crate::audit::Audited;
use crate::callers::{Callers, Proof};
use crate::clock::{BoxFuture, Clock, Stopwatch, next_multiple};
use crate::compaction_hashes::CompactionHashes;
use crate::memory::Account;
use crate::metrics::{Kind, Metrics};
use crate::observation::diagnostics::Diagnostics;
use crate::peer::Addresses;
use crate::published::Published;
use crate::query::{Query, ask};
use crate::readers::{Readers, run_on};
use crate::reads::{Evaluator, MaybeLoaded, ReadError};
use crate::replies::Completion;
use crate::storage::value_store::ValueStore;
use crate::take_over::TakeOver;
use detcd_engine::effects::Read;
use detcd_engine::engine::{Measurements, Status};
use detcd_engine::gate::Gate;
use detcd_engine::ids::{ClusterId, MemberId, StreamId};
use detcd_engine::input::Input;
use detcd_engine::interface::{Event, Health, StorageEvent};
use detcd_engine::membership::Member;
use detcd_engine::request::{Alarm, AlarmKind, Caller, Reply, Request, RequestError};
use detcd_engine::state::StateView;
use detcd_engine::watch::LaggingWatcher;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot, watch};

/// A running member, as its services use it. Cheap to clone.
#[derive(Clone, Debug)]
pub struct MemberHandle {
    pub(crate) cluster: ClusterId,
    pub(crate) me: MemberId,
    pub(crate) admission: Arc<Admission>,
    pub(crate) requests: mpsc::Sender<RequestCall>,
    pub(crate) watches: mpsc::UnboundedSender<(StreamId, WatchCall)>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) queries: mpsc::Sender<Query>,
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) flags: Arc<Flags>,
    pub(crate) published: Arc<Published>,
    /// The ID of the next watch stream.
    pub(crate) streams: Arc<AtomicU64>,
    pub(crate) readers: Arc<dyn Readers>,
    pub(crate) store: Arc<ValueStore>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Metrics,
    pub(crate) callers: Arc<Callers>,
    pub(crate) compaction_hashes: CompactionHashes,
    pub(crate) diagnostics: Arc<Diagnostics>,
    /// The credentials of this handle's requests.
    pub(crate) proof: Proof,
    pub(crate) origin: Origin,
}

/// The kind of client that a request comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Application,
    /// A migration or a backup, whose requests do not release leases from standby.
    Tool,
    /// A migration that replays etcd's writes on a shadow cluster.
    Replay,
}

impl Origin {
    pub(crate) fn event(self, input: Input) -> Event {
        match self {
            Origin::Application => Event::Application(input),
            Origin::Tool => Event::Input(input),
            Origin::Replay => Event::Replay(input),
        }
    }
}

/// State that client tasks and the main loop share without waking each other.
#[derive(Debug, Default)]
pub(crate) struct Flags {
    /// A copy of `Status::is_learner`, which every request checks.
    pub(crate) is_learner: AtomicBool,
    pub(crate) is_on_standby: AtomicBool,
    pub(crate) health: Mutex<Health>,
    pub(crate) take_over: Arc<TakeOver>,
    /// Set when a client stops waiting, so that the main loop scans for abandoned requests.
    pub(crate) has_abandoned: AtomicBool,
}

impl Flags {
    pub(crate) fn health(&self) -> MutexGuard<'_, Health> {
        self.health.lock().expect("the lock is held only to copy")
    }
}

/// A request and the channel for its response.
#[derive(Debug)]
pub(crate) struct RequestCall {
    pub(crate) request: Request,
    pub(crate) require_leader: bool,
    pub(crate) caller: Caller,
    pub(crate) origin: Origin,
    pub(crate) client: oneshot::Sender<Completion>,
}

/// Sets `Flags::has_abandoned` if dropped before the response arrives.
struct AbandonGuard<'a> {
    abandoned: &'a AtomicBool,
    is_answered: bool,
}

impl Drop for AbandonGuard<'_> {
    fn drop(&mut self) {
        if !self.is_answered {
            // The main loop needs no wake-up: it checks the flag at least once a second.
            self.abandoned.store(true, Ordering::Release);
        }
    }
}

impl MemberHandle {
    /// Sends an event to the engine. A member that has stopped ignores it.
    pub(crate) fn report(&self, event: impl Into<Event>) {
        drop(self.events.send(event.into()));
    }

    /// Requests this many checkpoints, each of which replaces the oldest one and the WAL before it.
    pub(crate) fn renew_files(&self, snapshots: u8) {
        self.report(Input::CheckpointsWanted(snapshots));
    }

    /// Sends a request to the engine and waits for the reply, with all its values loaded. Dropping the future
    /// abandons the request.
    pub async fn request(&self, request: Request, require_leader: bool) -> Result<Reply, RequestError> {
        Ok(self.request_as(&self.proof, request, require_leader).await?)
    }

    /// Like `request`, with these credentials.
    pub(crate) async fn request_as(
        &self,
        proof: &Proof,
        request: Request,
        require_leader: bool,
    ) -> Result<Reply, ReadError> {
        let mut reply = self.reply_as(proof, request, require_leader).await?.load().await?;
        reply.response.drop_unused_values();
        Ok(reply)
    }

    /// Like `request_as`, but the caller loads the values.
    pub(crate) async fn reply_as(
        &self,
        proof: &Proof,
        request: Request,
        require_leader: bool,
    ) -> Result<MaybeLoaded<Reply>, ReadError> {
        match self.dispatch_as(proof, request, require_leader).await? {
            Ok(reply) => Ok(reply),
            Err(read) => self.evaluator().reply(read).await,
        }
    }

    /// Like `reply_as`, but a read that is too large for this task is returned unevaluated, as the inner
    /// `Err`.
    pub(crate) async fn dispatch_as(
        &self,
        proof: &Proof,
        request: Request,
        require_leader: bool,
    ) -> Result<Result<MaybeLoaded<Reply>, Box<Read>>, ReadError> {
        if self.store.damage.has_versions() {
            Box::pin(self.reject_doomed_write(proof, &request)).await?;
        }
        Ok(match self.submit_as(proof, request, require_leader).await {
            Completion::Done(Err(Gate::REJECTION)) => {
                return Err(ReadError::Gate(self.take_over().gate().unwrap_or_default().phase));
            }
            Completion::Done(reply) => Ok(MaybeLoaded::Loaded(reply?)),
            Completion::Unloaded(reply) => Ok(MaybeLoaded::Unloaded(reply)),
            Completion::Read(read) => self.evaluator().small_reply(&read).transpose()?.ok_or(read),
        })
    }

    pub(crate) fn evaluator(&self) -> Evaluator<'_> {
        Evaluator { store: &self.store, readers: &*self.readers, metrics: &self.metrics }
    }

    /// An immutable view of the state. It includes everything that this member has acknowledged.
    pub(crate) async fn state(&self) -> Result<StateView, RequestError> {
        ask(&self.queries, Query::State).await
    }

    /// The current membership. `None` while this member is still joining, and after it has stopped.
    pub async fn members(&self) -> Option<BTreeMap<MemberId, Member>> {
        let state = self.state().await.ok()?;
        (!state.is_joining()).then(|| state.members().clone())
    }

    /// This member's local health.
    #[doc(hidden)]
    pub fn health(&self) -> Health {
        let mut health = *self.flags.health();
        // Override the engine's flag, which is set only one loop iteration after a client's read has failed.
        health.is_damaged = self.damaged_values() > 0;
        health
    }

    /// Completes at the next whole second of the member's clock, so that periodic tasks share one wake-up.
    #[doc(hidden)]
    pub fn next_second(&self) -> BoxFuture<'static, ()> {
        self.clock.sleep_until(next_multiple(self.clock.now(), 1000))
    }

    /// Adds NOSPACE while puts are rejected for lack of disk space. That alarm is not replicated, and clears
    /// automatically.
    #[doc(hidden)]
    pub fn add_disk_alarm(&self, alarms: &mut Vec<Alarm>) {
        if self.health().is_out_of_space && alarms.iter().all(|alarm| alarm.kind != AlarmKind::NoSpace) {
            alarms.push(Alarm { kind: AlarmKind::NoSpace, member: self.me });
        }
    }

    /// Whether the cluster is unused: no key was written, auth is unchanged, there are no leases, and it was
    /// not just restored. Returns `false` if the member has stopped.
    #[doc(hidden)]
    pub async fn is_unused(&self) -> bool {
        self.state().await.is_ok_and(|state| state.is_unused())
    }

    /// Runs long work on a reader thread and waits for it. The work is skipped if the future is dropped
    /// before it starts.
    pub(crate) async fn run_on_reader<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        run_on(&*self.readers, work).await
    }

    /// Calls `piece` repeatedly on the reader threads until it returns a result, and returns the result and
    /// `work`. Other long reads run between the calls. Dropping the future cancels the remaining calls.
    pub(crate) async fn run_steps_on_readers<W: Send + 'static, T: Send + 'static>(
        &self,
        mut work: W,
        piece: fn(&mut W) -> Option<T>,
    ) -> Result<(T, W), RequestError> {
        loop {
            let (result, rest) = self.run_on_reader(move || (piece(&mut work), work)).await?;
            match result {
                Some(result) => return Ok((result, rest)),
                None => work = rest,
            }
        }
    }

    /// A handle whose requests have these credentials.
    pub fn on_behalf_of(&self, proof: Proof) -> MemberHandle {
        MemberHandle { proof, ..self.clone() }
    }

    /// A handle whose requests do not release leases from standby.
    #[doc(hidden)]
    pub fn for_migration(&self) -> MemberHandle {
        MemberHandle { origin: Origin::Tool, ..self.clone() }
    }

    /// A handle for replayed writes, which only a shadow cluster (a migration target) accepts.
    #[doc(hidden)]
    pub fn for_replay(&self) -> MemberHandle {
        MemberHandle { origin: Origin::Replay, ..self.clone() }
    }

    /// The member's write gate, and the state of the etcd addresses that it takes over.
    #[doc(hidden)]
    pub fn take_over(&self) -> &Arc<TakeOver> {
        &self.flags.take_over
    }

    /// Whether the member is on standby; `None` once it has stopped.
    #[doc(hidden)]
    pub fn standby(&self) -> Option<bool> {
        (!self.watches.is_closed()).then(|| self.flags.is_on_standby.load(Ordering::Relaxed))
    }

    /// Like `request_as`, but the caller evaluates a read.
    pub(crate) async fn submit_as(
        &self,
        proof: &Proof,
        request: Request,
        require_leader: bool,
    ) -> Completion {
        let caller = match proof {
            Proof::None => Caller::Anonymous,
            proof => match self.caller(proof).await {
                Ok(caller) => caller,
                Err(refusal) => {
                    self.callers.audit().inspect(|audit| audit.refused("", &refusal));
                    return Completion::Done(Err(refusal));
                }
            },
        };
        let audited = self.callers.audit().and_then(|audit| Audited::new(audit, &caller, &request));
        let (kind, began) = (Kind::of(&request), Stopwatch::start());
        // Health probes go through the main loop, so that they fail if it is stuck.
        let may_skip_turn = matches!(request, Request::Range(_)) && !matches!(proof, Proof::OfTheProcess);
        let answer = match (may_skip_turn.then(|| self.published.get()).flatten(), request) {
            (Some(state), Request::Range(range)) if state.serves(&range) => {
                match state.read(&caller, range) {
                    Ok(read) => Completion::Read(Box::new(read)),
                    Err(refusal) => Completion::Done(Err(refusal)),
                }
            }
            (state, request) => {
                // Release the view early, because the main loop must copy on write while a view exists.
                drop(state);
                self.send_to_main_loop(caller, request, require_leader, began).await
            }
        };
        let refusal = if let Completion::Done(Err(refusal)) = &answer { Some(refusal) } else { None };
        self.metrics.requests.decided(kind, refusal.is_none(), began.elapsed());
        if let Some(audited) = audited {
            audited.decided(refusal);
        }
        answer
    }

    async fn send_to_main_loop(
        &self,
        caller: Caller,
        request: Request,
        require_leader: bool,
        began: Stopwatch,
    ) -> Completion {
        let size_bytes = write_bytes(&request);
        // Check only writes above 1 MiB, so that ordinary writes do not take the address book's lock.
        if let Some(bytes) = size_bytes.filter(|bytes| *bytes > 1 << 20)
            && let Some(member) = self.addresses.too_old_for(bytes)
        {
            tracing::warn!(remote_peer_id = %member, bytes, "rejected a write that another member's release cannot receive; upgrade that member");
            return Completion::Done(Err(RequestError::RequestTooLarge));
        }
        let permit = match size_bytes {
            Some(bytes) => match self.admission.admit(&caller, bytes).await {
                Ok(permit) => Some(permit),
                Err(error) => return Completion::Done(Err(error)),
            },
            None => None,
        };
        if permit.as_ref().is_some_and(|permit| permit.has_waited()) {
            self.metrics.storage.admission_wait.observe(began.elapsed().as_secs_f64());
        }
        // Dropped in reverse order: the channel is closed before the flag is set.
        let mut waiting = AbandonGuard { abandoned: &self.flags.has_abandoned, is_answered: false };
        let (client, answer) = oneshot::channel();
        let call = RequestCall { request, require_leader, caller, origin: self.origin, client };
        let answer = match self.requests.send(call).await {
            Ok(()) => answer.await.unwrap_or(Completion::Done(Err(RequestError::Stopped))),
            Err(_) => Completion::Done(Err(RequestError::Stopped)),
        };
        waiting.is_answered = true;
        if let Some(permit) = permit.filter(|_| !matches!(&answer, Completion::Done(Err(_)))) {
            permit.applied();
        }
        answer
    }

    /// Returns when the member has stopped.
    pub(crate) async fn stopped(&self) {
        self.watches.closed().await;
    }

    /// The number of long reads that are waiting for a thread.
    pub fn reads_waiting(&self) -> usize {
        self.readers.waiting()
    }

    /// The member's current status.
    pub fn status(&self) -> Status {
        self.status.borrow().clone()
    }

    /// The number of unreadable values that have not yet been repaired from a peer.
    #[doc(hidden)]
    pub fn damaged_values(&self) -> usize {
        self.store.damage.version_count()
    }

    /// The account from which requests reserve memory.
    #[doc(hidden)]
    pub fn memory(&self) -> &Arc<Account> {
        &self.store.memory
    }

    /// Changes the memory budget of the running member.
    #[doc(hidden)]
    pub fn set_memory_budget(&self, memory_bytes: u64) {
        let limits = self.store.set_budget(memory_bytes);
        self.metrics.storage.index_limit_bytes.set(i64::try_from(limits.index_bytes).unwrap_or(i64::MAX));
        self.report(StorageEvent::Resized(limits));
    }

    /// Whether this member is a learner.
    pub(crate) fn is_learner(&self) -> bool {
        self.flags.is_learner.load(Ordering::Relaxed)
    }

    /// The engine's counters and sizes, and the lengths of the main loop's queues. `None` after the member
    /// has stopped.
    pub async fn measurements(&self) -> Option<(Measurements, QueueLengths)> {
        self.metrics.storage.waiting_writes.set(self.admission.waiting() as i64);
        self.metrics.storage.memory_waiters.set(self.memory().waiting() as i64);
        ask(&self.queries, Query::Measurements).await.ok()
    }

    pub(crate) async fn lagging_watchers(&self, limit: usize) -> Result<Vec<LaggingWatcher>, RequestError> {
        ask(&self.queries, |answer| Query::LaggingWatchers { limit, answer }).await
    }

    /// The member's metrics.
    pub fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Waits until the status satisfies `property`. Returns false if the member stops first.
    pub async fn reaches(&self, property: impl FnMut(&Status) -> bool) -> bool {
        self.status.clone().wait_for(property).await.is_ok()
    }

    /// Waits until this member is ready for clients. Returns false if it stops first.
    ///
    /// Ready means that the member has published its attributes to the cluster and has applied every
    /// acknowledged write, so that serializable reads are not stale after a restart. etcd gets the same
    /// effect from an entry that it proposes at startup.
    pub async fn serves(&self) -> bool {
        let of_the_process = self.on_behalf_of(Proof::OfTheProcess);
        while self.reaches(|status| status.is_ready || self.health().has_conflict).await {
            let latest = Request::MemberList { linearizable: true };
            match of_the_process.request(latest, false).await {
                // A member that has detected a conflicting history rejects every request, and clients must
                // see that error.
                Ok(_) | Err(RequestError::Corrupt) => return true,
                Err(RequestError::Stopped) => break,
                Err(_) => {}
            }
        }
        false
    }

    /// The cluster's ID.
    pub fn cluster_id(&self) -> ClusterId {
        self.cluster
    }

    /// This member's ID.
    pub fn member_id(&self) -> MemberId {
        self.me
    }
}

pub use crate::released::handle::*;

#[cfg(test)]
mod tests;
