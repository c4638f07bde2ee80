//! The leader's checks of a membership change, and the effects of an applied one.
//!
//! Checks of the replicated state run at apply (`state::membership`). The leader first checks liveness and a
//! learner's progress. It logs a rejection under the command's ID, so that the client gets one response and
//! no later leader proposes the change.
//!
//! A leader that is being removed hands over first. If that fails, it proposes its own removal and steps
//! down. The others may not have learned yet that the entry is committed, and may need its vote and its log.
//! A removed member therefore replies to its clients and exits only once another voter has learned of the
//! removal.

use super::Engine;
use super::pending::WaitsFor;
use super::replacement::replaced_by;
use crate::cluster::{Rejection, Role};
use crate::command::{self, Command, EntryBuilder, LeaderRefusal, Proposal};
use crate::ids::{MemberId, RequestId};
use crate::membership::{Member, MembershipChange};
use crate::peer_message::PeerBody;
use crate::raft::Standing;
use crate::request::Response;
use crate::snapshot::meta_of;
use crate::time::Time;

/// The progress of this member's own removal.
#[derive(Debug, Default)]
pub(super) struct Departure {
    /// When this member learned of its removal.
    since: Option<Time>,
    /// Another voter knows that the removal is committed.
    is_known_to_peer: bool,
    /// The requests that wait for `is_known_to_peer`, each with the remaining members for its response.
    unanswered: Vec<(RequestId, Vec<Member>)>,
    is_reported: bool,
    /// Neither this member's log nor its leader has confirmed the removal.
    is_unconfirmed: bool,
}

/// The leader's decision on a requested membership change.
enum Verdict {
    Propose,
    LearnerNotReady,
    Unhealthy(Rejection),
    /// Defer the change, because this member has not been the leader for long enough to judge its peers'
    /// health.
    Later,
    /// The change removes this leader, so transfer leadership to the given member first.
    HandOver(MemberId),
}

impl Engine {
    /// Proposes the next queued membership change, once the previous one has been applied.
    pub(super) fn propose_changes(&mut self) {
        self.proposals.is_change_deferred = false;
        let mut postponed = 0;
        while let Some(queued) = self.proposals.next_change() {
            let (id, bytes) = (queued.id, queued.command.bytes.clone());
            if !self.has_waiting_client(queued) {
                self.proposals.take_change();
                self.proposals.forget(id);
                continue;
            }
            if !self.raft.can_change_members() {
                return;
            }
            let proposal = command::decode(bytes.clone()).expect("the command was validated or encoded here");
            match self.decide_change(&proposal.command) {
                Verdict::Propose => {
                    let mut entry = EntryBuilder::new(self.entry_format(), bytes.len() + 4);
                    entry.push(&bytes);
                    if !self.raft.propose_change(entry.finish()) {
                        self.proposals.is_change_deferred = true;
                        return;
                    }
                    self.proposals.take_change();
                }
                Verdict::LearnerNotReady => self.reject_change(proposal, LeaderRefusal::LearnerNotReady),
                Verdict::Unhealthy(rejection) => {
                    self.rejection = Some(rejection);
                    self.reject_change(proposal, LeaderRefusal::Unhealthy);
                }
                Verdict::Later => {
                    self.proposals.is_change_deferred = true;
                    return;
                }
                // Other changes go first, or two members that are both to be removed would hand over to each
                // other forever.
                Verdict::HandOver(_) if postponed + 1 < self.proposals.changes_waiting() => {
                    postponed += 1;
                    self.proposals.postpone_change();
                }
                Verdict::HandOver(to) => {
                    probe!("leadership_left_to_successor");
                    self.leadership.was_handed_over = true;
                    return self.transfer_to(to);
                }
            }
        }
    }

    fn reject_change(&mut self, proposal: Proposal, refusal: LeaderRefusal) {
        self.proposals.take_change();
        probe!("change_refused_by_leader");
        self.leadership.was_handed_over &= !self.cluster.peers.has_witness();
        let substitute = Proposal { command: Command::MembershipRefused(refusal), ..proposal };
        self.proposals.push_substitute(&substitute, self.now);
    }

