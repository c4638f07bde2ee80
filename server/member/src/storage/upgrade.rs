//! Migrates a data directory of release b3f1ceb in place.
//!
//! 1. Read and verify everything. Write the new snapshot and one new WAL segment under temporary names.
//! 2. Replace the snapshot and remove the others.
//! 3. Give the new segment the next number.
//! 4. Remove the old segments, oldest first.
//!
//! Until step 4 ends, the oldest segment has the old version, so the next start runs the migration again. It
//! accepts a snapshot in either layout, and skips to step 4 if the new segment exists.

use super::data_dir::DataDirError;
use super::snapshot_file::{self, ReadError, SnapshotName, SnapshotWriter};
use super::wal::{WalConfig, segment_numbers, segment_path};
use crate::disk::{Context, Disk, DiskError, read_all};
use detcd_engine::legacy;
use detcd_engine::raft::{HardState, LogRecord, RecoveredLog, SnapshotMeta};
use detcd_engine::snapshot::Writer;
use detcd_engine::state::State;
use detcd_engine::wal::{self, ExpectedSegment, LogReplay, LogTail, SegmentHeader, SegmentReader};
use std::path::Path;
use std::sync::Arc;
use tracing::{info, warn};

const WRITE_BYTES: usize = 1024 * 1024;

pub(crate) async fn upgrade(
    disk: &Arc<dyn Disk>,
    config: &WalConfig,
    snap: &Path,
) -> Result<(), DataDirError> {
    let dir = &config.dir;
    info!(wal_dir = %dir.display(), "migrating the data directory from WAL format 1");
    let mut numbers = segment_numbers(&disk.list(dir).await.context("list", dir)?);
    let last = *numbers.last().expect("the caller found a segment");
    if is_migrated(&**disk, config, last).await? {
        numbers.pop();
    } else {
        convert(disk, config, snap, &numbers).await?;
    }
    for number in numbers {
        // The new segment and each removal must be durable before the next removal.
        disk.sync_dir(dir).await.context("sync", dir)?;
        let path = segment_path(dir, number);
        disk.remove(&path).await.context("remove", &path)?;
    }
    disk.sync_dir(dir).await.context("sync", dir)?;
    info!(wal_dir = %dir.display(), "migrated the data directory");
    Ok(())
}

fn damaged(path: &Path, problem: impl ToString) -> DataDirError {
    DataDirError::Damaged { path: path.to_owned(), problem: problem.to_string() }
}

fn expected(config: &WalConfig, number: u64, previous: Option<u32>) -> ExpectedSegment {
    ExpectedSegment {
        cluster: config.cluster,
        member: config.member,
        incarnation: config.incarnation,
        number,
        previous,
    }
}

/// Whether a segment has the current version and depends on no earlier segment.
async fn is_migrated(disk: &dyn Disk, config: &WalConfig, number: u64) -> Result<bool, DiskError> {
    let path = segment_path(&config.dir, number);
    let file = disk.open(&path).await.context("open", &path)?;
    let header = file.read_at(0, wal::HEADER_BYTES).await.context("read", &path)?;
    let mut reader = SegmentReader::new(expected(config, number, Some(0)), true, header.len());
    Ok(reader.push(&header).is_ok()
        && reader.header().is_some_and(|header| header.tail == LogTail::default()))
}

async fn convert(
    disk: &Arc<dyn Disk>,
    config: &WalConfig,
    snap: &Path,
    numbers: &[u64],
) -> Result<(), DataDirError> {
    let names = snapshot_file::list(&**disk, snap).await?;
    let (meta, state) = read_snapshot(&**disk, snap, &names).await?;
    let replay = read_log(&**disk, config, numbers, meta.index).await?;
    let mut chunks = Writer::new(meta.clone(), state.view());
    let log = legacy::convert_log(replay, &meta, state).map_err(|problem| damaged(&config.dir, problem))?;
    info!(snapshot = meta.index, entries = log.entries.len(), "writing the migrated snapshot and WAL");
    let (name, number) = (SnapshotName::of(&meta), numbers[numbers.len() - 1] + 1);
    let tmp = config.dir.join("upgrade.wal.tmp");
    write_segment(&**disk, &tmp, expected(config, number, None), &records(meta, log)).await?;
    let mut snapshot = SnapshotWriter::create(disk, snap, "upgrade").await?;
    while let Some(chunk) = chunks.next_piece() {
        snapshot.push(chunk).await?;
    }
    assert!(chunks.damage().is_none(), "memory corruption detected while migrating {}", snap.display());
    snapshot.finish(name).await?;
    for other in names {
        if other > name {
            snapshot_file::set_aside(&**disk, snap, other).await?;
        } else if other < name {
            disk.remove(&other.path(snap)).await.context("remove", &other.path(snap))?;
        }
    }
    disk.sync_dir(snap).await.context("sync", snap)?;
    let path = segment_path(&config.dir, number);
    Ok(disk.rename(&tmp, &path).await.context("rename into place", &path)?)
}

