//! Truncates the log, except for the entries that follow a snapshot in transit.
//!
//! A large snapshot takes minutes to send, and writes continue. If the entries after it were gone when it arrives, the
//! follower would need one snapshot after another. So they are *pinned*: in the WAL if the server reads it back, and
//! otherwise in memory, up to [`CATCH_UP_FACTOR`] times the log's bound.

use super::Driver;
use crate::ids::MemberId;
use raft::ProgressState;
use std::collections::BTreeMap;

/// How far the log may outgrow its bound for a snapshot under way: with 16 MiB, a snapshot of a minute and puts of
/// 4 MiB/s.
const CATCH_UP_FACTOR: usize = 16;
/// Entries that every member has stay in memory only while the log is this small. The WAL still has them.
const REPLICATED_BYTES_MAX: usize = 256 * 1024;

/// Who is being brought back, and by a snapshot at which index.
#[derive(Debug, Default)]
pub(super) struct Pinned(BTreeMap<MemberId, u64>);

impl Pinned {
    /// This member is sent a snapshot at this index.
    pub(super) fn pin_after(&mut self, index: u64, member: MemberId) {
        self.0.insert(member, index);
    }

    /// Nothing is kept for this member any more.
    pub(super) fn give_up(&mut self, member: MemberId) {
        self.0.remove(&member);
    }
}

impl Driver {
    /// Only what is applied and persisted may leave the log in memory.
    pub(super) fn truncate(&mut self) {
        let applied = self.raw.raft.raft_log.applied;
        if !self.is_leader() {
            self.pinned.0.clear();
        }
        if self.raw.store().wal_terms().is_some() {
            return self.truncate_to_wal(applied);
        }
        let pinned_bytes_max = self.log_bytes_max.saturating_mul(CATCH_UP_FACTOR);
        loop {
            let needed = self.pinned.0.keys().map(|member| (self.has(*member), *member)).min();
            let index_max = needed.map_or(applied, |(has, _)| applied.min(has));
            let log = self.raw.mut_store();
            log.truncate(self.log_bytes_max, index_max);
            match needed {
                Some((_, farthest)) if log.bytes() > pinned_bytes_max => {
                    probe!("follower_given_up");
                    self.pinned.give_up(farthest);
                }
                _ => break,
            }
        }
        self.drop_who_is_back();
    }

    fn truncate_to_wal(&mut self, applied: u64) {
        let (horizon, base) = (self.horizon(), self.raw.store().first_readable() - 1);
        let mut floor = horizon.min(applied);
        for member in Vec::from_iter(self.pinned.0.keys().copied()) {
            let has = self.has(member);
            if has < base || has >= horizon && self.is_replicating(member) {
                self.pinned.give_up(member);
            } else {
                floor = floor.min(has);
            }
        }
        if self.raw.store().bytes() > REPLICATED_BYTES_MAX {
            let replicated = self.needed_after().min(applied);
            self.raw.mut_store().truncate(REPLICATED_BYTES_MAX, replicated);
        }
        let log = self.raw.mut_store();
        log.truncate(self.log_bytes_max, applied);
        log.truncate(0, floor);
        log.wal_truncated(floor);
    }

    fn is_replicating(&self, member: MemberId) -> bool {
        self.raw.raft.prs().get(member.0).is_none_or(|progress| progress.state == ProgressState::Replicate)
    }

    /// Somebody may have come nearer.
    pub(super) fn truncate_what_was_pinned(&mut self) {
        if !self.pinned.0.is_empty() {
            self.truncate();
        }
    }

    /// Up to where this member is known to have the log, or will once its snapshot has arrived.
    pub(super) fn has(&self, member: MemberId) -> u64 {
        let matched = self.raw.raft.prs().get(member.0).map_or(0, |progress| progress.matched);
        matched.max(self.pinned.0.get(&member).copied().unwrap_or(0))
    }

    /// Those that append again, once the log is within its bound.
    fn drop_who_is_back(&mut self) {
        if self.raw.store().bytes() > self.log_bytes_max {
            probe!("log_kept_for_snapshot", !self.pinned.0.is_empty());
            return;
        }
        let mut pinned = std::mem::take(&mut self.pinned.0);
        pinned.retain(|member, _| !self.is_replicating(*member));
        self.pinned.0 = pinned;
    }
}
