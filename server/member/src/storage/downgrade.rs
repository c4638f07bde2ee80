//! Converts a stopped member's data directory to format 1, which earlier releases read.
//!
//! Each manifest is replaced by a snapshot that holds its values, then `member/meta` is rewritten, and only then is
//! `member/values` removed. This release starts from every intermediate state, and the conversion can be repeated.

use super::data_dir::{DataDir, DataDirError};
use super::snapshot_file::{self, SnapshotName, SnapshotWriter};
use super::value_store::{Caching, OnCorruption, StateError, ValueStore};
use crate::disk::{Context, Disk, DiskError};
use detcd_engine::snapshot::{MANIFEST_MAGIC, SnapshotError, Writer};
use detcd_engine::storage::Limits;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The temporary name of a snapshot.
const CONVERSION: &str = "conversion";

/// Why a directory was not converted. This release can still start from it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DowngradeError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// No member has started in the directory.
    #[error("{} is not a detcd data directory; check --data-dir", .0.display())]
    Uninitialized(PathBuf),
    /// A manifest, or a file that it names, is corrupt.
    #[error("{} is corrupt: {cause}; see docs/storage.md#corruption", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        cause: SnapshotError,
    },
    /// The disk is too small for the snapshot.
    #[error(
        "converting {} needs {needed_bytes} bytes of free space, but {free_bytes} are available; free some space and \
         run the command again", path.display()
    )]
    NoSpace {
        /// The manifest.
        path: PathBuf,
        /// An upper bound of the snapshot's size.
        needed_bytes: u64,
        /// On the directory's file system.
        free_bytes: u64,
    },
}

/// Receives the bytes written of the current snapshot, and an upper bound of its size.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

/// Converts the directory. One that is already in format 1 is left as it is.
///
/// # Errors
/// See `DowngradeError`.
pub async fn to_format_1(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<(), DowngradeError> {
    let uninitialized = || DowngradeError::Uninitialized(dir.to_owned());
    if !DataDir::is_begun(&**disk, dir).await? {
        return Err(uninitialized());
    }
    let data_dir = DataDir::lock(disk, dir).await?;
    let converted = async {
        let meta = data_dir.read_meta().await?.ok_or_else(uninitialized)?;
        let snap = data_dir.snap();
        snapshot_file::sync_names(&**disk, &snap).await?;
        for name in snapshot_file::list(&**disk, &snap).await? {
            replace_manifest(disk, &snap, name, progress).await?;
        }
        data_dir.mark_format_1(&meta).await?;
        Ok(ValueStore::remove_all(&**disk, &snap).await?)
    };
    let converted = converted.await;
    data_dir.release().await;
    converted
}

async fn replace_manifest(
    disk: &Arc<dyn Disk>,
    snap: &Path,
    name: SnapshotName,
    progress: Progress<'_>,
) -> Result<(), DowngradeError> {
    let path = name.path(snap);
    let file = disk.open(&path).await.context("open", &path)?;
    if file.read_at(0, MANIFEST_MAGIC.len()).await.context("read", &path)? != MANIFEST_MAGIC {
        return Ok(());
    }
    let store = ValueStore::new(disk, snap, Limits::of_budget(0));
    let (meta, state, _) =
        store.read_state(&path, OnCorruption::Fail).await.map_err(|error| match error {
            StateError::Disk(error) => DowngradeError::Disk(error),
            StateError::Corrupt { path: culprit, cause } => {
                DowngradeError::Corrupt { path: culprit.unwrap_or_else(|| path.clone()), cause }
            }
        })?;
    let needed_bytes = state.store().state_bytes() + file.length().await.context("measure", &path)?;
    let free_bytes = disk.free_bytes(snap).await.context("measure", snap)?;
    if let Some(free_bytes) = free_bytes.filter(|free_bytes| *free_bytes < needed_bytes) {
        return Err(DowngradeError::NoSpace { path, needed_bytes, free_bytes });
    }
    let (loader, mut writer) =
        (store.loader(state.values(), Caching::Bypass), Writer::sequential(meta, state.view()));
    let mut snapshot = SnapshotWriter::create(disk, snap, CONVERSION).await?;
    while let Some(piece) = loader.next_piece(&mut writer).await? {
        snapshot.push(piece).await?;
        progress(snapshot.written(), needed_bytes);
    }
    Ok(snapshot.finish(name).await?)
}