    fn decide_change(&self, command: &Command) -> Verdict {
        let Command::Membership(change, rules) = command else {
            unreachable!("{command:?} waits among changes of members")
        };
        if let Some(old) = replaced_by(&self.state, change) {
            // An operator may have removed the old member since the request was made, in which case it is not
            // replaced.
            let has_place = [old, change.member()].iter().any(|id| self.state.members().contains_key(id));
            return match has_place {
                true if self.cluster.peers.is_silent(self.now, old) => Verdict::Propose,
                true => Verdict::Unhealthy(Rejection::NotSilent(old)),
                false => Verdict::Unhealthy(Rejection::AlreadyRemoved(old)),
            };
        }
        if let Err(rejection) = self.cluster.admit_witness(&self.raft, change) {
            return Verdict::Unhealthy(rejection);
        }
        if matches!(change, MembershipChange::Promote(learner) if !self.raft.is_ready_to_vote(*learner)) {
            return Verdict::LearnerNotReady;
        }
        // With a witness, the leader may have the only copy of the newest writes, so it must transfer
        // leadership before it is removed.
        let is_own_removal = *change == MembershipChange::Remove(self.config.member);
        let needs_successor = is_own_removal && self.cluster.peers.has_witness();
        if !needs_successor && self.state.keeps_quorum(change, *rules).is_err() {
            // Propose the change anyway, because every member rejects it at apply.
            return Verdict::Propose;
        }
        if rules.is_strict && !self.stays_healthy(change) {
            let knows_all = self.leadership.since.plus_ms(self.config.election_timeout_ms) <= self.now;
            return if knows_all { Verdict::Unhealthy(Rejection::NoQuorum) } else { Verdict::Later };
        }
        if needs_successor {
            let successor = self
                .cluster
                .successor(self.now, &self.raft)
                .filter(|to| self.cluster.peers.is_alive(self.now, *to) && !self.leadership.was_handed_over);
            return successor.map_or(Verdict::Unhealthy(Rejection::NoSuccessor), Verdict::HandOver);
        }
        match self.cluster.successor(self.now, &self.raft) {
            Some(to) if is_own_removal && !self.leadership.was_handed_over => Verdict::HandOver(to),
            _ => Verdict::Propose,
        }
    }

    /// Whether a quorum of the voters would be healthy after the change. A new member does not count, because
    /// it has yet to start. A failed member can always be removed. etcd counts the members that it has been
    /// connected to for five seconds.
    fn stays_healthy(&self, change: &MembershipChange) -> bool {
        let voters = meta_of(&self.state).voters;
        let knows_others = self.started_at.plus_ms(self.config.healthy_after_ms) <= self.now;
        let is_working = |voter: MemberId| self.cluster.peers.is_working(self.now, voter);
        let is_healthy = |voter: MemberId| voter == self.config.member || (knows_others && is_working(voter));
        let heard = voters.iter().filter(|voter| is_healthy(**voter)).count();
        match change {
            MembershipChange::Add { .. } => voters.len() == 1 || heard > voters.len().div_ceil(2),
            MembershipChange::Remove(id) if voters.contains(id) && is_working(*id) => {
                heard - 1 > (voters.len() - 1) / 2
            }
            MembershipChange::Remove(_) | MembershipChange::Promote(_) | MembershipChange::Update { .. } => {
                true
            }
        }
    }

    /// Handles a member that was added, removed, promoted or updated.
    pub(super) fn on_member_change(&mut self, id: MemberId) {
        let standing = match self.state.members().get(&id) {
            None => Standing::Gone,
            Some(member) if member.is_learner => Standing::Learner,
            Some(_) => Standing::Voter,
        };
        self.raft.member_is(id, standing);
        // Write a checkpoint for a witness's change, because `detcd convert` looks for witnesses in the
        // newest manifest.
        self.checkpoints.wanted(u8::from(id.is_witness()));
        self.publish_members();
        self.note_departure();
    }

    /// Publishes the membership to the coordinator and the transport.
    pub(super) fn publish_members(&mut self) {
        self.cluster.peers.set_members(self.state.members());
        self.effects.members = Some(self.state.members().values().cloned().collect());
    }

