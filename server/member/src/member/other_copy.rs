//! I34: removes what is left of a data directory that a copy was written over, and saves what the copy lacks.

use super::refetch::Refetch;
use super::repair_files::set_aside;
use crate::disk::DiskError;
use crate::storage::set_aside::OldFiles;
use crate::storage::{inventory, snapshot_file};
use detcd_engine::history::Relation;
use detcd_engine::probe;
use std::path::{Path, PathBuf};

pub(super) const RESTORE_INTO_EMPTY_DIR: &str =
    "restore one copy of the data directory into an empty directory";

pub(super) async fn remove(files: &Refetch<'_>, member_dir: &Path, boot: u32) -> Result<(), DiskError> {
    let disk = &**files.disk;
    let paths = inventory::other_copy(disk, member_dir, files.wal).await?;
    if paths.is_empty() {
        return Ok(());
    }
    probe!("overwritten_copy_removed");
    tracing::warn!(files = ?paths, "one copy of the data directory was written over another; removing the other's files");
    let mut saved = unmatched_manifests(files, &paths).await?;
    let mut values = Vec::new();
    for manifest in &saved {
        values.extend(files.store.paths_named_by(manifest).await?);
    }
    saved.extend(paths.iter().filter(|path| path.starts_with(&files.wal.dir)).cloned().chain(values));
    if !saved.is_empty() {
        let old_files = OldFiles::list(disk, member_dir).await?.limited_to(&saved);
        set_aside(files, &old_files, boot, RESTORE_INTO_EMPTY_DIR).await?;
    }
    inventory::remove_files(disk, &paths).await
}

/// The manifests among `paths` whose history the newest other manifest does not continue. They are all
/// returned if that manifest's files are damaged, because its header then proves nothing.
async fn unmatched_manifests(files: &Refetch<'_>, paths: &[PathBuf]) -> Result<Vec<PathBuf>, DiskError> {
    let disk = &**files.disk;
    let manifests =
        snapshot_file::list(disk, files.snap).await?.into_iter().map(|name| name.path(files.snap));
    let (others, own): (Vec<_>, Vec<_>) = manifests.partition(|path| paths.contains(path));
    let Some(newest) = own.last() else { return Ok(others) };
    let (own, mut unmatched) = (snapshot_file::try_history(disk, newest).await?, Vec::new());
    for path in &others {
        let histories = snapshot_file::try_history(disk, path).await?.zip(own.as_ref());
        if histories.is_none_or(|(other, own)| {
            other.last_index() > own.last_index() || other.compare(own) != Relation::Prefix
        }) {
            unmatched.push(path.clone());
        }
    }
    if unmatched.len() < others.len() {
        tracing::info!(manifest = %newest.display(), "verifying the copy's data before older checkpoints are removed");
        if !files.store.is_intact(newest).await? {
            return Ok(others);
        }
    }
    Ok(unmatched)
}
