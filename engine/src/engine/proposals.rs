//! Batches commands while the disk is busy, and proposes them in as few entries as possible or forwards them
//! to the leader.
//!
//! Abandoned commands and duplicates of in-flight commands are dropped. Under overload, they would take disk
//! and network capacity from commands that clients are waiting for.

use super::Engine;
use super::admission::admit_size;
use super::pending::WaitsFor;
use super::reads::WaitingRead;
use super::value_reads::COUNTED_BYTES_MIN;
use crate::command::{Caller, Command, Encoded, EntryBuilder, Proposal, encode};
use crate::dedup_window::DedupWindow;
use crate::ids::{CommandId, MemberId, RequestId};
use crate::peer_message::PeerBody;
use crate::random::Random;
use crate::request::RequestError;
use crate::time::Time;
use crate::txn::is_costly;
use bytes::{Bytes, BytesMut};
use std::collections::{BTreeSet, VecDeque};

/// The maximum number of entries proposed at once. More would only wait in Raft's queue.
const PROPOSED_ENTRIES_MAX: usize = 4;
/// This member's commands are encoded into shared buffers of this size. A larger command gets its own buffer.
const BUFFER_BYTES: usize = 64 * 1024;
/// The approximate maximum size of the commands in a forwarded frame. A single command may exceed it.
const FORWARD_BYTES: usize = 256 * 1024;
/// The maximum number of commands cancelled by one frame, which makes 64 KiB.
const CANCELS_PER_FRAME_MAX: usize = 8192;

/// Commands that wait to be proposed or forwarded.
#[derive(Debug)]
pub(super) struct Proposals {
    /// Encoded commands. A follower queues only its own; the leader also queues forwarded ones.
    queue: VecDeque<Queued>,
    /// Membership changes, which the leader proposes one at a time (`membership`).
    changes: VecDeque<Queued>,
    /// The forwarded commands that are in this leader's queue or log. They cannot be lost during its term, so
    /// duplicates are dropped.
    in_flight: BTreeSet<CommandId>,
    /// The numbers of this member's abandoned commands, which have yet to be reported to the leader.
    cancelled: Vec<u64>,
    /// The buffer for encoding the next commands. When it is full, another of the same size replaces it. The
    /// old one is freed once none of its commands is pending.
    buffer: BytesMut,
    /// The number of this member's last command in this boot.
    pub(super) last_number: u64,
    member: MemberId,
    /// The boot in command IDs: this member's boot count, or a higher one from `skip_used_ids`.
    boot: u32,
    /// The applied index at which Raft rejected the last proposal. Applying more entries frees capacity for a
    /// retry.
    rejected_at: Option<u64>,
    /// The next membership change was evaluated, and is waiting for a timer or an acknowledgement.
    pub(super) is_change_deferred: bool,
}

/// A command that waits to be proposed or forwarded.
#[derive(Debug)]
pub(super) struct Queued {
    pub(super) id: CommandId,
    pub(super) since: Time,
    pub(super) command: Encoded,
}

fn encoded(bytes: Bytes, command: &Command) -> Encoded {
    let may_be_costly = matches!(command, Command::Txn(txn) if is_costly(txn, None));
    Encoded { may_be_costly, ..Encoded::new(bytes, command) }
}

impl Proposals {
    /// Creates empty queues.
    pub(super) fn new(member: MemberId, boot: u32) -> Proposals {
        Proposals {
            queue: VecDeque::new(),
            changes: VecDeque::new(),
            in_flight: BTreeSet::new(),
            cancelled: Vec::new(),
            buffer: BytesMut::with_capacity(BUFFER_BYTES),
            last_number: 0,
            member,
            boot,
            rejected_at: None,
            is_change_deferred: false,
        }
    }

    /// Allocates a command number. Numbers increase in queue order, possibly with gaps.
    fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Skips command IDs that are already used. A member restored from an old disk image has an old boot
    /// count, so the cluster would drop its commands as duplicates. The skip is random, because commands of
    /// earlier runs may still be in flight.
    fn skip_used_ids(&mut self, window: &DedupWindow, random: &mut Random) {
        let (boot, number) = window.latest(self.member);
        if (boot, number) > (self.boot, self.last_number) {
            self.boot = boot;
            // Clamp the number to prevent an overflow. Only a malformed command from a peer can have one this
            // high.
            let used = number.min(u64::MAX / 2).max(self.last_number);
            self.last_number = used + random.below(1 << 40);
        }
    }

