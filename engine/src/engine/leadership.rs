//! Reacts to leader changes, and tracks the transfers that a shutdown or a client waits for.
//!
//! A new leader is guaranteed to have applied everything that earlier leaders committed only once it has
//! applied an entry of its own term (Raft §5.4.2, §8). Only then does it track lease deadlines and serve
//! lease requests. A deposed leader rejects the requests that need a leader.

use super::Engine;
use super::pending::WaitsFor;
use super::reads::{Requester, WaitingRead};
use crate::cluster::Role;
use crate::ids::{MemberId, RequestId};
use crate::request::{Caller, RequestError, Response};
use crate::time::Time;

/// The leader and term as of the last loop iteration.
#[derive(Debug, Default)]
pub(super) struct Leadership {
    term: u64,
    leader: Option<MemberId>,
    is_leader: bool,
    /// This member is the leader, and has applied an entry of its own term.
    pub(super) committed_in_term: bool,
    /// When a leader was last lost.
    lost_at: Option<Time>,
    /// The deadline of the transfer before a shutdown.
    pub(super) transfer_until: Option<Time>,
    /// When the leader or the term last changed.
    pub(super) since: Time,
    /// This leader is being removed, and has already tried to hand over.
    pub(super) was_handed_over: bool,
    /// Pending MoveLeader requests, with their targets.
    moves: Vec<(RequestId, MemberId)>,
}

impl Leadership {
    /// Whether a leader was lost at this time or later.
    pub(super) fn was_lost_since(&self, time: Time) -> bool {
        self.lost_at.is_some_and(|lost_at| lost_at >= time)
    }
}

impl Engine {
    /// Detects a change of term or leader, including the loss of the leader.
    pub(super) fn note_leadership(&mut self) {
        let (term, leader, is_leader) = (self.raft.term(), self.raft.leader(), self.raft.is_leader());
        let before = &self.leadership;
        if (before.term, before.leader, before.is_leader) == (term, leader, is_leader) {
            return;
        }
        // I25
        assert!(!(is_leader && self.is_witness()), "a witness leads in term {term}");
        let has_lost_leader = before.leader.is_some() && before.leader != leader;
        probe!("term_of_ten", term >= 10);
        let lost_at = if has_lost_leader { Some(self.now) } else { before.lost_at };
        let has_new_leader = leader.is_some() && leader != before.leader;
        self.counters.leader_changes += u64::from(has_new_leader);
        probe!("two_leaders_in_one_turn", has_lost_leader && leader.is_some() && !is_leader);
        let was_leader = before.is_leader;
        probe!("leader_deposed_before_first_commit", was_leader && !before.committed_in_term);
        self.leadership = Leadership {
            term,
            leader,
            is_leader,
            committed_in_term: false,
            lost_at,
            transfer_until: before.transfer_until,
            since: self.now,
            was_handed_over: false,
            moves: std::mem::take(&mut self.leadership.moves),
        };
        self.cluster.leader_changed(self.now);
        if was_leader {
            probe!("leader_deposed");
            self.step_down();
        }
        if leader.is_some() {
            // The previous leader may have dropped the pending requests.
            self.proposals.clear();
            self.costly.clear();
            self.requeue_in_flight(0);
            self.reads.leader_changed();
        }
        if is_leader {
            self.take_over_lease_requests();
            if self.cluster.condition.is_degraded {
                self.raft.continue_degraded();
            }
        }
    }

    /// Rejects the requests that need a leader. Followers resend their forwarded commands by themselves.
    fn step_down(&mut self) {
        probe!("leader_deposed_with_commands_queued", self.proposals.len() > 0);
        self.proposals.clear();
        self.costly.clear();
        for read in self.reads.take_for_leader() {
            probe!("read_lost_with_leadership");
            match read {
                WaitingRead::Member { from, attempt } => self.send_read_index_reply(from, attempt, None),
                WaitingRead::Lease(asker, ..) => {
                    self.send_lease_response(asker, Err(RequestError::NotLeader))
                }
                WaitingRead::Query(..)
                | WaitingRead::Write(..)
                | WaitingRead::Leases(_)
                | WaitingRead::Members(_)
                | WaitingRead::Alarms(..)
                | WaitingRead::Downgrade(..)
                | WaitingRead::Auth(..) => {
                    unreachable!("only what is for the leader is taken")
                }
            }
        }
        self.demote_leases();
    }

    /// Serves the lease requests that this member's clients sent before it became the leader.
    fn take_over_lease_requests(&mut self) {
        for (id, caller, request) in self.pending.take_unsent_lease_requests(self.now, self.now) {
            self.reads.push(WaitingRead::Lease(Requester::Client(id), caller, request));
        }
    }

    /// Starts tracking lease deadlines once a leader applies the first entry of its own term. Call it with
    /// the term of each applied entry.
    pub(super) fn note_committed_term(&mut self, term: u64) {
        if self.raft.is_leader() && term == self.raft.term() && !self.leadership.committed_in_term {
            self.leadership.committed_in_term = true;
            self.deadlines.promote(self.now, self.config.election_timeout_ms, &self.state.leases);
        }
    }

    /// Begins to transfer leadership to the best candidate, if this member is the leader and there is one.
    pub(super) fn transfer_leadership(&mut self) {
        self.record_commit();
        let until = match self.cluster.successor(self.now, &self.raft) {
            Some(to) => {
                probe!("leadership_transferred_on_stop");
                self.transfer_to(to);
                self.now.plus_ms(self.config.election_timeout_ms)
            }
            None => self.now,
        };
        self.leadership.transfer_until = Some(until);
    }

    /// Reports that the transfer before a shutdown has succeeded or timed out.
    pub(super) fn finish_transfer(&mut self) {
        if let Some(until) = self.leadership.transfer_until
            && (!self.raft.is_leader() || self.now >= until)
        {
            probe!("leadership_transfer_timed_out", self.raft.is_leader());
            self.leadership.transfer_until = None;
            self.effects.transfer_finished = true;
        }
    }

    /// Handles a client's MoveLeader request.
    pub(super) fn move_leader(&mut self, id: RequestId, caller: &Caller, to: MemberId) {
        let refusal = match self.state.authorize_administrator(caller) {
            Err(refusal) => refusal,
            Ok(()) if !self.raft.is_leader() => RequestError::NotLeader,
            Ok(()) if !self.state.members().get(&to).is_some_and(|member| Role::of(member).may_lead()) => {
                RequestError::BadLeaderTransferee
            }
            Ok(()) => {
                self.wait_for(id, WaitsFor::Leader);
                self.leadership.moves.push((id, to));
                return self.transfer_to(to);
            }
        };
        self.push_reply(id, Err(refusal));
    }

    /// Replies to the MoveLeader requests that have succeeded or failed.
    pub(super) fn finish_moves(&mut self) {
        for (id, to) in std::mem::take(&mut self.leadership.moves) {
            let gave_up = self.raft.is_leader() && self.raft.lead_transferee() != Some(to);
            match self.raft.leader() {
                Some(leader) if leader == to => self.reply(id, Ok(Response::MoveLeader)),
                Some(leader) if gave_up || leader != self.config.member => {
                    self.reply(id, Err(RequestError::LeaderTransferTimeout));
                }
                _ => self.leadership.moves.push((id, to)),
            }
        }
    }
}
