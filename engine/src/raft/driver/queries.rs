//! Read-only accessors for the driver's Raft state and for choosing a leadership transfer target.

use super::super::LogEntry;
use super::super::convert::entry_from_raft;
use super::{Driver, Role};
use crate::ids::MemberId;
use raft::{GetEntriesContext, StateRole};
use std::cmp::Reverse;

/// A leader's view of another voter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Follower {
    pub(crate) id: MemberId,
    /// Whether it has responded since Raft's last quorum check.
    pub(crate) is_active: bool,
    /// The last entry that it has acknowledged.
    pub(crate) matched: u64,
    /// Whether it has persisted more entries than the leader.
    pub(crate) is_ahead: bool,
    /// See `Driver::is_far_behind`.
    pub(crate) is_far_behind: bool,
}

impl Follower {
    /// Returns the best eligible leadership transfer target, comparing activity first, then the given rank,
    /// then the matched index. The lowest ID breaks ties.
    pub(crate) fn best<'a>(ranked: impl Iterator<Item = (&'a Follower, impl Ord)>) -> Option<MemberId> {
        let able = ranked.filter(|(follower, _)| follower.matched > 0 && !follower.id.is_witness());
        let best = able.map(|(it, rank)| (it.is_active, rank, it.matched, Reverse(it.id))).max();
        best.map(|(.., Reverse(id))| id)
    }
}

impl Driver {
    /// The size of the entries in memory.
    #[cfg(test)]
    pub(crate) fn log_bytes(&self) -> usize {
        self.raw.store().bytes()
    }

    /// This member's current role.
    pub fn role(&self) -> Role {
        match self.raw.raft.state {
            StateRole::Follower => Role::Follower,
            StateRole::PreCandidate => Role::PreCandidate,
            StateRole::Candidate => Role::Candidate,
            StateRole::Leader => Role::Leader,
        }
    }

    /// Whether this member considers itself the leader.
    pub fn is_leader(&self) -> bool {
        self.role() == Role::Leader
    }

    /// The current leader, if known.
    pub fn leader(&self) -> Option<MemberId> {
        Some(MemberId(self.raw.raft.leader_id)).filter(|leader| *leader != MemberId(0))
    }

    /// The leader, if a message from it arrived within the last election timeout. `leader` keeps reporting it
    /// for longer.
    pub fn leader_heard(&self) -> Option<MemberId> {
        let is_heard = self.is_leader() || self.raw.raft.election_elapsed < self.election_ticks;
        self.leader().filter(|_| is_heard)
    }

    /// The current term.
    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    /// The local commit index.
    pub fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    /// The index of the last entry in the log, persisted or not.
    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    /// The in-memory entries from `index` on, including unpersisted and uncommitted ones. Uncommitted entries
    /// may still be overwritten.
    pub fn entries_from(&self, index: u64) -> Vec<LogEntry> {
        let log = &self.raw.raft.raft_log;
        let first = index.max(log.first_index()).max(self.raw.store().first());
        let entries = log
            .entries(first, None, GetEntriesContext::empty(false))
            .expect("retained entries are in memory");
        entries.iter().map(entry_from_raft).collect()
    }

    /// The index of the last locally persisted entry.
    pub fn persisted_index(&self) -> u64 {
        self.raw.raft.raft_log.persisted
    }

    /// Whether this member is the leader and has committed an entry of its own term. Until then its commit
    /// index may be stale (Raft §8), and raft-rs would drop the read: docs/raft-rs-hazards.md#dropped-reads.
    pub fn can_read(&self) -> bool {
        self.is_leader() && self.raw.raft.commit_to_current_term()
    }

    /// The index for a read that begins now, if this member is the only voter.
    pub(crate) fn single_voter_read_index(&self) -> Option<u64> {
        (self.raw.raft.prs().is_singleton() && self.can_read()).then(|| self.committed())
    }

    /// The index for a read that began while `follower` was in `term`, if that member and this leader are a
    /// quorum.
    pub(crate) fn read_index_confirmed_by(&self, follower: MemberId, term: u64) -> Option<u64> {
        let raft = &self.raw.raft;
        let is_quorum = raft.prs().has_quorum(&[raft.id, follower.0].into_iter().collect());
        let is_current = term == self.term() && self.can_read();
        probe!("follower_read_during_membership_change", is_current && raft.has_pending_conf());
        // The quorum may be changing during a membership change, so fall back to a ReadIndex round.
        (is_quorum && is_current && !raft.has_pending_conf()).then(|| self.committed())
    }

    /// The target of the leadership transfer in progress. Proposals are rejected during a transfer, which
    /// lasts at most one election timeout.
    pub fn lead_transferee(&self) -> Option<MemberId> {
        self.raw.raft.lead_transferee.map(MemberId)
    }

    /// The voter that could take over soonest, preferring recent activity, then the highest matched index,
    /// then the lowest ID. `None` if this member is not the leader or no voter has acknowledged an entry.
    pub fn best_transferee(&self) -> Option<MemberId> {
        Follower::best(self.voting_followers().iter().map(|follower| (follower, ())))
    }

    /// The other voters, in no particular order. Empty unless this member is the leader.
    pub(crate) fn voting_followers(&self) -> Vec<Follower> {
        let follower = |id: MemberId| {
            let (matched, own) = self.has_of_log(id)?;
            let is_active = self.raw.raft.prs().get(id.0)?.recent_active;
            Some(Follower {
                id,
                is_active,
                matched,
                is_ahead: matched > own,
                is_far_behind: self.is_far_behind(id),
            })
        };
        self.voters().filter(|id| *id != self.me && self.is_leader()).filter_map(follower).collect()
    }

    /// Whether a follower lacks entries that were evicted from memory. A transfer would block writes until it
    /// has caught up.
    pub(crate) fn is_far_behind(&self, member: MemberId) -> bool {
        self.has_of_log(member).is_none_or(|(theirs, _)| theirs + 1 < self.raw.store().first())
    }

    /// The number of unacknowledged entries for each other member, sorted by ID. Empty unless this member is
    /// the leader.
    pub fn unacknowledged(&self) -> Vec<(MemberId, u64)> {
        if !self.is_leader() {
            return Vec::new();
        }
        let others = self.raw.raft.prs().iter().filter(|(id, _)| **id != self.me.0);
        let last = self.last_index();
        let mut all: Vec<_> =
            others.map(|(id, progress)| (MemberId(*id), last.saturating_sub(progress.matched))).collect();
        all.sort_unstable();
        all
    }

    /// The last entry a follower acknowledged, and the next one to send it.
    #[cfg(test)]
    pub(in crate::raft) fn progress(&self, follower: MemberId) -> (u64, u64) {
        let progress = self.raw.raft.prs().get(follower.0).expect("a member");
        (progress.matched, progress.next_idx)
    }
}
