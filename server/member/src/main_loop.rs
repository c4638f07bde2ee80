//! The main loop, which is the engine's only owner.
//!
//! ```text
//!   clients ───requests──▶ ┌───────────┐ ──WAL writes───▶ log task ──▶ events
//!   streams ───watches───▶ │           │ ──messages─────▶ transport
//!   transport ─peers─────▶ │  Engine   │ ──replies, reads, watch responses──▶ client tasks
//!   own tasks ─events────▶ │           │ ──checkpoints, snapshots, storage jobs──▶ background tasks ──▶ events
//!   any task ──queries───▶ └───────────┘
//! ```
//!
//! Each iteration (a *turn*) takes a bounded batch from each queue, passes it to `Engine::handle`, calls
//! `Engine::poll` once and dispatches the output. The loop never waits for a disk, a socket or a lock that is
//! held across an await. Iterations continue during an fsync, and their writes share the next one.
//!
//! The queues are separate because their backpressure differs. Requests and queries wait for capacity. Peer
//! messages are dropped when the loop falls behind. Events and watch inputs are never rejected: events are
//! bounded by the work that the engine requested, and watch inputs by flow control.

mod dispatch;
mod turn;
mod watch_output;

use crate::background::Background;
use crate::background::log_task::{LogJob, TakenSnapshot};
use crate::callers::Callers;
use crate::clock::{Clock, Stopwatch, next_multiple};
use crate::compaction_hashes::CompactionHashes;
use crate::failure::MemberError;
use crate::handle::{Flags, QueuedResponse, RequestCall, WatchCall};
use crate::logging::Logs;
use crate::memory::Use;
use crate::metrics::Metrics;
use crate::peer::{Addresses, Delivered, Transport};
use crate::published::Publisher;
use crate::query::{Inspection, Query, QueueLengths};
use crate::readers::Readers;
use crate::replies::Replies;
use crate::storage::value_store::{Room, ValueStore};
use crate::storage::wal::WalReader;
use bytes::Bytes;
use detcd_engine::effects::Effects;
use detcd_engine::engine::{Engine, Status};
use detcd_engine::gate::Gate;
use detcd_engine::ids::StreamId;
use detcd_engine::input::Input;
use detcd_engine::interface::Evidence;
use detcd_engine::interface::{Event, Output, StorageEvent, Survey};
use detcd_engine::peer_message::PeerMessage;
use detcd_engine::storage::{full_index_bytes, index_bytes, used_index_bytes};
use detcd_engine::time::Time;
use detcd_engine::watch::{EventBatch, WatchInput};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, watch};

pub(crate) use turn::Inboxes;
use turn::Turn;

/// The longest sleep, even if the engine requests no wake-up.
const IDLE_MS: u64 = 1000;
/// The interval between `StorageEvent::Surveyed` events.
const SURVEY_INTERVAL_MS: u64 = 500;

/// Observes the effects of every loop iteration before they are dispatched. Intended for the simulator's
/// checkers.
pub trait Observer: Send + Sync + fmt::Debug {
    /// Called after each iteration, with the engine's resulting `status`.
    fn turn(&self, now: Time, effects: &Effects, status: &Status);
    /// Called for each peer message that the engine receives in the current iteration.
    #[doc(hidden)]
    fn receives(&self, _message: &PeerMessage) {}
}

/// The destinations of the engine's output.
#[derive(Debug)]
pub(crate) struct Sinks {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) log: mpsc::UnboundedSender<LogJob>,
    pub(crate) wal: WalReader,
    pub(crate) store: Arc<ValueStore>,
    pub(crate) background: Background,
    pub(crate) readers: Arc<dyn Readers>,
    pub(crate) encode_events: fn(&EventBatch) -> Arc<[Bytes]>,
    pub(crate) callers: Arc<Callers>,
    pub(crate) compaction_hashes: CompactionHashes,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) flags: Arc<Flags>,
    pub(crate) publisher: Publisher,
    pub(crate) may_stop: watch::Sender<bool>,
    pub(crate) failed: mpsc::UnboundedSender<MemberError>,
    pub(crate) logs: Logs,
    pub(crate) metrics: Metrics,
    pub(crate) observer: Option<Arc<dyn Observer>>,
}

