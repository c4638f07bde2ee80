//! Changes of members: what only a leader knows of whether one may be made, and what follows once it was.
//!
//! What every member knows alike is decided where the change is applied (`state::membership`). A leader looks at what is
//! not in the state first: whom it hears, and how far a learner is. What it refuses it tells through the log, under the
//! id of the command: who asks hears of it once, and no later leader proposes the change after all.
//!
//! A leader that is to be removed hands leadership on first, and its successor proposes the change. Where that fails it
//! proposes its own removal, and steps down with it. The others may not know yet that the entry is committed, and need
//! its vote to elect one of them, and its log to commit anything: with two members, nobody can go on without it. So a removed
//! member ends, and tells its clients that it was removed, only once others know. After that its machine may be gone.

use super::Engine;
use super::pending::WaitsFor;
use crate::command::{self, Command, EntryBuilder, LeaderRefusal, Proposal};
use crate::ids::{MemberId, RequestId};
use crate::membership::{Member, MembershipChange};
use crate::peer_message::PeerBody;
use crate::raft::Standing;
use crate::request::Response;
use crate::snapshot::meta_of;
use crate::time::Time;

/// How near to its leader's log a learner must be to be promoted, in percent (etcd's `readyPercentThreshold`).
const LEARNER_READY_PERCENT: u64 = 90;

/// The end of a member that was removed.
#[derive(Debug, Default)]
pub(super) struct Departure {
    /// When it heard of that.
    since: Option<Time>,
    /// Somebody goes on without it.
    others_know: bool,
    /// Clients that asked this member for it, and who is left.
    unanswered: Vec<(RequestId, Vec<Member>)>,
    is_told: bool,
}

/// What a leader does with a change that it is asked to propose.
enum Verdict {
    Propose,
    Refuse(LeaderRefusal),
    /// It has not led for long enough to know.
    Later,
    /// It is about this leader.
    HandOver(MemberId),
}

