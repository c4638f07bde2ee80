//! A member whose memory does not hold what was written to it ends when it looks (`scrub`), or when it writes or sends a snapshot,
//! before anything of the damage is on a disk or at another member; and is whole once it is started again.
//!
//! Until it looks, it would tell clients what nobody wrote. That is known and bounded by how often it looks, so no client calls
//! it meanwhile.

use super::Cluster;
use crate::check::Promise;
use crate::clock::simulated_now;
use detcd_engine::simulation::memory;
use madsim::time::sleep;
use std::time::Duration;

/// Beyond the time between two looks: files are looked at as well, and a busy member takes its time.
const FOUND_WITHIN: Duration = Duration::from_secs(10);
const LOOK: Duration = Duration::from_millis(100);

impl Cluster {
    /// No client calls this member until its memory is new.
    pub(crate) fn seclude(&self, place: usize) {
        self.slot(place).is_secluded = true;
    }

    /// Whether that is so.
    pub(crate) fn is_secluded(&self, place: usize) -> bool {
        self.slot(place).is_secluded
    }

    /// Once faults are over: a member whose memory is damaged ends by itself where it looks for that, and is started anew where it
    /// does not. Then clients may call it.
    pub(crate) async fn memory_is_renewed(self, place: usize) {
        let (id, since) = (self.id(place).0, simulated_now());
        if !memory::is_damaged(id) {
            // Nothing had come that could change.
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
            sleep(LOOK).await;
        }
        self.slot(place).is_secluded = false;
    }
}