/// The newest intact snapshot, in either layout.
async fn read_snapshot(
    disk: &dyn Disk,
    dir: &Path,
    names: &[SnapshotName],
) -> Result<(SnapshotMeta, State), DataDirError> {
    let mut first_error = None;
    for &name in names.iter().rev() {
        let read = match snapshot_file::read(disk, dir, name).await {
            Err(ReadError::Damaged { .. }) => {
                snapshot_file::read_with(legacy::snapshot_reader(), disk, dir, name).await
            }
            read => read,
        };
        match read {
            Ok(snapshot) => return Ok(snapshot),
            Err(ReadError::Disk(error)) => return Err(error.into()),
            Err(ReadError::Damaged { path, cause }) => {
                warn!(file = %path.display(), error = %cause, "skipping a corrupt snapshot");
                first_error.get_or_insert(damaged(&path, cause));
            }
        }
    }
    Err(first_error.unwrap_or_else(|| damaged(dir, "no snapshot found")))
}

async fn read_log(
    disk: &dyn Disk,
    config: &WalConfig,
    numbers: &[u64],
    covered: u64,
) -> Result<LogReplay, DataDirError> {
    let (mut replay, mut previous) = (LogReplay::after(covered), None);
    for (position, &number) in (1..).zip(numbers) {
        info!(segment = position, segments = numbers.len(), "reading the WAL to migrate");
        let path = segment_path(&config.dir, number);
        let bytes = read_all(disk, &path).await?;
        let segment =
            legacy::read_segment(&bytes, expected(config, number, previous), position == numbers.len());
        let segment = segment.map_err(|error| damaged(&path, error))?;
        if let Some(problem) = segment.torn {
            warn!(file = %path.display(), offset = segment.end_offset, problem, "discarding a torn write at the end of the WAL");
        }
        previous = Some(segment.chain.checksum());
        replay.begin_segment(&segment.header).map_err(|error| damaged(&path, error))?;
        for record in segment.records {
            replay.push(record).map_err(|error| damaged(&path, error))?;
        }
    }
    Ok(replay)
}

fn records(meta: SnapshotMeta, log: RecoveredLog) -> Vec<LogRecord> {
    // The commit index must not refer to entries that are not in the WAL yet, so it is written last.
    let first = LogRecord::Installed { hard_state: HardState { commit: meta.index, ..log.hard_state }, meta };
    let entries =
        log.entries.into_iter().map(|entry| LogRecord::Append { hard_state: None, entries: vec![entry] });
    let last = LogRecord::Append { hard_state: Some(log.hard_state), entries: Vec::new() };
    [first].into_iter().chain(entries).chain([last]).collect()
}

/// Writes a full segment; the first append starts the next one.
async fn write_segment(
    disk: &dyn Disk,
    path: &Path,
    id: ExpectedSegment,
    records: &[LogRecord],
) -> Result<(), DiskError> {
    let ExpectedSegment { cluster, member, incarnation, number, .. } = id;
    let header = SegmentHeader {
        cluster,
        member,
        incarnation,
        number,
        previous: 0,
        tail: LogTail::default(),
        segment_bytes: 0,
    };
    // Every record's checksum depends on the header, which holds the length, so the records are measured
    // first.
    let (_, mut measured) = wal::encode_header(&header);
    records.chunks(1).for_each(|record| wal::encode_batch(&mut measured, record, 0, &mut Vec::new()));
    let segment_bytes = measured.end_offset() + wal::CLOSING_BYTES;
    let (mut buffer, mut chain) = wal::encode_header(&SegmentHeader { segment_bytes, ..header });
    let file = disk.create(path).await.context("create", path)?;
    let mut written = 0;
    for record in records.chunks(1) {
        // The file is synced before it is renamed, so an invalid record in it is corruption, not a torn
        // write.
        let durable_bytes = chain.end_offset();
        wal::encode_batch(&mut chain, record, durable_bytes, &mut buffer);
        if buffer.len() >= WRITE_BYTES {
            file.write_at(written, std::mem::take(&mut buffer)).await.context("write", path)?;
            written = chain.end_offset();
        }
    }
    wal::encode_closing(&mut chain, &mut buffer);
    file.write_at(written, buffer).await.context("write", path)?;
    file.sync_data().await.context("sync", path)
}
