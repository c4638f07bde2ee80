//! The engine: one member's control flow, from events to output.
//!
//! Each iteration of the server's loop (a *turn*) passes a batch of events to `handle`, and then calls `poll`
//! once. `poll` runs the timers, proposes new commands to Raft, applies committed entries, and returns the
//! work for the server. The requests of one iteration share one log entry, one read-index round and one WAL
//! write; this is how group commit is implemented.
//!
//! ```text
//!   Request ──► requests ──┬─ command ─► proposals ─► raft ─ committed ─► applying ─► replies, watches
//!   Peer ─────► peers ─────┤                                                 │ ▲
//!   Wake ─────► timers ────┴─ read ────► reads ──────► raft ─ confirmed ─────┴─┼─► Effects::reads
//!   Storage ──► storage ───── values, files ───────────────────────────────────┘
//! ```
//!
//! There are three kinds of state. Replicated state (`state`) changes only by applying entries or installing
//! a snapshot. Leader-local state (`deadlines`, `auto_compaction`) is rebuilt after an election. Everything
//! else is member-local.

mod admission;
mod applying;
mod auth;
mod auto_compaction;
mod backlog;
mod checkpoints;
mod cluster;
mod costly_compares;
mod integrity;
mod leadership;
mod leases;
mod measurements;
mod membership;
mod peers;
mod pending;
mod pressure;
mod proposals;
mod queries;
mod quota;
mod raft_output;
mod read_state;
mod reads;
mod releases;
mod replacement;
mod requests;
mod retention;
mod standby;
mod state_replay;
mod status;
mod storage;
#[cfg(test)]
mod tests;
mod timers;
mod value_reads;
mod witness;

use crate::cluster::integrity::Integrity;
use crate::cluster::{Coordinator, Handover, Rejection};
use crate::config::Config;
use crate::effects::Effects;
use crate::gate::Phase;
use crate::history::EpochId;
use crate::ids::{MemberId, RequestId};
use crate::input::Input;
use crate::interface::{Event, Garbage, Job, Output, Retention, Setup};
use crate::lease::Deadlines;
use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::{Driver, RecoveredLog, SnapshotMeta};
use crate::random::Random;
use crate::request::{Caller, Reply, RequestError, Response};
use crate::snapshot::{ReceivedSnapshot, meta_of};
use crate::state::State;
use crate::storage::{Limits, Scheduler};
use crate::time::Time;
use crate::watch::{DRAINED_BYTES_DUE, Hub, WatchInput};
use auto_compaction::AutoCompactor;
use backlog::Backlog;
use checkpoints::Checkpoints;
use costly_compares::CostlyCompares;
use leadership::Leadership;
use leases::WaitingForClear;
use membership::Departure;
use pending::Pending;
use pressure::Space;
use proposals::Proposals;
use quota::Quota;
use reads::Reads;
use retention::CatchUpLimit;
use standby::Standby;
use value_reads::ValueReads;
use witness::Roster;

pub use measurements::{Counters, LEASE_TTL_CLASSES, LeaseTtls, Measurements};
#[doc(hidden)]
pub use read_state::ReadState;
#[doc(hidden)]
pub use state_replay::apply_offline;
pub use state_replay::{Replayed, StateReplay, StateReplayError};
pub use status::Status;

/// The framing overhead that etcd adds to the maximum request size. Above that sum, the events of one
/// revision are split into several responses for clients that accept fragments.
const FRAGMENT_OVERHEAD_BYTES: usize = 512 * 1024;
const _: () = assert!(DRAINED_BYTES_DUE < FRAGMENT_OVERHEAD_BYTES, "a full stream would never be drained");

/// The data recovered from a member's data directory at startup.
#[derive(Debug)]
pub struct Recovered {
    /// The state of the newest snapshot, which a `StateReplay` may have advanced. A new member has its
    /// cluster's initial state.
    pub state: State,
    /// The position of that state in the log.
    pub meta: SnapshotMeta,
    /// The log after that position.
    pub log: RecoveredLog,
}

