//! Truncates the log, except for the entries that follow a snapshot in transit.
//!
//! A large snapshot takes minutes to send, and writes continue. If the entries after it were gone when it
//! arrives, the follower would need one snapshot after another. So they are *pinned*: in the WAL if the
//! server reads it back, and otherwise in memory, up to [`CATCH_UP_FACTOR`] times the log's bound.

use super::Driver;
use crate::ids::MemberId;
use raft::ProgressState;
use std::collections::BTreeMap;

/// How far the log may exceed its limit while a snapshot is in transit. With a 16 MiB limit, this covers a
/// one-minute transfer at 4 MiB/s of puts.
const CATCH_UP_FACTOR: usize = 16;
/// Fully replicated entries stay in memory only while the log is below this size. They remain in the WAL.
const REPLICATED_BYTES_MAX: usize = 256 * 1024;

/// The members that are catching up from a snapshot, mapped to the snapshot's index.
#[derive(Debug, Default)]
pub(super) struct Pinned(BTreeMap<MemberId, u64>);

impl Pinned {
    /// Retains the entries after `index` for a member that is being sent a snapshot at that index.
    pub(super) fn pin_after(&mut self, index: u64, member: MemberId) {
        self.0.insert(member, index);
    }

    /// Stops retaining entries for this member.
    pub(super) fn give_up(&mut self, member: MemberId) {
        self.0.remove(&member);
    }
}

impl Driver {
    /// Evicts old entries from memory. Only applied and persisted entries are evicted.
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
        self.unpin_caught_up();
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

    /// Retries truncation, because a pinned follower may have made progress.
    pub(super) fn truncate_if_pinned(&mut self) {
        if !self.pinned.0.is_empty() {
            self.truncate();
        }
    }

    /// The last index that `member` is known to have, or will have once its snapshot arrives.
    pub(super) fn has(&self, member: MemberId) -> u64 {
        let matched = self.raw.raft.prs().get(member.0).map_or(0, |progress| progress.matched);
        matched.max(self.pinned.0.get(&member).copied().unwrap_or(0))
    }

    /// Unpins the members that have resumed replication, once the log is within its limit.
    fn unpin_caught_up(&mut self) {
        if self.raw.store().bytes() > self.log_bytes_max {
            probe!("log_kept_for_snapshot", !self.pinned.0.is_empty());
            return;
        }
        let mut pinned = std::mem::take(&mut self.pinned.0);
        pinned.retain(|member, _| !self.is_replicating(*member));
        self.pinned.0 = pinned;
    }
}