    /// The ID of this member's command with this number, in the current boot.
    pub(super) fn own_id(&self, number: u64) -> CommandId {
        CommandId { member: self.member, boot: self.boot, number }
    }

    pub(super) fn is_own(&self, id: CommandId) -> bool {
        id == self.own_id(id.number)
    }

    pub(super) fn encode_own(&mut self, number: u64, caller: Caller, command: Command) -> Encoded {
        let proposal = Proposal { id: self.own_id(number), caller, command };
        let bytes = encode(&mut self.buffer, &proposal);
        encoded(bytes, &proposal.command)
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len() + self.changes.len()
    }

    fn push(&mut self, id: CommandId, since: Time, command: Encoded) {
        let queue = if command.changes_members { &mut self.changes } else { &mut self.queue };
        queue.push_back(Queued { id, since, command });
    }

    /// Queues a substitute for a command that this leader will not propose, under the same ID.
    pub(super) fn push_substitute(&mut self, proposal: &Proposal, since: Time) {
        let bytes = encode(&mut self.buffer, proposal);
        self.push(proposal.id, since, encoded(bytes, &proposal.command));
    }

    /// The oldest queued membership change.
    pub(super) fn next_change(&self) -> Option<&Queued> {
        self.changes.front()
    }

    /// Moves the oldest membership change to the back of the queue.
    pub(super) fn postpone_change(&mut self) {
        self.changes.rotate_left(1);
    }

    /// The number of queued membership changes.
    pub(super) fn changes_waiting(&self) -> usize {
        self.changes.len()
    }

    /// Removes the oldest membership change, after it was proposed or dropped.
    pub(super) fn take_change(&mut self) {
        self.changes.pop_front();
    }

    /// Queues a forwarded command, unless it is already in the queue or the log.
    pub(super) fn push_forwarded(&mut self, proposal: &Proposal, since: Time, command: Bytes) {
        let id = proposal.id;
        if id.number > 0 && !self.in_flight.insert(id) {
            probe!("forward_already_in_flight");
            return;
        }
        self.push(id, since, encoded(command, &proposal.command));
    }

    /// Stops tracking a forwarded command that was applied or cancelled. If it is already in the log, it
    /// stays there.
    pub(super) fn forget(&mut self, id: CommandId) {
        self.in_flight.remove(&id);
    }

    /// Records that the client of a local command has stopped waiting.
    pub(super) fn cancel(&mut self, number: Option<u64>) {
        self.cancelled.extend(number);
    }

    /// Drops all queued commands after a leader change. Members resend the ones that are still pending.
    pub(super) fn clear(&mut self) {
        self.queue.clear();
        self.changes.clear();
        self.in_flight.clear();
    }
}

impl Engine {
    /// Proposes or forwards a client's command. If it might fail with NOSPACE, it first waits for a read
    /// index, because that error must be linearizable like any other result.
    pub(super) fn propose_request(&mut self, id: RequestId, caller: Caller, command: Command) {
        // In a single-member cluster, every acknowledged write has already been applied locally.
        let is_current = self.state.members().len() == 1 && self.state.applied().0 == self.raft.committed();
        if !is_current && self.may_be_full(&command) && self.raft.leader().is_some() {
            self.read(id, caller, WaitingRead::Write(id, Box::new(command)));
        } else {
            self.propose_now(id, caller, command);
        }
    }

    pub(super) fn propose_now(&mut self, id: RequestId, caller: Caller, command: Command) {
        match self.state.read_bytes(&caller, &command) {
            ..COUNTED_BYTES_MIN => {
                let until = self.now.plus_ms(self.config.request_timeout_ms);
                self.queue_request(id, caller, command, (self.now, until));
            }
            read_bytes => self.defer_value_reads(id, caller, command, read_bytes),
        }
    }

