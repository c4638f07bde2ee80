//! Decides whether a member may restart to free memory for a snapshot, and prevents restart loops.

use detcd_engine::engine::Status;
use detcd_engine::time::Time;
use tokio::sync::watch;

/// The maximum number of snapshots to decline. More than one, because the first responses may be lost while
/// this member is still connecting to the leader.
const DECLINED_SNAPSHOTS_MAX: u32 = 4;

#[derive(Debug)]
pub(crate) struct Restarts {
    paused_until: Time,
    start_index: u64,
    declined_snapshots: u32,
    status: watch::Receiver<Status>,
}

impl Restarts {
    /// Must be called before the member has received any log entry.
    pub(crate) fn new(paused_until: Time, status: watch::Receiver<Status>) -> Restarts {
        let start_index = status.borrow().last_index;
        Restarts { paused_until, start_index, declined_snapshots: 0, status }
    }

    /// Whether a restart is allowed. The pause between restarts ends early once the log has grown, which
    /// shows that the previous restart succeeded.
    pub(super) fn are_allowed(&self, now: Time) -> bool {
        now >= self.paused_until || self.status.borrow().last_index > self.start_index
    }

    /// Call it before a snapshot is installed, which does not show that this member can follow the log.
    pub(super) fn note_snapshot(&mut self, index: u64) {
        self.start_index = self.start_index.max(index);
    }

    /// Whether to decline the next snapshot. The leader is not notified when this member fetches the state,
    /// so it offers a snapshot even if its log would suffice. Repeated offers mean that the snapshot is
    /// needed.
    pub(super) fn declines_snapshot(&mut self, now: Time) -> bool {
        let declines = !self.are_allowed(now) && self.declined_snapshots < DECLINED_SNAPSHOTS_MAX;
        self.declined_snapshots += u32::from(declines);
        declines
    }
}
