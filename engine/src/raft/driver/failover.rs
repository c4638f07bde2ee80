//! Starts an election before the timeout when there is evidence that the leader's process has died.
//!
//! The follower clears its leader, so that it grants pre-votes, and requests pre-votes itself. Members that
//! are still in contact with the leader ignore the request, so a false alarm on one follower does not depose
//! the leader. All followers detect the failure at about the same time, so they campaign in staggered time
//! slots, in ID order, to avoid a split vote.

use super::{Driver, Role};
use crate::ids::MemberId;
use crate::raft::RaftMessage;
use crate::time::Time;

/// The number of campaign slots per heartbeat interval.
const TURNS: u64 = 4;

#[derive(Clone, Copy, Debug)]
pub(super) struct Failover {
    /// The dead leader's term.
    term: u64,
    /// The dead leader's last messages may still arrive until this time.
    in_flight_until: Time,
    next_at: Time,
    /// The duration of one round, in which each remaining voter has one campaign slot.
    round_ms: u64,
    /// When the failover ends and the normal election timeout applies again.
    until: Time,
    /// Whether to skip the next campaign slot, because this member would vote for another that is
    /// campaigning.
    skips_turn: bool,
}

impl Driver {
    /// Reports that a connection to `member` was reset and the reconnection was refused.
    pub(crate) fn member_gone(&mut self, now: Time, member: MemberId) {
        self.witnesses.gone(member);
        // Check for a witness separately, because raft-rs is not notified of a witness's promotion.
        let votes = self.raw.raft.promotable() || self.me.is_witness();
        if self.leader() != Some(member) || self.is_leader() || !votes {
            return;
        }
        probe!("failover_began");
        let voters = self.raw.raft.prs().conf().voters().ids();
        let others = || voters.iter().filter(|voter| *voter != member.0);
        let turn_ms = self.heartbeat_interval_ms.div_ceil(TURNS);
        let round_ms = turn_ms * others().count().max(1) as u64;
        let wait_ms = turn_ms
            * others().filter(|voter| *voter < self.me.0 && !MemberId(*voter).is_witness()).count() as u64;
        self.failover = Some(Failover {
            term: self.term(),
            in_flight_until: now.plus_ms(round_ms),
            next_at: now.plus_ms(wait_ms + if self.is_campaign_delayed { 2 * round_ms } else { 0 }),
            round_ms,
            until: now.plus_ms(self.heartbeat_interval_ms * self.election_ticks as u64),
            skips_turn: false,
        });
        self.raw.raft.become_follower(self.term(), raft::INVALID_ID);
    }

    /// When `tick` should start the next failover campaign.
    pub(crate) fn next_failover_at(&self) -> Option<Time> {
        self.failover.map(|failover| failover.next_at)
    }

    pub(super) fn run_failover(&mut self, now: Time) {
        let Some(mut failover) = self.failover.take() else { return };
        if self.term() != failover.term || now >= failover.until {
            return;
        }
        if self.leader().is_some() {
            if now > failover.in_flight_until {
                return;
            }
            probe!("message_overtaken_by_its_senders_death");
            self.raw.raft.become_follower(failover.term, raft::INVALID_ID);
        }
        if now >= failover.next_at {
            failover.next_at = now.plus_ms(failover.round_ms);
            if !std::mem::take(&mut failover.skips_turn) && self.can_campaign() && self.raw.raft.promotable()
            {
                // Use a pre-vote even with `--pre-vote=false`, because the evidence may be wrong.
                let pre_vote = std::mem::replace(&mut self.raw.raft.pre_vote, true);
                self.raw.campaign().expect("raft-rs accepts a campaign in every role");
                self.raw.raft.pre_vote = pre_vote;
                self.note_role();
            }
        }
        self.failover = Some(failover);
    }

    /// Yields to a pre-candidate that this member would vote for. Of two pre-candidates, the one with the
    /// lower ID continues. This also applies to elections started by a timeout, because a split vote costs
    /// many timeouts on slow disks.
    pub(super) fn yield_to(&mut self, from: MemberId, pre_vote: &RaftMessage) {
        let (role, term) = (self.role(), self.term());
        let gets_vote =
            pre_vote.term > term && self.raw.raft.raft_log.is_up_to_date(pre_vote.index, pre_vote.log_term);
        if gets_vote && role == Role::PreCandidate && from < self.me {
            self.raw.raft.become_follower(term, raft::INVALID_ID);
        }
        if let Some(failover) = self.failover.as_mut().filter(|failover| failover.term == term) {
            failover.skips_turn |= gets_vote && (role == Role::Follower || from < self.me);
        }
    }
}
