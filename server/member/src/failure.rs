//! Why a running member ends: the tasks report it, and whoever holds the member ends the process.

use crate::disk::{DiskError, NEXT_STEP_OF_A_LOSS};
use detcd_engine::effects::{Diverged, LogLost};
use detcd_engine::release::TooNew;
use detcd_engine::state::MemoryDamage;

/// What to do about the directory of a member that was removed.
pub(crate) const NEXT_STEP_OF_REMOVED: &str = "its data directory is of no use any more: remove it. For a member in its place, add one (etcdctl member add) and \
     start it with an empty directory and --initial-cluster-state=existing";

/// What to do about a member whose state is wrong.
const NEXT_STEP_OF_DIVERGED: &str = "start it again: it makes its state anew from what its disk holds; if it ends so again, remove \
     the member and add another (docs/operating.md, \"Members that differ\")";

/// Why a running member ended. Nothing can be done within the process.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// A write or a sync failed: what the disk holds is unknown until it is read again.
    #[error("{0}; mend that and start the member again: it recovers from what its disk holds")]
    Disk(#[from] DiskError),
    /// What it acknowledged is gone: it can never catch up, and must not vote.
    #[error("{0}; {NEXT_STEP_OF_A_LOSS}")]
    LogLost(#[from] LogLost),
    /// It would answer what the cluster does not hold.
    #[error("{0}; {NEXT_STEP_OF_DIVERGED}")]
    Diverged(#[from] Diverged),
    /// A version of a key is not what came with the log.
    #[error("{0}; {NEXT_STEP_OF_DIVERGED}")]
    MemoryDamaged(#[from] MemoryDamage),
    /// The others run a later release.
    #[error(transparent)]
    TooNew(#[from] TooNew),
    /// It is no member any more, nor will it be again: no id comes back.
    #[error("the member has been permanently removed from the cluster; {NEXT_STEP_OF_REMOVED}")]
    Removed,
    /// The main loop is gone: an assertion did not hold, its message is in the log.
    #[error("the main loop ended; start the member again: it recovers from what its disk holds")]
    MainLoop,
}
