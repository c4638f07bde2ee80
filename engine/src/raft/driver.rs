//! Drives raft-rs. Inputs are messages, ticks and completed writes; outputs are messages, WAL records and
//! committed entries.
//!
//! raft-rs 0.7.0 implements the algorithm but leaves several duties to its caller (docs/raft-rs-hazards.md),
//! which this module fulfills. A [`Driver`] owns one `RawNode` backed by the in-memory `LogStore`. The engine
//! calls any number of methods and then calls [`Driver::take_output`] once, which drains the `Ready` loop:
//!
//! ```text
//!   tick, step, propose, install ──► RawNode ──ready()──► Output.send        sent at once (thesis 10.2.1)
//!   read_index, transfer_leader         ▲                 Output.persist     records, then votes and acks
//!                                       │                 Output.committed   persisted entries to apply
//!   persisted(id) ── on_persist_ready ──┘                 Output.reads       indices that a quorum confirmed
//! ```
//!
//! Ordering of messages and writes:
//! - A leader whose term is persisted sends immediately, in parallel with its own write. Votes and
//!   acknowledgements go in `then_send`, so they are sent after all earlier records are durable. Heartbeat
//!   responses do not wait (`backpressure`).
//! - A change of only the commit index is not fsynced (Raft §5.1 does not require it). It is written with the
//!   next record, or after `record_commit`. After a crash it may therefore be behind the applied state, which
//!   makes raft-rs panic, so `recover` raises it.
//!
//! This file handles inputs. `output` has the outputs, `queries` the accessors, and `recover` the
//! constructor.
//!
//! These raft-rs features are deliberately unused: forwarding of proposals and reads (they can be duplicated
//! or lost, so the engine forwards requests itself), `request_snapshot`, lease reads, and joint
//! configurations (`members`).

mod backpressure;
mod catch_up;
mod failover;
mod history;
mod members;
mod output;
mod pinned;
mod queries;
mod recover;
mod send_window;
mod ticks;
mod witness;

#[doc(hidden)]
pub use catch_up::LogRead;
pub use members::Standing;
pub use output::{Output, PersistRequest};
pub(crate) use queries::Follower;
#[doc(hidden)]
pub use witness::witness_limit;

use self::catch_up::CatchUp;
use self::failover::Failover;
use self::history::FirstEntries;
use self::output::InFlight;
use self::pinned::Pinned;
use self::send_window::SendWindow;
use self::witness::Witnesses;
use super::log::LogStore;
use super::validate::{StepRefused, check_against_state, check_shape, check_snapshot};
use super::{HardState, LogEntry, RaftMessage, RaftMessageKind, SnapshotMeta};
use crate::ids::{MemberId, PersistId};
use crate::random::Random;
use crate::time::Time;
use bytes::Bytes;
use raft::eraftpb::{Entry, Message, MessageType};
use raft::{RawNode, SnapshotStatus};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Limits on the entries that `repeat_transfer` resends. Resending more at every health check would congest a
/// slow link.
const RESENT_ENTRIES_MAX: u64 = 64;
const RESENT_BYTES_MAX: usize = 16 * 1024;

/// Identifies a read that is waiting for confirmation by a quorum. Tickets are never reused within a boot,
/// because raft-rs matches heartbeat responses to reads by ticket, and a late response for an old read must
/// not confirm a new one (etcd-io/raft #397).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReadTicket(pub u64);

/// A member's Raft role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one. Learners always have this role.
    Follower,
    /// Is requesting pre-votes, to check that it could win an election (thesis 9.6).
    PreCandidate,
    /// Is requesting votes.
    Candidate,
    /// Is the leader of the current term.
    Leader,
}

