//! I37: prevents a member from starting in a directory whose restore has not finished.
//!
//! A member without data would bootstrap a new cluster, so a restore first creates a marker file. Removing
//! the marker is the commit point.

use super::swap::{STANDBY, has_member, rename};
use crate::disk::{Context, Disk, DiskError};
use crate::storage::data_dir::DataDir;
use detcd_engine::probe;
use std::error::Error;
use std::path::Path;

pub use super::swap::RESTORING as MARKER;

/// Performs the writes of `detcd restore` in a directory that is empty or has the marker. `create` writes the
/// member, using its own disk.
pub async fn restore(
    disk: &dyn Disk,
    dir: &Path,
    create: impl AsyncFnOnce() -> Result<(), Box<dyn Error>>,
) -> Result<(), Box<dyn Error>> {
    mark(disk, dir).await?;
    if has_member(disk, dir).await? {
        // An earlier release ignores the marker, so a member may have started here.
        if DataDir::peek(disk, dir).await.is_none_or(|meta| meta.boot > 0) {
            let remedy = "choose a different --data-dir, or move it away";
            return Err(format!("a member has started in data directory {}; {remedy}", dir.display()).into());
        }
        probe!("interrupted_restore_discarded");
        // Creating the next member removes `member.tmp` and its WAL.
        rename(disk, &dir.join("member"), &dir.join("member.tmp")).await?;
    }
    remove(disk, dir, STANDBY).await?;
    create().await?;
    Ok(remove(disk, dir, MARKER).await?)
}

pub(super) async fn mark(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    let path = dir.join(MARKER);
    disk.create(&path).await.context("create", &path)?.sync_data().await.context("sync", &path)?;
    disk.sync_dir(dir).await.context("sync", dir)
}

async fn remove(disk: &dyn Disk, dir: &Path, name: &str) -> Result<(), DiskError> {
    let path = dir.join(name);
    disk.remove(&path).await.context("remove", &path)?;
    disk.sync_dir(dir).await.context("sync", dir)
}
