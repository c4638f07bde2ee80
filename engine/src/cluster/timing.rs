//! The thresholds for judging the health of this member and its peers. They only affect the choice of leader,
//! so a wrong clock cannot affect safety.

use crate::config::Config;

/// The minimum interval between checks, and thus the shortest round trip that counts as late. Scheduling
/// alone causes shorter delays.
const CHECK_MS_MIN: u64 = 100;
/// The WAL write latency at which a member's disk is compared with those of its peers.
pub(super) const SLOW_WAL_MS: u64 = 50;
/// Another disk must be this many times as fast to be preferred. Group commit alone can double a write's
/// latency.
pub(super) const FASTER_DISK_FACTOR: u64 = 4;
/// The minimum WAL write latency at which a cluster with a witness stops waiting for a data member.
pub(super) const DEGRADED_WAL_MS: u64 = 100;

#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub(super) tick_ms: u64,
    /// The configured election timeout. A peer is alive if it sent a message within this time, and a healthy
    /// leader probes this often.
    pub(super) election_ms: u64,
    /// I27: how long a leader must have received nothing from a member before replacing it. A live voting
    /// data member would have campaigned by then.
    pub(super) silence_ms: u64,
    /// The shortest time without messages after which Raft deposes a leader. The followers would then have to
    /// wait for their own election timeouts.
    pub(super) quorum_check_ms: u64,
    /// Raft ticks between two checks.
    pub(super) check_ticks: u64,
    /// The longest that a check may be delayed and still be used to score the links.
    pub(super) check_delay_ms_max: u64,
    /// A disk operation that clients wait for counts as stalled after this time, well before they would time
    /// out.
    pub(super) stall_ms: u64,
    /// The election timeout, but at least five checks. The following fields are multiples of it.
    pub(super) window_ms: u64,
    /// How long a checkpoint may take before it counts as stalled, while no write waits for it.
    pub(super) checkpoint_ms: u64,
    /// How long a read for a lagging follower may take before it counts as stalled.
    pub(super) catch_up_ms: u64,
    /// How long a disk operation may block a member before the member reports itself as not ready.
    pub(super) hung_ms: u64,
    /// How long a follower measures its links after the leader requests it.
    pub(super) measuring_ms: u64,
    /// How long the leader's links must be bad before it hands over. This gives the followers time to measure
    /// theirs.
    pub(super) bad_links_ms: u64,
    /// The time after which a stall becomes urgent, a report becomes obsolete, and a failed handover is
    /// retried.
    pub(super) patience_ms: u64,
    /// The initial cooldown after a handover.
    pub(super) cooldown_ms: u64,
    pub(super) cooldown_ms_max: u64,
    /// How long a preferred member must be healthy before it first takes over, so that it does not hand
    /// leadership back.
    pub(super) stable_ms: u64,
}

impl Timing {
    pub(super) fn of(config: &Config) -> Timing {
        let (election_ms, heartbeat_ms) = (config.election_timeout_ms, config.heartbeat_interval_ms);
        let windows = |count| election_ms.max(5 * CHECK_MS_MIN).saturating_mul(count);
        Timing {
            tick_ms: heartbeat_ms,
            election_ms,
            silence_ms: election_ms.saturating_mul(2),
            quorum_check_ms: election_ms / heartbeat_ms * heartbeat_ms,
            check_ticks: CHECK_MS_MIN.div_ceil(heartbeat_ms),
            check_delay_ms_max: heartbeat_ms.max(CHECK_MS_MIN) / 4,
            stall_ms: (election_ms.saturating_mul(3) / 10).max(3 * CHECK_MS_MIN),
            window_ms: windows(1),
            checkpoint_ms: windows(5),
            catch_up_ms: windows(2),
            hung_ms: windows(3),
            measuring_ms: windows(5),
            bad_links_ms: windows(2),
            patience_ms: windows(2),
            cooldown_ms: windows(30),
            cooldown_ms_max: windows(3600),
            stable_ms: windows(10),
        }
    }

    /// The delay before resending a snapshot to a member. It grows exponentially, because each attempt reads
    /// the disk and a corrupt value makes every attempt fail.
    pub(super) fn snapshot_retry_ms(&self, failures: u32) -> u64 {
        let doubled = failures.checked_sub(2).map_or(0, |doublings| CHECK_MS_MIN << doublings.min(32));
        doubled.min(self.stable_ms)
    }
}
