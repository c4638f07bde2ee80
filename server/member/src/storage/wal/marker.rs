//! The empty file `member/segment-N`, which shows that the WAL has reached segment N.
//!
//! Nothing in a segment says that another one follows, so the loss of the newest would look like a shorter log. The
//! marker becomes durable after its segment, and before any record in it is acknowledged. It is only a lower bound,
//! because earlier releases do not write it.

use super::{OpenError, Wal, WalConfig, list_segments, segment_path};
use crate::disk::{Context, Disk, DiskError};
use detcd_engine::probe;
use detcd_engine::wal::WalError;
use std::path::{Path, PathBuf};

const PREFIX: &str = "segment-";

fn path(config: &WalConfig, number: u64) -> PathBuf {
    config.dir.with_file_name(format!("{PREFIX}{number:016x}"))
}

fn dir(config: &WalConfig) -> &Path {
    config.dir.parent().unwrap_or(&config.dir)
}

async fn list(disk: &dyn Disk, config: &WalConfig) -> Result<Vec<u64>, DiskError> {
    let dir = dir(config);
    let names = disk.list(dir).await.context("list", dir)?;
    Ok(names.iter().filter_map(|name| u64::from_str_radix(name.strip_prefix(PREFIX)?, 16).ok()).collect())
}

/// The newest segment that is known to have existed. The first needs no marker.
pub(super) async fn marked_segment(disk: &dyn Disk, config: &WalConfig) -> Result<u64, DiskError> {
    Ok(list(disk, config).await?.into_iter().fold(1, u64::max))
}

/// The error for a newest segment that is missing.
pub(crate) async fn missing_end(disk: &dyn Disk, config: &WalConfig) -> Result<Option<OpenError>, DiskError> {
    let marked = marked_segment(disk, config).await?;
    if list_segments(disk, config).await?.pop() >= Some(marked) {
        return Ok(None);
    }
    probe!("newest_segment_missing");
    let (problem, proof) = ("the file is missing".to_owned(), "if it was moved, put it back".to_owned());
    let cause = WalError::Corrupt { offset: 0, problem, proof };
    Ok(Some(OpenError::Segment { path: segment_path(&config.dir, marked), cause }))
}

impl Wal {
    /// Durably marks the newest segment, if that has changed. On a full disk the next call tries again, because the
    /// writes that free space must go on.
    pub(crate) async fn mark_newest_segment(&mut self) -> Result<(), DiskError> {
        let newest = self.segments.back().expect("a log has a segment").number;
        if self.marked == newest {
            return Ok(());
        }
        let (disk, config) = (&*self.disk, &self.config);
        let marker = path(config, newest);
        // A rename needs no free inode.
        let placed = match marked_segment(disk, config).await? {
            1 => disk.create(&marker).await.map(drop),
            older if older < newest => disk.rename(&path(config, older), &marker).await,
            _ => Ok(()),
        };
        match placed.context("create", &marker) {
            Err(error) if error.is_no_room() => return Ok(()),
            placed => placed?,
        }
        disk.sync_dir(dir(config)).await.context("sync", dir(config))?;
        self.marked = newest;
        Ok(())
    }
}
