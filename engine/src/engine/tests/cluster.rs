//! A script's cluster: the members, their disks and the messages in flight.

mod time;

use super::words;
use crate::command::{Command, Proposal};
use crate::config::Config;
use crate::effects::Effects;
use crate::engine::Engine;
use crate::ids::{CommandId, Incarnation, LeaseId, MemberId, RequestId, StreamId};
use crate::input::Input;
use crate::membership::InitialCluster;
use crate::memory_member::{MemoryDisk, MemoryMember, config, first_state, meta_of, write_snapshot};
use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::{RaftMessage, RaftMessageKind, SnapshotMeta};
use crate::request::{Caller, Identity, RangeRequest, Reply, Request, RequestError};
use crate::snapshot::OutgoingSnapshot;
use crate::state::State;
use crate::storage::Limits;
use crate::time::Time;
use crate::watch::{WatchEffects, WatchInput};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::error::Error;

/// A member and its test harness state.
pub(super) struct Node {
    pub(super) member: MemoryMember,
    /// A copy of the member's disk, made by `back_up`.
    backup: Option<MemoryDisk>,
    pub(super) boot: Boot,
}

/// Harness state that is reset by a crash.
#[derive(Default)]
pub(super) struct Boot {
    pub(super) is_stalled: bool,
    /// Whether the value reads for apply are blocked.
    pub(super) holds_loads: bool,
    /// Whether the disk has no space for a snapshot or for more log.
    pub(super) is_full: bool,
    /// Whether `take_effects` is deferred.
    pub(super) gathers: bool,
    pub(super) streams: BTreeSet<StreamId>,
    /// Streams whose client is not reading, with their unread bytes.
    pub(super) slow: BTreeMap<StreamId, usize>,
    leads: Option<u64>,
    /// The result that `ReadState` gave for this iteration's request, which the engine's response must match.
    expected: Option<(RequestId, ReadOutcome)>,
}

/// The revision and term of a response.
type ReadOutcome = Result<(i64, u64), RequestError>;

#[derive(Default)]
pub(super) struct Cluster {
    pub(super) nodes: BTreeMap<u64, Node>,
    pub(super) now: Time,
    pub(super) queue: VecDeque<PeerMessage>,
    pub(super) held: VecDeque<PeerMessage>,
    pub(super) snapshots: VecDeque<OutgoingSnapshot>,
    pub(super) holds_snapshots: bool,
    pub(super) cut: BTreeSet<(u64, u64)>,
    /// A saved snapshot, which is carried over to the next cluster.
    pub(super) kept: Option<(SnapshotMeta, Vec<u8>)>,
    pub(super) is_traced: bool,
    pub(super) sent_messages: usize,
    /// The current user's name and the auth revision of its credentials. `None` for an anonymous client.
    pub(super) user: Option<(String, Option<u64>)>,
    pub(super) out: String,
    /// The state hash at each applied index, from the first member that reached it.
    hashes: BTreeMap<u64, u128>,
    /// Members whose state does not match their log.
    pub(super) damaged: BTreeSet<u64>,
    /// Members that hold a second history. Unlike `damaged`, this persists across a crash.
    pub(super) forked: BTreeSet<u64>,
}

impl Cluster {
    pub(super) fn say(&mut self, line: &str) {
        self.out.push_str(line);
        self.out.push('\n');
    }

    pub(super) fn node(&mut self, id: u64) -> &mut Node {
        self.nodes.get_mut(&id).expect("the member exists")
    }

    pub(super) fn engine(&mut self, id: u64) -> &mut Engine {
        self.node(id).member.engine.as_mut().expect("the member is running")
    }

    /// Creates and starts members 1 to `count`, all with the same configuration overrides.
    pub(super) fn create(&mut self, count: u64, knobs: impl Fn(&mut Config)) {
        *self = Cluster { kept: self.kept.take(), ..Cluster::default() };
        let (meta, state) = first_state(count);
        for id in 1..=count {
            let mut config = config(id);
            config.reports_hashes = true;
            knobs(&mut config);
            let member = MemoryMember::paged(config, &meta, &state, Limits::default());
            self.nodes.insert(id, Node { member, backup: None, boot: Boot::default() });
        }
        (1..=count).for_each(|id| self.start(id));
    }

    /// Starts an added member, using the membership of member `from`.
    pub(super) fn join(&mut self, id: u64, from: u64) {
        let state = self.engine(from).state();
        let mut members = state.members().clone();
        members.values_mut().for_each(|member| member.incarnation = None);
        let state = State::joining(&InitialCluster { members, id: state.cluster() });
        let config = Config { reports_hashes: true, ..config(id) };
        let member = MemoryMember::paged(config, &meta_of(&state), &state, Limits::default());
        self.nodes.insert(id, Node { member, backup: None, boot: Boot::default() });
        self.start(id);
    }

