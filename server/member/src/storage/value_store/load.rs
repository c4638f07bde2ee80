//! Loads the values of stubs (records whose value is not in memory) from the write buffers, the cache or the
//! value files. Every value that is read from a file is verified against the hash in its stub. Unreadable
//! values are passed to the member's `Repair`.

use super::{Dir, Kind, ValueStore, lock};
use crate::disk::{Disk, DiskError, NEXT_STEP_OF_A_LOSS};
use crate::storage::pending_reads::PendingReads;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::raft::LogEntry;
use detcd_engine::snapshot::Writer;
use detcd_engine::state::State;
use detcd_engine::storage::{Location, Missing, Provided, Values, missing_for_entry};
use detcd_engine::{probe, tunable};
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;
use tokio::task::yield_now;

/// Values that are at most this far apart in a file share one read.
const GAP_BYTES_MAX: u64 = 4096;
/// The window size: how many bytes of values are loaded at once, or held by a streamed response.
pub(crate) const WINDOW_BYTES: usize = 1024 * 1024;
/// The number of reads per batch. Batches run in parallel.
const BATCH_READS: usize = 64;
/// The batch size for reads that block the apply loop. It is small because the slowest batch determines the
/// latency.
const URGENT_BATCH_READS: usize = 4;

/// Whether values that are read from files are added to the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caching {
    Fill,
    /// Do not cache the values. Used by scans, which would otherwise evict everything else.
    Bypass,
}

/// Loads the values of one view.
#[derive(Clone, Debug)]
pub(crate) struct Loader {
    store: Arc<ValueStore>,
    values: Values,
    caching: Caching,
    pending: Option<PendingReads>,
    is_urgent: bool,
}

/// A contiguous file range that is read at once, and the stubs whose values it contains.
struct Span {
    start: Location,
    end_offset: u64,
    stubs: Range<usize>,
}

/// Returns the number of leading records that fill one window.
pub(crate) fn window_len<'a>(records: impl Iterator<Item = &'a RecordRef>) -> usize {
    window_len_within(records, WINDOW_BYTES)
}

/// Like `window_len`, for a smaller window.
pub(crate) fn window_len_within<'a>(
    records: impl Iterator<Item = &'a RecordRef>,
    window_bytes: usize,
) -> usize {
    let mut bytes = 0;
    let fits = |record: &&RecordRef| {
        let has_room = bytes < tunable!(LoadWindowBytes, window_bytes);
        // A loaded record has its own copy of the key.
        bytes += record.key().len() + record.value_bytes();
        has_room
    };
    records.take_while(fits).count()
}

impl ValueStore {
    pub(crate) fn loader(self: &Arc<Self>, values: &Values, caching: Caching) -> Loader {
        Loader { store: Arc::clone(self), values: values.clone(), caching, pending: None, is_urgent: false }
    }

    /// Loads a record without I/O, and returns whether that was possible.
    pub(crate) fn load_from_memory(&self, values: &Values, record: &mut RecordRef) -> bool {
        if record.is_loaded() {
            return true;
        }
        let loaded = values
            .buffered(record)
            .cloned()
            .or_else(|| lock(&self.cache).records.get(&record.position()).cloned());
        loaded.map(|loaded| *record = loaded).is_some()
    }

    /// Loads the values that `entry` needs into a state that is not owned by an engine, and returns them.
    pub(crate) async fn prepare(
        self: &Arc<Self>,
        state: &mut State,
        entry: &LogEntry,
    ) -> Result<Vec<Provided>, DiskError> {
        let mut all = Vec::new();
        state.forget_provided();
        while let Some(missing) = missing_for_entry(state, entry) {
            probe!("replay_waited_for_values");
            let provided = self.provide(missing).await?;
            state.provide(provided.clone());
            all.push(provided);
        }
        Ok(all)
    }

    /// Loads the values that a read, or a command outside an engine, is waiting for.
    pub(crate) async fn provide(self: &Arc<Self>, mut missing: Missing) -> Result<Provided, DiskError> {
        let caching = if missing.size_bytes() <= WINDOW_BYTES { Caching::Fill } else { Caching::Bypass };
        self.loader(missing.values(), caching).fill(&mut missing).await?;
        Ok(missing.finish())
    }

