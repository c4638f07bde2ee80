//! Reads what is left of a corrupt WAL, and replaces it.

use super::recover::{Added, OpenError, PIECE_BYTES, read};
use super::{
    FIRST_SEGMENT_BYTES_MAX, UNFINISHED, WalConfig, begin_segment, begins_by, header, make_file,
    segment_numbers, segment_path,
};
use crate::disk::{Context, Disk, DiskError, is_media_error};
use crate::storage::snapshot_file::SnapshotName;
use detcd_engine::raft::{HardState, LogRecord};
use detcd_engine::wal::repair::{self, Fragments, Suffix};
use detcd_engine::wal::{
    ExpectedSegment, HEADER_BYTES, LogReplay, LogTail, encode_batch, encode_closing, encode_header,
};
use std::path::Path;

/// The kernel reads a whole page or none of it.
const PAGE_BYTES: usize = 4096;
/// More than a record adds to the data of one entry.
const RECORD_OVERHEAD_BYTES: u64 = 128;

/// What becomes of the segments of a replaced WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OldSegments {
    Remove,
    /// They get the suffix `.damaged`.
    Keep,
}

async fn list(disk: &dyn Disk, config: &WalConfig) -> Result<Vec<u64>, DiskError> {
    Ok(segment_numbers(&disk.list(&config.dir).await.context("list", &config.dir)?))
}

/// The segments that may have entries after the index `covered`.
async fn list_after(disk: &dyn Disk, config: &WalConfig, covered: u64) -> Result<Vec<u64>, DiskError> {
    let mut numbers = list(disk, config).await?;
    let mut first = numbers.len().saturating_sub(1);
    while first > 0 && !begins_by(disk, config, numbers[first], covered).await? {
        first -= 1;
    }
    Ok(numbers.split_off(first))
}

/// Reads the log after the index `covered` up to the first problem, and returns that too. Changes no file.
pub(crate) async fn read_intact(
    disk: &dyn Disk,
    config: &WalConfig,
    covered: u64,
) -> Result<(LogReplay, Option<OpenError>), DiskError> {
    let numbers = list_after(disk, config, covered).await?;
    let (mut added, mut previous) = (Added::new(LogReplay::after(covered)), None);
    let WalConfig { cluster, member, incarnation, .. } = *config;
    for (number, found) in (numbers.first().copied().unwrap_or(0)..).zip(&numbers) {
        let path = segment_path(&config.dir, number);
        if *found != number {
            return Ok((added.replay, Some(OpenError::Missing { path })));
        }
        let expected = ExpectedSegment { cluster, member, incarnation, number, previous };
        match read(disk, &path, expected, Some(found) == numbers.last(), &mut added).await {
            Ok((contents, _)) => previous = Some(contents.chain.checksum()),
            Err(problem) => return Ok((added.replay, Some(problem))),
        }
    }
    Ok((added.replay, None))
}

/// Reads every intact record after the oldest of these snapshots. Changes no file.
pub(crate) async fn read_fragments(
    disk: &dyn Disk,
    config: &WalConfig,
    snapshots: &[SnapshotName],
) -> Result<Fragments, DiskError> {
    let mut fragments = Fragments::new(snapshots.iter().map(|name| (name.index, name.term)).collect());
    let (WalConfig { cluster, member, incarnation, .. }, mut bytes) = (config.clone(), Vec::new());
    for number in list_after(disk, config, fragments.covered_index()).await? {
        read_around_errors(disk, &segment_path(&config.dir, number), &mut bytes).await?;
        fragments
            .push_segment(&bytes, &ExpectedSegment { cluster, member, incarnation, number, previous: None });
    }
    Ok(fragments)
}

/// Reads a file into `bytes`, with ones in place of the pages that the device cannot read.
async fn read_around_errors(disk: &dyn Disk, path: &Path, bytes: &mut Vec<u8>) -> Result<(), DiskError> {
    let file = disk.open(path).await.context("open", path)?;
    let length = usize::try_from(file.length().await.context("measure", path)?).unwrap_or(usize::MAX);
    bytes.clear();
    bytes.try_reserve_exact(length).map_err(std::io::Error::other).context("allocate memory for", path)?;
    let mut by_page_until = 0;
    while bytes.len() < length {
        let at = bytes.len();
        let step_bytes = if at < by_page_until { PAGE_BYTES } else { PIECE_BYTES };
        match file.read_at(at as u64, step_bytes).await.context("read", path) {
            Ok(read) if read.is_empty() => break,
            Ok(read) => bytes.extend_from_slice(&read),
            Err(error) if !is_media_error(&error) => return Err(error),
            Err(_) if at < by_page_until => bytes.resize(length.min(at + PAGE_BYTES), 0xff),
            Err(_) => by_page_until = at + PIECE_BYTES,
        }
    }
    Ok(())
}

/// Whether this segment only seems to have another format.
pub(crate) async fn has_corrupt_version(disk: &dyn Disk, path: &Path) -> bool {
    let header = async { disk.open(path).await?.read_at(0, HEADER_BYTES).await };
    header.await.is_ok_and(|header| repair::has_corrupt_version(&header))
}

/// Replaces the log with one that reaches back to a durable manifest.
///
/// The new segment's number leaves a gap, and the old segments go oldest first. So no release starts from a mixture
/// that a crash leaves, and the replacement can be repeated.
pub(crate) async fn replace(
    disk: &dyn Disk,
    config: &WalConfig,
    log: Suffix,
    old: OldSegments,
) -> Result<(), DiskError> {
    let numbers = list(disk, config).await?;
    write_segment(disk, config, numbers.last().map_or(1, |last| last.saturating_add(2)), log).await?;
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
        // The segment is durable before it gets its name, so no record in it can be torn.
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
