//! Fatal errors of a running member. Tasks report them, and the member's owner decides how to exit.

use crate::disk::{DiskError, NEXT_STEP_OF_A_LOSS};
use detcd_engine::effects::{Diverged, LogLost};
use detcd_engine::release::TooNew;
use detcd_engine::state::MemoryDamage;
use std::io;
use std::path::Path;

/// Advice to the operator about the data directory of a removed member.
pub(crate) const NEXT_STEP_OF_REMOVED: &str = "to bring it back, run `detcd recover join`. Otherwise \
     delete its data directory, once the cluster is known to have the data (see docs/disaster-recovery.md#undoing-a-recovery)";

/// Advice to the operator about a member whose state has diverged.
const NEXT_STEP_OF_DIVERGED: &str = "restart the member to rebuild its state from disk; if the error recurs, \
     run `detcd recover join --force`, which keeps a copy of its data (see docs/disaster-recovery.md#state-divergence)";

/// A fatal error of a running member. The process cannot recover from it.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    /// A write or fsync failed, so the contents of the disk are unknown until they are read again.
    #[error("{0}; fix the cause and restart the member, which then recovers from disk")]
    Disk(#[from] DiskError),
    /// The member has lost log entries that it acknowledged. It must not vote until a restart has fetched the
    /// leader's state.
    #[error("{0}; the next start fetches the leader's state. If that fails, {NEXT_STEP_OF_A_LOSS}")]
    LogLost(#[from] LogLost),
    /// The member's state differs from the cluster's, so it would serve wrong data.
    #[error("{0}; {NEXT_STEP_OF_DIVERGED}")]
    Diverged(#[from] Diverged),
    /// A key version in memory no longer matches what was applied from the log.
    #[error("{0}; {NEXT_STEP_OF_DIVERGED}")]
    MemoryDamaged(#[from] MemoryDamage),
    /// The other members run a newer release.
    #[error(transparent)]
    TooNew(#[from] TooNew),
    /// The member was removed from the cluster. This is permanent, because IDs are never reused.
    #[error("the member has been permanently removed from the cluster; {NEXT_STEP_OF_REMOVED}")]
    Removed,
    /// The main loop panicked on a failed assertion, whose message is in the log.
    #[error("the main loop exited unexpectedly; restart the member, which then recovers from disk")]
    MainLoop,
}

impl MemberError {
    /// The cause, if the member stopped only to fetch a peer's state at its next start
    /// (`Options::may_restart`).
    #[doc(hidden)]
    pub fn planned_restart(&self) -> Option<String> {
        let MemberError::Disk(error) = self else { return None };
        let cause = error.cause.get_ref()?;
        (cause.is::<NoRoomForIndex>() || cause.is::<Outdated>()).then(|| cause.to_string())
    }
}

/// I36: the error for a copied data directory that ran at the same time as its original.
pub(crate) fn duplicate(dir: &Path) -> DiskError {
    let cause = "it is a copy, and has run while its original did, at the member's registered peer URLs; it may have writes \
                 that the original lacks, so keep it until the cluster is healthy. To make this host the member, stop the original, give \
                 this host's peer URLs to `detcd ctl member update`, --initial-advertise-peer-urls and --initial-cluster, and run \
                 `detcd recover join --force` here (see docs/disaster-recovery.md#volumes-and-disk-images)";
    DiskError { operation: "run a member from", path: dir.to_owned(), cause: io::Error::other(cause) }
}

/// I36: the error for a directory whose copy has taken the member's place in the meantime.
#[derive(Debug, thiserror::Error)]
#[error("a copy of this data directory has run as the member, and has entries that this one lacks")]
pub(crate) struct Outdated;

impl Outdated {
    pub(crate) fn in_dir(self, dir: &Path) -> DiskError {
        DiskError { operation: "run a member from", path: dir.to_owned(), cause: io::Error::other(self) }
    }
}

/// I34: the error for a leader whose history is not known to continue this member's. The repair happens at
/// the next start, because a running member cannot move its data aside.
pub(crate) fn unknown_history(dir: &Path) -> MemberError {
    let cause = "the leader's history does not reach back to this member's; the next start copies this member's data, and fetches the state";
    DiskError { operation: "install a snapshot in", path: dir.to_owned(), cause: io::Error::other(cause) }
        .into()
}

/// The error for a snapshot whose index does not fit in memory. It is wrapped in `MemberError::Disk`, because
/// adding a variant to that enum would break the stable API.
#[derive(Debug, thiserror::Error)]
#[error("the leader's snapshot does not fit in the memory budget beside this member's own keys")]
pub(crate) struct NoRoomForIndex;

impl NoRoomForIndex {
    pub(crate) fn in_dir(self, dir: &Path) -> DiskError {
        let cause = io::Error::new(io::ErrorKind::OutOfMemory, self);
        DiskError { operation: "receive a snapshot in", path: dir.to_owned(), cause }
    }
}
