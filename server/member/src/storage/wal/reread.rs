//! The second pass of WAL recovery: reads the entries that the first pass did not keep, and applies them as
//! they arrive.

use super::recover::{DECODED_BYTES, OpenError, PIECE_BYTES};
use super::{Wal, WalConfig, segment_path};
use crate::clock::Clock;
use crate::disk::{Context, DiskError, File};
use crate::storage::value_store::ValueStore;
use detcd_engine::engine::{StateReplay, StateReplayError};
use detcd_engine::probe;
use detcd_engine::raft::LogRecord;
use detcd_engine::time::Time;
use detcd_engine::wal::{ExpectedSegment, SegmentReader};
use std::path::Path;
use std::sync::Arc;

/// The interval between progress messages, which let an operator distinguish a long replay from a hung start.
const PROGRESS_INTERVAL_MS: u64 = 5000;

/// Why the second pass failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RereadError {
    #[error(transparent)]
    Wal(#[from] OpenError),
    #[error(transparent)]
    Replay(#[from] StateReplayError),
    /// An entry needs a value that cannot be read.
    #[error(transparent)]
    Value(DiskError),
}

/// Feeds `replay` the segments that hold the entries it needs. Changes no file of the WAL.
pub(crate) async fn reread(
    wal: &Wal,
    replay: &mut StateReplay,
    store: &Arc<ValueStore>,
    clock: &dyn Clock,
) -> Result<(), RereadError> {
    let snapshot_index = replay.applied_index();
    let mut pass = Pass { replay, store, clock, report_at: clock.now(), is_disk_full: false };
    let WalConfig { ref dir, cluster, member, incarnation, .. } = wal.config;
    for (position, segment) in wal.segments.iter().enumerate() {
        if pass.is_complete() {
            break;
        }
        if segment.highest_index <= snapshot_index {
            probe!("streamed_replay_skipped_segment");
            continue;
        }
        let path = segment_path(dir, segment.number);
        let file = wal.disk.open(&path).await.context("open", &path).map_err(OpenError::Disk)?;
        let length = file.length().await.context("measure", &path).map_err(OpenError::Disk)?;
        let length = usize::try_from(length).expect("a segment's length fits in usize");
        // The first pass verified the checksum chain between segments. Each record's checksum is verified
        // again.
        let expected =
            ExpectedSegment { cluster, member, incarnation, number: segment.number, previous: None };
        let is_last = position + 1 == wal.segments.len();
        pass.read_segment(&*file, &path, SegmentReader::new(expected, is_last, length)).await?;
        file.done_reading().await.context("drop cached pages of", &path).map_err(OpenError::Disk)?;
    }
    Ok(())
}

struct Pass<'a> {
    replay: &'a mut StateReplay,
    store: &'a Arc<ValueStore>,
    clock: &'a dyn Clock,
    report_at: Time,
    is_disk_full: bool,
}

impl Pass<'_> {
    fn is_complete(&self) -> bool {
        self.replay.applied_index() == self.replay.target_index()
    }

    async fn read_segment(
        &mut self,
        file: &dyn File,
        path: &Path,
        mut reader: SegmentReader,
    ) -> Result<(), RereadError> {
        let invalid = |cause| OpenError::Segment { path: path.to_owned(), cause };
        let mut offset = 0;
        while !self.is_complete() {
            self.report_progress();
            let read = file.read_at(offset, PIECE_BYTES).await;
            let chunk = read.context("read", path).map_err(OpenError::Disk)?;
            if chunk.is_empty() {
                return self.apply(reader.finish().map_err(invalid)?.records).await;
            }
            offset += chunk.len() as u64;
            for part in chunk.chunks(DECODED_BYTES) {
                reader.push(part).map_err(invalid)?;
                self.apply(reader.take_records()).await?;
            }
        }
        Ok(())
    }

    async fn apply(&mut self, records: Vec<LogRecord>) -> Result<(), RereadError> {
        for record in records {
            let LogRecord::Append { entries, .. } = record else { continue };
            for entry in entries {
                if !self.replay.is_next(&entry) {
                    continue;
                }
                self.store.prepare(self.replay.state_mut(), &entry).await.map_err(RereadError::Value)?;
                self.replay.push(&LogRecord::Append { hard_state: None, entries: vec![entry] })?;
                self.flush().await.map_err(OpenError::Disk)?;
            }
        }
        Ok(())
    }

    /// Flushes the write buffer if it is full. If the disk is full, the values stay in memory, so that the
    /// member can start and an operator can delete keys.
    async fn flush(&mut self) -> Result<(), DiskError> {
        if self.is_disk_full {
            return Ok(());
        }
        match self.store.flush_offline(self.replay.state_mut(), self.store.limits().buffer_bytes).await {
            Err(error) if error.is_no_room() => {
                tracing::warn!(%error, "failed to flush during WAL replay");
                self.is_disk_full = true;
                self.store.collect(&self.store.unused()).await.map(drop)
            }
            flushed => flushed,
        }
    }

    fn report_progress(&mut self) {
        let now = self.clock.now();
        if now >= self.report_at {
            self.report_at = now.plus_ms(PROGRESS_INTERVAL_MS);
            let (applied_index, target_index) = (self.replay.applied_index(), self.replay.target_index());
            tracing::info!(applied_index, target_index, "replaying the WAL");
        }
    }
}
