//! I17: finds snapshots of another history than the WAL's. They remain when one copy of a data directory is
//! written over another, and may have the index and the term of one of the WAL's entries.

use crate::disk::{Disk, DiskError};
use crate::storage::snapshot_file::{self, SnapshotName};
use detcd_engine::history::{History, Relation};
use detcd_engine::wal::LogReplay;
use std::io;
use std::path::Path;

#[derive(Debug, Default)]
pub(super) struct Foreign {
    /// The snapshots that the WAL contradicts.
    pub(super) names: Vec<SnapshotName>,
    /// Whether the WAL vouches for one by its index and term alone, because either lacks the epoch's ID.
    pub(super) may_have_more: bool,
}

/// Compares each of these snapshots with the WAL.
///
/// # Errors
/// The disk failed, or the WAL vouches for snapshots of two histories, because it no longer has the entry with their epoch's ID.
pub(super) async fn find(
    disk: &dyn Disk,
    snap: &Path,
    names: &[SnapshotName],
    log: &LogReplay,
) -> Result<Foreign, DiskError> {
    let (mut foreign, mut own) = (Foreign::default(), Vec::<History>::new());
    for &name in names {
        let path = name.path(snap);
        let history = snapshot_file::try_history(disk, &path).await?;
        let history = history.unwrap_or_else(|| History::ending_at((name.index, name.term)));
        let relation = log.compare(&history);
        if relation.fork_index().is_some() {
            foreign.names.push(name);
        } else if log.vouches_for(name.index, name.term) {
            if let Some(index) = own.iter().find_map(|older| older.compare(&history).fork_index()) {
                let cause = io::Error::other(format!(
                    "an older snapshot has another history from entry {index} on, so the files are from \
                     different copies of the data directory; restore one copy into an empty directory"
                ));
                return Err(DiskError { operation: "start from", path, cause });
            }
            foreign.may_have_more |= relation == Relation::Unknown;
            own.push(history);
        }
    }
    Ok(foreign)
}