#[derive(Debug)]
pub(crate) struct MainLoop {
    engine: Engine,
    clock: Arc<dyn Clock>,
    inboxes: Inboxes,
    sinks: Sinks,
    replies: Replies,
    streams: BTreeMap<StreamId, mpsc::UnboundedSender<Box<QueuedResponse>>>,
    /// Received snapshots that the engine has yet to accept or reject.
    offered: Vec<TakenSnapshot>,
    /// The store's revision after the previous iteration.
    dispatched_revision: i64,
    /// The write gate after the previous iteration.
    dispatched_gate: Option<Gate>,
    /// The detected integrity faults that have been persisted, or are being persisted.
    evidence: Evidence,
    wake_at: Time,
    survey_at: Time,
    /// The peak size of the index since the last `StorageEvent::Surveyed`.
    index_peak_bytes: u64,
}

impl MainLoop {
    pub(crate) fn new(
        engine: Engine,
        clock: Arc<dyn Clock>,
        inboxes: Inboxes,
        sinks: Sinks,
        replies: Replies,
    ) -> MainLoop {
        let (streams, offered, now) = (BTreeMap::new(), Vec::new(), clock.now());
        MainLoop {
            evidence: engine.evidence(),
            engine,
            clock,
            inboxes,
            sinks,
            replies,
            streams,
            offered,
            dispatched_revision: 0,
            dispatched_gate: None,
            wake_at: now,
            survey_at: now,
            index_peak_bytes: 0,
        }
    }

    /// Runs until the member stops. `first_output` is the output of recovery.
    pub(crate) async fn run(mut self, first_output: Box<Output>) {
        let mut turn = Turn::default();
        self.dispatch(*first_output);
        while self.inboxes.wait(&mut turn, &*self.clock, self.wake_at).await {
            let (began, inputs) = (Stopwatch::start(), turn.len());
            self.sinks.publisher.set(None);
            self.handle_turn(&mut turn);
            let output = self.engine.poll();
            turn.is_continuation = output.has_more_work;
            self.dispatch(output);
            self.sinks.logs.note_turn(&*self.clock, inputs, began.elapsed(), &self.sinks.metrics.tasks);
        }
    }

    fn handle_turn(&mut self, turn: &mut Turn) {
        let (now, queues) = (self.clock.now(), self.inboxes.lengths(turn));
        turn.events.drain(..).for_each(|event| self.engine.handle(now, event));
        for delivered in turn.peers.drain(..) {
            let event = match delivered {
                Delivered::Message { message, .. } => {
                    self.sinks.observer.iter().for_each(|observer| observer.receives(&message));
                    Input::Peer(message).into()
                }
                Delivered::Gone(member) => Event::MemberGone(member),
            };
            self.engine.handle(now, event);
        }
        turn.queries.drain(..).for_each(|query| self.answer(now, query, queues));
        turn.watches.drain(..).for_each(|(stream, call)| self.handle_watch(now, stream, call));
        turn.requests.drain(..).for_each(|call| self.handle_request(now, call));
        // Clear the flag first, so that a request abandoned during the scan is found in the next iteration.
        if self.sinks.flags.has_abandoned.swap(false, Ordering::AcqRel) {
            for id in self.replies.abandoned() {
                self.engine.handle(now, Input::Abandon(id).into());
            }
        }
        self.index_peak_bytes = self.index_peak_bytes.max(full_index_bytes(self.engine.state()));
        if now >= self.survey_at {
            self.survey_storage(now);
        }
        if now >= self.wake_at {
            self.engine.handle(now, Input::Wake.into());
        }
    }

    fn handle_request(&mut self, now: Time, call: RequestCall) {
        let RequestCall { request, require_leader, caller, origin, client } = call;
        if !client.is_closed() {
            let input = Input::Request { id: self.replies.expect(client), require_leader, caller, request };
            self.engine.handle(now, origin.event(input));
        }
    }

