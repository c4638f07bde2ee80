//! Checks the handling of memory corruption. The member must exit at its next scrub, or when it writes or
//! sends a snapshot, before the corruption reaches a disk or a peer. It must be healthy after a restart.
//!
//! Until then, it could return corrupt values to clients. That is a known limit, bounded by the scrub
//! interval, so no client calls it meanwhile.

use super::Cluster;
use crate::check::Promise;
use crate::clock::simulated_now;
use detcd_engine::simulation::memory;
use madsim::time::sleep;
use std::time::Duration;

/// The time allowed for detection beyond the scrub interval, because files are scrubbed too and a busy member
/// is slow.
const FOUND_WITHIN: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl Cluster {
    /// Hides the member from clients until its memory is no longer corrupt.
    pub(crate) fn seclude(&self, place: usize) {
        self.slot(place).is_secluded = true;
    }

    /// Whether the member is hidden from clients.
    pub(crate) fn is_secluded(&self, place: usize) -> bool {
        self.slot(place).is_secluded
    }

    /// After the faults, waits for a member with corrupt memory to exit, or restarts it if scrubbing is off.
    /// Then lets clients call it again.
    pub(crate) async fn await_clean_memory(self, place: usize) {
        let (id, since) = (self.id(place).0, simulated_now());
        if !memory::is_damaged(id) {
            // There was no value to corrupt, so cancel the fault.
            memory::renew(id);
        }
        let bound = Duration::from_millis(self.0.scrub_interval_ms) + FOUND_WITHIN;
        while self.node(place).is_some() && memory::is_damaged(id) {
            if self.0.scrub_interval_ms == 0 {
                self.kill(place);
                self.start(place);
                break;
            }
            let how = || format!("member {place} is still running {bound:?} after the faults ended");
            assert!(simulated_now() < since + bound, "{}", Promise::MemoryDamage.broken(how()));
            sleep(POLL_INTERVAL).await;
        }
        self.slot(place).is_secluded = false;
    }
}
