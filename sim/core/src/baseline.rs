//! The baseline settings. A shrunk case has these values unless its failure needs others. Speed is also
//! measured with them.
//!
//! Every field is listed explicitly, so a new field does not compile until it has a baseline here.

use crate::case::{Case, FORMAT};
use crate::disk::DiskProfile;
use crate::network::{Delay, DeliveryProfile, NetworkProfile, Order, Shape};
use crate::plan::{Liveness, Plan, Rates};
use crate::random::Seed;
use crate::served::Tier;
use crate::swarm::{Knobs, Swarm};
use crate::workload::{Load, Role};
use detcd_engine::config::Config;
use detcd_engine::ids::{ClusterId, MemberId};
use std::collections::BTreeMap;

/// The size of the baseline cluster.
const MEMBERS: usize = 3;
/// The baseline WAL segment size. It is below the server's default, because segments are preallocated and
/// simulated disks are in memory.
const WAL_SEGMENT_BYTES: u64 = 1024 * 1024;

impl Case {
    /// Returns a fault-free case with three members and about ten operations per second, lasting `ends_ms`.
    pub fn standard(seed: u64, ends_ms: u64) -> Case {
        let plan = Plan { faults: Vec::new(), ends_ms, liveness: Liveness::default() };
        let swarm = Swarm {
            seed: Seed(seed),
            members: MEMBERS,
            knobs: baseline_knobs(),
            uneven: Vec::new(),
            clocks: Vec::new(),
            busy_turn_us: 0,
            scrub_interval_ms: 0,
            skips_pre_votes: false,
            witness: false,
            rejoins: false,
            compacts_on_pressure: false,
            clears_alarms_soon: false,
            raises_alarms: false,
            priorities: Vec::new(),
            older_peer: None,
            small_sizes: Vec::new(),
            network: baseline_network(),
            disk: baseline_disk(),
            load: baseline_load(),
            rates: Rates::default(),
            plan,
            tier: Tier::Members,
        };
        Case {
            format: FORMAT,
            story: String::new(),
            broke: None,
            bug: None,
            reaches: None,
            calls_max: None,
            swarm,
        }
    }
}

impl Swarm {
    /// Resets every setting to its baseline, except the members, clients, plan, tier and the tier's cuts.
    pub(crate) fn reset_to_baseline(&mut self) {
        let clients = std::mem::take(&mut self.load.clients);
        (self.knobs, self.network, self.disk) = (baseline_knobs(), baseline_network(), baseline_disk());
        self.load = Load { clients, ..baseline_load() };
        (self.uneven, self.clocks, self.rates) = (Vec::new(), Vec::new(), Rates::default());
        (self.busy_turn_us, self.scrub_interval_ms, self.skips_pre_votes) = (0, 0, false);
        (self.priorities, self.older_peer) = (Vec::new(), None);
        self.small_sizes.clear();
        self.tier.reset_to_baseline();
    }
}

/// Returns the engine's default settings.
fn baseline_knobs() -> Knobs {
    let config = Config::new(MemberId(1), ClusterId(1));
    Knobs {
        heartbeat_interval_ms: config.heartbeat_interval_ms,
        election_ticks: config.election_timeout_ms / config.heartbeat_interval_ms,
        request_timeout_ms: config.request_timeout_ms,
        snapshot_commands_min: config.snapshot_commands_min,
        log_bytes_max: config.log_bytes_max,
        entry_bytes_max: config.entry_bytes_max,
        entry_commands_max: config.entry_commands_max,
        persists_in_flight_max: config.persists_in_flight_max,
        compaction_slice_keys: config.compaction_slice_keys,
        request_bytes_max: config.request_bytes_max,
        pending_requests_max: config.pending_requests_max,
        watch_progress_interval_ms: config.watch_progress_interval_ms,
        quota_bytes: config.quota_bytes,
        wal_segment_bytes: WAL_SEGMENT_BYTES,
    }
}

fn baseline_network() -> NetworkProfile {
    let delay = Delay { median_us: 300, shape: Shape::Exponential };
    let usual =
        DeliveryProfile { delay, drops_per_million: 0, duplicates_per_million: 0, duplicate_delay: delay };
    NetworkProfile {
        usual,
        kinds: BTreeMap::new(),
        slow_links: Vec::new(),
        order: Order::Free,
        bytes_per_ms: 0,
        queue_bytes: 1_048_576,
        corrupts_per_million: 0,
        cross_wires_per_million: 0,
        foreign_per_million: 0,
        reported_losses_per_million: 0,
        half_open_per_million: 0,
        half_open_ms_max: 0,
    }
}

/// Returns the baseline network profile with in-order delivery, as on a TCP connection.
pub(crate) fn steady_network() -> NetworkProfile {
    NetworkProfile { order: Order::Fifo, ..baseline_network() }
}

fn baseline_disk() -> DiskProfile {
    DiskProfile { sync_us: 500, slow_syncs_per_million: 0, snapshot_write_us: 0, restart_ms: 100 }
}

fn baseline_load() -> Load {
    Load {
        clients: vec![Role::Registers, Role::Registers],
        keys: 4,
        skew: 0,
        // This think time gives about ten requests per second with two clients.
        think_ms: 50,
        reads_per_million: 300_000,
        deletes_per_million: 50_000,
        swaps_per_million: 100_000,
        serializable_per_million: 0,
        value_bytes_max: 16,
        patience_ms: 8000,
        lost_answers_per_million: 0,
        retries_per_million: 0,
        require_leader_per_million: 0,
        lease_ttl_secs: 2,
        slow_watch_ms: 0,
        frees_space: false,
    }
}
