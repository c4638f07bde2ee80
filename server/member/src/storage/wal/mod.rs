//! The write-ahead log (WAL) on disk: fixed-size segments, appended to by one task, with one fsync per batch.
//!
//! `detcd_engine::wal` defines the encoding; this module handles files and durability. A segment is created under a
//! temporary name, synced and renamed, and its directory is synced before use. That happens only after the previous
//! segment is fully durable, so only the newest segment can have a torn write. A file is preallocated to the full
//! length that its header records.
//!
//! The next segment's file is allocated when the newest is half full, which detects a full disk early. The rest of the
//! newest segment is then reserved for the cluster's internal writes.

mod catch_up;
mod marker;
mod recover;
mod replace;
mod reread;
mod zero_ahead;

pub(crate) use catch_up::WalReader;
pub(crate) use marker::{Markers, missing_end};
pub(crate) use recover::open_with;
pub use recover::{OpenError, Opened, open};
pub(crate) use replace::{
    OldSegments, has_corrupt_version, read_fragments, read_identity, read_intact, replace,
};
pub(crate) use reread::{RereadError, reread};

use super::pending_reads::PendingReads;
use crate::disk::{Context, Disk, DiskError, File, is_media_error};
use catch_up::Spans;
use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use detcd_engine::interface::Retention;
use detcd_engine::probe;
use detcd_engine::raft::LogRecord;
use detcd_engine::wal::{
    self, CLOSING_BYTES, Chain, ExpectedSegment, HEADER_BYTES, LogTail, SegmentHeader, SegmentReader,
};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use zero_ahead::ZeroAhead;

/// The size of a segment, unless a test wants smaller ones.
pub const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;
/// The first one is no larger: many a log never fills it, and a start reads the whole segment, the zeros behind its last record
/// too, to tell a torn tail from damage.
const FIRST_SEGMENT_BYTES_MAX: u64 = 1024 * 1024;

/// The file of a segment that is being made.
const UNFINISHED: &str = "next.wal.tmp";
/// What fails where the disk is full.
const MAKE_ROOM: &str = "allocate space for";

/// Where a log is and whose.
#[derive(Clone, Debug)]
pub struct WalConfig {
    /// Its directory.
    pub dir: PathBuf,
    /// Whose log it is.
    pub cluster: ClusterId,
    /// Whose log it is.
    pub member: MemberId,
    /// Whose log it is.
    pub incarnation: Incarnation,
    /// How large a segment is made. A batch that does not fit begins the next one; for one that is larger than this,
    /// that is made as large as it needs.
    pub segment_bytes: u64,
}

/// A log that can be appended to.
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    config: WalConfig,
    /// All on disk, oldest first; the last one is written to.
    segments: VecDeque<Segment>,
    spans: Spans,
    /// Obsolete segments that recovery left out, because one of them is corrupt.
    skipped: Vec<u64>,
    /// The last segment whose marker is known to be durable.
    marked: u64,
    /// The marker of the last clean stop.
    stopped: Option<(u64, u64)>,
    path: PathBuf,
    file: Arc<dyn File>,
    /// How long the file of the newest segment is.
    length: u64,
    chain: Chain,
    /// How much of the newest segment is durable, from its start. Behind that is at most a closing record.
    durable_bytes: u64,
    /// Whether a closing record, or the header, is the last thing in the newest segment.
    is_closed: bool,
    zero_ahead: ZeroAhead,
    tail: LogTail,
    /// The file of the next segment, empty, with room for it.
    next: Option<Arc<dyn File>>,
}

#[derive(Clone, Copy, Debug)]
struct Segment {
    number: u64,
    /// The highest index of an entry in this segment or before it, whether or not it was replaced later.
    highest_index: u64,
}

impl Wal {
    /// A new log, with nothing in it.
    pub async fn create(disk: &Arc<dyn Disk>, config: WalConfig) -> Result<Wal, DiskError> {
        let tail = LogTail::default();
        let (disk, length) = (Arc::clone(disk), config.segment_bytes.min(FIRST_SEGMENT_BYTES_MAX));
        let file = make_file(&*disk, &config, length).await?;
        let (path, chain) =
            begin_segment(&*disk, &config, &*file, &header(&config, 1, 0, tail, length)).await?;
        let segments = VecDeque::from([Segment { number: 1, highest_index: 0 }]);
        let durable_bytes = chain.end_offset();
        let (is_closed, next, spans) = (true, None, Spans::default());
        spans.begin_segment(1, chain, 0);
        Ok(Wal {
            disk,
            config,
            segments,
            spans,
            skipped: Vec::new(),
            marked: 1,
            stopped: None,
            path,
            file,
            length,
            chain,
            durable_bytes,
            is_closed,
            zero_ahead: ZeroAhead::default(),
            tail,
            next,
        })
    }

