//! Reads the intact parts of a corrupt WAL, and replaces it.

use super::marker::{self, Markers, missing_end};
use super::recover::{Added, OpenError, PIECE_BYTES, read};
use super::{
    FIRST_SEGMENT_BYTES_MAX, UNFINISHED, WalConfig, begin_segment, header, list_segments, make_file,
    segment_numbers, segment_path, starts_at_or_before,
};
use crate::disk::{Context, Disk, DiskError, read_around_errors};
use crate::storage::data_dir::Meta;
use crate::storage::inventory;
use detcd_engine::raft::{HardState, LogRecord};
use detcd_engine::wal::repair::{self, Fragments, Suffix};
use detcd_engine::wal::{
    ExpectedSegment, HEADER_BYTES, LogReplay, LogTail, SegmentHeader, encode_batch, encode_closing,
    encode_header,
};
use std::path::Path;

/// An upper bound of the overhead of a record with one entry.
const RECORD_OVERHEAD_BYTES: u64 = 128;

/// How to dispose of the segments of a replaced WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OldSegments {
    Remove,
    /// Rename them with the suffix `.damaged`.
    Keep,
}

/// The segments that may have entries after the index `covered`.
async fn list_after(disk: &dyn Disk, config: &WalConfig, covered: u64) -> Result<Vec<u64>, DiskError> {
    let mut numbers = list_segments(disk, config).await?;
    let mut first = numbers.len().saturating_sub(1);
    while first > 0 && !starts_at_or_before(disk, config, numbers[first], covered).await? {
        first -= 1;
    }
    Ok(numbers.split_off(first))
}

/// Reads the log after the index `covered`, up to the first error. Also returns that error, and whether the
/// log ends in a torn record. Changes no file.
pub(crate) async fn read_intact(
    disk: &dyn Disk,
    config: &WalConfig,
    covered: u64,
) -> Result<(LogReplay, Option<OpenError>, bool), DiskError> {
    let numbers = list_after(disk, config, covered).await?;
    let (mut added, mut previous) = (Added::new(LogReplay::after(covered)), None);
    let WalConfig { cluster, member, incarnation, .. } = *config;
    let (mut end, mut is_torn) = ((0, 0), false);
    for (number, found) in (numbers.first().copied().unwrap_or(0)..).zip(&numbers) {
        let path = segment_path(&config.dir, number);
        if *found != number {
            return Ok((added.replay, Some(OpenError::Missing { path }), false));
        }
        let expected = ExpectedSegment { cluster, member, incarnation, number, previous };
        match read(disk, &path, expected, Some(found) == numbers.last(), &mut added).await {
            Ok((contents, _)) => {
                is_torn = contents.torn.is_some();
                (previous, end) = (Some(contents.chain.checksum()), (number, contents.end_offset))
            }
            Err(problem) => return Ok((added.replay, Some(problem), false)),
        }
    }
    Ok((added.replay, lost_end(disk, config, end).await?, is_torn))
}

/// Returns an error if the markers show that the log extended beyond this segment and offset.
async fn lost_end(
    disk: &dyn Disk,
    config: &WalConfig,
    (number, offset): (u64, u64),
) -> Result<Option<OpenError>, DiskError> {
    let markers = Markers::read(disk, config).await?;
    Ok(missing_end(disk, config, markers).await?.or_else(|| markers.lost_tail(config, number, offset)))
}

/// Reads every intact record that `fragments` needs. Changes no file.
pub(crate) async fn read_fragments(
    disk: &dyn Disk,
    config: &WalConfig,
    mut fragments: Fragments,
) -> Result<Fragments, DiskError> {
    let (WalConfig { cluster, member, incarnation, .. }, mut bytes) = (config.clone(), Vec::new());
    let mut newest = 0;
    for number in list_after(disk, config, fragments.covered_index()).await? {
        newest = number;
        read_segment(disk, &segment_path(&config.dir, number), &mut bytes).await?;
        fragments
            .push_segment(&bytes, &ExpectedSegment { cluster, member, incarnation, number, previous: None });
    }
    if lost_end(disk, config, (newest, fragments.end_offset)).await?.is_some() {
        fragments.skip_gap();
    }
    Ok(fragments)
}

