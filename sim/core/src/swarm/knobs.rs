//! The member settings that a run varies. Small limits make rare paths common: a log of 256 bytes, a segment
//! of one batch, a snapshot after every command.
//!
//! Automatic compaction is not varied, because only revisions that the event log has seen may be compacted
//! (`check::event_log`). Clients compact instead (`workload::compactions`), and so does
//! `--compact-on-pressure` (`run::pressure`).

use crate::random::Stream;
use detcd_engine::config::Config;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The member settings that a run varies. Units are as in `detcd_engine::config::Config`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Knobs {
    /// The duration of a Raft tick.
    pub heartbeat_interval_ms: u64,
    /// The election timeout, in heartbeat intervals.
    pub election_ticks: u64,
    /// Sets `Config::request_timeout_ms`.
    pub request_timeout_ms: u64,
    /// Sets `Config::snapshot_commands_min`.
    pub snapshot_commands_min: u64,
    /// Sets `Config::log_bytes_max`.
    pub log_bytes_max: usize,
    /// Sets `Config::entry_bytes_max`.
    pub entry_bytes_max: usize,
    /// Sets `Config::entry_commands_max`.
    pub entry_commands_max: usize,
    /// Sets `Config::persists_in_flight_max`.
    pub persists_in_flight_max: usize,
    /// Sets `Config::compaction_slice_keys`.
    pub compaction_slice_keys: usize,
    /// Sets `Config::request_bytes_max`.
    pub request_bytes_max: usize,
    /// Sets `Config::pending_requests_max`.
    pub pending_requests_max: usize,
    /// Sets `Config::watch_progress_interval_ms`.
    pub watch_progress_interval_ms: u64,
    /// Sets `Config::quota_bytes`.
    pub quota_bytes: u64,
    /// The size of a WAL segment.
    pub wal_segment_bytes: u64,
}

impl Knobs {
    pub(super) fn draw(stream: &mut Stream) -> Knobs {
        let heartbeat_interval_ms = stream.within(20..150);
        let election_ticks = stream.within(8..14);
        let request_timeout_ms = 1000 + 2 * heartbeat_interval_ms * election_ticks;
        Knobs {
            heartbeat_interval_ms,
            election_ticks,
            request_timeout_ms,
            snapshot_commands_min: stream.pick(&[1, 5, 20, 100, 10_000]),
            log_bytes_max: stream.pick(&[256, 1024, 16 * 1024, 16 * 1024 * 1024]),
            entry_bytes_max: stream.pick(&[1, 256, 1024 * 1024]),
            entry_commands_max: stream.pick(&[1, 3, 4096]),
            persists_in_flight_max: stream.pick(&[1, 2, 8]),
            compaction_slice_keys: stream.pick(&[1, 3, 1000]),
            // Larger than the largest command of any workload.
            request_bytes_max: stream.pick(&[32 * 1024, 1_572_864]),
            pending_requests_max: stream.pick(&[4, 100, 100_000]),
            watch_progress_interval_ms: stream.pick(&[100, 1000, 600_000]),
            // Larger than any run's data. Runs with scarce space override it.
            quota_bytes: stream.pick(&[256 * 1024 * 1024, 2 * 1024 * 1024 * 1024]),
            wal_segment_bytes: stream.pick(&[1024, 4096, 64 * 1024, 1024 * 1024]),
        }
    }

    /// Applies these settings to a member's configuration.
    pub fn apply(&self, config: Config) -> Config {
        let Knobs { heartbeat_interval_ms, election_ticks, .. } = *self;
        Config {
            heartbeat_interval_ms,
            election_timeout_ms: heartbeat_interval_ms * election_ticks,
            request_timeout_ms: self.request_timeout_ms,
            snapshot_commands_min: self.snapshot_commands_min,
            log_bytes_max: self.log_bytes_max,
            entry_bytes_max: self.entry_bytes_max,
            entry_commands_max: self.entry_commands_max,
            persists_in_flight_max: self.persists_in_flight_max,
            compaction_slice_keys: self.compaction_slice_keys,
            request_bytes_max: self.request_bytes_max,
            pending_requests_max: self.pending_requests_max,
            watch_progress_interval_ms: self.watch_progress_interval_ms,
            quota_bytes: self.quota_bytes,
            reports_hashes: true,
            ..config
        }
    }

    /// Returns `--snapshot-catchup-entries`: about as many commands as the in-memory log holds.
    pub(crate) fn catch_up_entries(&self) -> u64 {
        self.log_bytes_max as u64 / 128
    }

    /// Returns these knobs with the timing settings of `common`, which all members must share for elections.
    pub(super) fn with_elections_of(self, common: &Knobs) -> Knobs {
        let Knobs { heartbeat_interval_ms, election_ticks, request_timeout_ms, .. } = *common;
        Knobs { heartbeat_interval_ms, election_ticks, request_timeout_ms, ..self }
    }

    /// Returns the election timeout, which is longer than any undisturbed election.
    pub fn election_timeout(&self) -> Duration {
        Duration::from_millis(self.heartbeat_interval_ms * self.election_ticks)
    }
}
