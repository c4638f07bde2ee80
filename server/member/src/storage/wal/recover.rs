//! WAL recovery at startup.

use super::{
    Markers, Segment, Spans, UNFINISHED, Wal, WalConfig, segment_numbers, segment_path, starts_at_or_before,
};
use crate::disk::{Context, Disk, DiskError, File, NEXT_STEP_OF_A_LOSS, is_media_error};
use detcd_engine::probe;
use detcd_engine::raft::LogRecord;
use detcd_engine::wal::{
    Chain, ExpectedSegment, LogReplay, ReplayError, SegmentContents, SegmentHeader, SegmentReader, WalError,
    encode_header,
};
use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The chunk size for reading a segment and for zeroing a torn write.
pub(super) const PIECE_BYTES: usize = 256 * 1024;
/// The number of bytes decoded at once, which bounds the size of the reader's buffer.
pub(super) const DECODED_BYTES: usize = 64 * 1024;
/// The field that `WalError::Identity` names if a segment does not continue the previous one.
const PREVIOUS_CHECKSUM: &str = "previous segment checksum";

/// The reason why a WAL cannot be opened. The member must not start, because it may have lost votes or
/// acknowledged entries.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The directory contains no segments.
    #[error("{} contains no WAL segments; {NEXT_STEP_OF_A_LOSS}", dir.display())]
    Empty {
        /// The WAL directory.
        dir: PathBuf,
    },
    /// A segment is missing between an older and a newer one.
    #[error("{} is missing, but earlier and later WAL segments exist; if it was moved, put it back; otherwise \
         {NEXT_STEP_OF_A_LOSS}", path.display())]
    Missing {
        /// The path of the missing segment.
        path: PathBuf,
    },
    /// A segment cannot be read.
    #[error("{}: {cause}; {}", path.display(), next_step(cause))]
    Segment {
        /// The file.
        path: PathBuf,
        /// The problem and its offset.
        cause: WalError,
    },
    /// A segment's records are inconsistent with the preceding ones.
    #[error("{}: {cause}; {NEXT_STEP_OF_A_LOSS}", path.display())]
    Replay {
        /// The file.
        path: PathBuf,
        /// The inconsistency.
        cause: ReplayError,
    },
}

impl OpenError {
    /// Whether the checksum chain between two intact segments is broken. Either the end of the first reads as
    /// zeros, or one belongs to another copy of the WAL.
    pub(crate) fn is_broken_chain(&self) -> bool {
        matches!(self, OpenError::Segment { cause: WalError::Identity { what: PREVIOUS_CHECKSUM, .. }, .. })
    }

    /// Whether the error indicates corrupt or lost data, as opposed to an operator error that can be undone.
    pub(crate) fn is_corruption(&self) -> bool {
        match self {
            OpenError::Segment { cause, .. } => {
                !matches!(cause, WalError::Version { .. } | WalError::Identity { .. })
            }
            OpenError::Missing { .. } => true,
            OpenError::Disk(error) => is_media_error(error),
            OpenError::Empty { .. } | OpenError::Replay { .. } => false,
        }
    }
}

fn next_step(cause: &WalError) -> &'static str {
    match cause {
        WalError::Version { .. } => "start the release of detcd that wrote it",
        WalError::Identity { what: PREVIOUS_CHECKSUM, .. } => {
            "the segments may be from different copies of the data directory: restore one copy into an empty \
             directory, or put the original file back"
        }
        WalError::Identity { .. } => {
            "the segment was renamed or comes from another data directory: put the original file back"
        }
        WalError::Magic { .. }
        | WalError::HeaderChecksum { .. }
        | WalError::Header(_)
        | WalError::Short { .. }
        | WalError::Corrupt { .. }
        | WalError::Record { .. } => NEXT_STEP_OF_A_LOSS,
    }
}

/// An opened WAL and its recovered contents.
#[derive(Debug)]
pub struct Opened {
    /// The WAL, ready for appending.
    pub wal: Wal,
    /// The replayed records. Pass the snapshot's metadata to `LogReplay::finish` to get the log.
    pub replay: LogReplay,
}

/// Reads all segments, and durably discards a torn write at the end. Entries up to `covered`, which a
/// snapshot contains, are not kept.
pub async fn open(disk: &Arc<dyn Disk>, config: WalConfig, covered: u64) -> Result<Opened, OpenError> {
    open_with(disk, config, LogReplay::after(covered), 0, Markers::default()).await
}

