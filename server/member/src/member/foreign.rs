//! I17: finds snapshots of another history than the WAL's. They remain when one copy of a data directory is
//! written over another, and may have the index and the term of one of the WAL's entries.

use crate::disk::{Disk, DiskError};
use crate::storage::snapshot_file::{self, SnapshotName};
use detcd_engine::history::History;
use detcd_engine::wal::LogReplay;
use std::io;
use std::path::Path;

/// Returns those of `names` that the WAL contradicts.
///
/// # Errors
/// The disk failed, or the WAL vouches for snapshots of two histories, because it no longer has the entry with their epoch's ID.
pub(super) async fn find(
    disk: &dyn Disk,
    snap: &Path,
    names: &[SnapshotName],
    log: &LogReplay,
) -> Result<Vec<SnapshotName>, DiskError> {
    let (mut foreign, mut own) = (Vec::new(), Vec::<History>::new());
    for &name in names {
        let path = name.path(snap);
        let history = snapshot_file::try_history(disk, &path).await?;
        let history = history.unwrap_or_else(|| History::ending_at((name.index, name.term)));
        if log.contradicts(&history) {
            foreign.push(name);
        } else if log.vouches_for(name.index, name.term) {
            if let Some(index) = own.iter().find_map(|older| older.compare(&history).fork_index()) {
                let cause = io::Error::other(format!(
                    "an older snapshot has another history from entry {index} on, so the files are from \
                     different copies of the data directory; restore one copy into an empty directory"
                ));
                return Err(DiskError { operation: "start from", path, cause });
            }
            own.push(history);
        }
    }
    Ok(foreign)
}
