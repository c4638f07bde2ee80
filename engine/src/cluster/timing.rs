//! The thresholds for judging the health of this member and its peers. They only affect the choice of leader,
//! so a wrong clock cannot affect safety.

use crate::config::Config;

/// The minimum interval between checks, and thus the shortest round trip that counts as late. Scheduling
/// alone causes shorter delays.
const CHECK_MS_MIN: u64 = 100;
/// A WAL whose writes take this long is compared with the others.
pub(super) const SLOW_WAL_MS: u64 = 50;
/// Another disk must be this many times as fast to be preferred. Group commit alone can double a write's
/// latency.
pub(super) const FASTER_DISK_FACTOR: u64 = 4;
/// A cluster with a witness does not keep waiting for a data member whose WAL writes take this long.
pub(super) const DEGRADED_WAL_MS: u64 = 100;

#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    pub(super) tick_ms: u64,
    /// The configured election timeout. A peer is alive if it sent a message within this time, and a healthy
    /// leader probes this often.
    pub(super) election_ms: u64,
    /// I27: how long a leader must have received nothing from a member before replacing it. A live member
    /// would have campaigned by then.
    pub(super) silence_ms: u64,
    /// The shortest silence after which Raft deposes a leader. The followers would then wait for their own
    /// timeouts.
    pub(super) quorum_check_ms: u64,
    /// Raft ticks between two checks.
    pub(super) check_ticks: u64,
    /// A check that is delayed by more than this is not used to score the links.
    pub(super) check_delay_ms_max: u64,
    /// A disk operation that clients wait for counts as stalled after this time, well before they would time
    /// out.
    pub(super) stall_ms: u64,
    /// The election timeout, but at least five checks. The following fields are multiples of it.
    pub(super) window_ms: u64,
    /// How long a checkpoint may take while nothing waits for it.
    pub(super) checkpoint_ms: u64,
    /// How long a read for a follower may take.
    pub(super) catch_up_ms: u64,
    /// How long a disk operation may block a member that reports itself ready.
    pub(super) hung_ms: u64,
    /// How long a follower measures its links after the leader requests it.
    pub(super) measuring_ms: u64,
    /// How long links must be bad, so that the followers have measured theirs.
    pub(super) bad_links_ms: u64,
    /// A stall of this length is urgent, a report of this age is obsolete, and a failed handover is retried.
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

    /// The delay before the next snapshot for a member. Each attempt reads the disk, and a corrupt value
    /// fails them all.
    pub(super) fn snapshot_retry_ms(&self, failures: u32) -> u64 {
        let doubled = failures.checked_sub(2).map_or(0, |doublings| CHECK_MS_MIN << doublings.min(32));
        doubled.min(self.stable_ms)
    }
}