    /// Appends batches and makes all of them durable at once. Answers how many: fewer than all only where there is no room
    /// for another segment, and the rest can be appended once there is.
    ///
    /// # Errors
    /// The disk failed. What of it is there nobody knows: the member must end.
    pub async fn append(&mut self, batches: &[Vec<LogRecord>]) -> Result<usize, DiskError> {
        self.append_with(batches, false).await
    }

    /// Like `append` followed by `close_batch`, in one operation of the disk.
    pub(crate) async fn append_and_close(&mut self, batches: &[Vec<LogRecord>]) -> Result<usize, DiskError> {
        self.append_with(batches, true).await
    }

    async fn append_with(&mut self, batches: &[Vec<LogRecord>], closes: bool) -> Result<usize, DiskError> {
        if self.spans.is_corrupt(self.segments.back().expect("a log has a segment").number) {
            probe!("corrupt_newest_segment_left");
            // Without room for another, this one is still better than none.
            self.rotate(0).await?;
        }
        let mut bytes = Vec::new();
        let mut start = self.chain.end_offset();
        for (place, records) in batches.iter().enumerate() {
            let (chain_before, length_before) = (self.chain, bytes.len());
            wal::encode_batch(&mut self.chain, records, self.durable_bytes, &mut bytes);
            if self.chain.end_offset() + CLOSING_BYTES > self.length {
                let batch_bytes = (bytes.len() - length_before) as u64;
                bytes.truncate(length_before);
                probe!("segment_begun_within_a_sync", length_before > 0);
                self.chain = chain_before;
                self.write(start, std::mem::take(&mut bytes), false).await?;
                if !self.rotate(HEADER_BYTES as u64 + batch_bytes + CLOSING_BYTES).await? {
                    return Ok(place);
                }
                start = self.chain.end_offset();
                wal::encode_batch(&mut self.chain, records, self.durable_bytes, &mut bytes);
            }
            for record in records {
                self.tail.note(record);
            }
            let newest = self.segments.back_mut().expect("a log has a segment");
            newest.highest_index = newest.highest_index.max(self.tail.last_index);
        }
        self.write(start, bytes, closes).await?;
        Ok(batches.len())
    }

    /// As `append`, where it must be done now.
    ///
    /// # Errors
    /// The disk failed, or has no room.
    pub async fn append_all(&mut self, batches: &[Vec<LogRecord>]) -> Result<(), DiskError> {
        if self.append(batches).await? == batches.len() { Ok(()) } else { Err(self.no_room()) }
    }

    /// Why less was appended than was asked for.
    pub fn no_room(&self) -> DiskError {
        let path = self.config.dir.join(UNFINISHED);
        DiskError { operation: MAKE_ROOM, path, cause: io::ErrorKind::StorageFull.into() }
    }

    /// Sees to the next segment's file, if it is time for that. False where there is no room for it.
    ///
    /// # Errors
    /// The disk failed in another way: the member must end.
    pub async fn make_room(&mut self) -> Result<bool, DiskError> {
        if self.next.is_none() && self.chain.end_offset() > self.length / 2 {
            self.next = self.try_make_file(self.config.segment_bytes).await?;
            return Ok(self.next.is_some());
        }
        Ok(true)
    }