    /// Starts a member from its disk.
    pub(super) fn start(&mut self, id: u64) {
        let (now, seed) = (self.now, self.seed(id));
        let member = &mut self.node(id).member;
        let recovered = member.disk.recover(&member.config);
        if let Err(too_new) = recovered.check_release(member.config.member, member.config.release) {
            return self.say(&format!("{id} does not start: {too_new}"));
        }
        member.start(seed, now);
        self.handle(id);
    }

    /// Starts a member from its disk as a forced single-member cluster.
    pub(super) fn survive(&mut self, id: u64) {
        let (now, seed) = (self.now, self.seed(id));
        match self.node(id).member.start_alone(seed, now) {
            Ok(()) => self.handle(id),
            Err(unfit) => self.say(&format!("{id} does not start: {unfit}")),
        }
    }

    fn seed(&mut self, id: u64) -> u64 {
        id.wrapping_mul(1000) + u64::from(self.node(id).member.config.boot)
    }

    /// Crashes a member, which loses all unpersisted data.
    pub(super) fn crash(&mut self, id: u64) {
        self.check_present(id);
        let node = self.node(id);
        node.member.crash(0);
        node.boot = Boot::default();
        self.damaged.remove(&id);
    }

    /// Corrupts a member's state by granting a lease that is not in the log.
    pub(super) fn damage(&mut self, id: u64) {
        self.damaged.insert(id);
        let engine = self.engine(id);
        let id = CommandId { member: engine.config.member, boot: engine.config.boot, number: 0 };
        let command = Command::LeaseGrant { id: LeaseId(id.member.0.cast_signed()), ttl_secs: 600 };
        engine.state.apply(&Proposal { id, caller: Caller::Member, command }).expect("it is applied");
    }

    /// Replaces a member's disk with an empty one.
    pub(super) fn wipe(&mut self, id: u64) {
        let (meta, state) = first_state(self.nodes.len() as u64);
        self.node(id).member.wipe(&meta, &state);
        self.forked.remove(&id);
    }

    /// Copies a stopped member's disk.
    pub(super) fn back_up(&mut self, id: u64) {
        let node = self.node(id);
        node.backup = Some(node.member.disk.clone());
    }

    /// Replaces a member's disk with the copy from `back_up`.
    pub(super) fn restore(&mut self, id: u64) {
        let node = self.node(id);
        node.member.disk = node.backup.clone().expect("a backup exists");
    }

    pub(super) fn step(&mut self, id: u64, input: Input) {
        let now = self.now;
        self.node(id).member.step(now, input);
        self.stepped(id);
    }

    fn stepped(&mut self, id: u64) {
        if !self.node(id).boot.gathers {
            self.handle(id);
        }
    }

    pub(super) fn ask(&mut self, id: u64, require_leader: bool, request: Request) {
        let (now, caller) = (self.now, self.caller(id));
        let expected = self.read_without_a_turn(id, &caller, &request);
        let asked = self.node(id).member.ask_as(now, require_leader, caller, request);
        self.node(id).boot.expected = expected.map(|expected| (asked, expected));
        self.stepped(id);
    }

    fn read_without_a_turn(&mut self, id: u64, caller: &Caller, request: &Request) -> Option<ReadOutcome> {
        let Request::Range(range) = request else { return None };
        let state = self
            .engine(id)
            .read_state()
            .filter(|state| state.serves(range) && !self.node(id).boot.gathers)?;
        // Use a count-only read, which fails with the same errors but needs no values.
        let read = state.read(caller, RangeRequest { count_only: true, ..range.clone() });
        Some(read.and_then(|read| read.evaluate()).map(|reply| (reply.revision, reply.term)))
    }

    /// The caller for requests to this member.
    pub(super) fn caller(&mut self, id: u64) -> Caller {
        let Some((name, at)) = self.user.clone() else { return Caller::Anonymous };
        let auth_revision = at.unwrap_or(self.engine(id).state().auth().revision());
        Caller::User(Identity { name, auth_revision })
    }

    fn print_rejections(&mut self, id: u64, messages: Vec<(MemberId, String)>) {
        if let Some(reason) = self.node(id).member.rejection.take() {
            self.say(&format!("{id} rejects a change: {reason}"));
        }
        for (from, reason) in messages {
            self.say(&format!("{id} refuses {from}: {reason}"));
        }
    }