/// One deterministic member.
#[derive(Debug)]
pub struct Engine {
    config: Config,
    started_at: Time,
    now: Time,
    random: Random,
    raft: Driver,
    state: State,
    limits: Limits,
    backlog: Backlog,
    deadlines: Deadlines,
    /// Present while lease expiry is suspended after a restore (see `standby`).
    standby: Option<Standby>,
    /// The gate's phase after the last applied entry, used to detect changes.
    phase: Phase,
    auto_compaction: AutoCompactor,
    watches: Hub,
    pending: Pending,
    proposals: Proposals,
    costly: CostlyCompares,
    value_reads: ValueReads,
    reads: Reads,
    waiting_for_clear: WaitingForClear,
    checkpoints: Checkpoints,
    scheduler: Scheduler,
    /// The last log index at startup. Simple tokens that were issued up to it did not survive the restart.
    log_at_start: u64,
    /// Requests that wait for the physical work of a compaction.
    physical_compactions: Vec<RequestId>,
    /// The revisions of compactions whose physical work is unfinished.
    compactions_in_flight: Vec<i64>,
    /// Snapshots that Raft has not yet accepted or rejected, with their positions in `Effects::received`.
    received: Vec<(usize, ReceivedSnapshot)>,
    quota: Quota,
    space: Space,
    integrity: Integrity,
    leadership: Leadership,
    cluster: Coordinator,
    catch_up_limit: Option<CatchUpLimit>,
    /// The WAL retention that was last requested with `Job::Retain`.
    retention: Retention,
    departure: Departure,
    roster: Roster,
    backoff: Backoff,
    counters: Counters,

    // The output of the current loop iteration.
    effects: Effects,
    jobs: Vec<Job>,
    handover: Option<Handover>,
    rejection: Option<Rejection>,
    deletable_keys: Option<u64>,
    needs_state: bool,
    pub(crate) garbage: Vec<State>,
}

/// The earliest time at which each action may be repeated.
#[derive(Debug, Default)]
struct Backoff {
    /// Proposing this member's attributes.
    attributes: Time,
    /// Proposing a lower cluster version.
    version: Time,
    /// Querying the peers about this member's removal.
    membership: Time,
    /// Checking for lost forwarded proposals.
    forwards: Time,
    /// Proposing a step of a member's replacement.
    replacement: Time,
}