/// The Raft node of one member.
pub struct Driver {
    raw: RawNode<LogStore>,
    me: MemberId,
    boot: u32,
    random: Random,
    heartbeat_interval_ms: u64,
    election_ticks: usize,
    log_bytes_max: usize,
    catch_up: CatchUp,
    send_windows: BTreeMap<MemberId, SendWindow>,
    failover: Option<Failover>,
    /// Whether this member delays its campaigns so that others campaign first.
    is_campaign_delayed: bool,
    is_congested: bool,
    is_suspended: bool,
    /// Whether the suspension is permanent.
    is_quarantined: bool,
    /// Generates the data of a new leader's first entry. If `None`, that entry is empty.
    first_entries: Option<FirstEntries>,
    /// The last term whose first entry this member has filled with an ID.
    identified_term: u64,
    /// The lowest leader term that `conflict` checks against the committed entries. A pre-vote can raise the
    /// commit index without raising the term, and a leader of an earlier term than the pre-vote's sender may
    /// lack those entries.
    commit_term_min: u64,
    /// The number of ticks for which the election timer stays paused to wait for slow votes.
    vote_ticks: usize,
    /// Whether persisting a term has taken more than half an election timeout since a leader was last known.
    has_slow_votes: bool,
    /// The first of the consecutive terms without a known leader, used to count failed elections.
    leaderless_term: Option<u64>,
    pinned: Pinned,
    witnesses: Witnesses,
    next_tick_at: Time,
    /// The time until which ticks are deferred, and do not count as late. See `defer_ticks`.
    deferred_until: Time,
    /// The writes that are not yet durable, ordered by ID.
    in_flight: VecDeque<InFlight>,
    last_persist: PersistId,
    /// The latest persisted term. A leader of a newer term must not send anything yet.
    persisted_term: u64,
    /// The commit index of the persisted hard state.
    persisted_commit: u64,
    /// Committed entries from a membership change onward, held back until their commit index is persisted.
    held: Vec<LogEntry>,
    /// A hard state in which only the commit index changed. It is written with the next record.
    waiting_hard_state: Option<HardState>,
    /// Whether to write `waiting_hard_state` without waiting for another record.
    is_commit_due: bool,
    /// The last hard state that was submitted for writing.
    last_hard_state: HardState,
    /// The index of the last membership change in the log, or 0 if that entry was overwritten.
    last_change: u64,
    /// The index of the last entry delivered in `committed`, or of the installed snapshot.
    delivered: u64,
    /// The engine's applied index. It is reported to raft-rs only up to the persisted index.
    applied: u64,
    last_read: ReadTicket,
    reads: BTreeSet<ReadTicket>,
    reads_dropped: Vec<ReadTicket>,
    /// The term and role in which `reads` were requested.
    reads_term_and_role: (u64, Role),
}

impl std::fmt::Debug for Driver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Driver")
            .field("me", &self.me)
            .field("role", &self.role())
            .field("term", &self.term())
            .field("committed", &self.committed())
            .field("persisted", &self.persisted_index())
            .field("last_index", &self.last_index())
            .finish_non_exhaustive()
    }
}

impl Driver {
    /// Proposes one entry. Returns false if this member is not the leader, is transferring leadership, or has
    /// too much uncommitted data; the caller should retry later or on another member. raft-rs must not
    /// forward the proposal: docs/raft-rs-hazards.md#forwarded-proposals.
    pub fn propose(&mut self, data: Bytes) -> bool {
        if !self.is_leader() {
            return false;
        }
        let entry = Entry { data, ..Entry::default() };
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.me.0;
        message.set_entries(vec![entry].into());
        self.raw.raft.step(message).is_ok()
    }

    /// Processes a message from a peer. Messages that raft-rs cannot handle safely are rejected with an
    /// error.
    pub fn step(&mut self, from: MemberId, message: RaftMessage) -> Result<(), StepRefused> {
        let kind = message.kind;
        if kind == RaftMessageKind::Snapshot {
            let problem = "snapshot message without snapshot data".to_owned();
            return Err(StepRefused::Malformed { kind, from, problem });
        }
        self.step_checked(from, message)
    }

    /// Checks whether the snapshot that this message announces may be received. Only the current term's
    /// leader sends snapshots, and only to members that have responded to it, so the sender must be the known
    /// leader.
    pub fn admits_snapshot(&self, from: MemberId, message: &RaftMessage) -> Result<(), StepRefused> {
        let kind = message.kind;
        let malformed = |problem: String| StepRefused::Malformed { kind, from, problem };
        check_shape(self.me, from, message)?;
        let Some(meta) = &message.snapshot else {
            return Err(malformed("snapshot metadata is missing".to_owned()));
        };
        check_snapshot(self.me, message.term, meta).map_err(malformed)?;
        let (leader, own_term, term) = (self.leader(), self.term(), message.term);
        match (leader, own_term) == (Some(from), term) {
            true => Ok(()),
            false => Err(StepRefused::NotTheLeader { from, term, leader, own_term }),
        }
    }