    /// Takes a member's effects, and carries out those that need neither disk nor network.
    pub(super) fn handle(&mut self, id: u64) {
        let member = &mut self.node(id).member;
        let (writes, checkpoint) = (member.unsynced.len(), member.checkpoint_index());
        let was_loading = member.is_loading();
        let Effects {
            send,
            replies,
            watch,
            send_snapshots,
            refused,
            log_lost,
            diverged,
            compactions,
            applied,
            tokens,
            transfer_finished,
            is_removed,
            too_new,
            ..
        } = member.take_effects();
        for (index, hash) in applied {
            self.check_hash(id, index, hash);
        }
        self.note_leader(id);
        for message in send {
            self.send(message);
        }
        if self.is_traced {
            let member = &self.node(id).member;
            let written: Vec<String> = member.unsynced.iter().skip(writes).map(words::persist).collect();
            written.iter().for_each(|write| self.say(&format!("{id} writes {write}")));
        }
        self.print_replies(id, replies);
        self.print_watch_responses(id, &watch);
        for change in tokens {
            self.say(&format!("{id} is told of tokens: {}", words::token(&change)));
        }
        for step in compactions {
            self.say(&format!("{id} {}", words::compaction(step)));
        }
        if let Some(index) = self.node(id).member.checkpoint_index().filter(|_| checkpoint.is_none()) {
            self.say(&format!("{id} is to write its state at index {index}"));
        }
        if !was_loading && self.node(id).member.is_loading() {
            self.say(&format!("{id} waits for values from disk"));
        }
        for snapshot in send_snapshots {
            self.say(&format!(
                "{id} sends its state at index {} to {}",
                snapshot.meta.index, snapshot.message.to
            ));
            self.snapshots.push_back(snapshot);
        }
        self.print_rejections(id, refused);
        log_lost.iter().for_each(|lost| self.say(&format!("{id} must end: {lost}")));
        diverged.iter().for_each(|diverged| self.say(&format!("{id} must end: {diverged}")));
        if transfer_finished {
            self.say(&format!("{id} may stop"));
        }
        if let Some(too_new) = too_new {
            self.say(&format!("{id} ends: {too_new}"));
            self.crash(id);
        }
        if is_removed {
            self.say(&format!("{id} was removed, and ends"));
            self.crash(id);
        }
    }

    fn print_replies(&mut self, id: u64, replies: Vec<(RequestId, Result<Reply, RequestError>)>) {
        if let Some((asked, expected)) = self.node(id).boot.expected.take() {
            let answer =
                replies.iter().find(|(request, _)| *request == asked).map(|(_, answer)| answer.clone());
            let found = answer.map(|answer| answer.map(|reply| (reply.revision, reply.term)));
            assert_eq!(found, Some(expected), "I30: {asked} gets a different response without a turn");
        }
        for (request, answer) in replies {
            self.say(&format!("{id}#{}: {}", request.counter, words::answer(&answer)));
        }
    }

    fn print_watch_responses(&mut self, id: u64, watch: &WatchEffects) {
        for (stream, response) in &watch.responses {
            self.say(&format!("{id}~{}: {}", stream.0, words::watch(response, &watch.batches)));
            let bytes = response.size_bytes(&watch.batches);
            let now = self.now;
            let Node { member, boot, .. } = self.node(id);
            if matches!(response, crate::watch::WatchResponse::NoLeader) {
                boot.streams.remove(stream);
            } else if let Some(owed) = boot.slow.get_mut(stream) {
                *owed += bytes;
            } else {
                member.step(now, Input::Watch(*stream, WatchInput::Drained { bytes }));
                member.wake_at = Some(now);
            }
        }
    }

    /// Asserts that a member's state has not changed since it applied its last entry.
    fn check_present(&mut self, id: u64) {
        let Some(engine) = &self.node(id).member.engine else { return };
        let state = engine.state();
        if !state.is_joining() && !MemberId(id).is_witness() {
            let (index, hash) = (state.applied().0, state.hash());
            let was_reported = self.hashes.contains_key(&index) || self.may_differ(id);
            assert!(was_reported, "member {id} has applied index {index}, but its hash was not reported");
            self.check_hash(id, index, hash);
        }
    }

    fn may_differ(&self, id: u64) -> bool {
        self.damaged.contains(&id) || self.forked.contains(&id)
    }

    /// Compares a member's state hash with that of the first member that applied this index.
    fn check_hash(&mut self, id: u64, index: u64, hash: u128) {
        if self.may_differ(id) {
            return;
        }
        let first = *self.hashes.entry(index).or_insert(hash);
        assert_eq!(hash, first, "member {id} disagrees at index {index}");
    }

    fn note_leader(&mut self, id: u64) {
        let status = self.engine(id).status();
        let leads = status.is_leader.then_some(status.term);
        let before = std::mem::replace(&mut self.node(id).boot.leads, leads);
        match (before, leads) {
            (_, Some(term)) if before != leads => self.say(&format!("{id} leads term {term}")),
            (Some(term), None) => self.say(&format!("{id} leads term {term} no more")),
            _ => {}
        }
    }

