//! A member's startup configuration. Field names include their units.

use crate::ids::{ClusterId, Incarnation, MemberId};
use crate::membership::ChangeRules;
use crate::release::Release;

/// A member's identity, limits and intervals.
///
/// No setting may influence `apply`, because members with different flags must reach the same state. The
/// member that receives a request resolves anything that depends on a setting before it proposes the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This member's ID.
    pub member: MemberId,
    /// The cluster's ID.
    pub cluster: ClusterId,
    /// The incarnation of this member's data directory.
    pub incarnation: Incarnation,
    /// The number of times this member has started, including this start. Part of every request ID and
    /// command ID.
    pub boot: u32,
    /// The release that this member runs, published through the log. Tests and simulations use a value other
    /// than `Release::THIS` to emulate another build.
    pub release: Release,
    /// `--name`, published through the log.
    pub name: String,
    /// `--advertise-client-urls`, published through the log.
    pub client_urls: Vec<String>,
    /// `--heartbeat-interval`. One raft tick.
    pub heartbeat_interval_ms: u64,
    /// `--election-timeout`. This is the minimum; each member adds random jitter of up to the same amount.
    pub election_timeout_ms: u64,
    /// `--pre-vote`: check that an election can be won before starting it.
    pub pre_vote: bool,
    /// The timeout of a proposal or a linearizable read. etcd uses 5 s plus two election timeouts.
    pub request_timeout_ms: u64,
    /// `--max-request-bytes`: the largest command.
    pub request_bytes_max: usize,
    /// `--snapshot-count`: the minimum number of commands between two snapshots, unless they exceed 64 MiB.
    pub snapshot_commands_min: u64,
    /// `--quota-backend-bytes`: the state's size at which NOSPACE is raised.
    pub quota_bytes: u64,
    /// The maximum size of the log that is kept in memory for lagging followers. The server reads older
    /// entries from the WAL. Also bounds the committed entries that a restart holds in memory.
    pub log_bytes_max: usize,
    /// The maximum total size of the commands in one entry. A single command may exceed it.
    pub entry_bytes_max: usize,
    /// The maximum number of commands in one entry.
    pub entry_commands_max: usize,
    /// When this many writes are neither persisted nor committed, new commands wait to be batched into one
    /// entry.
    pub persists_in_flight_max: usize,
    /// When this many commands are waiting to be proposed or applied, new ones are rejected.
    pub pending_requests_max: usize,
    /// `--strict-reconfig-check` and `--max-learners`.
    pub change_rules: ChangeRules,
    /// The uptime that a leader needs before the quorum check of a membership change counts any other member
    /// as healthy. The delay is needed because members that are flapping or still starting also send
    /// occasional messages.
    pub healthy_after_ms: u64,
    /// `--watch-progress-notify-interval`.
    pub watch_progress_interval_ms: u64,
    /// The number of changes examined in one slice of physical compaction. New requests wait for the slice to
    /// finish: at 5 us per change, 100 take half a millisecond.
    pub compaction_slice_keys: usize,
    /// `--auto-compaction-mode` and `-retention`.
    pub auto_compaction: AutoCompaction,
    /// Whether to fill `Effects::applied`. Intended for checkers, because hashing costs microseconds per
    /// entry.
    pub reports_hashes: bool,
}

/// `--auto-compaction-mode` with `--auto-compaction-retention`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AutoCompaction {
    /// A retention of 0 disables auto-compaction.
    Off,
    /// Keep the revisions that are newer than this many milliseconds.
    PeriodMs(u64),
    /// Keep this many revisions. Checked every five minutes.
    Revisions(i64),
}

impl Config {
    /// etcd's defaults for one member.
    pub fn new(member: MemberId, cluster: ClusterId) -> Config {
        Config {
            member,
            cluster,
            incarnation: Incarnation(1),
            boot: 1,
            release: Release::THIS,
            name: "default".to_owned(),
            client_urls: Vec::new(),
            heartbeat_interval_ms: 100,
            election_timeout_ms: 1000,
            pre_vote: true,
            request_timeout_ms: 7000,
            request_bytes_max: 1_572_864,
            snapshot_commands_min: 10_000,
            quota_bytes: 2 * 1024 * 1024 * 1024,
            log_bytes_max: 16 * 1024 * 1024,
            entry_bytes_max: 1024 * 1024,
            entry_commands_max: 4096,
            persists_in_flight_max: 2,
            pending_requests_max: 100_000,
            change_rules: ChangeRules { is_strict: true, learners_max: 1 },
            healthy_after_ms: 0,
            watch_progress_interval_ms: 10 * 60 * 1000,
            compaction_slice_keys: 100,
            auto_compaction: AutoCompaction::Off,
            reports_hashes: false,
        }
    }

    /// The minimum lease TTL: 1.5 election timeouts, rounded up to whole seconds, as in etcd's lessor.
    pub fn lease_ttl_secs_min(&self) -> i64 {
        (self.election_timeout_ms * 3).div_ceil(2 * 1000).cast_signed()
    }

    /// The number of heartbeat intervals in an election timeout.
    pub fn election_ticks(&self) -> usize {
        usize::try_from(self.election_timeout_ms / self.heartbeat_interval_ms)
            .expect("the tick count fits in a usize")
    }
}
