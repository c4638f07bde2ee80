//! The main loop, which is the engine's only owner: it feeds in batches of inputs and dispatches the effects.
//!
//! ```text
//!   clients ──requests──▶ ┌───────────┐ ──persist──▶ log task ──▶ disk ──▶ Persisted, then_send
//!   streams ──watches───▶ │ main loop │ ──send─────▶ transport
//!   peers ────messages──▶ │  Engine   │ ──replies, reads, watch──▶ client tasks
//!   disk ─────inputs────▶ └───────────┘ ──checkpoint, send_snapshots──▶ one task each
//! ```
//!
//! Each iteration (a "turn") takes a bounded batch of inputs, steps the engine through them, collects the effects once
//! and dispatches them. The loop never waits for a disk, a socket or a lock that is held across an await. Iterations
//! continue during an fsync, and their writes share the next one.
//!
//! Backpressure: client tasks wait in a bounded FIFO request queue. Peer messages are dropped when the loop falls
//! behind. Responses from the member's own tasks are bounded by the work that the engine requested.

mod turn;
mod watch_output;

use crate::background::{Background, StorageEvent};
use crate::callers::Callers;
use crate::clock::{Clock, Stopwatch};
use crate::compaction_hashes::CompactionHashes;
use crate::encoded_events::event_count;
use crate::failure::MemberError;
use crate::handle::{RequestCall, SizedResponse, WatchCall};
use crate::line_limit::LineLimit;
use crate::log_task::{LogJob, TakenSnapshot};
use crate::logging::CompactionLog;
use crate::logging::ElectionLog;
use crate::logging::HealthLog;
use crate::logging::MembershipLog;
use crate::logging::ReleaseLog;
use crate::metrics::Metrics;
use crate::peer::snapshot::receiver::{Fate, Question};
use crate::peer::{Addresses, Delivered, Inspection, Transport, log_refusal};
use crate::readers::Readers;
use crate::replies::{Answer, Replies};
use crate::storage::value_store::{Caching, ValueStore};
use crate::storage::wal::WalReader;
use bytes::Bytes;
use detcd_engine::effects::{CompactionStep, Effects, Installed, SnapshotVerdict};
use detcd_engine::engine::{Engine, Retention, Status};
use detcd_engine::ids::{RequestId, StreamId};
use detcd_engine::input::Input;
use detcd_engine::request::{Reply, RequestError};
use detcd_engine::time::Time;
use detcd_engine::watch::{EventBatch, WatchEffects, WatchInput};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

pub(crate) use turn::Inboxes;
use turn::Turn;
use watch_output::WatchOutput;

/// The longest sleep, also where the engine asked for no wake-up: one turn a second costs next to nothing.
const IDLE_MS: u64 = 1000;
/// How often the WAL retention is recomputed, and the reads for followers are checked.
const RETENTION_MS: u64 = 500;
/// A reply with more values than this is loaded by a task, even if they are in memory.
const STUBS_HERE_MAX: usize = 1000;

/// Called with the effects of every turn before they are carried out. For the simulator's checkers; a member without one
/// works the same.
pub trait Observer: Send + Sync + fmt::Debug {
    /// `status` is the engine's after the turn that had these `effects`.
    fn turn(&self, now: Time, effects: &Effects, status: &Status);
}

