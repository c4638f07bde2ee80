//! Decides whether a member may restart to make room for a snapshot, and prevents restart loops.

use detcd_engine::engine::Status;
use detcd_engine::time::Time;
use tokio::sync::watch;

/// The leader may not get the first reports, because this member is still connecting to it.
const DECLINED_SNAPSHOTS_MAX: u32 = 4;

#[derive(Debug)]
pub(crate) struct Restarts {
    paused_until: Time,
    start_index: u64,
    declined_snapshots: u32,
    status: watch::Receiver<Status>,
}

impl Restarts {
    /// Call it before the member has received any entry.
    pub(crate) fn new(paused_until: Time, status: watch::Receiver<Status>) -> Restarts {
        let start_index = status.borrow().last_index;
        Restarts { paused_until, start_index, declined_snapshots: 0, status }
    }

    /// The pause ends early once the log has grown, because the previous restart has then succeeded.
    pub(super) fn are_allowed(&self, now: Time) -> bool {
        now >= self.paused_until || self.status.borrow().last_index > self.start_index
    }

    /// Whether to decline the next snapshot. The leader does not know that this member has fetched the state, and offers one
    /// although its log may suffice. If it keeps offering, the log does not.
    pub(super) fn declines_snapshot(&mut self, now: Time) -> bool {
        let declines = !self.are_allowed(now) && self.declined_snapshots < DECLINED_SNAPSHOTS_MAX;
        self.declined_snapshots += u32::from(declines);
        declines
    }
}
