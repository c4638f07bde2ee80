//! The errors of a start.

use crate::disk::{DiskError, NEXT_STEP_OF_A_LOSS};
use crate::failure::NEXT_STEP_OF_REMOVED;
use crate::storage::data_dir::DataDirError;
use crate::storage::snapshot_file::ReadError;
use crate::storage::wal::OpenError;
use detcd_engine::ids::MemberId;
use detcd_engine::release::TooNew;
use detcd_engine::survivor::Unfit;
use detcd_engine::wal::ReplayError;
use std::path::PathBuf;

/// Why a member did not start. Each names a file or directory and what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// No member ever started in it, and none is to begin.
    #[error("data directory {} is not initialized", dir.display())]
    NotBegun {
        /// The data directory.
        dir: PathBuf,
    },
    /// A member has started in it, and another is to be founded.
    #[error("data directory {} is already initialized; it was left unchanged", dir.display())]
    IsBegun {
        /// The data directory.
        dir: PathBuf,
    },
    /// The member was removed from its cluster.
    #[error(
        "data directory {} belongs to member {member}: the member has been permanently removed from the \
         cluster; {NEXT_STEP_OF_REMOVED}", dir.display()
    )]
    Removed {
        /// The data directory.
        dir: PathBuf,
        /// Whose it was.
        member: MemberId,
    },
    /// The log cannot be read.
    #[error(transparent)]
    Wal(#[from] OpenError),
    /// A snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] ReadError),
    /// A later release was here.
    #[error("{}: {cause}", dir.display())]
    TooNew {
        /// The data directory.
        dir: PathBuf,
        /// What this one cannot read.
        cause: TooNew,
    },
    /// Log and snapshot do not belong together: one of them was damaged or replaced, and nothing says which.
    #[error("{} and {} are inconsistent: {cause}; {NEXT_STEP_OF_A_LOSS}", log.display(), snapshot.display())]
    Replay {
        /// The log's directory.
        log: PathBuf,
        /// The snapshot's file.
        snapshot: PathBuf,
        /// What does not fit.
        cause: ReplayError,
    },
    /// The member cannot go on as a cluster of its own.
    #[error(
        "cannot apply --force-new-cluster to data directory {}: {cause}. Use another member's data directory, \
         or restore a backup (see docs/disaster-recovery.md#quorum-loss)", dir.display()
    )]
    NoSurvivor {
        /// The data directory.
        dir: PathBuf,
        /// Why not.
        cause: Unfit,
    },
}
