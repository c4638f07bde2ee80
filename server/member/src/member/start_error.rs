//! Startup errors.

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

/// The reason why a member did not start. Each message names the file or directory and a remedy.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The directory is not initialized, and no initial state was given.
    #[error("data directory {} is not initialized", dir.display())]
    NotBegun {
        /// The data directory.
        dir: PathBuf,
    },
    /// A new member cannot be created, because the directory is already initialized.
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
        /// The ID of the removed member.
        member: MemberId,
    },
    /// The log cannot be read.
    #[error(transparent)]
    Wal(#[from] OpenError),
    /// A snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] ReadError),
    /// The directory contains data from a later release.
    #[error("{}: {cause}", dir.display())]
    TooNew {
        /// The data directory.
        dir: PathBuf,
        /// The data that this release cannot read.
        cause: TooNew,
    },
    /// The WAL and the snapshot are inconsistent. One of them was corrupted or replaced, but it is unknown
    /// which.
    #[error("{} and {} are inconsistent: {cause}; {NEXT_STEP_OF_A_LOSS}", log.display(), snapshot.display())]
    Replay {
        /// The WAL directory.
        log: PathBuf,
        /// The snapshot file.
        snapshot: PathBuf,
        /// The inconsistency.
        cause: ReplayError,
    },
    /// The member cannot continue as a single-member cluster.
    #[error(
        "cannot apply --force-new-cluster to data directory {}: {cause}. Use another member's data directory, \
         or restore a backup (see docs/disaster-recovery.md#quorum-loss)", dir.display()
    )]
    NoSurvivor {
        /// The data directory.
        dir: PathBuf,
        /// The reason.
        cause: Unfit,
    },
}
