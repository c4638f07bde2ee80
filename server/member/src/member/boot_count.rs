//! Records a start in the data directory, even on a full disk.
//!
//! A new `member/meta` is written as `meta.tmp`. Each start leaves that file preallocated, so the next start
//! finds the space that it needs by truncating it.

use super::refetch::Refetch;
use crate::disk::{Context, DiskError};
use crate::storage::data_dir::{DataDir, DataDirError, Meta};

/// Far more than `meta` needs, because XFS creates a file only if a few hundred KiB are free.
const SPARE_BYTES_MAX: u64 = 1 << 20;
const SPARE_STEPS: u64 = 16;

/// Increments the boot count. This also raises the directory's format, which must precede the first manifest.
pub(super) async fn count_boot(
    data_dir: &DataDir,
    meta: Meta,
    files: &Refetch<'_>,
) -> Result<Meta, DataDirError> {
    let count = || async {
        let counted = data_dir.count_boot(meta).await?;
        allocate_spare(data_dir, files).await?;
        Ok(counted)
    };
    match count().await {
        // Earlier releases and offline commands leave no spare file.
        Err(DataDirError::Disk(error)) if error.is_no_room() => {
            let released = files.store.reserve.release().await?;
            let counted = count().await;
            // Restore the reserve at once, before another writer takes the space.
            drop(released);
            files.store.reserve.restore().await?;
            counted
        }
        counted => counted,
    }
}

/// Preallocates as much of `meta.tmp` as fits. A full file system may return slightly less than it was given.
async fn allocate_spare(data_dir: &DataDir, files: &Refetch<'_>) -> Result<(), DiskError> {
    let (disk, dir) = (files.disk, data_dir.member());
    let path = dir.join("meta.tmp");
    let step_bytes = files.wal.segment_bytes.min(SPARE_BYTES_MAX).div_ceil(SPARE_STEPS);
    for steps in (1..=SPARE_STEPS).rev() {
        let allocate = async {
            let file = disk.create(&path).await?;
            file.preallocate(steps * step_bytes).await?;
            file.sync_data().await
        };
        match allocate.await.context("allocate space for", &path) {
            Err(error) if error.is_no_room() => {}
            Err(error) => return Err(error),
            Ok(()) => break,
        }
    }
    disk.sync_dir(&dir).await.context("sync", &dir)
}
