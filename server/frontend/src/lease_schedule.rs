//! Schedules lease renewals for a cluster whose lease holders are connected to another cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How often to look for due leases. The shortest TTL is two seconds by default.
pub const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub struct LeaseSchedule(BTreeMap<i64, Instant>);

impl LeaseSchedule {
    /// Of all existing leases, those that are new or have used a third of their TTL.
    pub fn due(&mut self, ids: impl IntoIterator<Item = i64>) -> Vec<i64> {
        let now = Instant::now();
        self.0.retain(|_, due_at| *due_at > now);
        ids.into_iter().filter(|id| !self.0.contains_key(id)).collect()
    }

    pub fn renewed(&mut self, id: i64, ttl_secs: i64) {
        // Bounded, so that the entries of revoked leases do not accumulate.
        let interval =
            (Duration::from_secs(ttl_secs.max(0).unsigned_abs()) / 3).min(Duration::from_secs(600));
        self.0.insert(id, Instant::now() + interval);
    }

    pub fn forget(&mut self, id: i64) {
        self.0.remove(&id);
    }
}
