//! Converts a stopped member's data directory to a format that earlier releases read.
//!
//! Each manifest is replaced, then `member/meta` is rewritten, and only then are obsolete files removed. For
//! format 1 the replacement is a snapshot that holds its values. For format 2 it is a manifest with all
//! leases and a new index run. No earlier format has a history. This release starts from every intermediate
//! state, and the conversion can be repeated.

use super::checkpoint::write_manifest;
use super::data_dir::{DataDir, DataDirError, Meta};
use super::inventory;
use super::markers::Marker;
use super::snapshot_file::{self, SnapshotName, SnapshotWriter};
use super::value_store::{Caching, OnCorruption, StateError, ValueStore, WriteError};
use super::wal::{SEGMENT_BYTES, WalConfig};
use crate::disk::{Context, Disk, DiskError};
use detcd_engine::snapshot::{Checkpoint, MANIFEST_MAGIC, SnapshotError, Writer};
use detcd_engine::storage::{Limits, NewIndex, encoded_bytes};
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
    #[error("{} is corrupt: {cause}; start the member with this release so that it repairs the file, stop it, and convert \
         again; see docs/storage.md#corruption", path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// The decoding error.
        cause: SnapshotError,
    },
    /// The cluster has a witness. An earlier release would send it data or let it become leader.
    #[error("{} belongs to a cluster with a witness, which earlier releases do not support; start the member, remove the witness, and convert again", .0.display())]
    Witness(PathBuf),
    /// The member is quarantined. An earlier release would ignore that and let it vote.
    #[error("{} lacks acknowledged entries, has met a second history or differs from its peers, which earlier releases ignore; recover the member with this \
         release, and convert again; see docs/disaster-recovery.md#volumes-and-disk-images", .0.display())]
    Quarantined(PathBuf),
    /// The directory may contain a cutover gate, which an earlier release cannot read.
    #[error("{} has taken part in a cutover, which releases before 0.1.1 cannot read; convert to format 4, or restore a backup with such a release", .0.display())]
    Gate(PathBuf),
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
        /// The free space on the directory's file system.
        free_bytes: u64,
    },
}

/// A callback that receives the bytes written so far of the current snapshot or index run, and an upper bound
/// of its size.
pub type Progress<'a> = &'a (dyn Fn(u64, u64) + Sync);

/// An earlier directory format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
enum Format {
    Snapshots = 1,
    UnsortedRuns = 2,
    WithoutHistory = 3,
    WithMarkers = 4,
}