/// The server's interface (`crate::interface`).
#[doc(hidden)]
impl Engine {
    /// Starts a member from its recovered data. `replayed` is present if a `StateReplay` produced
    /// `recovered`.
    #[expect(clippy::too_many_lines, reason = "most of it is the list of fields")]
    pub fn start(
        mut config: Config,
        recovered: Recovered,
        replayed: Option<Replayed>,
        setup: Setup,
        seed: u64,
        now: Time,
    ) -> Engine {
        let Recovered { state, meta, log } = recovered;
        assert_eq!(meta_of(&state), meta, "the recovered state is at the recovered position");
        witness::configure(&mut config);
        let mut random = Random::new(seed);
        let mut raft = Driver::recover(&config, &meta, log, random.next_u64(), now);
        // Mix in the member ID and boot count, because a test may give all its engines the same seed.
        let process = config.member.0 ^ u64::from(config.boot).rotate_left(32);
        let process = u128::from(seed) << 64 | u128::from(process);
        raft.identify_epochs((process, |process, term| EpochId::derive(process, term).to_entry()));
        let (mut checkpoints, wal_terms) = match replayed {
            Some(Replayed(checkpoints, terms)) => (checkpoints, Some(terms)),
            None => (Checkpoints::new(meta.index, &state), None),
        };
        checkpoints.wanted(setup.checkpoints_wanted);
        if setup.reads_wal {
            raft.read_from_wal(wal_terms);
        }
        let fragment_bytes = tunable!(WatchFragmentBytes, config.request_bytes_max + FRAGMENT_OVERHEAD_BYTES);
        let watches = Hub::new(fragment_bytes, config.watch_progress_interval_ms, random.next_u64());
        let mut engine = Engine {
            started_at: now,
            now,
            log_at_start: raft.last_index(),
            raft,
            phase: state.gate.phase,
            state,
            limits: setup.limits,
            backlog: Backlog::default(),
            deadlines: Deadlines::new(),
            standby: setup.is_on_standby.then(|| Standby::new(now)),
            auto_compaction: AutoCompactor::new(config.auto_compaction, now),
            watches,
            pending: Pending::default(),
            proposals: Proposals::new(config.member, config.boot),
            costly: CostlyCompares::default(),
            value_reads: ValueReads::default(),
            reads: Reads::new(config.boot),
            waiting_for_clear: WaitingForClear::default(),
            checkpoints,
            scheduler: Scheduler::default(),
            physical_compactions: Vec::new(),
            compactions_in_flight: Vec::new(),
            received: Vec::new(),
            quota: Quota::default(),
            space: Space::default(),
            integrity: Integrity::default(),
            leadership: Leadership::default(),
            cluster: Coordinator::new(&config, setup.leader_priority),
            catch_up_limit: setup.catch_up_commands_max.map(CatchUpLimit::new),
            retention: Retention::default(),
            departure: Departure::default(),
            roster: Roster::default(),
            backoff: Backoff::default(),
            counters: Counters::default(),
            effects: Effects::default(),
            jobs: Vec::new(),
            handover: None,
            rejection: None,
            deletable_keys: None,
            needs_state: false,
            garbage: Vec::new(),
            random,
            config,
        };
        engine.cluster.peers.set_members(engine.state.members());
        engine.space.compacts_on_pressure = setup.compacts_on_pressure;
        engine.proposals.last_number = setup.numbers_offset;
        engine.reads.last_attempt += setup.numbers_offset;
        engine.note_departure();
        engine.report_hash();
        if meta.index > engine.checkpoints.written_index() {
            // The replayed entries may have changed the membership.
            engine.publish_members();
        }
        engine.verify(|integrity, cx| integrity.resume(cx, setup.evidence));
        engine
    }

    /// Handles one event. Panics if `now` is earlier than in the previous call.
    pub fn handle(&mut self, now: Time, event: Event) {
        // I14
        assert!(now >= self.now, "time went back from {:?} to {now:?}", self.now);
        self.now = now;
        match event {
            Event::Input(input) => self.on_input(input),
            Event::Application(input) => self.on_application(input),
            Event::Replay(input) => self.on_replay(input),
            Event::MemberGone(member) => {
                self.raft.report_unreachable(member);
                self.raft.member_gone(now, member);
            }
            Event::Storage(event) => self.on_storage_event(event),
        }
    }

    /// Ends the loop iteration, and returns the work for the server.
    pub fn poll(&mut self) -> Output {
        self.run_timers();
        self.note_leadership();
        self.propose_or_forward();
        self.request_read_index();
        self.note_own_removal();
        self.take_raft_output();
        self.note_leadership();
        self.send_roster();
        self.coordinate(Coordinator::announce_degraded_mode);
        self.serve_confirmed_reads();
        self.serve_independent_keepalives();
        let is_compacting = self.run_compaction_slice();
        let has_watch_work = self.watches.pump(self.now, &self.state.mvcc, &mut self.effects.watch);
        self.request_checkpoint();
        self.note_checkpoint_progress();
        self.finish_transfer();
        self.finish_moves();
        self.depart();
        self.note_newer_cluster();
        let has_resumed = self.resume_value_reads();
        let is_busy = is_compacting
            || has_watch_work
            || has_resumed
            || self.should_propose_more()
            || self.should_forward_more();
        self.effects.wake_at = Some(if is_busy { self.now } else { self.next_timer() });
        self.request_storage_jobs();
        self.coordinate(Coordinator::announce_full_disk);
        Output {
            cleanup: self.effects.checkpoint.as_ref().and_then(|_| self.scheduler.begin_cleanup()),
            effects: std::mem::take(&mut self.effects),
            jobs: std::mem::take(&mut self.jobs),
            garbage: (!self.garbage.is_empty()).then(|| Garbage(std::mem::take(&mut self.garbage))),
            health: self.cluster.health(self.now, &self.raft, self.is_isolated(), self.is_out_of_space()),
            evidence: self.integrity.evidence(),
            needs_state: std::mem::take(&mut self.needs_state),
            handover: self.handover.take(),
            rejection: self.rejection.take(),
            is_index_full: self.is_index_full(),
            pressure: self.space.output.take(),
            own_alarms: self.state.own_alarms.iter().copied().collect(),
            deletable_keys: self.deletable_keys.take(),
            has_more_work: is_compacting || has_watch_work,
            is_on_standby: self.standby.is_some(),
            is_stale: std::mem::take(&mut self.cluster.condition.is_stale),
        }
    }
}

