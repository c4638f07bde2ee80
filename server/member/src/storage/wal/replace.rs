//! Reads what is left of a corrupt WAL, and replaces it with an empty one.

use super::recover::{Added, OpenError, read};
use super::{
    FIRST_SEGMENT_BYTES_MAX, WalConfig, begin_segment, begins_by, header, make_file, segment_numbers,
    segment_path,
};
use crate::disk::{Context, Disk, DiskError};
use detcd_engine::raft::HardState;
use detcd_engine::wal::{ExpectedSegment, LogReplay, LogTail};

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

/// Reads the log after the index `covered` up to the first problem, and returns that too. Changes no file.
pub(crate) async fn read_intact(
    disk: &dyn Disk,
    config: &WalConfig,
    covered: u64,
) -> Result<(LogReplay, Option<OpenError>), DiskError> {
    let numbers = list(disk, config).await?;
    let mut first = numbers.len().saturating_sub(1);
    while first > 0 && !begins_by(disk, config, numbers[first], covered).await? {
        first -= 1;
    }
    let (mut added, mut previous) = (Added::new(LogReplay::after(covered)), None);
    let WalConfig { cluster, member, incarnation, .. } = *config;
    for (number, found) in (numbers.get(first).copied().unwrap_or(0)..).zip(&numbers[first..]) {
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

/// The term and the vote, if the newest segment is intact.
pub(crate) async fn last_hard_state(
    disk: &dyn Disk,
    config: &WalConfig,
) -> Result<Option<HardState>, DiskError> {
    let Some(number) = list(disk, config).await?.pop() else { return Ok(None) };
    let WalConfig { cluster, member, incarnation, .. } = *config;
    let expected = ExpectedSegment { cluster, member, incarnation, number, previous: None };
    let mut added = Added::new(LogReplay::after(u64::MAX));
    let contents = read(disk, &segment_path(&config.dir, number), expected, true, &mut added).await;
    Ok(contents.ok().map(|_| added.replay.tail().hard_state))
}

/// Replaces the log with an empty one that ends at `tail`, where a durable manifest must stand.
///
/// The new segment's number leaves a gap, and the old segments go oldest first. So no release starts from a mixture
/// that a crash leaves, and the replacement can be repeated.
pub(crate) async fn replace(
    disk: &dyn Disk,
    config: &WalConfig,
    tail: LogTail,
    old: OldSegments,
) -> Result<(), DiskError> {
    let numbers = list(disk, config).await?;
    let length = config.segment_bytes.min(FIRST_SEGMENT_BYTES_MAX);
    let file = make_file(disk, config, length).await?;
    let number = numbers.last().map_or(1, |last| last.saturating_add(2));
    begin_segment(disk, config, &*file, &header(config, number, 0, tail, length)).await?;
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
