//! Snapshot files. Each is written under a temporary name, synced and renamed, and then its directory is
//! synced, so a `.snap` file is always complete. `detcd_engine::snapshot` encodes the contents: a manifest
//! that names files of `value_store`, or in directory format 1 the whole state.
//!
//! A received snapshot is renamed only after the engine accepts it, and is valid only once the WAL records
//! its installation. Startup removes snapshots that the WAL does not record (`remove_unrecorded`). Such a
//! snapshot may hold the only copy of acknowledged writes, unless it is marked as pending (`mark_pending`).
//!
//! Two snapshots are retained, with the WAL from the older one onwards. If the newest is corrupt, startup
//! falls back to the older one and renames the corrupt file (`set_aside`).

use super::value_store::{StateError, ValueStore};
use crate::disk::{Context, Disk, DiskError, File, NEXT_STEP_OF_A_LOSS, read_around_errors};
use detcd_engine::history::History;
use detcd_engine::membership::Member;
use detcd_engine::probe;
use detcd_engine::raft::SnapshotMeta;
use detcd_engine::snapshot::{Checkpoint, MANIFEST_MAGIC, Reader, SnapshotError, Writer};
use detcd_engine::state::State;
use detcd_engine::storage::named_history;
use detcd_engine::storage::named_members;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// How much of a file is read for its header.
const HEADER_BYTES_MAX: usize = 4 * 1024 * 1024;
/// The size of one read.
pub(super) const READ_BYTES: usize = 1024 * 1024;
/// The number of snapshots to retain.
const RETAINED_SNAPSHOTS: usize = 2;

/// Identifies a snapshot, and determines its file name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotName {
    /// The index of the last log entry in the snapshot.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
}

impl SnapshotName {
    /// Returns the name of the snapshot with this metadata.
    pub fn of(meta: &SnapshotMeta) -> SnapshotName {
        SnapshotName { index: meta.index, term: meta.term }
    }

    /// Returns the path of the snapshot file in `dir`.
    pub fn path(self, dir: &Path) -> PathBuf {
        dir.join(format!("{:016x}-{:016x}.snap", self.index, self.term))
    }

    fn pending_path(self, dir: &Path) -> PathBuf {
        self.path(dir).with_extension("snap.tmp")
    }

    fn parse(name: &str) -> Option<SnapshotName> {
        let (index, term) = name.strip_suffix(".snap")?.split_once('-')?;
        if index.len() != 16 || term.len() != 16 {
            return None;
        }
        let hex = |digits| u64::from_str_radix(digits, 16).ok();
        Some(SnapshotName { index: hex(index)?, term: hex(term)? })
    }
}

/// Why a snapshot file could not be read back.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The file is not a valid snapshot.
    #[error("snapshot {} is corrupt: {cause}, and no older snapshot is usable with the WAL; {NEXT_STEP_OF_A_LOSS}",
            path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The decoding error.
        cause: SnapshotError,
    },
}

impl ReadError {
    /// Converts a `StateError`. `snapshot` is the file that was being read.
    pub(crate) fn of(error: StateError, snapshot: &Path) -> ReadError {
        match error {
            StateError::Disk(error) => ReadError::Disk(error),
            StateError::Corrupt { path, cause } => {
                ReadError::Damaged { path: path.unwrap_or_else(|| snapshot.to_owned()), cause }
            }
        }
    }
}

/// Writes a snapshot file. The file has a temporary name, which recovery ignores, until `finish` is called.
#[derive(Debug)]
pub struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    tmp: PathBuf,
    file: Arc<dyn File>,
    written: u64,
}

impl SnapshotWriter {
    /// Creates the temporary file. `purpose` distinguishes the files of concurrent writers.
    pub async fn create(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        purpose: &'static str,
    ) -> Result<SnapshotWriter, DiskError> {
        let tmp = tmp_path(dir, purpose);
        // Unlink first, so that an abandoned writer's in-flight writes cannot reach the new file.
        disk.remove(&tmp).await.context("remove", &tmp)?;
        let file = disk.create(&tmp).await.context("create", &tmp)?;
        Ok(SnapshotWriter { disk: Arc::clone(disk), dir: dir.to_owned(), tmp, file, written: 0 })
    }

    /// Removes the temporary file left by a writer with this `purpose`.
    pub async fn remove(disk: &dyn Disk, dir: &Path, purpose: &'static str) -> Result<(), DiskError> {
        let tmp = tmp_path(dir, purpose);
        disk.remove(&tmp).await.context("remove", &tmp)
    }

    /// Returns the number of bytes written so far.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Appends bytes to the file.
    pub async fn push(&mut self, piece: Vec<u8>) -> Result<(), DiskError> {
        let length = piece.len() as u64;
        self.file.write_at(self.written, piece).await.context("write", &self.tmp)?;
        self.written += length;
        Ok(())
    }

