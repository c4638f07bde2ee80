//! I29: assigns IDs to the terms that this member leads, detects a leader that lacks a locally committed
//! entry, and suspends this member's participation in Raft.
//!
//! raft-rs trusts Leader Completeness: it acknowledges an append below its commit index without comparing
//! terms. Members that vote after losing entries break that property.

use super::Driver;
use crate::ids::MemberId;
use crate::raft::convert::entry_from_raft;
use crate::raft::validate::check_shape;
use crate::raft::{LogEntry, RaftMessage, RaftMessageKind};
use bytes::Bytes;
use raft::GetEntriesContext;

/// A seed, and a function that derives the data of a term's first entry from that seed and the term.
pub(super) type FirstEntries = (u128, fn(u128, u64) -> Bytes);

impl Driver {
    /// Returns an (index, term) from a current leader's message that conflicts with the locally committed
    /// entries.
    pub(crate) fn conflict(&self, from: MemberId, message: &RaftMessage) -> Option<(u64, u64)> {
        let first = match (message.kind, &message.snapshot) {
            _ if message.term < self.term().max(self.commit_term_min) || self.is_suspended => return None,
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
            .filter(|_| check_shape(self.me, from, message).is_ok())
    }

    /// Whether an entry with this index and term conflicts with the locally committed entries.
    fn contradicts_commit(&self, index: u64, term: u64) -> bool {
        let term_at = |index| self.raw.raft.raft_log.term(index).ok().filter(|term| *term > 0);
        // Terms never decrease along a log, which also covers compacted entries.
        term_at(self.committed()).is_some_and(|committed_term| match index > self.committed() {
            true => term < committed_term,
            false => term_at(index).map_or(term > committed_term, |own| own != term),
        })
    }

    /// Makes the next output persist the commit index, which otherwise waits for the next entry.
    pub(crate) fn record_commit(&mut self) {
        self.is_commit_due = self.waiting_hard_state.is_some();
    }

    /// Makes each later term that this member leads begin with an entry that identifies the term.
    pub(crate) fn identify_epochs(&mut self, first_entries: FirstEntries) {
        self.first_entries = Some(first_entries);
    }

    /// Fills in a new leader's first entry. raft-rs has just appended it empty and queued appends with copies
    /// of it; nothing has been written or sent yet.
    pub(super) fn identify_new_epoch(&mut self) {
        let term = self.term();
        let Some((seed, first_entry)) =
            self.first_entries.filter(|_| self.is_leader() && self.identified_term < term)
        else {
            return;
        };
        self.identified_term = term;
        let (data, raft) = (first_entry(seed, term), &mut self.raw.raft);
        let unstable = &mut raft.r.raft_log.unstable;
        let first = unstable.entries.iter_mut().find(|entry| entry.term == term);
        let first = first.filter(|entry| entry.data.is_empty()).expect("a new leader has an empty entry");
        first.data = data.clone();
        unstable.entries_size += data.len();
        let queued = raft.msgs.iter_mut().flat_map(|message| message.entries.iter_mut());
        queued
            .filter(|entry| (entry.index, entry.term) == (first.index, term))
            .for_each(|entry| entry.data = data.clone());
    }

    /// Returns the first entry of `term` that is in memory. If that is the oldest entry in memory, earlier
    /// entries of the term may have been evicted.
    pub(crate) fn first_entry_of(&self, term: u64) -> Option<LogEntry> {
        let log = &self.raw.raft.raft_log;
        let (mut low, mut high) = (log.first_index().max(self.raw.store().first()), log.last_index() + 1);
        while low < high {
            let middle = low.midpoint(high);
            if log.term(middle).ok()? < term { low = middle + 1 } else { high = middle }
        }
        if low > log.last_index() || log.term(low) != Ok(term) {
            return None;
        }
        log.slice(low, low + 1, None, GetEntriesContext::empty(false)).ok()?.first().map(entry_from_raft)
    }

    /// Whether a read index is consistent with the local log. A read index always refers to an entry of the
    /// leader's term. If this member has committed that index but has no entry of the term, its history has
    /// diverged.
    pub(crate) fn may_read_at(&self, index: u64) -> bool {
        index > self.committed() || self.raw.raft.raft_log.last_term() == self.term()
    }

    /// I28: permanently stops this member from following a leader, voting, campaigning and acknowledging.
    pub(crate) fn quarantine(&mut self) {
        self.is_quarantined = true;
        self.suspend();
    }

    /// Like `quarantine`, but reversible with `resume`.
    pub(crate) fn suspend(&mut self) {
        self.is_suspended = true;
        self.raw.raft.become_follower(self.term(), raft::INVALID_ID);
        self.note_role();
    }

    pub(crate) fn resume(&mut self) {
        self.is_suspended = self.is_quarantined;
    }
}
