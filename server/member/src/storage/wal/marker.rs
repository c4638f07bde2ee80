//! The empty file `member/segment-N`, which shows that the WAL has reached segment N.
//!
//! Nothing in a segment says that another one follows, so the loss of the newest would look like a shorter log. The
//! marker is created after its segment is durable, and is only a lower bound: it may lag behind or be absent.

use super::{OpenError, Wal, WalConfig, list_segments, segment_path};
use crate::disk::{Context, Disk, DiskError};
use detcd_engine::probe;
use detcd_engine::wal::WalError;
use std::path::PathBuf;
use std::sync::Arc;

const PREFIX: &str = "segment-";

fn path(config: &WalConfig, number: u64) -> PathBuf {
    config.dir.with_file_name(format!("{PREFIX}{number:016x}"))
}

async fn list(disk: &dyn Disk, config: &WalConfig) -> Result<Vec<u64>, DiskError> {
    let dir = config.dir.parent().unwrap_or(&config.dir);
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
    /// The work that marks the newest segment, if that has changed. Appends need not wait for it.
    pub(crate) fn mark_newest_segment(
        &mut self,
    ) -> Option<impl Future<Output = Result<(), DiskError>> + use<>> {
        let newest = self.segments.back().expect("a log has a segment").number;
        let has_changed = std::mem::replace(&mut self.marked, newest) != newest;
        has_changed.then(|| mark(Arc::clone(&self.disk), self.config.clone(), newest))
    }
}

async fn mark(disk: Arc<dyn Disk>, config: WalConfig, newest: u64) -> Result<(), DiskError> {
    let marker = path(&config, newest);
    match disk.create(&marker).await.context("create", &marker) {
        Err(error) if error.is_no_room() => return Ok(()),
        created => drop(created?),
    }
    for number in list(&*disk, &config).await?.into_iter().filter(|number| *number < newest) {
        let older = path(&config, number);
        disk.remove(&older).await.context("remove", &older)?;
    }
    Ok(())
}