/// What carries out the engine's effects.
#[derive(Debug)]
pub(crate) struct Outlets {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) addresses: Arc<Addresses>,
    pub(crate) log: mpsc::UnboundedSender<LogJob>,
    pub(crate) wal: WalReader,
    pub(crate) background: Background,
    pub(crate) encode_events: fn(&EventBatch) -> Arc<[Bytes]>,
    pub(crate) observer: Option<Arc<dyn Observer>>,
    pub(crate) callers: Arc<Callers>,
    pub(crate) status: watch::Sender<Status>,
    pub(crate) is_learner: Arc<AtomicBool>,
    pub(crate) is_on_standby: Arc<AtomicBool>,
    pub(crate) may_stop: watch::Sender<bool>,
    pub(crate) refusals: LineLimit,
    pub(crate) membership: MembershipLog,
    pub(crate) elections: ElectionLog,
    pub(crate) health: HealthLog,
    pub(crate) releases: ReleaseLog,
    pub(crate) compaction_hashes: CompactionHashes,
    pub(crate) readers: Arc<dyn Readers>,
    pub(crate) store: Arc<ValueStore>,
    pub(crate) metrics: Metrics,
    pub(crate) failed: mpsc::UnboundedSender<MemberError>,
}

/// The task's state.
#[derive(Debug)]
pub(crate) struct MainLoop {
    engine: Engine,
    /// Those of recovery itself.
    first_effects: Option<Effects>,
    clock: Arc<dyn Clock>,
    inboxes: Inboxes,
    outlets: Outlets,
    replies: Replies,
    streams: BTreeMap<StreamId, mpsc::UnboundedSender<SizedResponse>>,
    compactions: CompactionLog,
    /// Received snapshots that were passed to the engine, which has not decided on them yet.
    arrived: Vec<TakenSnapshot>,
    wake_at: Time,
    slow_turns: LineLimit,
    is_index_full: bool,
    /// What the log task was last sent, and when it is computed again.
    retention: (Retention, Time),
}

impl MainLoop {
    pub(crate) fn new(
        engine: Engine,
        first_effects: Effects,
        clock: Arc<dyn Clock>,
        inboxes: Inboxes,
        outlets: Outlets,
        replies: Replies,
    ) -> MainLoop {
        let wake_at = clock.now();
        MainLoop {
            engine,
            first_effects: Some(first_effects),
            clock,
            inboxes,
            outlets,
            replies,
            streams: BTreeMap::new(),
            arrived: Vec::new(),
            compactions: CompactionLog::default(),
            wake_at,
            slow_turns: LineLimit::new(),
            is_index_full: false,
            retention: Default::default(),
        }
    }

    /// Until the member stops.
    pub(crate) async fn run(mut self) {
        let mut turn = Turn::default();
        let (mut began, mut inputs) = (Stopwatch::start(), 0);
        loop {
            let mut effects = self.first_effects.take().unwrap_or_else(|| self.engine.take_effects());
            let status = self.engine.status();
            if let Some(observer) = &self.outlets.observer {
                observer.turn(self.clock.now(), &effects, &status);
            }
            // Before the status: who waits for a token waits until the status says that it was heard of.
            self.outlets.callers.on_changes(std::mem::take(&mut effects.tokens));
            // Before the answers go out: a client that has its answer must not read an older status.
            self.outlets.is_learner.store(status.is_learner, Ordering::Relaxed);
            self.outlets.is_on_standby.store(self.engine.is_on_standby(), Ordering::Relaxed);
            self.outlets.elections.note(&status, &effects, || self.clock.now());
            self.outlets.releases.note(&status);
            self.outlets.status.send_replace(status);
            self.update_catch_up(effects.checkpoint.is_some());
            self.dispatch(effects);
            self.dispatch_storage();
            self.note_turn(inputs, began.elapsed());
            if !self.inboxes.wait(&mut turn, &*self.clock, self.wake_at).await {
                break;
            }
            (began, inputs) = (Stopwatch::start(), turn.len());
            self.step_all(&mut turn);
        }
    }

    /// Says so where a turn kept everybody waiting, in the words that are looked for in etcd's log.
    fn note_turn(&self, inputs: usize, took: Duration) {
        let Some(expected) = self.outlets.metrics.tasks.turned(inputs, took) else { return };
        if let Some(left_out) = self.slow_turns.due(self.clock.now()) {
            tracing::warn!(?took, expected_duration = ?expected, inputs, left_out, "apply request took too long");
        }
    }

