//! The write-ahead log (WAL) on disk: fixed-size segments, appended to by one task, with one fsync per batch.
//!
//! `detcd_engine::wal` defines the encoding; this module handles files and durability. A segment is created
//! under a temporary name, synced and renamed, and its directory is synced before use. That happens only
//! after the previous segment is fully durable, so only the newest segment can have a torn write. A file is
//! preallocated to the full length that its header records.
//!
//! The next segment's file is allocated when the newest is half full, which detects a full disk early. The
//! rest of the newest segment is then reserved for the cluster's internal writes.

mod catch_up;
mod extent;
mod marker;
mod recover;
mod replace;
mod reread;
mod zero_ahead;

pub(crate) use catch_up::WalReader;
pub(crate) use extent::{Extent, outside};
pub(crate) use marker::{Markers, ends_at_stop, is_marker, missing_end};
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

/// The default segment size. Tests may use smaller segments.
pub const SEGMENT_BYTES: u64 = 64 * 1024 * 1024;
/// The maximum size of the first segment. Many logs never fill it, and startup reads the whole segment,
/// including the zeros after the last record, to distinguish a torn write from corruption.
const FIRST_SEGMENT_BYTES_MAX: u64 = 1024 * 1024;

/// The temporary file name of a segment that is being created.
const UNFINISHED: &str = "next.wal.tmp";
/// The operation name in the error that is returned when there is no space for a segment.
const ALLOCATE_OPERATION: &str = "allocate space for";

/// The location and owner of a WAL.
#[derive(Clone, Debug)]
pub struct WalConfig {
    /// The WAL directory.
    pub dir: PathBuf,
    /// The ID of the owner's cluster.
    pub cluster: ClusterId,
    /// The ID of the member that owns the WAL.
    pub member: MemberId,
    /// The incarnation of the owner's data directory.
    pub incarnation: Incarnation,
    /// The size of a new segment. A batch that does not fit starts the next segment, which is enlarged if the
    /// batch exceeds this size.
    pub segment_bytes: u64,
}

/// A WAL that is open for appending.
#[derive(Debug)]
pub struct Wal {
    disk: Arc<dyn Disk>,
    config: WalConfig,
    /// All segments on disk, oldest first. Appends go to the last one.
    segments: VecDeque<Segment>,
    spans: Spans,
    /// Obsolete segments that recovery left out, because one of them is corrupt.
    skipped: Vec<u64>,
    /// The last segment whose marker is known to be durable.
    marked: u64,
    /// The segments that the inventory names, once this start has written it.
    recorded_extent: Option<Extent>,
    /// The marker of the last clean stop.
    stopped: Option<(u64, u64)>,
    has_later_stops: bool,
    path: PathBuf,
    file: Arc<dyn File>,
    /// The file length of the newest segment.
    length: u64,
    chain: Chain,
    /// The length of the durable prefix of the newest segment. At most a closing record follows it.
    durable_bytes: u64,
    /// Whether the newest segment ends with a closing record or contains only its header.
    is_closed: bool,
    zero_ahead: ZeroAhead,
    tail: LogTail,
    /// The preallocated file for the next segment.
    next: Option<Arc<dyn File>>,
}

#[derive(Clone, Copy, Debug)]
struct Segment {
    number: u64,
    /// The highest entry index in this segment or any earlier one, including entries that were later
    /// replaced.
    highest_index: u64,
}

impl Wal {
    /// Creates an empty WAL.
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
            recorded_extent: None,
            stopped: None,
            has_later_stops: false,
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

    /// Appends batches, syncs them together, and returns the number appended. That is fewer than all only if
    /// there is no space for a new segment, in which case the rest can be retried later.
    ///
    /// # Errors
    /// Fails on an I/O error. The contents of the WAL are then unknown, so the member must stop.
    pub async fn append(&mut self, batches: &[Vec<LogRecord>]) -> Result<usize, DiskError> {
        self.append_with(batches, false).await
    }

    /// Like `append` followed by `close_batch`, in one disk operation.
    pub(crate) async fn append_and_close(&mut self, batches: &[Vec<LogRecord>]) -> Result<usize, DiskError> {
        self.append_with(batches, true).await
    }