/// Like `open`, with an empty `replay` that decides which entries are kept.
///
/// Segments up to the index `obsolete` are retained only for other members. If one of them is corrupt, it is
/// skipped with those before it (`Wal::remove_skipped`).
pub(crate) async fn open_with(
    disk: &Arc<dyn Disk>,
    config: WalConfig,
    replay: LogReplay,
    obsolete: u64,
    markers: Markers,
) -> Result<Opened, OpenError> {
    let (numbers, mut first) = (numbers(&**disk, &config).await?, 0);
    loop {
        let (path, cause) =
            match open_segments(disk, config.clone(), replay.clone(), &numbers[first..], markers).await {
                Ok(mut opened) => {
                    opened.wal.skipped = numbers[..first].to_vec();
                    return Ok(opened);
                }
                Err(OpenError::Segment { path, cause }) => (path, cause),
                Err(error) => return Err(error),
            };
        let is_corrupt = !matches!(cause, WalError::Version { .. } | WalError::Identity { .. });
        let next =
            numbers.windows(2).position(|pair| segment_path(&config.dir, pair[0]) == path).map(|at| at + 1);
        match next {
            Some(next)
                if is_corrupt && starts_at_or_before(&**disk, &config, numbers[next], obsolete).await? =>
            {
                first = next
            }
            _ => return Err(OpenError::Segment { path, cause }),
        }
        probe!("corrupt_obsolete_segment_skipped");
        tracing::warn!(file = %path.display(), problem = %cause, "discarding a corrupt WAL segment that snapshots cover");
    }
}

async fn open_segments(
    disk: &Arc<dyn Disk>,
    config: WalConfig,
    replay: LogReplay,
    numbers: &[u64],
    markers: Markers,
) -> Result<Opened, OpenError> {
    // The newest segment's name may come from a rename whose sync failed. Make it durable before appending.
    disk.sync_dir(&config.dir).await.context("sync", &config.dir)?;
    let mut added = Added::new(replay);
    let mut segments = VecDeque::new();
    let mut newest: Option<Newest> = None;
    for (place, number) in numbers.iter().enumerate() {
        let path = segment_path(&config.dir, *number);
        let expected = ExpectedSegment {
            cluster: config.cluster,
            member: config.member,
            incarnation: config.incarnation,
            number: *number,
            previous: newest.as_ref().map(|before| before.chain.checksum()),
        };
        let is_last = place + 1 == numbers.len();
        let (contents, found_bytes) = read(&**disk, &path, expected, is_last, &mut added).await?;
        if is_last && let Some(error) = markers.lost_tail(&config, *number, contents.end_offset) {
            return Err(error);
        }
        newest = Some(Newest::of(&contents, found_bytes));
        if let Some(problem) = &contents.torn {
            probe!("torn_tail_cut");
            tracing::warn!(file = %path.display(), offset = contents.end_offset, problem, "discarding a torn write at the end of the WAL");
        }
        segments.push_back(Segment { number: *number, highest_index: added.highest_index });
        probe!("empty_segment_found", is_last && place > 0 && contents.doubtful.is_empty());
        tokio::task::yield_now().await;
    }
    let newest = newest.ok_or_else(|| OpenError::Empty { dir: config.dir.clone() })?;
    let number = segments.back().expect("the log has a segment").number;
    probe!("log_of_many_segments", segments.len() >= 5);
    let path = segment_path(&config.dir, number);
    let file = disk.open(&path).await.context("open", &path)?;
    // The data that was read may not be durable, because only the process may have crashed or an earlier sync
    // may have failed. After a failed sync, the page cache treats the data as clean and another sync proves
    // nothing. So write the data again, with zeros over any torn write, and then sync.
    if newest.synced_bytes < newest.written_to {
        newest.rewrite_tail(&*file).await.context("write", &path)?;
    }
    file.sync_data().await.context("sync", &path)?;
    file.done_reading().await.context("drop cached pages of", &path)?;
    let Newest { chain, length, is_closed, .. } = newest;
    let (disk, replay, durable_bytes) = (Arc::clone(disk), added.replay, chain.end_offset());
    let tail = replay.tail();
    let (next, spans) = (None, added.spans);
    let mut wal = Wal {
        disk,
        config,
        segments,
        spans,
        skipped: Vec::new(),
        marked: 1,
        recorded_extent: None,
        stopped: markers.stopped,
        has_later_stops: markers.has_later_stops,
        path,
        file,
        length,
        chain,
        durable_bytes,
        zero_ahead: Default::default(),
        is_closed,
        tail,
        next,
    };
    wal.close_batch().await?;
    Ok(Opened { wal, replay })
}

/// The newest segment, which receives appends.
struct Newest {
    chain: Chain,
    synced_bytes: u64,
    /// The expected contents from `synced_bytes` on, which may not be durable.
    doubtful: Vec<u8>,
    /// The end of the written range. Only zeros follow it.
    written_to: u64,
    /// The allocated length of the segment.
    length: u64,
    /// Whether the segment ends with a closing record.
    is_closed: bool,
}

impl Newest {
    /// Builds this from the `contents` of a segment file that is `found_bytes` long.
    fn of(contents: &SegmentContents, found_bytes: u64) -> Newest {
        Newest {
            chain: contents.chain,
            synced_bytes: contents.synced_bytes,
            doubtful: contents.doubtful.to_vec(),
            written_to: if contents.torn.is_some() { found_bytes } else { contents.end_offset },
            length: contents.header.segment_bytes,
            is_closed: contents.is_closed(),
        }
    }