    fn step_all(&mut self, turn: &mut Turn) {
        let (now, queues) = (self.clock.now(), self.inboxes.lengths(turn));
        for input in turn.inputs.drain(..) {
            self.engine.step(now, input);
        }
        for event in turn.storage.drain(..) {
            self.on_storage_event(now, event);
        }
        for delivered in turn.peers.drain(..) {
            match delivered {
                Delivered::Message { message, .. } => self.engine.step(now, Input::Peer(message)),
                Delivered::Gone(member) => self.engine.member_gone(now, member),
            }
        }
        for question in turn.snapshots.drain(..) {
            self.answer_receiver(now, question);
        }
        for (stream, call) in turn.watches.drain(..) {
            let input = match call {
                WatchCall::Open { require_leader, responses } => {
                    self.streams.insert(stream, responses);
                    WatchInput::Open { require_leader }
                }
                WatchCall::Create { caller, create, is_application } => {
                    if is_application && let Ok(caller) = &caller {
                        self.engine.note_application_watch(now, caller, &create.range);
                    }
                    self.engine.step(now, Input::WatchAs(stream, caller, create));
                    continue;
                }
                WatchCall::Close { .. } => WatchInput::Close,
                WatchCall::Input(input) => input,
            };
            if input == WatchInput::Close {
                self.streams.remove(&stream);
            }
            self.engine.step(now, Input::Watch(stream, input));
        }
        for RequestCall { request, require_leader, caller, is_application, client } in turn.requests.drain(..)
        {
            if client.is_closed() {
                continue;
            }
            if is_application {
                self.engine.note_application_request(now, &caller, &request);
            }
            let id = self.replies.expect(client);
            self.engine.step(now, Input::Request { id, require_leader, caller, request });
        }
        for asker in turn.inspections.drain(..) {
            // An error means that the asker stopped waiting.
            let _ = asker.send(self.inspection());
        }
        for asker in turn.measurements.drain(..) {
            // As above.
            let _ = asker.send((self.engine.measurements(), queues));
        }
        for (limit, asker) in turn.lag_queries.drain(..) {
            let _ = asker.send(self.engine.lagging_watchers(limit));
        }
        for asker in turn.views.drain(..) {
            let _ = asker.send(self.engine.state().view());
        }
        // Cleared before looking: who leaves while we look is found by the next turn.
        if self.inboxes.abandoned.swap(false, Ordering::AcqRel) {
            for id in self.replies.abandoned() {
                self.engine.step(now, Input::Abandon(id));
            }
        }
        if now >= self.wake_at {
            self.engine.step(now, Input::Wake);
        }
    }

    fn on_storage_event(&mut self, now: Time, event: StorageEvent) {
        if self.outlets.background.maintenance.note(&event) {
            self.engine.step(now, Input::CheckpointsWanted(1));
        }
        match event {
            StorageEvent::Provided(provided) => self.engine.provide_values(provided),
            StorageEvent::Flushed(update) | StorageEvent::Rewritten(update) => {
                self.engine.update_files(update)
            }
            StorageEvent::LogRead(read) => self.engine.provide_log(read),
            StorageEvent::WalCorrupt => self.engine.wal_truncated(self.engine.status().last_index),
            StorageEvent::CleanupEnded | StorageEvent::Collected(_) | StorageEvent::IndexCorrupt => {}
        }
    }

    /// A checkpoint is followed by the removal of segments, which should not wait for the next update.
    fn update_catch_up(&mut self, has_checkpoint: bool) {
        let ((sent, due_at), now) = (self.retention, self.clock.now());
        if now < due_at && !has_checkpoint {
            return;
        }
        self.engine.wal_truncated(self.outlets.wal.removed_index());
        self.engine.note_catch_up_read(self.outlets.wal.pending.oldest());
        let retention = self.engine.retention();
        self.retention = (retention, now.plus_ms(RETENTION_MS));
        if retention != sent {
            drop(self.outlets.log.send(LogJob::Retain(retention)));
        }
    }