    /// Queues a client's command, and returns its number unless it is rejected. The request arrived at
    /// `since`, and times out at `until`.
    pub(super) fn queue_request(
        &mut self,
        id: RequestId,
        caller: Caller,
        command: Command,
        (since, until): (Time, Time),
    ) -> Option<u64> {
        let (caller, command, refusal) = match self.admit_growth(&command) {
            Ok(None) => (caller, command, None),
            Ok(Some(alarm)) => (Caller::Member, Command::AlarmActivate(alarm), Some(RequestError::NoSpace)),
            Err(refusal) => {
                self.push_reply(id, Err(refusal));
                return None;
            }
        };
        self.proposals.skip_used_ids(&self.state.window, &mut self.random);
        let number = self.proposals.next_number();
        let command = self.proposals.encode_own(number, caller, command);
        if let Err(refusal) = admit_size(&command.bytes, self.config.request_bytes_max) {
            self.push_reply(id, Err(refusal));
            return None;
        }
        let waits_for = WaitsFor::Command { number, command: command.clone(), sent_at: self.now, refusal };
        self.pending.add(id, since, until, waits_for);
        self.proposals.push(self.proposals.own_id(number), self.now, command);
        Some(number)
    }

    /// Proposes an internal command. No client waits for it and it may be lost, so the caller must check
    /// later and retry.
    pub(super) fn propose_own(&mut self, command: Command) {
        let command = self.proposals.encode_own(0, Caller::Member, command);
        self.proposals.push(self.proposals.own_id(0), self.now, command);
    }

    /// Proposes the queued commands to Raft, or forwards them to the leader. Without a leader, they stay
    /// queued until their requests time out.
    pub(super) fn propose_or_forward(&mut self) {
        let cancelled = std::mem::take(&mut self.proposals.cancelled);
        if self.raft.is_leader() {
            if !self.is_catching_up() {
                self.propose_changes();
                self.propose_entries();
            }
        } else if let Some(leader) = self.raft.leader() {
            self.forward(leader);
            for numbers in cancelled.chunks(CANCELS_PER_FRAME_MAX) {
                let body = PeerBody::CancelForward { boot: self.proposals.boot, numbers: numbers.to_vec() };
                self.send(leader, body);
            }
        }
    }

    /// Whether the leader must delay new proposals. A new leader first applies the entries that it knows to
    /// be committed, because a downgrade among them changes `entry_format`. Any leader waits for a WAL, apply
    /// or flush that has fallen behind.
    fn is_catching_up(&self) -> bool {
        !self.leadership.committed_in_term && !self.backlog.is_empty()
            || self.raft.is_backlogged()
            || self.are_buffers_full() && self.checkpoints.is_in_progress()
    }

    /// Whether more commands were queued since this iteration forwarded its commands.
    pub(super) fn should_forward_more(&self) -> bool {
        self.proposals.len() > 0 && !self.raft.is_leader() && self.raft.leader().is_some()
    }

    /// Whether another entry can be proposed without waiting for an event.
    pub(super) fn should_propose_more(&self) -> bool {
        if self.is_catching_up() {
            return false;
        }
        self.can_propose_more() && self.proposals.rejected_at != Some(self.state.applied().0)
            || self.proposals.next_change().is_some()
                && self.raft.can_change_members()
                && !self.proposals.is_change_deferred
    }

    /// Whether another entry could be proposed immediately. While enough writes are in flight, commands
    /// accumulate for the next entry. With an idle disk, they never wait.
    fn can_propose_more(&self) -> bool {
        let has_room = self.raft.uncommitted_writes() < self.config.persists_in_flight_max;
        self.raft.is_leader()
            && self.raft.lead_transferee().is_none()
            && has_room
            && (!self.proposals.queue.is_empty() && !self.costly.is_holding()
                || self.costly.has_work(self.state.applied().0 == self.raft.last_index()))
    }