    /// Writes and syncs the manifest of a flushed, paged state. The file keeps its temporary name.
    pub(crate) async fn manifest(mut self, checkpoint: Checkpoint) -> Result<SnapshotTmp, DiskError> {
        let mut pieces = Writer::manifest(checkpoint.meta, checkpoint.state);
        while let Some(piece) = pieces.next_piece() {
            self.push(piece).await?;
            tokio::task::yield_now().await;
        }
        self.complete().await
    }

    /// Syncs the file, which keeps its temporary name.
    pub async fn complete(self) -> Result<SnapshotTmp, DiskError> {
        let SnapshotWriter { disk, dir, tmp, file, .. } = self;
        file.sync_data().await.context("sync", &tmp)?;
        Ok(SnapshotTmp { disk, dir, tmp })
    }

    /// Syncs the file and renames it into place.
    pub async fn finish(self, name: SnapshotName) -> Result<(), DiskError> {
        self.complete().await?.name(name).await.map(drop)
    }

    /// Abandons the snapshot and removes its temporary file.
    pub async fn discard(self) -> Result<(), DiskError> {
        let SnapshotWriter { disk, tmp, .. } = self;
        disk.remove(&tmp).await.context("remove", &tmp)
    }
}

fn tmp_path(dir: &Path, purpose: &str) -> PathBuf {
    dir.join(format!("{purpose}.snap.tmp"))
}

/// A complete, synced snapshot file that still has its temporary name.
#[derive(Debug)]
pub struct SnapshotTmp {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    tmp: PathBuf,
}

impl SnapshotTmp {
    /// Renames the file into place and syncs the directory.
    pub async fn name(self, name: SnapshotName) -> Result<Named, DiskError> {
        let SnapshotTmp { disk, dir, tmp } = self;
        let path = name.path(&dir);
        disk.rename(&tmp, &path).await.context("rename into place", &path)?;
        disk.sync_dir(&dir).await.context("sync", &dir)?;
        Ok(Named { disk, dir, name })
    }

    /// Records that this is a leader's snapshot, on which nothing depends until the WAL has its installation.
    /// The marker may be lost or omitted, which only makes a start after a crash copy the member's files.
    pub(crate) async fn mark_pending(&self, name: SnapshotName) -> Result<(), DiskError> {
        let marker = name.pending_path(&self.dir);
        match self.disk.create(&marker).await.context("create", &marker) {
            Err(error) if error.is_no_room() => Ok(()),
            created => created.map(drop),
        }
    }

    /// Abandons the snapshot and removes its temporary file.
    pub async fn discard(self) -> Result<(), DiskError> {
        self.disk.remove(&self.tmp).await.context("remove", &self.tmp)
    }
}

/// A snapshot file that has been durably renamed into place.
#[derive(Debug)]
pub struct Named {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    name: SnapshotName,
}

impl Named {
    /// Removes the snapshots that this one has made obsolete. See the free function `keep_two`.
    pub async fn keep_two(&self) -> Result<u64, DiskError> {
        keep_two(&*self.disk, &self.dir, self.name.index).await
    }

    /// Call once the WAL records the installation.
    pub(crate) async fn unmark_pending(&self) -> Result<(), DiskError> {
        let marker = self.name.pending_path(&self.dir);
        self.disk.remove(&marker).await.context("remove", &marker)
    }
}

/// Returns the members listed in a snapshot's header, or none if the header is corrupt.
pub(crate) async fn members(disk: &dyn Disk, path: &Path) -> Vec<Member> {
    named_members(&prefix(disk, path).await)
}

/// Returns the history in a snapshot's header, or `None` if the header is corrupt.
pub(crate) async fn history(disk: &dyn Disk, path: &Path) -> Option<History> {
    try_history(disk, path).await.ok()?
}

/// Like `history`, but only an unreadable page counts as corruption. Other disk errors are returned.
pub(crate) async fn try_history(disk: &dyn Disk, path: &Path) -> Result<Option<History>, DiskError> {
    let file = disk.open(path).await.context("open", path)?;
    Ok(named_history(&read_around_errors(&*file, path, 0, HEADER_BYTES_MAX).await?))
}

async fn prefix(disk: &dyn Disk, path: &Path) -> Vec<u8> {
    async { disk.open(path).await?.read_at(0, HEADER_BYTES_MAX).await }.await.unwrap_or_default()
}

/// The snapshots in a directory, oldest first.
pub async fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<SnapshotName>, DiskError> {
    let names = disk.list(dir).await.context("list", dir)?;
    let mut found: Vec<SnapshotName> = names.iter().filter_map(|name| SnapshotName::parse(name)).collect();
    found.sort();
    Ok(found)
}

/// The snapshots that are marked as pending. `sync_names` removes the markers.
pub(crate) async fn list_pending(disk: &dyn Disk, dir: &Path) -> Result<Vec<SnapshotName>, DiskError> {
    let names = disk.list(dir).await.context("list", dir)?;
    Ok(names.iter().filter_map(|name| SnapshotName::parse(name.strip_suffix(".tmp")?)).collect())
}