    fn dispatch_storage(&mut self) {
        if let Some(garbage) = self.engine.take_garbage() {
            self.outlets.readers.run(Box::new(move || drop(garbage)));
        }
        if let Some(missing) = self.engine.take_missing_values() {
            self.outlets.background.provide(missing);
        }
        for read in self.engine.take_log_reads() {
            self.outlets.background.read_log(self.outlets.wal.clone(), read);
        }
        let now = self.clock.now();
        self.outlets.background.collect(now);
        self.outlets.health.note(&mut self.engine, now, &self.outlets.metrics.tasks);
        let was_full = std::mem::replace(&mut self.is_index_full, self.engine.is_index_full());
        if self.is_index_full && !was_full {
            tracing::error!(
                limit_bytes = self.outlets.store.limits().index_bytes,
                "the key index exceeds half of the memory budget, so writes raise NOSPACE; delete keys and compact, \
                 or raise --memory-budget-bytes, and then disarm the alarm"
            );
        }
    }

    /// Answers a client, after loading the previous values that a write returns.
    fn reply(&mut self, id: RequestId, mut answer: Result<Reply, RequestError>) {
        let (store, values) = (&self.outlets.store, self.engine.state().values());
        let stubs = answer.as_mut().map(|reply| reply.response.stubs()).unwrap_or_default();
        if stubs.len() <= STUBS_HERE_MAX && stubs.into_iter().all(|stub| store.load_from_memory(values, stub))
        {
            return self.replies.answer(id, Answer::Done(answer));
        }
        let (Some(client), Ok(mut reply)) = (self.replies.client(id), answer) else { return };
        let (loader, limit_bytes) = (store.loader(values, Caching::Bypass), store.limits().request_bytes);
        self.outlets.background.spawn(async move {
            let stubs = reply.response.stubs();
            let size_bytes: u64 = stubs.iter().map(|stub| stub.value_bytes() as u64).sum();
            let loaded = match size_bytes <= limit_bytes {
                true => loader.load(stubs).await.map_err(|error| error.to_string()),
                false => Err(format!("they exceed {limit_bytes} bytes; see --memory-budget-bytes")),
            };
            // The write was applied, so the client must not conclude that it failed.
            let answer = loaded.map(|()| reply).map_err(|error| {
                tracing::error!(error, "failed to read the values that a write returns");
                RequestError::Timeout
            });
            drop(client.send(Answer::Done(answer)));
        });
    }

    fn answer_receiver(&mut self, now: Time, question: Question) {
        match question {
            // A receiver is gone only with its member.
            Question::MayCome { announcement, answer } => {
                drop(answer.send(self.engine.admits_snapshot(&announcement)));
            }
            Question::IsTaken { received, file, name, answer } => {
                self.engine.step(now, Input::SnapshotReceived(received));
                self.arrived.push(TakenSnapshot { file, name, receiver: answer });
            }
        }
    }

    /// What the engine decided on the snapshots that arrived. The log task names a file before it writes the record.
    fn act_on_verdicts(&mut self, verdicts: Vec<SnapshotVerdict>) {
        assert_eq!(verdicts.len(), self.arrived.len(), "one verdict for each snapshot that arrived");
        for (verdict, snapshot) in verdicts.into_iter().zip(std::mem::take(&mut self.arrived)) {
            let TakenSnapshot { file, receiver, .. } = match verdict {
                SnapshotVerdict::Installed => {
                    // I18. A log task that is gone has reported why; the member is ending.
                    drop(self.outlets.log.send(LogJob::NameSnapshot(snapshot)));
                    continue;
                }
                SnapshotVerdict::NotNeeded | SnapshotVerdict::Refused => snapshot,
            };
            let fate = match verdict {
                SnapshotVerdict::Refused => Fate::Refused(file),
                _ => Fate::NotNeeded(file),
            };
            // As above: a receiver is gone only with its member.
            drop(receiver.send(fate));
        }
    }

