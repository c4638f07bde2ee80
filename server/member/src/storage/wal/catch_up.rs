//! Reads the WAL while it is being written, to serve followers that are behind the in-memory log and to check
//! the newest segment.
//!
//! The WAL has no index on disk. Instead, the writer and recovery record *spans*: runs of complete, durable
//! records.

use super::{WalConfig, segment_path, starts_at_or_before};
use crate::disk::{Context, Disk, DiskError};
use crate::storage::pending_reads::PendingReads;
use detcd_engine::raft::{LogRead, LogRecord};
use detcd_engine::wal::repair::{LinkedEntry, Linker};
use detcd_engine::wal::{Chain, read_records};
use futures_util::stream::{self, Stream};
use std::collections::VecDeque;
use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};

/// The size at which a span stops growing and a new one starts.
const SPAN_BYTES: u64 = 256 * 1024;

#[derive(Clone, Copy, Debug)]
struct Span {
    segment: u64,
    start: Chain,
    end: Chain,
    /// The highest entry index in this span or any earlier one.
    highest_index: u64,
}

/// The WAL's spans, shared between the writer and its readers.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spans(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    /// The spans, oldest first.
    spans: VecDeque<Span>,
    /// The highest index in the segments that were removed since the start.
    removed_index: u64,
    /// A segment that was found to be corrupt while it was the newest.
    corrupt_segment: Option<u64>,
}

impl Spans {
    /// Records a new segment. `start` is the position after its header.
    pub(super) fn begin_segment(&self, segment: u64, start: Chain, highest_index: u64) {
        self.lock().spans.push_back(Span { segment, start, end: start, highest_index });
    }

    /// Records that the newest segment is durable up to `end`.
    pub(super) fn extend(&self, end: Chain, highest_index: u64) {
        let spans = &mut self.lock().spans;
        let last = spans.back_mut().expect("a segment has begun");
        if last.end.end_offset() - last.start.end_offset() < SPAN_BYTES {
            (last.end, last.highest_index) = (end, highest_index);
        } else if end != last.end {
            let next = Span { segment: last.segment, start: last.end, end, highest_index };
            spans.push_back(next);
        }
    }

    pub(super) fn remove_segment(&self, segment: u64, highest_index: u64) {
        let mut inner = self.lock();
        while inner.spans.pop_front_if(|span| span.segment <= segment).is_some() {}
        inner.removed_index = highest_index;
    }

    pub(super) fn is_corrupt(&self, segment: u64) -> bool {
        self.lock().corrupt_segment == Some(segment)
    }

    fn of_newest_segment(&self) -> Vec<Span> {
        let spans = &self.lock().spans;
        let newest = spans.back().expect("a segment has begun").segment;
        spans.range(spans.partition_point(|span| span.segment < newest)..).copied().collect()
    }

    /// Returns the first span after `previous` that may contain the entry at `index`.
    fn find(&self, index: u64, previous: Option<Span>) -> Option<Span> {
        let inner = self.lock();
        let position = |span: &Span| (span.segment, span.start.end_offset());
        let is_passed = |span: &Span| previous.is_some_and(|previous| position(span) <= position(&previous));
        let first = inner.spans.partition_point(|span| span.highest_index < index || is_passed(span));
        inner.spans.get(first).copied().filter(|_| index > inner.removed_index)
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no panic while it is held")
    }
}

/// Reads a WAL while its task appends to it.
#[derive(Clone, Debug)]
pub(crate) struct WalReader {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) spans: Spans,
    pub(crate) pending: PendingReads,
}

impl WalReader {
    /// The index up to which entries have been removed.
    pub(crate) fn removed_index(&self) -> u64 {
        self.spans.lock().removed_index
    }

    /// Returns this reader with a different `Disk` for the same files.
    pub(crate) fn on(self, disk: Arc<dyn Disk>) -> WalReader {
        WalReader { disk, ..self }
    }

