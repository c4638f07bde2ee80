//! Counters and gauges for monitoring a member.
//!
//! They are not replicated, and no behavior depends on them. A member that received a snapshot instead of the
//! entries has lower counts than the others.

use super::Engine;
use crate::command::Command;
use crate::ids::MemberId;
use crate::request::{TxnOpResponse, TxnResponse};
use crate::state::{Applied, LeaseChange, Outcome};

/// The number of bounded buckets in `LeaseTtls`, with bounds of 1, 2, 4 … seconds. One more bucket holds all
/// longer TTLs.
pub const LEASE_TTL_CLASSES: usize = 24;

/// Counters since the member started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Puts applied, including those in transactions.
    pub puts: u64,
    /// The total size of their keys and values, in bytes.
    pub put_bytes: u64,
    /// DeleteRanges applied, however many keys each deleted.
    pub deletes: u64,
    /// Range operations in applied transactions.
    pub txn_ranges: u64,
    /// Applied transactions with more than one operation.
    pub txns: u64,
    /// Key versions freed by compactions.
    pub compacted_versions: u64,
    /// Leases granted.
    pub leases_granted: u64,
    /// Leases that were revoked or expired.
    pub leases_ended: u64,
    /// Leases that expired. These are included in `leases_ended`.
    pub leases_expired: u64,
    /// Keepalives for which this member, as the leader, extended a deadline.
    pub leases_renewed: u64,
    /// The TTLs of granted leases.
    pub lease_ttls: LeaseTtls,
    /// Client commands that timed out before they were known to be applied.
    pub proposals_failed: u64,
    /// Linearizable reads that timed out.
    pub reads_failed: u64,
    /// How often this member, as the leader, sent its heartbeats more than an interval late.
    pub heartbeats_late: u64,
    /// The number of leader changes seen.
    pub leader_changes: u64,
}

/// A histogram of granted lease TTLs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTtls {
    /// Lease counts by TTL in seconds, rounded up to a power of two. The last bucket holds all larger TTLs.
    pub classes: [u64; LEASE_TTL_CLASSES + 1],
    /// The sum of all TTLs, in seconds.
    pub sum_secs: u64,
}

/// A member's counters and gauges.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    /// Counters since the member started.
    pub counters: Counters,
    /// The number of live keys.
    pub keys: u64,
    /// Pending requests of this member's clients.
    pub requests_pending: u64,
    /// The pending requests whose commands are waiting to be applied.
    pub proposals_pending: u64,
    /// Open watch streams.
    pub watch_streams: u64,
    /// Watchers across all streams.
    pub watchers: u64,
    /// Watchers that have not been sent all applied changes.
    pub slow_watchers: u64,
    /// How many revisions the slowest watcher is behind.
    pub watch_lag_revisions: u64,
    /// On the leader: the number of log entries that each other member has not acknowledged.
    pub unacknowledged: Vec<(MemberId, u64)>,
}

impl Engine {
    #[doc(hidden)]
    pub fn lagging_watchers(&self, limit: usize) -> Vec<crate::watch::LaggingWatcher> {
        self.watches.lagging_watchers(limit)
    }

    /// Returns the current counters and gauges. The cost is linear in the number of watch streams.
    pub fn measurements(&self) -> Measurements {
        Measurements {
            counters: self.counters.clone(),
            keys: self.state.mvcc.current().keys(),
            requests_pending: self.pending.len() as u64,
            proposals_pending: self.pending.commands_waiting(),
            watch_streams: self.watches.stream_count(),
            watchers: self.watches.watcher_count(),
            slow_watchers: self.watches.slow_watcher_count(),
            watch_lag_revisions: self.watches.lag_revisions(),
            unacknowledged: self.raft.unacknowledged(),
        }
    }
}

impl Counters {
    /// Updates the counters for an applied command.
    pub(super) fn note_applied(&mut self, command: &Command, applied: &Applied) {
        let effect = &applied.effect;
        for change in effect.changes.iter().filter(|change| !change.is_tombstone()) {
            self.puts += 1;
            self.put_bytes += (change.key().len() + change.value_bytes()) as u64;
        }
        for change in &effect.leases {
            match change {
                LeaseChange::Granted(_, ttl_secs) => {
                    self.leases_granted += 1;
                    self.lease_ttls.note(ttl_secs.unsigned_abs());
                }
                LeaseChange::Ended(_) => {
                    self.leases_ended += 1;
                    self.leases_expired += u64::from(matches!(command, Command::LeaseExpire(_)));
                }
                LeaseChange::Cleared(_) => {}
            }
        }
        match &applied.outcome {
            Ok(Outcome::DeleteRange(_)) => self.deletes += 1,
            Ok(Outcome::Txn(done)) => self.note_txn(done),
            Ok(Outcome::UnfinishedTxn(unfinished, _)) => self.note_txn(unfinished.response()),
            _ => {}
        }
    }

    fn note_txn<R>(&mut self, done: &TxnResponse<R>) {
        let operations = self.note_operations(done);
        self.txns += u64::from(operations > 1);
    }

    /// Counts a transaction's ranges and deletes, and returns its number of operations. Puts are counted from
    /// their changes.
    fn note_operations<R>(&mut self, done: &TxnResponse<R>) -> u64 {
        let mut operations = 0;
        for response in &done.responses {
            operations += match response {
                TxnOpResponse::Range { .. } => {
                    self.txn_ranges += 1;
                    1
                }
                TxnOpResponse::Put { .. } => 1,
                TxnOpResponse::DeleteRange { .. } => {
                    self.deletes += 1;
                    1
                }
                TxnOpResponse::Txn(nested) => self.note_operations(nested),
            };
        }
        operations
    }
}

impl LeaseTtls {
    fn note(&mut self, ttl_secs: u64) {
        let class = ttl_secs.max(1).next_power_of_two().trailing_zeros() as usize;
        self.classes[class.min(LEASE_TTL_CLASSES)] += 1;
        self.sum_secs += ttl_secs;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ttl_is_bucketed_by_next_power_of_two() {
        let mut ttls = LeaseTtls::default();
        for ttl_secs in [1, 2, 3, 4, 5, 60, 8_388_608, 8_388_609, 9_000_000_000] {
            ttls.note(ttl_secs);
        }
        let classes: Vec<(usize, u64)> =
            ttls.classes.iter().copied().enumerate().filter(|(_, count)| *count > 0).collect();
        assert_eq!(classes, [(0, 1), (1, 1), (2, 2), (3, 1), (6, 1), (23, 1), (24, 2)]);
        assert_eq!(ttls.sum_secs, 9_016_777_292);
    }
}
