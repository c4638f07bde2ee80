//! `member/inventory`: the files that held the member's history when it last stopped.
//!
//! A copy of a data directory that is written over another replaces only the files of the same name. The
//! names of segments, manifests and WAL markers change as a member runs, so those of both copies remain, and
//! nothing in them shows which copy came last. The inventory and `member/meta` have fixed names, so they do.
//!
//! The file has one path per line, and then the text of `member/meta`. Each start changes that text, which
//! invalidates the inventory, and so does a torn write. It therefore needs no sync.

use super::wal::{self, WalConfig};
use crate::disk::{Context, Disk, DiskError, read_all};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const NOT_WRITTEN: &str =
    "failed to write the inventory; restore a copy of this data directory only into an empty one";
const NAME: &str = "inventory";

/// The paths relative to `member_dir`.
async fn list(disk: &dyn Disk, member_dir: &Path) -> Result<BTreeSet<String>, DiskError> {
    let mut paths = BTreeSet::from_iter(disk.list(member_dir).await.context("list", member_dir)?);
    paths.retain(|name| wal::is_marker(name));
    for part in ["snap", "wal"] {
        let (dir, extension) = (member_dir.join(part), format!(".{part}"));
        let names = disk.list(&dir).await.context("list", &dir)?;
        paths.extend(
            names.iter().filter(|name| name.ends_with(&extension)).map(|name| format!("{part}/{name}")),
        );
    }
    Ok(paths)
}

/// Call it once the member has stopped changing its files.
pub(crate) async fn write(disk: &dyn Disk, member_dir: &Path) -> Result<(), DiskError> {
    let mut text =
        String::from_iter(list(disk, member_dir).await?.into_iter().map(|path| path + "\n")).into_bytes();
    text.extend(read_all(disk, &member_dir.join("meta")).await?);
    let path = member_dir.join(NAME);
    disk.create(&path).await.context("create", &path)?.write_at(0, text).await.context("write", &path)
}

/// Call it before the WAL is replaced without a start.
pub(super) async fn remove(disk: &dyn Disk, member_dir: &Path) -> Result<(), DiskError> {
    remove_files(disk, &[member_dir.join(NAME)]).await
}

pub(crate) async fn remove_files(disk: &dyn Disk, paths: &[PathBuf]) -> Result<(), DiskError> {
    for path in paths {
        let dir = path.parent().unwrap_or(path);
        disk.remove(path).await.context("remove", path)?;
        disk.sync_dir(dir).await.context("sync", dir)?;
    }
    Ok(())
}

/// The files of another copy, in the order in which to remove them. `None` unless there are some, and the copy
/// that wrote the inventory is complete and unchanged.
///
/// An unlisted manifest alone proves nothing, because a checkpoint may finish while the member stops.
pub(crate) async fn other_copy(disk: &dyn Disk, member_dir: &Path, wal: &WalConfig) -> Option<Vec<PathBuf>> {
    let text = read_all(disk, &member_dir.join(NAME)).await.ok()?;
    let meta = read_all(disk, &member_dir.join("meta")).await.ok()?;
    let own = str::from_utf8(text.strip_suffix(&meta[..])?).ok()?.lines().map(str::to_owned);
    let (own, found) = (BTreeSet::from_iter(own), list(disk, member_dir).await.ok()?);
    let (manifests, of_wal): (Vec<_>, Vec<_>) =
        found.difference(&own).partition(|path| path.starts_with("snap/"));
    let is_mixed = own.is_subset(&found) && !of_wal.is_empty();
    let paths = manifests.into_iter().chain(of_wal).map(|path| member_dir.join(path)).collect();
    (is_mixed && wal::ends_at_stop(disk, wal, &Vec::from_iter(own)).await).then_some(paths)
}

/// For commands that would take the files of another copy for the member's own.
pub(crate) async fn require_one_copy(
    disk: &dyn Disk,
    member_dir: &Path,
    wal: &WalConfig,
) -> Result<(), DiskError> {
    let Some(paths) = other_copy(disk, member_dir, wal).await else { return Ok(()) };
    let cause = io::Error::other(format!(
        "one copy of the data directory was written over another, which left {}; start and stop the member once, \
         and run the command again",
        paths[0].display()
    ));
    Err(DiskError { operation: "use", path: member_dir.to_owned(), cause })
}