    /// Loads the values that the apply loop is waiting for, with priority over all other reads.
    pub(crate) async fn fill_for_apply(self: &Arc<Self>, missing: &mut Missing) -> Result<(), DiskError> {
        Loader { is_urgent: true, ..self.loader(missing.values(), Caching::Fill) }.fill(missing).await
    }

    pub(super) fn files(&self) -> Files<'_> {
        Files { disk: &*self.disk, dir: &self.dir, is_urgent: false }
    }
}

impl Loader {
    pub(crate) fn tracked_in(self, pending: PendingReads) -> Loader {
        Loader { pending: Some(pending), ..self }
    }

    async fn fill(&self, missing: &mut Missing) -> Result<(), DiskError> {
        while !missing.pending().is_empty() {
            self.load_window(missing.pending()).await?;
        }
        Ok(())
    }

    /// Loads about a megabyte of values from the start of `records`, and returns the number of records
    /// loaded.
    pub(crate) async fn load_window(&self, records: &mut [RecordRef]) -> Result<usize, DiskError> {
        let length = window_len(records.iter());
        self.load(records[..length].iter_mut().collect()).await?;
        Ok(length)
    }

    /// Replaces each stub with its loaded form.
    pub(crate) async fn load(&self, mut records: Vec<&mut RecordRef>) -> Result<(), DiskError> {
        records.retain_mut(|record| !self.store.load_from_memory(&self.values, record));
        if records.is_empty() {
            return Ok(());
        }
        lock(&self.store.registry).note_read(self.values.files().map(|(number, _)| number));
        let _pending = self.pending.as_ref().map(PendingReads::begin);
        let files = Files { is_urgent: self.is_urgent, ..self.store.files() };
        if let Some((_, error)) = files.read(&self.values, &mut records).await.into_iter().next() {
            let Some(repair) = self.store.repair() else { return Err(error) };
            let stubs = records.iter_mut().filter(|record| !record.is_loaded()).map(|stub| &mut **stub);
            repair.recover(stubs.collect()).await.map_err(|unreadable| DiskError {
                cause: io::Error::new(io::ErrorKind::InvalidData, unreadable),
                ..error
            })?;
        }
        if self.caching == Caching::Fill {
            for record in records {
                lock(&self.store.cache).records.insert(record.position(), record.clone());
            }
        }
        Ok(())
    }

    /// Loads the values of the next section of a snapshot of this loader's view.
    pub(crate) async fn load_upcoming(&self, writer: &mut Writer) -> Result<(), DiskError> {
        while writer.prepare() {
            yield_now().await;
        }
        self.load(writer.upcoming().iter_mut().collect()).await
    }

    /// Returns the next chunk of a snapshot of this loader's view.
    pub(crate) async fn next_piece(&self, writer: &mut Writer) -> Result<Option<Vec<u8>>, DiskError> {
        self.load_upcoming(writer).await?;
        Ok(writer.next_piece())
    }
}

/// Reads values from the value files.
#[derive(Clone, Copy)]
pub(super) struct Files<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) dir: &'a Dir,
    pub(super) is_urgent: bool,
}

/// The first error of each file, keyed by file number. `None` is the key for values that are in no file.
pub(crate) type Failures = BTreeMap<Option<u64>, DiskError>;