impl Engine {
    /// Proposes the next change that waits, once the one before it was applied.
    pub(super) fn propose_changes(&mut self) {
        self.proposals.is_change_deferred = false;
        let mut postponed = 0;
        while let Some(queued) = self.proposals.next_change() {
            let (id, bytes) = (queued.id, queued.command.bytes.clone());
            if !self.is_waited_for(queued) {
                self.proposals.take_change();
                self.proposals.forget(id);
                continue;
            }
            if !self.raft.can_change_members() {
                return;
            }
            let proposal = command::decode(bytes.clone()).expect("it was read before, or written here");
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
                Verdict::Refuse(refusal) => {
                    self.proposals.take_change();
                    probe!("change_refused_by_leader");
                    self.leadership.was_handed_over &= !self.has_witness();
                    let command = Command::MembershipRefused(refusal);
                    self.propose_instead(&Proposal { command, ..proposal });
                }
                Verdict::Later => {
                    self.proposals.is_change_deferred = true;
                    return;
                }
                // The others first: of two leaders that are to go, each would hand leadership to the other, for ever.
                Verdict::HandOver(_) if postponed + 1 < self.proposals.changes_waiting() => {
                    postponed += 1;
                    self.proposals.postpone_change();
                }
                Verdict::HandOver(to) => {
                    probe!("leadership_left_to_successor");
                    self.leadership.was_handed_over = true;
                    return self.raft.transfer_leader(to);
                }
            }
        }
    }

    fn decide_change(&self, command: &Command) -> Verdict {
        let Command::Membership(change, rules) = command else {
            unreachable!("{command:?} waits among changes of members")
        };
        if let Some(old) = self.replaced_by(change) {
            return if self.is_silent(old) {
                Verdict::Propose
            } else {
                Verdict::Refuse(LeaderRefusal::Unhealthy)
            };
        }
        if !self.admits_witness(change) {
            return Verdict::Refuse(LeaderRefusal::Unhealthy);
        }
        if matches!(change, MembershipChange::Promote(learner) if !self.is_ready_to_vote(*learner)) {
            return Verdict::Refuse(LeaderRefusal::LearnerNotReady);
        }
        // With a witness, the leader may have the only copy of the newest writes. Only a successor can remove it.
        let is_own_removal = *change == MembershipChange::Remove(self.config.member);
        let needs_successor = is_own_removal && self.has_witness();
        if !needs_successor && self.state.keeps_quorum(change, *rules).is_err() {
            // Refused where it is applied, by all members alike.
            return Verdict::Propose;
        }
        if rules.is_strict && !self.stays_healthy(change) {
            let knows_all = self.leadership.since.plus_ms(self.config.election_timeout_ms) <= self.now;
            return if knows_all { Verdict::Refuse(LeaderRefusal::Unhealthy) } else { Verdict::Later };
        }
        if needs_successor {
            let successor =
                self.successor().filter(|to| self.is_heard(*to) && !self.leadership.was_handed_over);
            return successor.map_or(Verdict::Refuse(LeaderRefusal::Unhealthy), Verdict::HandOver);
        }
        match self.successor() {
            Some(to) if is_own_removal && !self.leadership.was_handed_over => Verdict::HandOver(to),
            _ => Verdict::Propose,
        }
    }

    pub(super) fn is_ready_to_vote(&self, learner: MemberId) -> bool {
        self.raft.has_of_log(learner).is_none_or(|(has, all)| has * 100 >= all * LEARNER_READY_PERCENT)
    }

    /// Whether this leader hears a quorum of those that would vote; a new member has yet to start. One that is not heard
    /// can always be removed. etcd counts those that it has been connected to for five seconds.
    fn stays_healthy(&self, change: &MembershipChange) -> bool {
        let voters = meta_of(&self.state).voters;
        let knows_others = self.started_at.plus_ms(self.config.healthy_after_ms) <= self.now;
        let is_working = |voter: MemberId| self.is_heard(voter) && !self.has_hung_wal(voter);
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

    /// Lately, or it is this member.
    pub(super) fn is_heard(&self, member: MemberId) -> bool {
        let heard_at = self.heard_at.get(&member);
        member == self.config.member
            || heard_at.is_some_and(|at| at.plus_ms(self.config.election_timeout_ms) > self.now)
    }

    /// A member was added, removed, promoted or moved.
    pub(super) fn on_member_change(&mut self, id: MemberId) {
        let standing = match self.state.members().get(&id) {
            None => Standing::Gone,
            Some(member) if member.is_learner => Standing::Learner,
            Some(_) => Standing::Voter,
        };
        self.raft.member_is(id, standing);
        // `detcd convert` finds a witness in the newest manifest.
        self.checkpoints.wanted(u8::from(id.is_witness()));
        self.heard_at.retain(|heard, _| self.state.members().contains_key(heard));
        self.tell_members();
        self.note_departure();
    }

    /// Who is to be reached, and where.
    pub(super) fn tell_members(&mut self) {
        self.effects.members = Some(self.state.members().values().cloned().collect());
    }

    /// A member learns of its removal when it campaigns. Learners and witnesses never do, so they ask.
    pub(super) fn ask_whether_removed(&mut self) {
        if self.now < self.backoff.membership {
            return;
        }
        self.backoff.membership = self.now.plus_ms(self.config.election_timeout_ms);
        let me = self.config.member;
        let has_vote =
            self.state.members().get(&me).is_some_and(|me| !me.is_learner) && !self.state.is_joining();
        if has_vote && !self.is_witness() || self.raft.leader_heard().is_some() || self.departure.others_know
        {
            return;
        }
        let others: Vec<MemberId> = self.state.members().keys().copied().filter(|id| *id != me).collect();
        for other in others {
            let message = self.address(other, PeerBody::HearsNoLeader);
            self.effects.send.push(message);
        }
    }

    /// This member may not be one any more.
    pub(super) fn note_departure(&mut self) {
        let me = self.config.member;
        if !self.state.is_joining() && !self.state.members().contains_key(&me) {
            self.departure.since.get_or_insert(self.now);
            // That it is committed, this member has from its leader, if it did not lead itself.
            self.departure.others_know |= self.raft.leader().is_some_and(|leader| leader != me);
        }
    }

    /// A change of members that was asked for here was applied.
    pub(super) fn answer_change(&mut self, id: RequestId, members: Vec<Member>) {
        if self.departure.since.is_some() && !self.departure.others_know {
            self.pending.change(id, WaitsFor::Others);
            self.departure.unanswered.push((id, members));
        } else {
            self.reply(id, Ok(Response::MemberList(members)));
        }
    }

    /// Another member says that this one was removed.
    pub(super) fn on_removed(&mut self, from: MemberId) {
        let led_until_then = self.departure.since.is_some() && !self.departure.others_know;
        if led_until_then && self.state.members().get(&from).is_some_and(|from| from.is_learner) {
            // That one elects nobody: those who vote may still wait for this member.
            return;
        }
        self.departure.since.get_or_insert(self.now);
        self.departure.others_know = true;
        for (id, members) in std::mem::take(&mut self.departure.unanswered) {
            self.reply(id, Ok(Response::MemberList(members)));
        }
        // The entry may never come here: whoever asked this member for its own removal learns of it by this.
        let removal = MembershipChange::Remove(self.config.member);
        for (id, command) in self.pending.changes_of_members() {
            let proposal = command::decode(command).expect("a command of this member's own");
            if matches!(proposal.command, Command::Membership(change, _) if change == removal) {
                let mut left = self.state.members().clone();
                left.remove(&self.config.member);
                self.reply(id, Ok(Response::MemberList(left.into_values().collect())));
            }
        }
    }

    /// The process of a removed member ends once others go on without it, however late that is, and its clients have had time to
    /// get their answers. Looked at with each tick.
    pub(super) fn depart(&mut self) {
        let Some(since) = self.departure.since.filter(|_| !self.departure.is_told) else { return };
        if self.departure.others_know && since.plus_ms(self.config.election_timeout_ms) <= self.now {
            self.departure.is_told = true;
            probe!("member_left");
            self.effects.is_removed = true;
        }
    }
}
