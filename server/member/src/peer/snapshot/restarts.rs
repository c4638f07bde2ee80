//! Decides whether a member may restart to make room for a snapshot, without restarting for ever.

use detcd_engine::engine::Status;
use detcd_engine::time::Time;
use tokio::sync::watch;

#[derive(Debug)]
pub(crate) struct Restarts {
    paused_until: Time,
    start_index: u64,
    status: watch::Receiver<Status>,
}

impl Restarts {
    /// Call it before the member has received any entry.
    pub(crate) fn new(paused_until: Time, status: watch::Receiver<Status>) -> Restarts {
        let start_index = status.borrow().last_index;
        Restarts { paused_until, start_index, status }
    }

    /// The pause ends early once the log has grown, because the previous restart has then succeeded.
    pub(super) fn are_allowed(&self, now: Time) -> bool {
        now >= self.paused_until || self.status.borrow().last_index > self.start_index
    }
}