    async fn append_with(&mut self, batches: &[Vec<LogRecord>], closes: bool) -> Result<usize, DiskError> {
        if self.spans.is_corrupt(self.segments.back().expect("a log has a segment").number) {
            probe!("corrupt_newest_segment_left");
            // If there is no space for a new segment, keep appending to this one.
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

    /// Like `append`, but fails unless all batches are appended.
    ///
    /// # Errors
    /// Fails on an I/O error, or if the disk is full.
    pub async fn append_all(&mut self, batches: &[Vec<LogRecord>]) -> Result<(), DiskError> {
        if self.append(batches).await? == batches.len() { Ok(()) } else { Err(self.no_room()) }
    }

    /// Returns the error for an append that was incomplete because the disk is full.
    pub fn no_room(&self) -> DiskError {
        let path = self.config.dir.join(UNFINISHED);
        DiskError { operation: ALLOCATE_OPERATION, path, cause: io::ErrorKind::StorageFull.into() }
    }

    /// Preallocates the next segment once the newest is half full. Returns `false` if the disk is full.
    ///
    /// # Errors
    /// Fails on any other I/O error, after which the member must stop.
    pub async fn make_room(&mut self) -> Result<bool, DiskError> {
        if self.next.is_none() && self.chain.end_offset() > self.length / 2 {
            self.next = self.try_make_file(self.config.segment_bytes).await?;
            return Ok(self.next.is_some());
        }
        Ok(true)
    }

    /// Like `make_file`, but removes the file and returns `None` if the disk is full.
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

    /// Writes a closing record after the last batch, unless it has one. Recovery can then distinguish
    /// corruption of that batch from a torn write. The record is not synced.
    ///
    /// # Errors
    /// Fails on an I/O error, after which the member must stop.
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

    /// Like `close_batch`, but also syncs and closes the WAL.
    ///
    /// # Errors
    /// Fails on an I/O error.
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

    /// Removes the segments that contain only entries up to `index`, which a durable snapshot must cover.
    pub async fn remove_up_to(&mut self, index: u64) -> Result<(), DiskError> {
        while self.segments.len() > 1 && self.segments[0].highest_index <= index {
            self.remove_oldest().await?;
        }
        Ok(())
    }

    /// Removes the oldest segment if a snapshot at index `covered` includes its entries and it is not
    /// retained for other members. Returns whether it was removed. Retained segments may take at most half of
    /// the free space.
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

    /// Removes the segments that recovery skipped. Call this once the state has been recovered without them.
    pub(crate) async fn remove_skipped(&mut self) -> Result<(), DiskError> {
        for number in std::mem::take(&mut self.skipped) {
            self.remove_file(number).await?;
        }
        Ok(())
    }

    async fn remove_file(&self, number: u64) -> Result<(), DiskError> {
        let path = segment_path(&self.config.dir, number);
        self.disk.remove(&path).await.context("remove", &path)?;
        // Sync after each removal. Otherwise a crash could persist only the later ones, leaving a gap that
        // looks like data loss.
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

    /// Returns the WAL's configuration.
    pub fn config(&self) -> &WalConfig {
        &self.config
    }

    /// Returns the number of segments.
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

    /// Starts a new segment of at least `bytes_min` bytes. Returns `false` and keeps the current segment if
    /// the disk is full.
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
        // Sync the closing record, because the next segment's header contains its checksum.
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
async fn starts_at_or_before(
    disk: &dyn Disk,
    config: &WalConfig,
    number: u64,
    index: u64,
) -> Result<bool, DiskError> {
    Ok(read_header(disk, config, number, None).await?.is_some_and(|header| header.tail.last_index <= index))
}

/// Returns a segment's header if it is valid, and follows the checksum `previous`.
async fn read_header(
    disk: &dyn Disk,
    config: &WalConfig,
    number: u64,
    previous: Option<u32>,
) -> Result<Option<SegmentHeader>, DiskError> {
    let (path, WalConfig { cluster, member, incarnation, .. }) = (segment_path(&config.dir, number), config);
    let file = disk.open(&path).await.context("open", &path)?;
    let header = match file.read_at(0, HEADER_BYTES).await.context("read", &path) {
        Err(error) if is_media_error(&error) => return Ok(None),
        header => header?,
    };
    let (cluster, member, incarnation) = (*cluster, *member, *incarnation);
    let expected = ExpectedSegment { cluster, member, incarnation, number, previous };
    let mut reader = SegmentReader::new(expected, false, HEADER_BYTES);
    Ok(reader.push(&header).ok().and(reader.header().cloned()))
}

/// Creates and preallocates the temporary file for the next segment.
async fn make_file(disk: &dyn Disk, config: &WalConfig, length: u64) -> Result<Arc<dyn File>, DiskError> {
    let tmp = config.dir.join(UNFINISHED);
    let file = disk.create(&tmp).await.context("create", &tmp)?;
    file.preallocate(length).await.context(ALLOCATE_OPERATION, &tmp)?;
    Ok(file)
}

/// Writes the header to the file from `make_file`, and durably renames it into place.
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

/// Returns the numbers of the segments among `names`, in ascending order.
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
