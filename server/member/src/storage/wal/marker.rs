//! Empty marker files that record the extent of the WAL. They are only lower bounds, because earlier releases
//! do not write them.
//!
//! - `member/segment-N`: a segment does not record whether another one follows, so the loss of the newest
//!   would look like a shorter log. The marker becomes durable after its segment, and before any record in it
//!   is acknowledged.
//! - `member/stopped-N-OFFSET`: corruption that includes the closing record would look like a torn write. The
//!   marker records how much of segment N was durable at the last clean stop. Each stop renames it.
//!   There are several only if one copy of the directory was written over another. The WAL may then be that
//!   of either copy, so the earliest marker counts.

use super::recover::read_intact;
use super::{OpenError, Wal, WalConfig, list_segments, segment_path};
use crate::disk::{Context, Disk, DiskError};
use detcd_engine::probe;
use detcd_engine::wal::{CLOSING_BYTES, WalError};
use futures_util::{FutureExt, TryFutureExt};
use std::path::{Path, PathBuf};

const PREFIX: &str = "segment-";
const STOPPED_PREFIX: &str = "stopped-";

fn path(config: &WalConfig, number: u64) -> PathBuf {
    config.dir.with_file_name(format!("{PREFIX}{number:016x}"))
}

pub(super) fn dir(config: &WalConfig) -> &Path {
    config.dir.parent().unwrap_or(&config.dir)
}