    async fn rewrite_tail(&self, file: &dyn File) -> io::Result<()> {
        let mut piece = self.doubtful.clone();
        let mut at = self.synced_bytes;
        while at < self.written_to {
            let left = usize::try_from(self.written_to - at).expect("a WAL segment fits in memory");
            piece.resize(piece.len().max(left.min(PIECE_BYTES)), 0);
            let length = piece.len() as u64;
            file.write_at(at, std::mem::take(&mut piece)).await?;
            at += length;
        }
        Ok(())
    }
}

/// The accumulated result of the segments read so far.
pub(super) struct Added {
    pub(super) replay: LogReplay,
    /// The highest entry index, including entries that were later replaced.
    highest_index: u64,
    spans: Spans,
}

impl Added {
    pub(super) fn new(replay: LogReplay) -> Added {
        Added { replay, highest_index: 0, spans: Spans::default() }
    }

    fn begin_segment(&mut self, header: &SegmentHeader) -> Result<(), ReplayError> {
        self.highest_index = self.highest_index.max(header.tail.last_index);
        self.spans.begin_segment(header.number, encode_header(header).1, self.highest_index);
        self.replay.begin_segment(header)
    }

    fn push(&mut self, records: Vec<LogRecord>) -> Result<(), ReplayError> {
        for record in records {
            self.highest_index = self.highest_index.max(last_index(&record));
            self.replay.push(record)?;
        }
        Ok(())
    }
}

/// Reads a segment, and returns it with the log's last index. Returns `None` if it is corrupt or torn.
pub(super) async fn read_intact(
    disk: &dyn Disk,
    config: &WalConfig,
    number: u64,
) -> Result<Option<(SegmentContents, u64)>, DiskError> {
    let WalConfig { cluster, member, incarnation, .. } = *config;
    let expected = ExpectedSegment { cluster, member, incarnation, number, previous: None };
    let (path, mut added) = (segment_path(&config.dir, number), Added::new(LogReplay::after(u64::MAX)));
    match read(disk, &path, expected, false, &mut added).await {
        Err(OpenError::Disk(error)) => Err(error),
        read => Ok(read.ok().map(|(contents, _)| (contents, added.replay.tail().last_index))),
    }
}

/// Reads a segment in chunks, because most of it is usually zeros or entries that a snapshot covers.
pub(super) async fn read(
    disk: &dyn Disk,
    path: &Path,
    expected: ExpectedSegment,
    is_last: bool,
    added: &mut Added,
) -> Result<(SegmentContents, u64), OpenError> {
    let file = disk.open(path).await.context("open", path)?;
    let length = file.length().await.context("measure", path)?;
    let length_bytes = usize::try_from(length).expect("a WAL segment fits in memory");
    let refused = |cause| OpenError::Segment { path: path.to_owned(), cause };
    let does_not_fit = |cause| OpenError::Replay { path: path.to_owned(), cause };
    let mut has_begun = false;
    let mut reader = SegmentReader::new(expected, is_last, length_bytes);
    let mut at = 0;
    while at < length {
        let piece = file.read_at(at, PIECE_BYTES).await.context("read", path)?;
        // The file was truncated during the read, so treat this as its end.
        if piece.is_empty() {
            break;
        }
        at += piece.len() as u64;
        for part in piece.chunks(DECODED_BYTES) {
            // Keep the records decoded before an error, because a salvage uses them.
            let pushed = reader.push(part);
            if let Some(header) = reader.header().filter(|_| !has_begun) {
                added.begin_segment(header).map_err(does_not_fit)?;
                has_begun = true;
            }
            added.push(reader.take_records()).map_err(does_not_fit)?;
            pushed.map_err(refused)?;
            if let Some(chain) = reader.chain() {
                added.spans.extend(chain, added.highest_index);
            }
        }
    }
    let mut contents = reader.finish().map_err(refused)?;
    if !has_begun {
        added.begin_segment(&contents.header).map_err(does_not_fit)?;
    }
    added.push(std::mem::take(&mut contents.records)).map_err(does_not_fit)?;
    added.spans.extend(contents.chain, added.highest_index);
    Ok((contents, at))
}

fn last_index(record: &LogRecord) -> u64 {
    match record {
        LogRecord::Append { entries, .. } => entries.last().map_or(0, |entry| entry.index),
        LogRecord::Installed { meta, .. } => meta.index,
    }
}

/// Returns the segment numbers in ascending order, and fails if there is a gap. Also removes temporary
/// files, except the next segment: on a full disk, its space is all that lets the WAL accept deletes.
async fn numbers(disk: &dyn Disk, config: &WalConfig) -> Result<Vec<u64>, OpenError> {
    let names = disk.list(&config.dir).await.context("list", &config.dir)?;
    for name in names.iter().filter(|name| name.ends_with(".tmp") && *name != UNFINISHED) {
        let path = config.dir.join(name);
        disk.remove(&path).await.context("remove", &path)?;
    }
    let numbers = segment_numbers(&names);
    for pair in numbers.windows(2) {
        if pair[1] != pair[0] + 1 {
            return Err(OpenError::Missing { path: segment_path(&config.dir, pair[0] + 1) });
        }
    }
    Ok(numbers)
}