    fn handle_watch(&mut self, now: Time, stream: StreamId, call: WatchCall) {
        let event = match call {
            WatchCall::Open { require_leader, responses } => {
                self.streams.insert(stream, responses);
                Input::Watch(stream, WatchInput::Open { require_leader }).into()
            }
            WatchCall::Create { caller, create, origin } => {
                origin.event(Input::WatchAs(stream, caller, create))
            }
            WatchCall::Close { .. } | WatchCall::Input(WatchInput::Close) => {
                self.streams.remove(&stream);
                Input::Watch(stream, WatchInput::Close).into()
            }
            WatchCall::Input(input) => Input::Watch(stream, input).into(),
        };
        self.engine.handle(now, event);
    }

    /// Responds to a query. Send errors are ignored, because they only mean that the caller has stopped
    /// waiting.
    fn answer(&mut self, now: Time, query: Query, queues: QueueLengths) {
        let state = self.engine.state();
        match query {
            Query::State(answer) => _ = answer.send(state.view()),
            Query::Inspection(answer) => {
                let (term, applied, revision) =
                    (self.engine.status().term, state.applied(), state.store().revision());
                _ = answer.send(Inspection { term, applied, revision, state_hash: state.hash() });
            }
            Query::Indexes(answer) => _ = answer.send((state.applied().0, self.engine.status().last_index)),
            Query::HasStarted { member, answer } => _ = answer.send(self.engine.has_started(member)),
            Query::Measurements(answer) => _ = answer.send((self.engine.measurements(), queues)),
            Query::LaggingWatchers { limit, answer } => _ = answer.send(self.engine.lagging_watchers(limit)),
            Query::AdmitSnapshot { announcement, answer } => {
                _ = answer.send(self.engine.admits_snapshot(&announcement))
            }
            Query::InstallSnapshot { received, file, name, answer } => {
                self.engine.handle(now, Input::SnapshotReceived(received).into());
                self.offered.push(TakenSnapshot { file, name, receiver: answer });
            }
        }
    }

    fn survey_storage(&mut self, now: Time) {
        self.survey_at = now.plus_ms(SURVEY_INTERVAL_MS);
        let metrics = &self.sinks.metrics.storage;
        self.sinks.store.survey(now, self.engine.status().leader.is_some(), metrics);
        let (state, limits) = (self.engine.state(), self.sinks.store.limits());
        metrics.index_bytes.set(index_bytes(state, &limits).cast_signed());
        self.sinks.store.resize_for(state);
        if self.sinks.store.begin_cache_sweep(state.store().revision()) {
            let (store, view) = (Arc::clone(&self.sinks.store), state.store().view());
            self.sinks.readers.run(Box::new(move || store.sweep_cache(&view)));
        }
        let (store, spare_bytes) = (&self.sinks.store, limits.spare_bytes(used_index_bytes(state)));
        let is_contended = store.memory.is_contended(Use::Sorts);
        store.stalls.note_peak(std::mem::take(&mut self.index_peak_bytes));
        let room = Room { spare_bytes, buffered_bytes_max: limits.guaranteed_bytes, is_contended };
        let revoked = store.stalls.survey(now, full_index_bytes(state), room);
        if !revoked.is_empty() {
            tracing::warn!(
                streams = revoked.len(),
                "ending responses that their clients do not read, because their memory is needed"
            );
            metrics.revoked_streams.inc_by(revoked.len() as u64);
            self.sinks.readers.run(Box::new(move || drop(revoked)));
        }
        let survey = Survey {
            wal_removed_index: self.sinks.wal.removed_index(),
            oldest_catch_up_read: self.sinks.wal.pending.oldest(),
            unused_files: self.sinks.store.unused(),
            disk_bytes: self.sinks.store.reserve.capacity_bytes(),
        };
        self.engine.handle(now, StorageEvent::Surveyed(survey).into());
    }

    fn set_wake_at(&mut self, requested: Option<Time>) {
        let latest = next_multiple(self.clock.now(), IDLE_MS);
        self.wake_at = requested.map_or(latest, |requested| requested.min(latest));
    }
}
