//! I34: copies a member's files before a repair or a start removes them, unless their history is known to be
//! preserved.
//!
//! The files are copied instead of moved, so that a member that is interrupted still has them and repeats the
//! repair.

use crate::disk::{Context, Disk, DiskError, read_around_errors};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const CHUNK_BYTES: usize = 1024 * 1024;
/// The subdirectories to copy, relative to `member`. The empty string is `member` itself.
pub(crate) const PARTS: [&str; 4] = ["snap", "values", "wal", ""];

/// The files that were in a member directory before a repair started.
#[derive(Debug)]
pub(crate) struct OldFiles {
    member_dir: PathBuf,
    /// The file paths, relative to `member_dir`.
    paths: Vec<PathBuf>,
}

impl OldFiles {
    pub(crate) async fn list(disk: &dyn Disk, member_dir: &Path) -> Result<OldFiles, DiskError> {
        let mut paths = Vec::new();
        for part in PARTS {
            let dir = member_dir.join(part);
            let names = match disk.list(&dir).await {
                Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
                names => names.context("list", &dir)?,
            };
            let has_data = |name: &&String| {
                *name == "meta"
                    || [".snap", ".val", ".idx", ".par", ".wal"].iter().any(|end| name.ends_with(end))
            };
            paths.extend(names.iter().filter(has_data).map(|name| Path::new(part).join(name)));
        }
        Ok(OldFiles { member_dir: member_dir.to_owned(), paths })
    }

    /// Keeps only `meta` and these files.
    pub(crate) fn limited_to(mut self, wanted: &[PathBuf]) -> OldFiles {
        let wanted = BTreeSet::from_iter(wanted);
        self.paths.retain(|path| path == Path::new("meta") || wanted.contains(&self.member_dir.join(path)));
        self
    }

    /// Copies the files and returns the data directory of the copy. Repeated failed starts make only one
    /// copy.
    pub(crate) async fn copy(&self, disk: &dyn Disk, boot: u32) -> Result<PathBuf, DiskError> {
        let data_dir = self.member_dir.parent().unwrap_or(&self.member_dir);
        let names = disk.list(data_dir).await.context("list", data_dir)?;
        // Add a suffix if the name is taken, because the boot count repeats if `member` is rolled back.
        let mut name = format!("replaced-boot-{boot}");
        for number in 2.. {
            if !names.contains(&name) {
                break;
            }
            if self.are_in(disk, &data_dir.join(&name).join("member")).await {
                return Ok(data_dir.join(name));
            }
            name = format!("replaced-boot-{boot}-{number}");
        }
        let (kept, staged) = (data_dir.join(name), data_dir.join("replaced.tmp"));
        disk.remove(&staged).await.context("remove", &staged)?;
        if let Err(error) = self.copy_to(disk, &staged).await {
            disk.remove(&staged).await.context("remove", &staged)?;
            return Err(error);
        }
        disk.rename(&staged, &kept).await.context("rename into place", &kept)?;
        disk.sync_dir(data_dir).await.context("sync", data_dir)?;
        Ok(kept)
    }

    /// Whether `copy` already contains these files. Compares only the manifests and the WAL, because an
    /// interrupted repair may have added other files.
    async fn are_in(&self, disk: &dyn Disk, copy: &Path) -> bool {
        for path in self.paths.iter().filter(|path| path.starts_with("snap") || path.starts_with("wal")) {
            if !are_equal(disk, [&self.member_dir.join(path), &copy.join(path)]).await.unwrap_or(false) {
                return false;
            }
        }
        true
    }

    async fn copy_to(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), DiskError> {
        let member_dir = data_dir.join("member");
        for part in PARTS {
            // Create and rename, because with `--wal-dir` the disk would create a symlink instead of a
            // directory named `wal`.
            let (new, dir) = (member_dir.join(format!("new-{part}")), member_dir.join(part));
            disk.create_dir(&member_dir).await.context("create", &member_dir)?;
            if !part.is_empty() {
                disk.create_dir(&new).await.context("create", &new)?;
                disk.rename(&new, &dir).await.context("rename into place", &dir)?;
            }
            for path in self.paths.iter().filter(|path| path.parent() == Some(Path::new(part))) {
                copy_file(disk, &self.member_dir.join(path), &member_dir.join(path)).await?;
            }
            disk.sync_dir(&dir).await.context("sync", &dir)?;
        }
        disk.sync_dir(data_dir).await.context("sync", data_dir)
    }
}

async fn are_equal(disk: &dyn Disk, [one, other]: [&Path; 2]) -> Result<bool, DiskError> {
    let files = (disk.open(one).await.context("open", one)?, disk.open(other).await.context("open", other)?);
    let mut offset = 0;
    loop {
        let chunk = read_around_errors(&*files.0, one, offset, CHUNK_BYTES).await?;
        let is_equal = chunk == read_around_errors(&*files.1, other, offset, CHUNK_BYTES).await?;
        if !is_equal || chunk.is_empty() {
            return Ok(is_equal);
        }
        offset += chunk.len() as u64;
    }
}

pub(crate) async fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), DiskError> {
    let source = match disk.open(from).await {
        // The file was garbage-collected after it was listed.
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened.context("open", from)?,
    };
    let (copy, length) =
        (disk.create(to).await.context("create", to)?, source.length().await.context("measure", from)?);
    for offset in (0..length).step_by(CHUNK_BYTES) {
        let chunk = read_around_errors(&*source, from, offset, CHUNK_BYTES).await?;
        copy.write_at(offset, chunk).await.context("write", to)?;
    }
    copy.sync_data().await.context("sync", to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::real::RealDisk;
    use crate::metrics::Metrics;
    use std::fs;

    #[tokio::test]
    async fn earlier_copy_is_reused_only_if_identical() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), RealDisk::start(Metrics::new().disk).unwrap());
        let member = dir.path().join("member");
        fs::create_dir_all(member.join("wal")).unwrap();
        for (entries, expected) in
            [("one", "7"), ("one", "7"), ("one more", "7-2"), ("", "7-3"), ("one more", "7-2")]
        {
            fs::write(member.join("wal/1.wal"), entries).unwrap();
            let copy = OldFiles::list(&disk, &member).await.unwrap().copy(&disk, 7).await.unwrap();
            assert_eq!(copy, dir.path().join(format!("replaced-boot-{expected}")));
            assert_eq!(fs::read_to_string(copy.join("member/wal/1.wal")).unwrap(), entries);
        }
    }
}