/// Removes temporary files left by a crash, and syncs the directory.
///
/// A snapshot may have been renamed by an operation whose sync failed. If a power loss undid that rename
/// after the WAL segments it covers were removed, the data would be lost.
pub async fn sync_names(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    for name in disk.list(dir).await.context("list", dir)? {
        if name.ends_with(".tmp") {
            probe!("unfinished_snapshot_removed");
            let path = dir.join(name);
            tracing::info!(file = %path.display(), "removing an unfinished snapshot");
            disk.remove(&path).await.context("remove", &path)?;
        }
    }
    disk.sync_dir(dir).await.context("sync", dir)
}

/// Durably removes the snapshots newer than `than`, which the WAL does not record.
pub async fn remove_newer(disk: &dyn Disk, dir: &Path, than: SnapshotName) -> Result<(), DiskError> {
    let mut newer = list(disk, dir).await?;
    newer.retain(|name| *name > than);
    remove_unrecorded(disk, dir, &newer).await
}

/// Durably removes snapshots that the WAL does not record.
///
/// Such a snapshot was received just before the process exited, or the WAL is from another copy. If it were
/// kept, a later start could mistake it for this member's own.
pub(crate) async fn remove_unrecorded(
    disk: &dyn Disk,
    dir: &Path,
    names: &[SnapshotName],
) -> Result<(), DiskError> {
    for name in names {
        let path = name.path(dir);
        tracing::warn!(file = %path.display(), "removing a snapshot that is not recorded in the WAL");
        disk.remove(&path).await.context("remove", &path)?;
    }
    if !names.is_empty() {
        probe!("recovered_beside_unrecorded_snapshot");
        disk.sync_dir(dir).await.context("sync", dir)?;
    }
    Ok(())
}

/// Durably removes every snapshot except `kept`.
pub(crate) async fn keep_only(disk: &dyn Disk, dir: &Path, kept: SnapshotName) -> Result<(), DiskError> {
    for name in list(disk, dir).await?.into_iter().filter(|name| *name != kept) {
        let path = name.path(dir);
        disk.remove(&path).await.context("remove", &path)?;
    }
    disk.sync_dir(dir).await.context("sync", dir)
}

/// Renames a corrupt snapshot so that recovery ignores it but an operator can inspect it. The rename is not
/// synced, because the next start repeats it if necessary.
pub async fn set_aside(disk: &dyn Disk, dir: &Path, damaged: SnapshotName) -> Result<(), DiskError> {
    let path = damaged.path(dir);
    let mut aside = path.clone().into_os_string();
    aside.push(".damaged");
    disk.rename(&path, Path::new(&aside)).await.context("rename", &path)
}

/// Removes all but the newest two snapshots up to index `newest`, and returns the index of the oldest one
/// that remains. Newer snapshots are kept, because they were received from a leader and the WAL may not
/// record their installation yet.
pub async fn keep_two(disk: &dyn Disk, dir: &Path, newest: u64) -> Result<u64, DiskError> {
    let mut counted = list(disk, dir).await?;
    counted.retain(|name| name.index <= newest);
    let surplus = counted.len().saturating_sub(RETAINED_SNAPSHOTS);
    for name in &counted[..surplus] {
        let path = name.path(dir);
        disk.remove(&path).await.context("remove", &path)?;
    }
    Ok(counted.get(surplus).map_or(newest, |oldest| oldest.index))
}

/// Reads a snapshot and loads all its values into memory. Every byte is verified.
pub async fn read(
    disk: &dyn Disk,
    dir: &Path,
    name: SnapshotName,
) -> Result<(SnapshotMeta, State), ReadError> {
    let path = name.path(dir);
    let file = disk.open(&path).await.context("open", &path)?;
    if file.read_at(0, MANIFEST_MAGIC.len()).await.context("read", &path)? != MANIFEST_MAGIC {
        return read_with(Reader::new(), disk, dir, name).await;
    }
    ValueStore::read_resident(disk, dir, &path).await.map_err(|error| ReadError::of(error, &path))
}

pub(super) async fn read_with(
    mut reader: Reader,
    disk: &dyn Disk,
    dir: &Path,
    name: SnapshotName,
) -> Result<(SnapshotMeta, State), ReadError> {
    let path = name.path(dir);
    let file = disk.open(&path).await.context("open", &path)?;
    let damaged = |cause| ReadError::Damaged { path: path.clone(), cause };
    let mut at = 0;
    loop {
        let piece = file.read_at(at, READ_BYTES).await.context("read", &path)?;
        if piece.is_empty() {
            return reader.finish().map_err(damaged);
        }
        at += piece.len() as u64;
        reader.push(&piece).map_err(damaged)?;
        // Decoding a large state takes seconds, so let the other tasks on this thread run.
        tokio::task::yield_now().await;
    }
}

pub use crate::released::snapshot_file::*;