/// Converts the directory to format 1. Does nothing if it is already in that format.
///
/// # Errors
/// See `DowngradeError`.
pub async fn to_format_1(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<(), DowngradeError> {
    convert(disk, dir, Format::Snapshots, progress).await
}

/// Converts the directory to format 2. Value files are not copied.
///
/// # Errors
/// See `DowngradeError`.
pub async fn to_format_2(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    progress: Progress<'_>,
) -> Result<(), DowngradeError> {
    convert(disk, dir, Format::UnsortedRuns, progress).await
}

/// Converts the directory to format 3. Only the manifests are rewritten.
///
/// # Errors
/// See `DowngradeError`.
pub async fn to_format_3(disk: &Arc<dyn Disk>, dir: &Path) -> Result<(), DowngradeError> {
    convert(disk, dir, Format::WithoutHistory, &|_, _| {}).await
}

/// Converts the directory to format 4, which release 0.1.1 reads. Only the manifests are rewritten.
///
/// # Errors
/// See `DowngradeError`.
pub async fn to_format_4(disk: &Arc<dyn Disk>, dir: &Path) -> Result<(), DowngradeError> {
    convert(disk, dir, Format::WithMarkers, &|_, _| {}).await
}

async fn convert(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    format: Format,
    progress: Progress<'_>,
) -> Result<(), DowngradeError> {
    let uninitialized = || DowngradeError::Uninitialized(dir.to_owned());
    if !DataDir::is_begun(&**disk, dir).await? {
        return Err(uninitialized());
    }
    let data_dir = DataDir::lock(disk, dir).await?;
    let converted = async {
        let meta = data_dir.read_meta().await?.ok_or_else(uninitialized)?;
        match data_dir.markers().await?.beyond(format as u32) {
            Some(Marker::Gate) => return Err(DowngradeError::Gate(dir.to_owned())),
            Some(_) => return Err(DowngradeError::Quarantined(dir.to_owned())),
            None => {}
        }
        let Meta { cluster, member, incarnation, .. } = meta;
        let wal =
            WalConfig { dir: data_dir.wal(), cluster, member, incarnation, segment_bytes: SEGMENT_BYTES };
        inventory::require_one_copy(&**disk, &data_dir.member(), &wal).await?;
        let snap = data_dir.snap();
        snapshot_file::sync_names(&**disk, &snap).await?;
        let names = snapshot_file::list(&**disk, &snap).await?;
        if let Some(newest) = names.last().filter(|_| format < Format::WithoutHistory)
            && snapshot_file::members(&**disk, &newest.path(&snap))
                .await
                .iter()
                .any(|member| member.id.is_witness())
        {
            return Err(DowngradeError::Witness(dir.to_owned()));
        }
        for name in names {
            replace_manifest(disk, &snap, name, format, progress).await?;
        }
        data_dir.mark_format(&meta, format as u32).await?;
        match format {
            Format::Snapshots => ValueStore::remove_all(&**disk, &snap).await?,
            _ => drop(open_clean(disk, &snap).await?),
        }
        Ok(())
    };
    let converted = converted.await;
    data_dir.release().await;
    converted
}

/// Opens the store, and deletes the files that no manifest names.
async fn open_clean(disk: &Arc<dyn Disk>, snap: &Path) -> Result<Arc<ValueStore>, DiskError> {
    let store = ValueStore::open(disk, snap, Limits::of_budget(0)).await?;
    store.forget_received();
    store.collect(&store.unused()).await?;
    Ok(store)
}

async fn replace_manifest(
    disk: &Arc<dyn Disk>,
    snap: &Path,
    name: SnapshotName,
    format: Format,
    progress: Progress<'_>,
) -> Result<(), DowngradeError> {
    let path = name.path(snap);
    let file = disk.open(&path).await.context("open", &path)?;
    if file.read_at(0, MANIFEST_MAGIC.len()).await.context("read", &path)? != MANIFEST_MAGIC {
        return Ok(());
    }
    let store = open_clean(disk, snap).await?;
    let (meta, mut state, _) =
        store.read_state(&path, OnCorruption::Fail).await.map_err(|error| match error {
            StateError::Disk(error) => DowngradeError::Disk(error),
            StateError::Corrupt { path: culprit, cause } => {
                DowngradeError::Corrupt { path: culprit.unwrap_or_else(|| path.clone()), cause }
            }
        })?;
    state.forget_history();
    if format >= Format::WithoutHistory {
        return Ok(write_manifest(disk, snap, Checkpoint { meta, state: state.view() }).await?);
    }
    let needed_bytes = encoded_bytes(&state.view(), format == Format::Snapshots)
        + file.length().await.context("measure", &path)?;
    let free_bytes = disk.free_bytes(snap).await.context("measure", snap)?;
    if let Some(free_bytes) = free_bytes.filter(|free_bytes| *free_bytes < needed_bytes) {
        return Err(DowngradeError::NoSpace { path, needed_bytes, free_bytes });
    }
    if format == Format::UnsortedRuns {
        let index = NewIndex::begin_format_2(state.view());
        match store.write_index_with(index, |written_bytes| progress(written_bytes, needed_bytes)).await {
            Ok(update) => state.update_files(update),
            Err(WriteError::Disk(error)) => return Err(error.into()),
            Err(WriteError::Memory(damage)) => panic!("{damage}"),
        }
        return Ok(write_manifest(disk, snap, Checkpoint { meta, state: state.view() }).await?);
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
