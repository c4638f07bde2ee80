//! Builds a driver from the log recovered from a data directory.

use super::catch_up::CatchUp;
use super::pinned::Pinned;
use super::witness::Witnesses;
use super::{Driver, ReadTicket, Role};
use crate::config::Config;
use crate::ids::{MemberId, PersistId};
use crate::raft::convert::entry_into_raft;
use crate::raft::log::LogStore;
use crate::raft::{EntryKind, HardState, RecoveredLog, SnapshotMeta};
use crate::random::Random;
use crate::time::Time;
use raft::RawNode;
use raft::eraftpb::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

impl Driver {
    /// Creates a driver from a recovered log and the snapshot that precedes it.
    ///
    /// Panics on a log that `wal::LogReplay::finish` would have rejected.
    pub fn recover(config: &Config, meta: &SnapshotMeta, log: RecoveredLog, seed: u64, now: Time) -> Driver {
        let RecoveredLog { hard_state: found, entries } = log;
        let last_index = meta.index + entries.len() as u64;
        assert!(found.commit <= last_index, "commit {} in a log that ends at {last_index}", found.commit);
        // `RawNode::new` panics if the commit index is behind the snapshot. A snapshot holds only committed
        // entries, so raise the index: docs/raft-rs-hazards.md#commit-behind-applied. Likewise raise a term
        // that is behind the snapshot's; any vote in that term would have been persisted. The term must be at
        // least 1 to respond to a pre-vote: docs/raft-rs-hazards.md#term-zero.
        let mut hard_state = HardState { commit: found.commit.max(meta.index), ..found };
        if hard_state.term < meta.term.max(1) {
            hard_state = HardState { term: meta.term.max(1), vote: MemberId(0), ..hard_state };
        }
        let changes = entries.iter().filter(|entry| entry.kind == EntryKind::Membership);
        let last_change = changes.map(|entry| entry.index).max().unwrap_or(0);
        let entries: Vec<Entry> = entries.into_iter().map(entry_into_raft).collect();
        probe!("recovered_with_uncommitted_entries", found.commit < last_index);
        probe!("recovered_twenty_entries", entries.len() >= 20);
        let store = LogStore::new(hard_state, meta.clone(), entries);
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let raw = RawNode::new(&raft_config(config, meta.index), store, &logger)
            .expect("the configuration was checked when flags were parsed, and the store does not fail");
        let mut driver = Driver {
            raw,
            me: config.member,
            boot: config.boot,
            random: Random::new(seed),
            heartbeat_interval_ms: config.heartbeat_interval_ms,
            election_ticks: config.election_ticks(),
            log_bytes_max: config.log_bytes_max,
            catch_up: CatchUp::default(),
            send_windows: BTreeMap::new(),
            failover: None,
            is_campaign_delayed: false,
            is_congested: false,
            is_suspended: false,
            is_quarantined: false,
            first_entries: None,
            identified_term: 0,
            commit_term_min: 0,
            vote_ticks: 0,
            has_slow_votes: false,
            leaderless_term: None,
            pinned: Pinned::default(),
            witnesses: Witnesses::default(),
            next_tick_at: now.plus_ms(config.heartbeat_interval_ms),
            deferred_until: Time::ZERO,
            in_flight: VecDeque::new(),
            last_persist: PersistId(0),
            persisted_term: found.term,
            persisted_commit: found.commit,
            held: Vec::new(),
            is_commit_due: false,
            waiting_hard_state: (hard_state != found).then_some(hard_state),
            last_hard_state: found,
            last_change,
            delivered: meta.index,
            applied: meta.index,
            last_read: ReadTicket(0),
            reads: BTreeSet::new(),
            reads_dropped: Vec::new(),
            reads_term_and_role: (0, Role::Follower),
        };
        driver.reads_term_and_role = (driver.term(), driver.role());
        if meta.voters == [config.member] && !config.member.is_witness() {
            // The only voter need not wait for an election timeout.
            driver.raw.campaign().expect("the only voter can always campaign");
        }
        driver
    }
}

fn raft_config(config: &Config, applied: u64) -> raft::Config {
    raft::Config {
        id: config.member.0,
        // Without this, raft-rs would deliver entries starting from the first readable one.
        applied,
        election_tick: config.election_ticks(),
        // Allows for the longer timeout of a member that delays its campaigns.
        max_election_tick: 3 * config.election_ticks(),
        heartbeat_tick: 1,
        // The default is one entry per message: docs/raft-rs-hazards.md#defaults.
        max_size_per_msg: config.entry_bytes_max as u64,
        check_quorum: true,
        pre_vote: config.pre_vote,
        // Uncommitted entries share the log's size limit, but one entry of the maximum size must fit.
        max_uncommitted_size: config.log_bytes_max.max(config.entry_bytes_max) as u64,
        ..raft::Config::default()
    }
}