    fn inspection(&self) -> Inspection {
        let state = self.engine.state();
        let (term, applied) = (self.engine.status().term, state.applied());
        Inspection { term, applied, revision: state.store().revision(), state_hash: state.hash() }
    }

    fn dispatch(&mut self, effects: Effects) {
        let Effects {
            send,
            persist,
            replies,
            reads,
            watch,
            checkpoint,
            send_snapshots,
            received,
            refused,
            log_lost,
            diverged,
            too_new,
            members,
            is_removed,
            compactions,
            // Taken before the status was told.
            tokens: _,
            installed,
            applied: _,
            transfer_finished,
            wake_at,
        } = effects;
        self.act_on_verdicts(received);
        if let Some(persist) = persist {
            // A log task that is gone has reported why; the member is ending.
            drop(self.outlets.log.send(LogJob::Persist(persist)));
        }
        for message in send {
            self.outlets.transport.send(message);
        }
        // After what was sent: a member that was removed may hear of it by the last message.
        if let Some(members) = members {
            self.outlets.membership.note(&members);
            self.outlets.addresses.set_members(&members);
            self.outlets.transport.set_members(&members);
        }
        for (id, answer) in replies {
            self.reply(id, answer);
        }
        for read in reads {
            self.replies.answer(read.id, Answer::Read(Box::new(read)));
        }
        self.tell_watchers(watch);
        if let Some(checkpoint) = checkpoint {
            self.outlets.background.write_checkpoint(checkpoint);
        }
        for snapshot in send_snapshots {
            self.outlets.background.send_snapshot(snapshot, self.outlets.wal.pending.clone());
        }
        for (member, reason) in refused {
            log_refusal(&self.outlets.refusals, self.clock.now(), &format!("from member {member}: {reason}"));
        }
        let removed = is_removed.then_some(MemberError::Removed);
        let ends = [log_lost.map(Into::into), diverged.map(Into::into), too_new.map(Into::into), removed];
        for end in ends.into_iter().flatten() {
            // A member that nobody watches any more is stopping.
            drop(self.outlets.failed.send(end));
        }
        for step in compactions {
            self.compactions.note(&step, self.clock.now(), &self.outlets.metrics.tasks);
            if let CompactionStep::Begun { revision, before } = step {
                self.outlets.compaction_hashes.remember(revision, before);
            }
        }
        installed.iter().for_each(log_installed);
        if transfer_finished {
            self.outlets.may_stop.send_replace(true);
        }
        let idle = self.clock.now().plus_ms(IDLE_MS);
        self.wake_at = wake_at.map_or(idle, |asked| asked.min(idle));
    }

    fn tell_watchers(&mut self, effects: WatchEffects) {
        let WatchEffects { batches, responses } = effects;
        let sizes: Vec<usize> = responses.iter().map(|(_, response)| response.size_bytes(&batches)).collect();
        let Outlets { encode_events, store, readers, .. } = &self.outlets;
        let mut output =
            WatchOutput::new(batches, *encode_events, store, self.engine.state().values(), readers);
        for ((stream, response), size_bytes) in responses.into_iter().zip(sizes) {
            // A stream that was dropped is closed by an input that is already in flight.
            let Some(responses) = self.streams.get(&stream) else { continue };
            let response = response.map_events(|events| output.events(events));
            let events = event_count(&response);
            self.outlets.metrics.requests.events_wait(events);
            if responses.send((response, size_bytes)).is_err() {
                self.outlets.metrics.requests.events_taken(events, false);
            }
        }
    }
}

fn log_installed(Installed { index, term, applied_before }: &Installed) {
    tracing::info!(
        current_applied_index = applied_before,
        incoming_leader_snapshot_index = index,
        incoming_leader_snapshot_term = term,
        "applied snapshot"
    );
}