    fn is_cut(&self, from: MemberId, to: MemberId) -> bool {
        self.cut.contains(&(from.0, to.0))
    }

    pub(super) fn send(&mut self, message: PeerMessage) {
        if self.is_cut(message.from, message.to) {
            return;
        }
        if self.is_traced && !words::is_idle(&message) {
            self.say(&words::message(&message));
        }
        self.sent_messages += 1;
        self.queue.push_back(message);
    }

    /// Delivers a message, unless its link is cut.
    pub(super) fn deliver(&mut self, message: &PeerMessage) {
        if !self.is_cut(message.from, message.to) {
            self.hand_over(message);
        }
    }

    /// Passes a message to its recipient through the frame codec, if the recipient is running.
    pub(super) fn hand_over(&mut self, message: &PeerMessage) {
        let (now, to) = (self.now, message.to.0);
        if let Some(node) = self.nodes.get_mut(&to).filter(|node| node.member.engine.is_some()) {
            node.member.receive(now, message);
            self.stepped(to);
        }
    }

    /// Makes a member's outstanding writes durable, and notifies it. Returns true if there were any.
    pub(super) fn persist(&mut self, id: u64) -> bool {
        let (now, mut done) = (self.now, false);
        while let Some(then_send) = self.node(id).member.persist_one(now) {
            done = true;
            then_send.into_iter().for_each(|message| self.send(message));
            self.stepped(id);
        }
        if !self.node(id).boot.holds_loads && self.node(id).member.finish_load(now) {
            done = true;
            self.stepped(id);
        }
        let Node { member, boot, .. } = self.node(id);
        if member.finish_checkpoint(now, !boot.is_full) {
            done = true;
            self.stepped(id);
        }
        done
    }

    /// Delivers the oldest snapshot in flight, or reports its failure to the sender.
    pub(super) fn deliver_snapshot(&mut self) -> Result<bool, Box<dyn Error>> {
        let Some(OutgoingSnapshot { message, meta, state }) = self.snapshots.pop_front() else {
            return Ok(false);
        };
        let (now, from, to) = (self.now, message.from, message.to);
        let delivered = !self.is_cut(from, to) && self.node(to.0).member.engine.is_some();
        if delivered {
            self.node(to.0).member.receive_snapshot(now, message, write_snapshot(meta, state))?;
            self.stepped(to.0);
        }
        if self.node(from.0).member.engine.is_some() {
            self.step(from.0, Input::SnapshotSent { to, delivered });
        }
        Ok(true)
    }

    /// Saves a snapshot of a member's current state.
    pub(super) fn keep(&mut self, id: u64) {
        let state = self.node(id).member.resident_state();
        let meta = meta_of(&state);
        let bytes = write_snapshot(meta.clone(), state.view());
        self.say(&format!("kept: index {} of term {}", meta.index, meta.term));
        self.kept = Some((meta, bytes));
    }

    /// Builds an announcement of the saved snapshot, optionally with a different index and fewer voters.
    pub(super) fn announcement(&self, stranger: &Stranger) -> PeerMessage {
        let Stranger { member, from, incarnation, term, index, voters } = *stranger;
        let (mut meta, _) = self.kept.clone().expect("a snapshot was saved");
        meta.index = index.unwrap_or(meta.index);
        meta.voters.truncate(voters.unwrap_or(usize::MAX));
        let kind = RaftMessageKind::Snapshot;
        let raft = RaftMessage { kind, term, snapshot: Some(meta), ..RaftMessage::default() };
        PeerMessage {
            from: MemberId(from),
            from_incarnation: Incarnation(incarnation),
            to: MemberId(member),
            to_incarnation: None,
            body: PeerBody::Raft(raft),
        }
    }

    /// Delivers the whole saved snapshot, as if it had been admitted.
    pub(super) fn plant(&mut self, stranger: &Stranger) -> Result<(), Box<dyn Error>> {
        let message = self.announcement(stranger);
        let (_, bytes) = self.kept.clone().expect("a snapshot was saved");
        let now = self.now;
        self.node(stranger.member).member.receive_snapshot(now, message, bytes)?;
        self.stepped(stranger.member);
        Ok(())
    }
}

/// The sender and the metadata with which a script announces the saved snapshot.
pub(super) struct Stranger {
    pub(super) member: u64,
    pub(super) from: u64,
    pub(super) incarnation: u64,
    pub(super) term: u64,
    pub(super) index: Option<u64>,
    pub(super) voters: Option<usize>,
}
