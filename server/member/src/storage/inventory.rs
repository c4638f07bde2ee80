//! `member/inventory`: the files that hold the member's history.
//!
//! A copy of a data directory that is written over another replaces only the files of the same name. The
//! names of segments, manifests and WAL markers change as a member runs, so those of both copies remain, and
//! nothing in them shows which copy came last. The inventory and `member/meta` have fixed names, so they do.
//!
//! A stop writes one path per line. A running member writes a single line with the `Extent` of its WAL. The
//! text of `member/meta` follows. Each start changes that text, which invalidates the inventory, and so does a
//! torn write.

use super::wal::{self, Extent, WalConfig};
use super::{markers, snapshot_file};
use crate::disk::{Context, Disk, DiskError, is_media_error, read_all};
use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

pub(crate) const NOT_WRITTEN: &str =
    "failed to write the inventory; restore a copy of this data directory only into an empty one";
const NAME: &str = "inventory";

/// The paths relative to `member_dir`.
async fn list(disk: &dyn Disk, member_dir: &Path) -> Result<BTreeSet<String>, DiskError> {
    let mut paths = BTreeSet::from_iter(disk.list(member_dir).await.context("list", member_dir)?);
    paths.retain(|name| wal::is_marker(name) || markers::is_condition(name));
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
    let lines = list(disk, member_dir).await?.into_iter().map(|path| path + "\n");
    write_text(disk, member_dir, lines.collect()).await?;
    disk.sync_dir(member_dir).await.context("sync", member_dir)
}

/// Leaves no inventory if the disk is full or `meta` is lost, because a member keeps running in both cases.
pub(super) async fn write_running(
    disk: &dyn Disk,
    member_dir: &Path,
    extent: Extent,
) -> Result<(), DiskError> {
    match write_text(disk, member_dir, format!("{extent}\n")).await {
        Err(error) if error.is_no_room() || error.is_corruption() || is_media_error(&error) => {
            match remove(disk, member_dir).await {
                Err(error) if error.is_no_room() => Ok(()),
                removed => removed,
            }
        }
        written => written,
    }
}

async fn write_text(disk: &dyn Disk, member_dir: &Path, text: String) -> Result<(), DiskError> {
    let mut text = text.into_bytes();
    text.extend(read_all(disk, &member_dir.join("meta")).await?);
    let path = member_dir.join(NAME);
    let file = disk.create(&path).await.context("create", &path)?;
    file.write_at(0, text).await.context("write", &path)?;
    file.sync_data().await.context("sync", &path)
}

/// Call it when files that it lists change without a start.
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

/// The files of another copy, in the order in which to remove them. There are none unless the end of the WAL
/// agrees with the inventory.
pub(crate) async fn other_copy(
    disk: &dyn Disk,
    member_dir: &Path,
    wal: &WalConfig,
) -> Result<Vec<PathBuf>, DiskError> {
    match find_other_copy(disk, member_dir, wal).await {
        Err(error) if error.is_corruption() || is_media_error(&error) => Ok(Vec::new()),
        found => found,
    }
}

/// Returns the lines of the inventory, or `None` if it is outdated.
async fn read(disk: &dyn Disk, member_dir: &Path) -> Result<Option<String>, DiskError> {
    let text = read_all(disk, &member_dir.join(NAME)).await?;
    let lines = text.strip_suffix(&read_all(disk, &member_dir.join("meta")).await?[..]);
    Ok(lines.map(|lines| String::from_utf8_lossy(lines).into_owned()))
}

/// Whether the last stop is known to have left no file of this name.
pub(super) async fn omits(disk: &dyn Disk, member_dir: &Path, name: &str) -> bool {
    let lines = read(disk, member_dir).await.ok().flatten();
    lines.is_some_and(|lines| lines.contains("wal/") && !lines.lines().any(|line| line == name))
}

async fn find_other_copy(
    disk: &dyn Disk,
    member_dir: &Path,
    wal: &WalConfig,
) -> Result<Vec<PathBuf>, DiskError> {
    let Some(own) = read(disk, member_dir).await? else { return Ok(Vec::new()) };
    match Extent::parse(own.trim_end()) {
        Some(extent) => outside_extent(disk, member_dir, wal, extent).await,
        None => unlisted(disk, member_dir, wal, own.lines().map(str::to_owned).collect()).await,
    }
}

async fn outside_extent(
    disk: &dyn Disk,
    member_dir: &Path,
    wal: &WalConfig,
    extent: Extent,
) -> Result<Vec<PathBuf>, DiskError> {
    let (outside, snap) = (wal::outside(disk, wal, extent).await?, member_dir.join("snap"));
    let names = snapshot_file::list(disk, &snap).await?;
    let own = match Vec::from_iter(names.iter().filter(|name| name.index == extent.manifest_index))[..] {
        [own] => snapshot_file::try_history(disk, &own.path(&snap)).await?,
        _ => None,
    };
    let mut paths = Vec::new();
    for name in names {
        let histories = snapshot_file::try_history(disk, &name.path(&snap)).await?.zip(own.as_ref());
        let is_fork = histories.is_some_and(|(history, own)| history.compare(own).fork_index().is_some());
        if is_fork || outside.after_index.is_some_and(|index| name.index > index) {
            paths.push(name.path(&snap));
        }
    }
    paths.extend(outside.paths);
    Ok(paths)
}

async fn unlisted(
    disk: &dyn Disk,
    member_dir: &Path,
    wal: &WalConfig,
    own: BTreeSet<String>,
) -> Result<Vec<PathBuf>, DiskError> {
    let found = list(disk, member_dir).await?;
    let (of_wal, others): (Vec<_>, Vec<_>) =
        found.difference(&own).partition(|path| path.starts_with("wal/") || wal::is_marker(path));
    // The other files alone prove nothing: a checkpoint may finish while the member stops, and a failed start may
    // record a condition.
    if of_wal.is_empty()
        || !own.is_subset(&found)
        || !wal::ends_at_stop(disk, wal, &Vec::from_iter(own.clone())).await?
    {
        return Ok(Vec::new());
    }
    Ok(others.into_iter().chain(of_wal).map(|path| member_dir.join(path)).collect())
}

/// For commands that would take the files of another copy for the member's own.
pub(crate) async fn require_one_copy(
    disk: &dyn Disk,
    member_dir: &Path,
    wal: &WalConfig,
) -> Result<(), DiskError> {
    let Some(path) = other_copy(disk, member_dir, wal).await?.pop() else { return Ok(()) };
    let cause = io::Error::other(format!(
        "one copy of the data directory was written over another, which left {}; start and stop the member once, \
         and run the command again",
        path.display()
    ));
    Err(DiskError { operation: "use", path: member_dir.to_owned(), cause })
}