fn stopped_path(config: &WalConfig, (number, offset): (u64, u64)) -> PathBuf {
    config.dir.with_file_name(format!("{STOPPED_PREFIX}{number:016x}-{offset:016x}"))
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Markers {
    /// The newest segment that is known to have existed. The first segment needs no marker.
    pub(super) segment: u64,
    /// The segment number and offset of the log's end at the last clean stop.
    pub(super) stopped: Option<(u64, u64)>,
    /// Whether there are markers of later stops too.
    pub(super) has_later_stops: bool,
}

fn number(digits: &str) -> Option<u64> {
    u64::from_str_radix(digits, 16).ok()
}

/// The numbers that the segment markers among these file names record.
fn segments(names: &[String]) -> impl Iterator<Item = u64> {
    names.iter().filter_map(|name| number(name.strip_prefix(PREFIX)?))
}

/// The positions that the stop markers among these file names record.
fn stops(names: &[String]) -> impl Iterator<Item = (u64, u64)> {
    let pairs = names.iter().filter_map(|name| name.strip_prefix(STOPPED_PREFIX)?.split_once('-'));
    pairs.filter_map(|(segment, offset)| number(segment).zip(number(offset)))
}

impl Markers {
    pub(crate) async fn read(disk: &dyn Disk, config: &WalConfig) -> Result<Markers, DiskError> {
        let names = disk.list(dir(config)).await.context("list", dir(config))?;
        let segment = segments(&names).fold(1, u64::max);
        Ok(Markers { segment, stopped: stops(&names).min(), has_later_stops: stops(&names).count() > 1 })
    }

    /// The highest segment number that any marker names.
    pub(super) fn newest_segment(self) -> u64 {
        self.stopped.map_or(self.segment, |(number, _)| number.max(self.segment))
    }

    /// Returns an error if a log that ends at this position is shorter than it was at the last clean stop.
    pub(super) fn lost_tail(self, config: &WalConfig, number: u64, offset: u64) -> Option<OpenError> {
        let (_, durable_bytes) = self.stopped.filter(|stopped| (number, offset) < *stopped)?;
        let problem = "no valid record begins there".to_owned();
        let proof = format!("{durable_bytes} bytes had been synced when the member stopped");
        Some(OpenError::Segment {
            path: segment_path(&config.dir, number),
            cause: WalError::Corrupt { offset, problem, proof },
        })
    }
}

pub(crate) fn is_marker(name: &str) -> bool {
    name.starts_with(PREFIX) || name.starts_with(STOPPED_PREFIX)
}

/// Whether the segment that the stop marker among `names` refers to is intact, and ends at that marker.
pub(crate) async fn ends_at_stop(
    disk: &dyn Disk,
    config: &WalConfig,
    names: &[String],
) -> Result<bool, DiskError> {
    let Some((number, offset)) = stops(names).max() else { return Ok(false) };
    let segment = read_intact(disk, config, number).await?;
    Ok(segment.is_some_and(|(contents, _)| contents.end_offset == offset + CLOSING_BYTES))
}

/// The markers that a WAL which ends at this segment and offset cannot have.
pub(super) async fn beyond(
    disk: &dyn Disk,
    config: &WalConfig,
    end: (u64, u64),
) -> Result<Vec<PathBuf>, DiskError> {
    let names = disk.list(dir(config)).await.context("list", dir(config))?;
    let segments = segments(&names).filter(|number| *number > end.0).map(|number| path(config, number));
    Ok(segments
        .chain(stops(&names).filter(|stop| *stop > end).map(|stop| stopped_path(config, stop)))
        .collect())
}

/// Returns an error if the newest segment is missing.
pub(crate) async fn missing_end(
    disk: &dyn Disk,
    config: &WalConfig,
    markers: Markers,
) -> Result<Option<OpenError>, DiskError> {
    let marked = markers.newest_segment();
    if list_segments(disk, config).await?.pop() >= Some(marked) {
        return Ok(None);
    }
    probe!("newest_segment_missing");
    let (problem, proof) = ("the file is missing".to_owned(), "if it was moved, put it back".to_owned());
    let cause = WalError::Corrupt { offset: 0, problem, proof };
    Ok(Some(OpenError::Segment { path: segment_path(&config.dir, marked), cause }))
}

impl Wal {
    /// Whether the markers show that one copy of the directory was written over another.
    pub(crate) fn has_later_stops(&self) -> bool {
        self.has_later_stops
    }

    /// Removes all stop markers but the earliest, which would otherwise weaken the marker of the next stop.
    pub(crate) async fn remove_later_stops(&mut self) -> Result<(), DiskError> {
        if !std::mem::take(&mut self.has_later_stops) {
            return Ok(());
        }
        let (disk, config) = (&*self.disk, &self.config);
        tracing::warn!(
            dir = %dir(config).display(),
            "one copy of the data directory was written over another; continuing from the one that the WAL belongs to"
        );
        let names = disk.list(dir(config)).await.context("list", dir(config))?;
        for later in stops(&names).filter(|stop| Some(*stop) > self.stopped) {
            let marker = stopped_path(config, later);
            disk.remove(&marker).await.context("remove", &marker)?;
        }
        disk.sync_dir(dir(config)).await.context("sync", dir(config))
    }

    /// Records the end of a log whose closing record is durable. The offset excludes that record, because it
    /// holds no data.
    ///
    /// This only queues the operations. Closing the disk waits for them, as for all other unfinished work.
    pub(super) fn mark_stop(&self) {
        let (disk, config) = (&*self.disk, &self.config);
        let end = (
            self.segments.back().expect("a log has a segment").number,
            self.chain.end_offset() - CLOSING_BYTES,
        );
        let marker = stopped_path(config, end);
        let placed = match self.stopped {
            None => disk.create(&marker).map_ok(drop).boxed(),
            Some(older) if older < end => disk.rename(&stopped_path(config, older), &marker),
            Some(_) => return,
        };
        let synced = disk.sync_dir(dir(config));
        tokio::spawn(async move {
            if let Err(error) = placed.await.and(synced.await).context("create", &marker) {
                tracing::warn!(%error, "failed to record the end of the WAL; the next start treats this stop as a crash");
            }
        });
    }

    /// Durably marks the newest segment, if it has changed. A full disk is not an error, because the writes
    /// that free space must proceed; the next call retries.
    pub(super) async fn mark_newest_segment(&mut self) -> Result<(), DiskError> {
        let newest = self.segments.back().expect("a log has a segment").number;
        if self.marked == newest {
            return Ok(());
        }
        let (disk, config) = (&*self.disk, &self.config);
        let marker = path(config, newest);
        // Rename the previous marker if there is one, because a rename needs no free inode.
        let placed = match Markers::read(disk, config).await?.segment {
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
