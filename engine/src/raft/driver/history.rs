//! I29: detects a leader that lacks an entry which is committed here, and keeps this member out of Raft.
//!
//! raft-rs trusts Leader Completeness: it acknowledges an append below its commit index without comparing terms. Members that vote
//! after losing entries break that property.

use super::Driver;
use crate::ids::MemberId;
use crate::raft::convert::entry_from_raft;
use crate::raft::validate::check_shape;
use crate::raft::{LogEntry, RaftMessage, RaftMessageKind};
use raft::GetEntriesContext;

impl Driver {
    /// A position in a current leader's log that cannot be in one log with the entries that are committed here.
    pub(crate) fn conflict(&self, from: MemberId, message: &RaftMessage) -> Option<(u64, u64)> {
        let first = match (message.kind, &message.snapshot) {
            _ if message.term < self.term().max(self.commit_term_min) || self.is_quarantined => return None,
            (RaftMessageKind::Append, _) => (message.index, message.log_term),
            (RaftMessageKind::Heartbeat, _) if message.commit_term > 0 => {
                (message.commit, message.commit_term)
            }
            (RaftMessageKind::Snapshot, Some(meta)) => (meta.index, meta.term),
            _ => return None,
        };
        let mut positions =
            [first].into_iter().chain(message.entries.iter().map(|entry| (entry.index, entry.term)));
        positions
            .find(|&(index, term)| self.contradicts_commit(index, term))
            .or_else(|| self.other_entry(&message.entries))
            .filter(|_| check_shape(self.me, from, message).is_ok())
    }

    /// Whether no log can have both this entry and those that are committed here.
    pub(crate) fn contradicts_commit(&self, index: u64, term: u64) -> bool {
        let term_at = |index| self.raw.raft.raft_log.term(index).ok().filter(|term| *term > 0);
        // Terms never decrease along a log, which also covers compacted entries.
        term_at(self.committed()).is_some_and(|committed_term| match index > self.committed() {
            true => term < committed_term,
            false => term_at(index).map_or(term > committed_term, |own| own != term),
        })
    }

    /// The next output writes the commit index, which otherwise waits for the next entry.
    pub(crate) fn record_commit(&mut self) {
        self.is_commit_due = self.waiting_hard_state.is_some();
    }

    /// A member that has forgotten its vote can elect a second leader of one term, whose entries differ only in their data.
    fn other_entry(&self, theirs: &[LogEntry]) -> Option<(u64, u64)> {
        let log = &self.raw.raft.raft_log;
        let in_memory = log.first_index().max(self.raw.store().first())..=log.last_index();
        let differs = |theirs: &&LogEntry| {
            let own = log.slice(theirs.index, theirs.index + 1, None, GetEntriesContext::empty(false));
            own.iter().flatten().map(entry_from_raft).any(|own| own.term == theirs.term && own != **theirs)
        };
        theirs
            .iter()
            .filter(|entry| in_memory.contains(&entry.index))
            .find(differs)
            .map(|entry| (entry.index, entry.term))
    }

    /// A leader's read index is an entry of its own term. A member that has committed that index without any entry of this term
    /// has another history.
    pub(crate) fn may_read_at(&self, index: u64) -> bool {
        index > self.committed() || self.raw.raft.raft_log.last_term() == self.term()
    }

    /// I28: from now on, this member has no leader, and neither votes, campaigns nor acknowledges.
    pub(crate) fn quarantine(&mut self) {
        self.is_quarantined = true;
        self.raw.raft.become_follower(self.term(), raft::INVALID_ID);
        self.note_role();
    }
}