impl Files<'_> {
    /// Replaces each stub that can be read with its loaded form.
    pub(super) async fn read(self, values: &Values, stubs: &mut [&mut RecordRef]) -> Failures {
        probe!("value_read_from_file", !stubs.is_empty());
        let (mut located, mut failures) = (Vec::with_capacity(stubs.len()), Failures::new());
        for stub in stubs {
            match locate(self.dir, values, stub) {
                Ok(location) => located.push((location, &mut **stub)),
                Err(error) => _ = failures.entry(None).or_insert(error),
            }
        }
        located.sort_unstable_by_key(|(location, _)| *location);
        let mut rest = located.as_mut_slice();
        while !rest.is_empty() {
            let (window, later) = rest.split_at_mut(window_len(rest.iter().map(|(_, stub)| &**stub)));
            // A bad sector fails a whole read, so retry its values individually.
            let retries = self.read_spans(spans(window), window, &mut failures).await;
            let singles = retries.into_iter().map(|at| Span::of(window[at].0, window[at].1, at)).collect();
            self.read_spans(singles, window, &mut failures).await;
            rest = later;
        }
        failures
    }

    /// Reads the spans. Returns the indexes of the stubs to retry: those of failed reads that covered more
    /// than one stub.
    async fn read_spans(
        self,
        spans: Vec<Span>,
        stubs: &mut [(Location, &mut RecordRef)],
        failures: &mut Failures,
    ) -> Vec<usize> {
        let path = |span: &Span| self.dir.path(span.start.file, Kind::Values);
        let range =
            |span: &Span| (path(span), span.start.offset, (span.end_offset - span.start.offset) as usize);
        let (read, batch_reads): (fn(_, _) -> _, _) = match self.is_urgent {
            true => (Disk::read_ranges_urgently, URGENT_BATCH_READS),
            false => (Disk::read_ranges, BATCH_READS),
        };
        let reads: Vec<_> = spans
            .chunks(batch_reads)
            .map(|batch| read(self.disk, batch.iter().map(range).collect()))
            .collect();
        let mut retries = Vec::new();
        for (span, bytes) in spans.iter().zip(join_all(reads).await.into_iter().flatten()) {
            let mut fail = |cause| {
                let error = || DiskError { operation: "read", path: path(span), cause };
                failures.entry(Some(span.start.file)).or_insert_with(error);
            };
            match bytes {
                Err(error) if span.stubs.len() > 1 && error.kind() != io::ErrorKind::NotFound => {
                    retries.extend(span.stubs.clone());
                }
                Err(error) => fail(error),
                Ok(bytes) => {
                    for (location, stub) in &mut stubs[span.stubs.clone()] {
                        let start = (location.offset - span.start.offset) as usize;
                        // I22: `with_value` verifies the value against the hash in the stub.
                        match bytes
                            .get(start..start + stub.value_bytes())
                            .and_then(|value| stub.with_value(value))
                        {
                            Some(loaded) => **stub = loaded,
                            None => fail(corruption(stub, *location)),
                        }
                    }
                }
            }
        }
        retries
    }
}

impl Span {
    fn of(start: Location, stub: &RecordRef, at: usize) -> Span {
        Span { start, end_offset: start.offset + stub.value_bytes() as u64, stubs: at..at + 1 }
    }
}

fn locate(dir: &Dir, values: &Values, stub: &RecordRef) -> Result<Location, DiskError> {
    values.locate(stub).ok_or_else(|| {
        let problem = format!("no file holds the value of revision {}", stub.mod_revision());
        let cause = io::Error::new(io::ErrorKind::InvalidData, format!("{problem}; {NEXT_STEP_OF_A_LOSS}"));
        DiskError { operation: "read", path: dir.0.clone(), cause }
    })
}

fn corruption(stub: &RecordRef, location: Location) -> io::Error {
    probe!("corrupt_value_detected");
    let (revision, offset) = (stub.mod_revision(), location.offset);
    let problem = format!(
        "the value of revision {revision} at offset {offset} is corrupt (see docs/storage.md#corruption)"
    );
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// Groups nearby stubs into spans. `stubs` must be sorted by location.
fn spans(stubs: &[(Location, &mut RecordRef)]) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for (at, (location, stub)) in stubs.iter().enumerate() {
        let end_offset = location.offset + stub.value_bytes() as u64;
        let is_near = |span: &&mut Span| {
            span.start.file == location.file && location.offset <= span.end_offset + GAP_BYTES_MAX
        };
        match spans.last_mut().filter(is_near) {
            Some(span) => (span.end_offset, span.stubs.end) = (end_offset, at + 1),
            None => spans.push(Span::of(*location, stub, at)),
        }
    }
    spans
}
