//! Records which segments a running member has, and finds the files that lie outside them (see `inventory`).

use super::recover::read_intact;
use super::{Wal, WalConfig, list_segments, marker, read_header, segment_path};
use crate::disk::{Context, Disk, DiskError};
use crate::storage::inventory;
use detcd_engine::wal::SegmentContents;
use std::fmt;
use std::path::PathBuf;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    first: u64,
    last: u64,
    /// The offset of this member's own stop marker in the last segment, or 0. A shorter segment has lost records.
    stop_offset: u64,
    /// The index of the manifest that this start loaded, or of a later one. An older file may be a stray.
    pub(crate) manifest_index: u64,
}

impl fmt::Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Extent { first, last, stop_offset, manifest_index } = self;
        write!(f, "running {first:016x}-{last:016x}-{stop_offset:016x}-{manifest_index:016x}")
    }
}

impl Extent {
    pub(crate) fn parse(line: &str) -> Option<Extent> {
        let mut numbers =
            line.strip_prefix("running ")?.splitn(4, '-').map(|digits| u64::from_str_radix(digits, 16).ok());
        Some(Extent {
            first: numbers.next()??,
            last: numbers.next()??,
            stop_offset: numbers.next()??,
            manifest_index: numbers.next()??,
        })
    }
}

impl Wal {
    /// Updates the inventory and the segment marker. Call it after a start has changed `meta`, before a record in
    /// a new segment is acknowledged, and after a segment or a manifest is removed.
    pub(crate) async fn record_extent(&mut self, manifest_index: u64) -> Result<(), DiskError> {
        let (first, last) = (self.segments[0].number, self.segments[self.segments.len() - 1].number);
        let stop_offset = self.stopped.filter(|(number, _)| *number == last).map_or(0, |(_, offset)| offset);
        let manifest_index =
            self.recorded_extent.map_or(0, |extent| extent.manifest_index).max(manifest_index);
        let extent = Extent { first, last, stop_offset, manifest_index };
        if self.recorded_extent != Some(extent) {
            let dir = marker::dir(&self.config);
            inventory::write_running(&*self.disk, dir, extent).await?;
            // Later writes reuse the file.
            if self.recorded_extent.replace(extent).is_none() {
                self.disk.sync_dir(dir).await.context("sync", dir)?;
            }
        }
        self.mark_newest_segment().await
    }
}

/// The segments and markers that are not part of a WAL.
#[derive(Debug, Default)]
pub(crate) struct Outside {
    pub(crate) paths: Vec<PathBuf>,
    /// The WAL's last index, if some of the files lie beyond its end.
    pub(crate) after_index: Option<u64>,
}

/// Finds the files outside an extent. A crash can leave an outdated one, so segments that the checksum chain
/// links to it count as inside.
pub(crate) async fn outside(
    disk: &dyn Disk,
    config: &WalConfig,
    Extent { first, last, stop_offset, .. }: Extent,
) -> Result<Outside, DiskError> {
    let numbers = list_segments(disk, config).await?;
    let mut outside = Outside::default();
    // This spares an ordinary start after a crash from reading its last segment again.
    let is_all_inside = numbers.iter().all(|number| (first..=last).contains(number))
        && marker::beyond(disk, config, (last, stop_offset)).await?.is_empty();
    if is_all_inside || first > last || !numbers.contains(&last) {
        return Ok(outside);
    }
    let segment =
        read_intact(disk, config, last).await?.filter(|(contents, _)| contents.end_offset >= stop_offset);
    let Some(segment) = segment else { return Ok(outside) };
    // A segment is created before the extent includes it, so the WAL may end one segment later.
    let end = match is_continued(disk, config, &numbers, &segment.0).await? {
        true => read_intact(disk, config, last + 1).await?,
        false => Some(segment),
    };
    let path = |number: &u64| segment_path(&config.dir, *number);
    if let Some((contents, last_index)) = end
        && !is_continued(disk, config, &numbers, &contents).await?
    {
        let last = contents.header.number;
        outside.paths = marker::beyond(disk, config, (last, contents.end_offset)).await?;
        outside.paths.extend(numbers.iter().filter(|number| **number > last).map(path));
        outside.after_index = (!outside.paths.is_empty()).then_some(last_index);
    }
    if let Some(before) = numbers.iter().rfind(|number| **number < first) {
        let is_linked = match read_intact(disk, config, *before).await? {
            Some((contents, _)) => is_continued(disk, config, &numbers, &contents).await?,
            None => false,
        };
        if !is_linked {
            outside.paths.extend(numbers.iter().filter(|number| **number < first).map(path));
        }
    }
    Ok(outside)
}

async fn is_continued(
    disk: &dyn Disk,
    config: &WalConfig,
    numbers: &[u64],
    segment: &SegmentContents,
) -> Result<bool, DiskError> {
    let (next, previous) = (segment.header.number + 1, Some(segment.chain.checksum()));
    Ok(numbers.contains(&next) && read_header(disk, config, next, previous).await?.is_some())
}