    /// The size of the durable records.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.spans.lock().spans.iter().map(|span| span.end.end_offset() - span.start.end_offset()).sum()
    }

    /// The numbers of the segments that should exist.
    pub(crate) fn segments(&self) -> RangeInclusive<u64> {
        let spans = &self.spans.lock().spans;
        let number = |span: Option<&Span>| span.expect("a segment has begun").segment;
        number(spans.front())..=number(spans.back())
    }

    /// Returns the segments that are missing from the directory listing `listed`. Considers only segments
    /// that were part of the WAL both before and after the listing. If the newest is among them, the next
    /// append starts a new segment.
    pub(crate) fn missing(&self, before: RangeInclusive<u64>, listed: &[u64]) -> Vec<PathBuf> {
        let now = self.segments();
        let missing: Vec<u64> =
            before.filter(|number| now.contains(number) && !listed.contains(number)).collect();
        if missing.contains(now.end()) {
            self.spans.lock().corrupt_segment = Some(*now.end());
        }
        missing.into_iter().map(|number| segment_path(&self.dir, number)).collect()
    }

    /// Fills `read` from the WAL. Leaves it incomplete if its entries have been removed.
    pub(crate) async fn fill(&self, read: &mut LogRead) -> Result<(), DiskError> {
        let mut previous = None;
        while !read.is_complete()
            && let Some(span) = self.spans.find(read.next_index(), previous)
        {
            previous = Some(span);
            let _pending = self.pending.begin();
            self.read(span).await?.into_iter().for_each(|record| read.push(record));
        }
        Ok(())
    }

    /// Streams the entries of the intact spans that may contain these indexes, one span at a time.
    pub(crate) fn linked_entries(
        &self,
        first_index: u64,
        last_index: u64,
    ) -> impl Stream<Item = Vec<LinkedEntry>> {
        // Start one entry earlier, because linking the first entry requires its predecessor's term.
        let index = first_index.saturating_sub(1).max(self.removed_index() + 1);
        stream::unfold(Some((None, Linker::default())), move |state| async move {
            let (previous, mut linker) = state?;
            let span = self.spans.find(index, previous)?;
            let Ok(records) = self.read(span).await else {
                return Some((Vec::new(), Some((Some(span), Linker::default()))));
            };
            // Continue until the entries are committed, because a later span may replace them.
            let is_last = records.iter().any(|record| {
                matches!(record, LogRecord::Append { hard_state: Some(state), .. } if state.commit >= last_index)
            });
            let linked = records.into_iter().flat_map(|record| linker.link(record)).collect();
            Some((linked, (!is_last).then_some((Some(span), linker))))
        })
    }

    /// Reads the durable part of the newest segment. If that fails, the next append begins a new segment, so
    /// that checkpoints can make this one obsolete.
    pub(crate) async fn check_newest_segment(&self, config: &WalConfig) -> Result<(), DiskError> {
        let spans = self.spans.of_newest_segment();
        self.check_spans(config, spans[0].segment, spans).await
    }

    /// Like `check_newest_segment`, but reads only the header and, unless they are large, the last records.
    /// This detects a file that was truncated, or replaced by a copy while appends still go to the original.
    pub(crate) async fn check_end(&self, config: &WalConfig) -> Result<(), DiskError> {
        let last = *self.spans.lock().spans.back().expect("a segment has begun");
        let is_small = last.end.end_offset() - last.start.end_offset() <= 8 * SPAN_BYTES;
        self.check_spans(config, last.segment, Vec::from_iter(is_small.then_some(last))).await
    }

    async fn check_spans(&self, config: &WalConfig, segment: u64, spans: Vec<Span>) -> Result<(), DiskError> {
        let checked = async {
            if !starts_at_or_before(&*self.disk, config, segment, u64::MAX).await? {
                return Err(corrupt("the header is corrupt"))
                    .context("read", &segment_path(&self.dir, segment));
            }
            for span in spans {
                self.read(span).await?;
            }
            Ok(())
        };
        match checked.await {
            // A segment that is no longer the newest may have been removed, and is checked with the other
            // full segments.
            Err(error) if self.spans.of_newest_segment()[0].segment == segment => {
                self.spans.lock().corrupt_segment = Some(segment);
                Err(error)
            }
            _ => Ok(()),
        }
    }

    async fn read(&self, span: Span) -> Result<Vec<LogRecord>, DiskError> {
        let (path, offset) = (segment_path(&self.dir, span.segment), span.start.end_offset());
        let length = usize::try_from(span.end.end_offset() - offset).expect("a span fits in memory");
        let bytes = self.disk.read_ranges(vec![(path.clone(), offset, length)]).await.remove(0);
        let records = bytes.and_then(|bytes| match bytes.len() == length {
            true => read_records(&bytes, span.start).map_err(corrupt),
            false => Err(corrupt("the file is truncated")),
        });
        records.context("read", &path)
    }
}

fn corrupt(problem: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, problem)
}