    fn propose_entries(&mut self) {
        self.proposals.rejected_at = None;
        for _ in 0..PROPOSED_ENTRIES_MAX {
            self.release_abandoned_hold();
            if !self.can_propose_more() {
                return;
            }
            let decided = self.decide_compares();
            if decided.is_none() && self.costly.is_holding() {
                return;
            }
            let taken = self.take_from_queue(self.config.entry_commands_max, self.config.entry_bytes_max);
            let taken: Vec<Queued> =
                taken.into_iter().filter_map(|queued| self.costly.divert(queued, &self.state)).collect();
            if decided.is_none() && taken.is_empty() {
                continue;
            }
            let commands = || decided.iter().chain(taken.iter().map(|queued| &queued.command.bytes));
            let mut entry =
                EntryBuilder::new(self.entry_format(), commands().map(|bytes| bytes.len() + 4).sum());
            commands().for_each(|command| entry.push(command));
            if !self.raft.propose(entry.finish()) {
                // Raft has too many uncommitted entries or is transferring leadership. Requeue the commands
                // at the front.
                for queued in taken.into_iter().rev() {
                    self.proposals.queue.push_front(queued);
                }
                self.proposals.rejected_at = Some(self.state.applied().0);
                probe!("proposal_refused_by_raft");
                return;
            }
            if decided.is_some() {
                self.costly.finish_first();
            }
        }
    }

    /// Takes up to `commands_max` commands and `bytes_max` bytes from the front of the queue. A single
    /// command may exceed `bytes_max`. Abandoned commands are dropped.
    fn take_from_queue(&mut self, commands_max: usize, bytes_max: usize) -> Vec<Queued> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while taken.len() < commands_max
            && let Some(queued) = self.proposals.queue.front()
        {
            if !self.has_waiting_client(queued) {
                let unwanted = queued.id;
                probe!("abandoned_command_dropped");
                self.proposals.queue.pop_front();
                self.proposals.forget(unwanted);
                continue;
            }
            bytes += queued.command.bytes.len();
            if bytes > bytes_max && !taken.is_empty() {
                break;
            }
            taken.extend(self.proposals.queue.pop_front());
        }
        taken
    }

    /// Whether a client is still waiting for the command. Other members cancel their abandoned commands, but
    /// cannot if they are down or partitioned, so a forwarded command also expires after this member's
    /// request timeout.
    pub(super) fn has_waiting_client(&self, queued: &Queued) -> bool {
        let id = queued.id;
        if id.number == 0 {
            return true;
        }
        if id.member == self.config.member {
            return self.pending.waits_for_command(id.number);
        }
        self.proposals.in_flight.contains(&id)
            && queued.since.plus_ms(self.config.request_timeout_ms) > self.now
    }

    fn forward(&mut self, leader: MemberId) {
        self.proposals.queue.append(&mut self.proposals.changes);
        loop {
            let taken = self.take_from_queue(usize::MAX, tunable!(ForwardBytes, FORWARD_BYTES));
            if taken.is_empty() {
                return;
            }
            let commands = taken.into_iter().map(|queued| queued.command.bytes).collect();
            self.send(leader, PeerBody::Forward(commands));
        }
    }

    /// Resends the requests that have been pending for an election timeout, because a forward or its response
    /// may be lost. A leader has nothing to resend, because its own commands stay in its queue or log. Runs
    /// only once per heartbeat interval, because it scans all pending requests, and only if there is a
    /// leader.
    pub(super) fn retry_forwards(&mut self) {
        if self.raft.is_leader() || self.raft.leader().is_none() || self.now < self.backoff.forwards {
            return;
        }
        self.backoff.forwards = self.now.plus_ms(self.config.heartbeat_interval_ms);
        self.requeue_in_flight(self.config.election_timeout_ms);
    }

    /// Requeues the commands whose outcome is unknown. The dedup window drops those that were already
    /// applied.
    pub(super) fn requeue_in_flight(&mut self, sent_before_ms: u64) {
        let sent_by = Time::from_ms(self.now.as_ms().saturating_sub(sent_before_ms));
        for (number, command) in self.pending.take_unsent_commands(sent_by, self.now) {
            probe!("forward_repeated");
            self.proposals.push(self.proposals.own_id(number), self.now, command);
        }
        if let Some(leader) = self.raft.leader().filter(|_| !self.raft.is_leader()) {
            for (id, caller, request) in self.pending.take_unsent_lease_requests(sent_by, self.now) {
                self.send(leader, PeerBody::LeaseRequest { id, caller, request });
            }
        }
    }
}