impl Engine {
    fn on_input(&mut self, input: Input) {
        let now = self.now;
        match input {
            Input::Request { id, require_leader, caller, request } => {
                self.on_request(id, require_leader, caller, request);
            }
            Input::Abandon(id) => self.proposals.cancel(self.pending.forget(id)),
            Input::Peer(message) => {
                self.run_deferred_ticks();
                self.on_peer(message);
            }
            Input::PeerUnreachable(member) => self.raft.report_unreachable(member),
            Input::SnapshotSent { to, delivered } => {
                self.cluster.on_snapshot_sent(self.now, to, delivered);
                self.raft.report_snapshot(to, delivered);
            }
            Input::SnapshotReceived(received) => self.on_snapshot_received(received),
            Input::CheckpointWritten { index } => self.on_checkpoint_written(index),
            Input::CheckpointAbandoned => {
                self.checkpoints.abandoned(now);
                self.note_disk_pressure();
            }
            Input::CheckpointsWanted(count) => self.checkpoints.wanted(count),
            Input::LogRoom(has_room) => {
                self.coordinate(|cluster, now, raft| cluster.on_log_room(now, raft, has_room));
            }
            Input::Persisted(id) => {
                self.cluster.condition.write_ended(now, id);
                self.raft.persisted(id);
            }
            Input::Watch(stream, WatchInput::Create(create)) => {
                self.on_watch_create(stream, Ok(Caller::Anonymous), create);
            }
            Input::Watch(stream, input) => self.watches.handle(now, stream, input, &self.state.mvcc),
            Input::WatchAs(stream, caller, create) => self.on_watch_create(stream, caller, create),
            Input::TransferLeadership => self.transfer_leadership(),
            Input::Wake => {}
        }
    }

    fn replace_state(&mut self, state: State) {
        self.garbage.push(std::mem::replace(&mut self.state, state));
    }

    /// The replicated state, as of the last applied entry.
    pub fn state(&self) -> &State {
        &self.state
    }

    /// Adds the hash of the current state to `Effects::applied`.
    fn report_hash(&mut self) {
        if self.config.reports_hashes && !self.state.is_joining() && !self.is_witness() {
            self.effects.applied.push((self.state.applied().0, self.state.hash()));
        }
    }

    /// Builds a message from this member to `to`.
    fn address(&self, to: MemberId, body: PeerBody) -> PeerMessage {
        PeerMessage {
            from: self.config.member,
            from_incarnation: self.config.incarnation,
            to,
            to_incarnation: self.state.members().get(&to).and_then(|member| member.incarnation),
            body,
        }
    }

    fn send(&mut self, to: MemberId, body: impl Into<PeerBody>) {
        let message = self.address(to, body.into());
        self.effects.send.push(message);
    }

    /// Replies to a pending request, unless it was abandoned.
    fn reply(&mut self, id: RequestId, answer: Result<Response, RequestError>) {
        if let Some(answer) = self.pending.answer(id, answer) {
            self.push_reply(id, answer);
        }
    }

    /// Replies to a request that is not in `pending`.
    fn push_reply(&mut self, id: RequestId, answer: Result<Response, RequestError>) {
        self.push_reply_at(id, answer, self.state.mvcc.revision());
    }

    fn push_reply_at(&mut self, id: RequestId, answer: Result<Response, RequestError>, revision: i64) {
        let term = self.raft.term();
        let answer = answer.map(|response| Reply { revision, term, response });
        self.effects.replies.push((id, answer));
    }
}