    /// Processes a snapshot message whose state has been fully received. If Raft accepts it, the next output
    /// has `installed` set. Otherwise the local state is newer and is kept.
    pub fn install(&mut self, from: MemberId, message: RaftMessage) -> Result<(), StepRefused> {
        let kind = message.kind;
        let malformed = |problem: String| StepRefused::Malformed { kind, from, problem };
        let Some(meta) = &message.snapshot else {
            return Err(malformed("snapshot metadata is missing".to_owned()));
        };
        check_snapshot(self.me, message.term, meta).map_err(malformed)?;
        self.step_checked(from, message)
    }

    fn step_checked(&mut self, from: MemberId, mut message: RaftMessage) -> Result<(), StepRefused> {
        let kind = message.kind;
        check_shape(self.me, from, &message)?;
        if self.is_suspended {
            return Ok(());
        }
        check_against_state(&self.raw.raft, from, &mut message)?;
        // A campaigning member is not receiving the leader's messages, so its vote requests do not count as
        // contact.
        if !matches!(kind, RaftMessageKind::PreVote | RaftMessageKind::Vote) {
            self.witnesses.heard(from);
        }
        if kind == RaftMessageKind::HeartbeatResponse {
            self.witnesses.heartbeat_returned(from, &message.context);
        }
        if from.is_witness()
            && kind == RaftMessageKind::AppendResponse
            && message.reject
            && message.term == self.term()
        {
            self.on_witness_rejection(from, &message);
            return Ok(());
        }
        let could_win = match kind {
            // A vote response can arrive before the engine is notified that the preceding write is durable,
            // and raft-rs asserts that a new leader's log is persisted.
            RaftMessageKind::VoteResponse => self.role() != Role::Candidate || self.is_log_persisted(),
            RaftMessageKind::TimeoutNow => self.can_campaign(),
            _ => true,
        };
        if !could_win {
            probe!("vote_refused_until_persisted");
            return Err(StepRefused::Unsettled { kind, from });
        }
        if kind == RaftMessageKind::PreVote {
            self.yield_to(from, &message);
            if message.commit > self.committed() {
                self.commit_term_min = self.commit_term_min.max(message.term - 1);
            }
        }
        let result = self.step_throttled(from, message);
        self.note_role();
        self.truncate_if_pinned();
        result.map_err(|_| StepRefused::NotAMember { kind, from })
    }

    /// Starts a read-index round to confirm leadership with a quorum. Returns `None` if this member is not
    /// the leader or has not yet committed an entry of its term. The result appears in `Output::reads` or
    /// `Output::reads_dropped`. Without a quorum, the read is dropped only when check-quorum makes this
    /// member step down, after one to two election timeouts.
    pub fn read_index(&mut self) -> Option<ReadTicket> {
        if !self.can_read() {
            return None;
        }
        self.last_read = ReadTicket(self.last_read.0 + 1);
        // The boot number and counter make the context unique, so no heartbeat response in flight can match
        // it: docs/raft-rs-hazards.md#read-contexts.
        let mut context = self.boot.to_be_bytes().to_vec();
        context.extend_from_slice(&self.last_read.0.to_be_bytes());
        self.raw.read_index(context);
        // I15
        let is_new = self.reads.insert(self.last_read);
        assert!(is_new, "{:?} is used a second time", self.last_read);
        Some(self.last_read)
    }

    /// Reports that this write and all earlier ones are durable.
    pub fn persisted(&mut self, id: PersistId) {
        assert!(
            id <= self.last_persist,
            "{id:?} was never handed out, the last one was {:?}",
            self.last_persist
        );
        let mut ready = None;
        while let Some(write) = self.in_flight.pop_front_if(|write| write.id <= id) {
            ready = Some(write.ready);
            self.persisted_term = self.persisted_term.max(write.term);
            self.persisted_commit = self.persisted_commit.max(write.commit);
        }
        if let Some(ready) = ready {
            self.raw.on_persist_ready(ready);
            self.report_applied();
        }
    }

    /// Reports that the entries up to `index` have been applied.
    pub fn applied(&mut self, index: u64) {
        // I3
        assert!(
            self.applied <= index && index <= self.delivered,
            "applied {index} after {}, delivered up to {}",
            self.applied,
            self.delivered
        );
        self.applied = index;
        self.report_applied();
    }

    /// Records the latest applied state as the snapshot for followers that need entries older than the log.
    pub fn set_snapshot(&mut self, meta: SnapshotMeta) {
        assert!(meta.index <= self.applied, "a snapshot at {} beyond applied {}", meta.index, self.applied);
        self.raw.mut_store().set_snapshot(meta);
        self.truncate();
    }

