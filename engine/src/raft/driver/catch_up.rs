//! Catches a follower up from the WAL when the entries that it needs have been evicted from memory.
//!
//! `LogStore` keeps the terms of those entries, so raft-rs can find where a follower's log matches. It
//! reports the entries themselves as temporarily unavailable. The server reads them (`LogRead`), and they
//! stay in memory only until they are sent.

use super::Driver;
use crate::ids::MemberId;
use crate::raft::convert::entry_into_raft;
use crate::raft::{LogEntry, LogRecord, Terms};
use crate::time::Time;
use raft::ProgressState;
use std::collections::BTreeMap;

/// The maximum size of one WAL read. A single entry may exceed it.
const READ_BYTES: usize = 4 * 1024 * 1024;
/// The number of unacknowledged appends at which the next WAL read for a follower is delayed.
const APPENDS_IN_FLIGHT_MAX: usize = 4;

/// A request to read consecutive entries from the WAL. It collects them from the records passed to `push`.
#[doc(hidden)]
#[derive(Debug)]
pub struct LogRead {
    to: MemberId,
    first_index: u64,
    /// The terms of the log, up to the last entry that may be read.
    terms: Terms,
    bytes_left: usize,
    entries: Vec<LogEntry>,
}

impl LogRead {
    pub fn follower(&self) -> MemberId {
        self.to
    }

    pub fn next_index(&self) -> u64 {
        self.first_index + self.entries.len() as u64
    }

    /// Processes the WAL's next record.
    pub fn push(&mut self, record: LogRecord) {
        let LogRecord::Append { entries, .. } = record else { return };
        for entry in entries {
            // An entry with another term was replaced by a later record.
            let is_current = self.terms.at(entry.index) == Some(entry.term);
            if is_current && entry.index == self.next_index() && !self.is_complete() {
                self.bytes_left = self.bytes_left.saturating_sub(entry.data.len() + size_of::<LogEntry>());
                self.entries.push(entry);
            }
        }
    }

    pub fn is_complete(&self) -> bool {
        self.bytes_left == 0 || self.next_index() > self.terms.last_index()
    }
}

#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// When each follower's last read ended; `None` while one is in progress.
    reads: BTreeMap<MemberId, Option<Time>>,
    /// Entries after this index are still needed by some member, as last computed by the leader.
    needed_after: u64,
    /// The value of `needed_after` at the last role change. A new leader uses it for members that have not
    /// responded yet.
    inherited: u64,
    /// With `--snapshot-catchup-entries`, followers that lack the entry at this index get a snapshot.
    horizon: u64,
}

impl CatchUp {
    pub(super) fn role_changed(&mut self) {
        self.inherited = self.needed_after;
    }
}

impl Driver {
    /// Enables catch-up from the WAL; the server must then serve the reads from `take_log_reads`. `terms` are
    /// the terms of the recovered WAL.
    pub(crate) fn read_from_wal(&mut self, terms: Option<Terms>) {
        self.raw.mut_store().extend_to_wal(terms);
        let base = self.raw.store().first_readable() - 1;
        (self.catch_up.needed_after, self.catch_up.inherited) = (base, base);
    }

    /// Reports that the entries up to `index` were removed from the WAL.
    pub(crate) fn wal_truncated(&mut self, index: u64) {
        self.raw.mut_store().wal_truncated(index);
    }

    pub(crate) fn wal_base(&self) -> u64 {
        self.raw.store().wal_base()
    }

    pub(crate) fn horizon(&self) -> u64 {
        self.catch_up.horizon
    }

    pub(crate) fn set_horizon(&mut self, index: u64) {
        self.catch_up.horizon = index;
    }

    /// Sets the index after which entries must be retained. Followers retain the same entries as the leader,
    /// because any of them may be the leader when a lagging member returns.
    pub(crate) fn set_needed_after(&mut self, index: u64) {
        self.catch_up.needed_after = index;
    }

    /// Returns the index after which entries are still needed by some member. Members that need a snapshot
    /// anyway are ignored.
    pub(crate) fn needed_after(&self) -> u64 {
        let base = self.raw.store().first_readable() - 1;
        if self.is_leader() {
            let others = self
                .raw
                .raft
                .prs()
                .iter()
                .filter(|(id, _)| **id != self.me.0 && !MemberId(**id).is_witness());
            let positions = others.map(|(id, _)| match self.has(MemberId(*id)) {
                0 => self.catch_up.inherited,
                has => has,
            });
            return positions.filter(|has| *has >= base).min().unwrap_or(self.committed().max(base));
        }
        self.catch_up.needed_after.max(base)
    }

    /// Returns the WAL reads to perform. Complete each with `provide_log`.
    pub(crate) fn take_log_reads(&mut self, now: Time) -> Vec<LogRead> {
        let log = self.raw.store();
        let Some(terms) = log.wal_terms().filter(|_| self.is_leader()) else { return Vec::new() };
        let timeout_ms = self.heartbeat_interval_ms * self.election_ticks as u64;
        let mut reads = Vec::new();
        for (&id, progress) in self.raw.raft.prs().iter() {
            let is_on_disk = (log.first_readable()..log.first()).contains(&progress.next_idx);
            if !is_on_disk || id == self.me.0 || progress.is_paused() || !progress.recent_active {
                continue;
            }
            let to = MemberId(id);
            let Some(last_at) = self.catch_up.reads.get(&to).copied().unwrap_or(Some(Time::ZERO)) else {
                continue;
            };
            // After an election timeout, exceed the in-flight limit: a lost append is detected only by
            // sending another.
            if progress.ins.count() >= APPENDS_IN_FLIGHT_MAX && now.ms_since(last_at) < timeout_ms {
                continue;
            }
            let is_streaming = progress.state == ProgressState::Replicate;
            let bytes_left = if is_streaming { tunable!(LogReadBytes, READ_BYTES) } else { 1 };
            self.catch_up.reads.insert(to, None);
            let (first_index, terms) = (progress.next_idx, terms.clone());
            reads.push(LogRead { to, first_index, terms, bytes_left, entries: Vec::new() });
        }
        reads.sort_by_key(LogRead::follower);
        reads
    }

    /// Sends the entries. If the read is incomplete, the follower gets a snapshot instead.
    pub(crate) fn provide_log(&mut self, now: Time, read: LogRead) {
        let to = read.to;
        self.catch_up.reads.insert(to, Some(now));
        if !read.is_complete() {
            probe!("log_read_failed");
            return self.wal_truncated(read.next_index());
        }
        // These entries are committed, so they are valid in any later term.
        self.raw.mut_store().lend(read.entries.into_iter().map(entry_into_raft).collect());
        while let Some(next_index) = self.next_lent_index(to) {
            probe!("log_sent_from_wal");
            self.raw.raft.send_append(to.0);
            if self.next_lent_index(to) == Some(next_index) {
                break;
            }
        }
        self.raw.mut_store().lend(Vec::new());
    }

    fn next_lent_index(&self, to: MemberId) -> Option<u64> {
        let next_index = self.raw.raft.prs().get(to.0)?.next_idx;
        (self.is_leader() && self.raw.store().is_lent(next_index)).then_some(next_index)
    }
}
