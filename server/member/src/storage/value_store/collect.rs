//! Deletes the files that no view uses and no manifest names.

use super::{Kind, ValueStore, lock};
use crate::disk::{Context, DiskError, is_media_error};
use detcd_engine::probe;
use detcd_engine::storage::{FileList, named_files};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

/// The size of the first read of a manifest, which usually covers its header and file list.
const PREFIX_BYTES: usize = 64 * 1024;

impl ValueStore {
    /// Returns the numbers of the files that no view uses. Such a file is never used again.
    pub(crate) fn unused(&self) -> Vec<u64> {
        lock(&self.registry).unused()
    }

    /// Returns the total size of the unused files. Errors are ignored, because the file has probably just
    /// been deleted.
    pub(crate) async fn unused_bytes(&self) -> u64 {
        let mut total_bytes = 0;
        for number in self.unused() {
            let Some(kind) = lock(&self.registry).kind(number) else { continue };
            let length = async { self.disk.open(&self.dir.path(number, kind)).await?.length().await };
            total_bytes += length.await.unwrap_or(0);
        }
        total_bytes
    }

    /// Deletes the files in `unused` that no manifest names, and returns the rest. `unused` must be
    /// determined before the manifests are read, because a file is in use until the manifest that names it is
    /// renamed into place.
    ///
    /// Deletes nothing and returns `None` if a manifest is corrupt, because an operator may want to salvage
    /// its files.
    pub(crate) async fn collect(&self, unused: &[u64]) -> Result<Option<Vec<u64>>, DiskError> {
        if unused.is_empty() {
            return Ok(Some(Vec::new()));
        }
        let Some(named) = self.named().await? else { return Ok(None) };
        let (kept, obsolete): (Vec<u64>, Vec<u64>) =
            unused.iter().partition(|number| named.contains_key(number));
        if !obsolete.is_empty() {
            self.sync_manifest_removals().await?;
        }
        for number in obsolete {
            let Some(kind) = lock(&self.registry).remove(number) else { continue };
            self.delete(number, kind).await?;
        }
        Ok(Some(kept))
    }

    /// Two copies of a data directory may have given one number to a value file and to an index run. Deletes
    /// the one that the manifests do not name. Call it once they are all of one copy.
    pub(crate) async fn collect_ambiguous(&self) -> Result<(), DiskError> {
        let numbers = std::mem::take(&mut lock(&self.registry).ambiguous);
        if numbers.is_empty() {
            return Ok(());
        }
        let Some(named) = self.named().await? else { return Ok(()) };
        self.sync_manifest_removals().await?;
        for number in numbers {
            for kind in [Kind::Values, Kind::Run] {
                if named.get(&number) == Some(&kind) {
                    lock(&self.registry).set_kind(number, kind);
                } else {
                    self.delete(number, kind).await?;
                }
            }
        }
        Ok(())
    }

    /// Without this, a crash could restore a manifest whose files are deleted.
    async fn sync_manifest_removals(&self) -> Result<(), DiskError> {
        self.disk.sync_dir(&self.snap_dir).await.context("sync", &self.snap_dir)
    }

    async fn delete(&self, number: u64, kind: Kind) -> Result<(), DiskError> {
        let path = self.dir.path(number, kind);
        probe!("obsolete_file_deleted");
        self.disk.remove(&path).await.context("remove", &path)?;
        let companion = match kind {
            Kind::Run => self.dir.parity_path(number),
            Kind::Values => self.dir.receipt_path(number),
        };
        self.disk.remove(&companion).await.context("remove", &companion)
    }

    /// Returns the files that any manifest names, or `None` if one is corrupt. The newest decides a file's kind.
    async fn named(&self) -> Result<Option<BTreeMap<u64, Kind>>, DiskError> {
        let mut named = BTreeMap::new();
        let names = self.disk.list(&self.snap_dir).await.context("list", &self.snap_dir)?;
        for name in names.iter().filter(|name| name.ends_with(".snap")) {
            let Some(files) = self.named_by(&self.snap_dir.join(name)).await? else { return Ok(None) };
            named.extend(files.values.iter().map(|(number, _)| (*number, Kind::Values)));
            named.extend(files.runs.iter().map(|number| (*number, Kind::Run)));
        }
        Ok(Some(named))
    }

    /// Returns the paths of the files that a manifest may need, which are all if it is corrupt.
    pub(crate) async fn paths_named_by(&self, manifest: &Path) -> Result<Vec<PathBuf>, DiskError> {
        let dir = &self.dir;
        let Some(files) = self.named_by(manifest).await? else {
            let names = self.disk.list(&dir.0).await.context("list", &dir.0)?;
            return Ok(names.iter().map(|name| dir.0.join(name)).collect());
        };
        let values = files.values.iter().map(|(number, _)| dir.path(*number, Kind::Values));
        let runs =
            files.runs.iter().flat_map(|number| [dir.path(*number, Kind::Run), dir.parity_path(*number)]);
        Ok(values.chain(runs).collect())
    }

    /// Returns the files that a manifest names, or `None` if it is corrupt.
    pub(super) async fn named_by(&self, path: &Path) -> Result<Option<FileList>, DiskError> {
        let file = match self.disk.open(path).await {
            // A checkpoint removed the manifest after the directory was listed.
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Some(FileList::default())),
            opened => opened.context("open", path)?,
        };
        let mut length = PREFIX_BYTES;
        loop {
            let prefix = match file.read_at(0, length).await.context("read", path) {
                Err(error) if is_media_error(&error) => return Ok(None),
                prefix => prefix?,
            };
            match named_files(&prefix) {
                Ok(None) if prefix.len() == length => length *= 4,
                found => return Ok(found.ok().flatten()),
            }
        }
    }
}