    /// `None` where there is no room. Nothing is left of it then.
    async fn try_make_file(&self, length: u64) -> Result<Option<Arc<dyn File>>, DiskError> {
        match make_file(&*self.disk, &self.config, length).await {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.is_no_room() => {
                self.disk.remove(&error.path).await.context("remove", &error.path)?;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Writes a closing record behind the last batch, unless it has one. Recovery can then tell corruption of that batch from a
    /// torn write. The record is not synced.
    ///
    /// # Errors
    /// The disk failed: the member must end.
    pub async fn close_batch(&mut self) -> Result<(), DiskError> {
        if self.is_closed {
            return Ok(());
        }
        let (offset, mut bytes) = (self.chain.end_offset(), Vec::new());
        wal::encode_closing(&mut self.chain, &mut bytes);
        assert!(self.chain.end_offset() <= self.length, "every batch leaves room for a closing record");
        self.is_closed = true;
        self.file.write_at(offset, bytes).await.context("write", &self.path)
    }

    /// As `close_batch`, durably: nothing will be appended.
    ///
    /// # Errors
    /// The disk failed.
    pub async fn finish(mut self) -> Result<(), DiskError> {
        self.close_durably().await
    }

    /// Like `finish`, and marks the clean stop in the parent directory.
    pub(crate) async fn stop(mut self) -> Result<(), DiskError> {
        self.close_durably().await?;
        self.mark_stop();
        Ok(())
    }

    async fn close_durably(&mut self) -> Result<(), DiskError> {
        self.close_batch().await?;
        self.file.sync_data().await.context("sync", &self.path)
    }

    /// Removes the segments that hold nothing but entries up to `index`, which a durable snapshot covers.
    pub async fn remove_up_to(&mut self, index: u64) -> Result<(), DiskError> {
        while self.segments.len() > 1 && self.segments[0].highest_index <= index {
            self.remove_oldest().await?;
        }
        Ok(())
    }

    /// Removes the oldest segment if a snapshot at `covered` has its entries and it is not retained for other members.
    /// Returns whether it did. Retained segments may take at most half of the free space.
    pub(crate) async fn remove_if_unneeded(
        &mut self,
        covered: u64,
        retention: Retention,
    ) -> Result<bool, DiskError> {
        let closed = self.segments.range(..self.segments.len() - 1);
        let count = closed.take_while(|segment| segment.highest_index <= covered).count();
        if count == 0 {
            return Ok(false);
        }
        if self.segments[0].highest_index > retention.after_index {
            let (dir, retained_bytes) = (&self.config.dir, count as u64 * self.config.segment_bytes);
            let free_bytes = self.disk.free_bytes(dir).await.context("measure the free space of", dir)?;
            if retained_bytes <= retention.bytes_max.min(free_bytes.unwrap_or(u64::MAX)) {
                probe!("segment_retained");
                return Ok(false);
            }
            probe!("retention_exceeded");
            tracing::warn!(
                retained_bytes,
                limit_bytes = retention.bytes_max,
                free_bytes,
                "no longer retaining the WAL for a member that is behind; it will need a snapshot"
            );
        }
        self.remove_oldest().await.map(|()| true)
    }

    async fn remove_oldest(&mut self) -> Result<(), DiskError> {
        probe!("segment_removed");
        self.spans.remove_segment(self.segments[0].number, self.segments[0].highest_index);
        self.remove_file(self.segments[0].number).await?;
        self.segments.pop_front();
        Ok(())
    }

    /// Call it once the state has been recovered without those segments.
    pub(crate) async fn remove_skipped(&mut self) -> Result<(), DiskError> {
        for number in std::mem::take(&mut self.skipped) {
            self.remove_file(number).await?;
        }
        Ok(())
    }

    async fn remove_file(&self, number: u64) -> Result<(), DiskError> {
        let path = segment_path(&self.config.dir, number);
        self.disk.remove(&path).await.context("remove", &path)?;
        // One at a time: of several removals a crash could keep the later ones alone, which looks like a loss.
        self.disk.sync_dir(&self.config.dir).await.context("sync", &self.config.dir)
    }

    pub(crate) fn reader(&self) -> WalReader {
        WalReader {
            disk: Arc::clone(&self.disk),
            dir: self.config.dir.clone(),
            spans: self.spans.clone(),
            pending: PendingReads::default(),
        }
    }

    /// Where it is and whose.
    pub fn config(&self) -> &WalConfig {
        &self.config
    }

    /// How many segments there are.
    pub fn segments(&self) -> usize {
        self.segments.len()
    }

    async fn write(&mut self, offset: u64, bytes: Vec<u8>, closes: bool) -> Result<(), DiskError> {
        if bytes.is_empty() {
            return Ok(());
        }
        let end = offset + bytes.len() as u64;
        let (mut chain, mut closing) = (self.chain, Vec::new());
        if closes {
            wal::encode_closing(&mut chain, &mut closing);
        }
        let [written, synced] = self.file.write_and_sync(offset, bytes, closing).await;
        written.context("write", &self.path)?;
        synced.context("sync", &self.path)?;
        self.spans.extend(self.chain, self.segments.back().expect("a log has a segment").highest_index);
        (self.chain, self.durable_bytes, self.is_closed) = (chain, end, closes);
        if let Some(range) = self.zero_ahead.after(offset..chain.end_offset(), self.length) {
            self.file.initialize(range);
        }
        Ok(())
    }

    /// The next segment, for a first batch that needs so many bytes in all. False where there is no room: nothing has
    /// changed then.
    async fn rotate(&mut self, bytes_min: u64) -> Result<bool, DiskError> {
        let length = self.config.segment_bytes.max(bytes_min);
        let next = self.next.take().filter(|_| length == self.config.segment_bytes);
        let file = match next {
            Some(file) => file,
            None => match self.try_make_file(length).await? {
                Some(file) => file,
                None => return Ok(false),
            },
        };
        // A closing record: the next segment's header carries its checksum.
        if self.durable_bytes < self.chain.end_offset() {
            self.file.sync_data().await.context("sync", &self.path)?;
        }
        let before = *self.segments.back().expect("a log has a segment");
        probe!("segment_begun");
        let number = before.number + 1;
        let header = header(&self.config, number, self.chain.checksum(), self.tail, length);
        (self.path, self.chain) = begin_segment(&*self.disk, &self.config, &*file, &header).await?;
        (self.file, self.length, self.zero_ahead) = (file, length, ZeroAhead::default());
        (self.durable_bytes, self.is_closed) = (self.chain.end_offset(), true);
        self.segments.push_back(Segment { number, ..before });
        self.spans.begin_segment(number, self.chain, before.highest_index);
        Ok(true)
    }
}

fn header(
    config: &WalConfig,
    number: u64,
    previous: u32,
    tail: LogTail,
    segment_bytes: u64,
) -> SegmentHeader {
    let WalConfig { cluster, member, incarnation, .. } = *config;
    SegmentHeader { cluster, member, incarnation, number, previous, tail, segment_bytes }
}

/// Whether a segment has a valid header, and the log before it ends at `index` or earlier.
async fn begins_by(disk: &dyn Disk, config: &WalConfig, number: u64, index: u64) -> Result<bool, DiskError> {
    let (path, WalConfig { cluster, member, incarnation, .. }) = (segment_path(&config.dir, number), config);
    let file = disk.open(&path).await.context("open", &path)?;
    let header = match file.read_at(0, HEADER_BYTES).await.context("read", &path) {
        Err(error) if is_media_error(&error) => return Ok(false),
        header => header?,
    };
    let (cluster, member, incarnation) = (*cluster, *member, *incarnation);
    let expected = ExpectedSegment { cluster, member, incarnation, number, previous: None };
    let mut reader = SegmentReader::new(expected, false, HEADER_BYTES);
    Ok(reader.push(&header).is_ok() && reader.header().is_some_and(|header| header.tail.last_index <= index))
}

/// An empty file of this length, for the next segment.
async fn make_file(disk: &dyn Disk, config: &WalConfig, length: u64) -> Result<Arc<dyn File>, DiskError> {
    let tmp = config.dir.join(UNFINISHED);
    let file = disk.create(&tmp).await.context("create", &tmp)?;
    file.preallocate(length).await.context(MAKE_ROOM, &tmp)?;
    Ok(file)
}

/// Makes a segment of the file that was made last.
async fn begin_segment(
    disk: &dyn Disk,
    config: &WalConfig,
    file: &dyn File,
    header: &SegmentHeader,
) -> Result<(PathBuf, Chain), DiskError> {
    let tmp = config.dir.join(UNFINISHED);
    let path = segment_path(&config.dir, header.number);
    let (bytes, chain) = wal::encode_header(header);
    file.write_at(0, bytes).await.context("write", &tmp)?;
    file.sync_data().await.context("sync", &tmp)?;
    disk.rename(&tmp, &path).await.context("rename into place", &path)?;
    disk.sync_dir(&config.dir).await.context("sync", &config.dir)?;
    Ok((path, chain))
}

pub(super) fn segment_path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.wal"))
}

async fn list_segments(disk: &dyn Disk, config: &WalConfig) -> Result<Vec<u64>, DiskError> {
    Ok(segment_numbers(&disk.list(&config.dir).await.context("list", &config.dir)?))
}

/// Of the segments among these names, ascending.
pub(super) fn segment_numbers(names: &[String]) -> Vec<u64> {
    let mut numbers: Vec<u64> = names.iter().filter_map(|name| segment_number(name)).collect();
    numbers.sort_unstable();
    numbers
}

fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal")?;
    if digits.len() != 16 {
        return None;
    }
    u64::from_str_radix(digits, 16).ok()
}