    /// Reports that messages to a member cannot be delivered.
    pub fn report_unreachable(&mut self, to: MemberId) {
        if self.is_leader() {
            self.raw.report_unreachable(to.0);
        }
    }

    /// Reports whether a snapshot was delivered. Until then, Raft pauses replication to that member.
    pub fn report_snapshot(&mut self, to: MemberId, delivered: bool) {
        if to.is_witness() {
            self.witnesses.snapshot_ended(to);
        } else if self.is_leader() {
            let status = if delivered { SnapshotStatus::Finish } else { SnapshotStatus::Failure };
            self.raw.report_snapshot(to.0, status);
            if !delivered {
                probe!("snapshot_not_delivered");
                self.pinned.give_up(to);
            }
        }
    }

    /// Starts a leadership transfer. Does nothing unless this member is the leader.
    pub fn transfer_leader(&mut self, to: MemberId) {
        if self.is_leader() {
            self.raw.transfer_leader(to.0);
        }
    }

    /// Makes a follower campaign immediately. Used when the leader cannot confirm that the follower has the
    /// whole log; the voters check that instead.
    pub(crate) fn force_campaign(&mut self, to: MemberId) {
        self.raw.raft.send_timeout_now(to.0);
    }

    /// Resends `TimeoutNow` if the transferee has the whole log, and otherwise the entries that it lacks.
    /// raft-rs resends them only after a heartbeat round trip, which rarely completes on a lossy link.
    pub(crate) fn repeat_transfer(&mut self, to: MemberId, resends_entries: bool) {
        let Some((theirs, _)) = self.has_of_log(to) else { return };
        if theirs == self.last_index() {
            if self.lead_transferee() == Some(to) {
                self.raw.raft.send_timeout_now(to.0);
            }
        } else if resends_entries
            && !self.is_far_behind(to)
            && self.last_index() - theirs <= RESENT_ENTRIES_MAX
        {
            let size_bytes: usize = self.entries_from(theirs + 1).iter().map(|entry| entry.data.len()).sum();
            let progress = self.raw.raft.mut_prs().get_mut(to.0).expect("`has_of_log` found the member");
            if size_bytes <= RESENT_BYTES_MAX && progress.state != raft::ProgressState::Snapshot {
                probe!("transferee_probed_again");
                progress.become_probe();
                self.raw.raft.send_append(to.0);
            }
        }
    }

    /// Sets whether this member waits one more election timeout before it campaigns.
    pub(crate) fn set_campaign_delayed(&mut self, is_campaign_delayed: bool) {
        self.is_campaign_delayed = is_campaign_delayed && !self.is_only_successor();
    }

    /// Whether all log writes submitted so far are durable.
    fn is_log_persisted(&self) -> bool {
        self.last_index() == self.persisted_index() && !self.in_flight.iter().any(|write| write.has_log)
    }

    /// Whether raft-rs can safely start an election. While an installed snapshot is not yet persisted, the
    /// entries between `applied` and the start of the log are missing, and `hup` reads them. A single voter
    /// wins immediately, so its log must be persisted:
    /// docs/raft-rs-hazards.md#elections-with-an-unpersisted-log.
    fn can_campaign(&self) -> bool {
        if self.me.is_witness() {
            return false;
        }
        if self.is_suspended {
            return false;
        }
        let raft = &self.raw.raft;
        let is_contiguous = raft.raft_log.applied >= self.raw.store().first() - 1;
        self.is_leader() || (is_contiguous && (!raft.prs().is_singleton() || self.is_log_persisted()))
    }

    /// Fails pending reads when the role or term changes. raft-rs drops them silently, and a late response
    /// would confirm a deposed leader.
    fn note_role(&mut self) {
        self.identify_new_epoch();
        let under = (self.term(), self.role());
        if under != self.reads_term_and_role {
            self.reads_term_and_role = under;
            self.catch_up.role_changed();
            self.witnesses.role_changed();
            self.reads_dropped.extend(std::mem::take(&mut self.reads));
        }
    }

    /// Reports the applied index to raft-rs, capped at its persisted index, which an installed snapshot
    /// temporarily exceeds: docs/raft-rs-hazards.md#applied-beyond-persisted.
    fn report_applied(&mut self) {
        let log = &self.raw.raft.raft_log;
        let index = self.applied.min(log.committed).min(log.persisted);
        if index > log.applied {
            self.raw.advance_apply_to(index);
            self.truncate();
        }
    }
}