    /// Asks the peers whether this member was removed. A voter finds out when it campaigns, but learners and
    /// witnesses never campaign.
    pub(super) fn probe_for_removal(&mut self) {
        if self.now < self.backoff.membership {
            return;
        }
        self.backoff.membership = self.now.plus_ms(self.config.election_timeout_ms);
        let me = self.config.member;
        let campaigns = self.state.members().get(&me).is_some_and(|me| Role::of(me).may_lead())
            && !self.state.is_joining();
        if campaigns || self.raft.leader_heard().is_some() || self.departure.is_known_to_peer {
            return;
        }
        for other in self.cluster.peers.ids(|_| true) {
            self.send(other, PeerBody::HearsNoLeader);
        }
    }

    /// Checks whether this member was removed.
    pub(super) fn note_departure(&mut self) {
        let me = self.config.member;
        if !self.state.is_joining() && !self.state.members().contains_key(&me) {
            self.departure.since.get_or_insert(self.now);
            // If another member is the leader, it has already seen the commit of the removal.
            self.departure.is_known_to_peer |= self.raft.leader().is_some_and(|leader| leader != me);
        }
    }

    /// Replies to a membership request that was applied.
    pub(super) fn reply_to_change(&mut self, id: RequestId, members: Vec<Member>) {
        if self.departure.since.is_some() && !self.departure.is_known_to_peer {
            self.pending.change(id, WaitsFor::RemovalAck);
            self.departure.unanswered.push((id, members));
        } else {
            self.reply(id, Ok(Response::MemberList(members)));
        }
    }

    /// Handles a peer's notification that this member was removed.
    pub(super) fn on_removed(&mut self, from: MemberId) {
        let led_until_then = self.departure.since.is_some() && !self.departure.is_known_to_peer;
        if led_until_then && self.state.members().get(&from).is_some_and(|from| from.is_learner) {
            // Ignore a learner's notification, because the voters may still need this member's vote.
            return;
        }
        // I35: the removal is unconfirmed unless it comes from the log or the current leader. Ignoring it is
        // safe: a leader stops sending to a removed member, which then queries its peers again.
        if self.departure.since.is_none() && self.raft.leader_heard() != Some(from) {
            if self.may_have_own_history() {
                return;
            }
            // The members that a recovery has excluded must not form a quorum while they wait to exit.
            self.raft.suspend();
            self.departure.is_unconfirmed = true;
        }
        self.departure.since.get_or_insert(self.now);
        self.departure.is_known_to_peer = true;
        for (id, members) in std::mem::take(&mut self.departure.unanswered) {
            self.reply(id, Ok(Response::MemberList(members)));
        }
        // The entry may never arrive, so also reply to the pending requests for this member's removal.
        let removal = MembershipChange::Remove(self.config.member);
        for (id, command) in self.pending.membership_changes() {
            let proposal = command::decode(command).expect("this member encoded the command");
            if matches!(proposal.command, Command::Membership(change, _) if change == removal) {
                let mut left = self.state.members().clone();
                left.remove(&self.config.member);
                self.reply(id, Ok(Response::MemberList(left.into_values().collect())));
            }
        }
    }

    /// Whether this member may be in a different history from the peer that reports its removal.
    fn may_have_own_history(&self) -> bool {
        self.state.members().contains_key(&self.config.member)
            && (self.raft.leader_heard().is_some() || self.integrity.is_disputed())
    }

    /// Signals this removed member to exit, once another voter knows of the removal and clients have had time
    /// to get their responses.
    pub(super) fn depart(&mut self) {
        let Some(since) = self.departure.since.filter(|_| !self.departure.is_reported) else { return };
        // Cancel an unconfirmed removal if a fork was detected since, because the sender's history may arrive
        // after its notification.
        if self.departure.is_unconfirmed && self.integrity.is_disputed() {
            self.departure = Departure::default();
            self.raft.resume();
        } else if self.departure.is_known_to_peer
            && since.plus_ms(self.config.election_timeout_ms) <= self.now
        {
            self.departure.is_reported = true;
            probe!("member_left");
            self.effects.is_removed = true;
        }
    }
}