/// Reads a file into `bytes`. Pages that the device cannot read are filled with ones.
async fn read_segment(disk: &dyn Disk, path: &Path, bytes: &mut Vec<u8>) -> Result<(), DiskError> {
    let file = disk.open(path).await.context("open", path)?;
    let length = usize::try_from(file.length().await.context("measure", path)?).unwrap_or(usize::MAX);
    bytes.clear();
    bytes.try_reserve_exact(length).map_err(std::io::Error::other).context("allocate memory for", path)?;
    for at in (0..length as u64).step_by(PIECE_BYTES) {
        bytes.extend(read_around_errors(&*file, path, at, PIECE_BYTES).await?);
    }
    Ok(())
}

/// Reads the member's identity from the newest intact segment header. The boot count is set to 0.
pub(crate) async fn read_identity(disk: &dyn Disk, dir: &Path) -> Option<Meta> {
    for number in segment_numbers(&disk.list(dir).await.ok()?).into_iter().rev() {
        if let Some(SegmentHeader { cluster, member, incarnation, .. }) =
            repair::intact_header(read_header(disk, &segment_path(dir, number)).await)
        {
            return Some(Meta { cluster, member, incarnation, boot: 0 });
        }
    }
    None
}

/// Reads a segment's header. Returns no bytes on error.
async fn read_header(disk: &dyn Disk, path: &Path) -> Vec<u8> {
    async { disk.open(path).await?.read_at(0, HEADER_BYTES).await }.await.unwrap_or_default()
}

/// Whether this segment appears to have another format only because its version field is corrupt.
pub(crate) async fn has_corrupt_version(disk: &dyn Disk, path: &Path) -> bool {
    repair::has_corrupt_version(&read_header(disk, path).await)
}

/// Replaces the WAL with `log`, which must start at a durable manifest.
///
/// The new segment's number leaves a gap, and the old segments are removed oldest first. If a crash leaves
/// both old and new segments, every release rejects the WAL because of the gap, and the replacement can be
/// retried.
pub(crate) async fn replace(
    disk: &dyn Disk,
    config: &WalConfig,
    log: Suffix,
    old: OldSegments,
) -> Result<(), DiskError> {
    let numbers = list_segments(disk, config).await?;
    let newest = numbers.iter().copied().fold(Markers::read(disk, config).await?.newest_segment(), u64::max);
    inventory::remove(disk, marker::dir(config)).await?;
    write_segment(disk, config, newest.saturating_add(2), log).await?;
    for path in numbers.into_iter().map(|number| segment_path(&config.dir, number)) {
        match old {
            OldSegments::Remove => disk.remove(&path).await.context("remove", &path)?,
            OldSegments::Keep => {
                disk.rename(&path, &path.with_extension("wal.damaged")).await.context("rename", &path)?
            }
        }
        disk.sync_dir(&config.dir).await.context("sync", &config.dir)?;
    }
    Ok(())
}

async fn write_segment(
    disk: &dyn Disk,
    config: &WalConfig,
    number: u64,
    log: Suffix,
) -> Result<(), DiskError> {
    let Suffix { base: (last_index, last_term), entries, hard_state } = log;
    let up_to = |index: u64| HardState { commit: hard_state.commit.min(index), ..hard_state };
    let entries_bytes: u64 =
        entries.iter().map(|entry| entry.data.len() as u64 + RECORD_OVERHEAD_BYTES).sum();
    let length = entries_bytes + config.segment_bytes.min(FIRST_SEGMENT_BYTES_MAX);
    let header =
        header(config, number, 0, LogTail { hard_state: up_to(last_index), last_index, last_term }, length);
    let (file, (_, mut chain), mut bytes) =
        (make_file(disk, config, length).await?, encode_header(&header), Vec::new());
    for entry in entries {
        // The segment is synced before it is renamed, so no record in it can be torn.
        let synced_bytes = chain.end_offset();
        let record = LogRecord::Append { hard_state: Some(up_to(entry.index)), entries: vec![entry] };
        encode_batch(&mut chain, &[record], synced_bytes, &mut bytes);
    }
    if !bytes.is_empty() {
        encode_closing(&mut chain, &mut bytes);
        file.write_at(HEADER_BYTES as u64, bytes).await.context("write", &config.dir.join(UNFINISHED))?;
    }
    begin_segment(disk, config, &*file, &header).await.map(drop)
}
