//! How much of the WAL is kept for members that are behind.

use super::Engine;
use crate::interface::{Job, Retention};
use std::collections::VecDeque;

/// The retained WAL is limited to the size of the state, which is the cost of a snapshot, clamped to this
/// range.
const RETAINED_BYTES_MIN: u64 = 256 * 1024 * 1024;
const RETAINED_BYTES_MAX: u64 = 2 * 1024 * 1024 * 1024;

/// Tracks the `--snapshot-catchup-entries` limit. It counts commands rather than entries, because an etcd
/// entry holds exactly one command.
#[derive(Debug)]
pub(super) struct CatchUpLimit {
    commands_max: u64,
    /// The number of commands in each of the last applied entries, oldest first.
    entries: VecDeque<u64>,
    commands: u64,
}

impl CatchUpLimit {
    pub(super) fn new(commands_max: u64) -> CatchUpLimit {
        CatchUpLimit { commands_max, entries: VecDeque::new(), commands: 0 }
    }

    /// Records an applied entry, and returns the number of entries that are within the limit.
    fn push(&mut self, commands: u64) -> u64 {
        self.entries.push_back(commands.max(1));
        self.commands += commands.max(1);
        // Keep the entry that crosses the limit, so that a follower that lacks only one large batch needs no
        // snapshot.
        while let Some(oldest) =
            self.entries.pop_front_if(|oldest| self.commands - *oldest >= self.commands_max)
        {
            self.commands -= oldest;
        }
        // Entries that were applied before this member started count as one command each.
        (self.entries.len() as u64).saturating_add(self.commands_max.saturating_sub(self.commands))
    }
}

impl Engine {
    pub(super) fn update_retention(&mut self) {
        // Store the value, so that it remains in effect after this member loses leadership.
        if self.raft.is_leader() {
            self.raft.set_needed_after(self.raft.needed_after());
        }
        let after_index = self.raft.needed_after().max(self.raft.wal_base());
        let bytes_max = match self.catch_up_limit {
            _ if self.cluster.condition.is_full() || self.is_witness() => 0,
            // `--snapshot-catchup-entries` replaces the size limit, unless a snapshot transfer needs older
            // entries.
            Some(_) if after_index >= self.raft.horizon() => u64::MAX,
            _ => tunable!(
                RetainedWalBytes,
                self.state.mvcc.state_bytes().clamp(RETAINED_BYTES_MIN, RETAINED_BYTES_MAX)
            ),
        };
        let retention = Retention { after_index, bytes_max };
        if std::mem::replace(&mut self.retention, retention) != retention {
            self.jobs.push(Job::Retain(retention));
        }
    }

    /// Advances the oldest index that `--snapshot-catchup-entries` retains. Call it for each applied entry.
    pub(super) fn advance_horizon(&mut self, index: u64, commands: usize) {
        if let Some(limit) = &mut self.catch_up_limit {
            self.raft.set_horizon(index.saturating_sub(limit.push(commands as u64)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_counts_commands() {
        let mut limit = CatchUpLimit::new(5);
        let entries_kept = [1, 0, 3, 1, 1, 9, 2].map(|commands| limit.push(commands));
        assert_eq!(entries_kept, [5, 5, 3, 3, 3, 1, 2]);
    }
}
