//! Loads the values of stubs from the write buffers, the cache or the value files. Every value that is read from a file
//! is verified against the hash in its stub.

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
use std::io;
use std::ops::Range;
use std::sync::Arc;
use tokio::task::yield_now;

/// Values this close in a file are read together.
const GAP_BYTES_MAX: u64 = 4096;
/// The values that are read at once, and that a streamed response holds.
const WINDOW_BYTES: usize = 1024 * 1024;
/// Reads are issued in batches of this many, which run in parallel.
const BATCH_READS: usize = 64;

/// Whether values that are read from files enter the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Caching {
    Fill,
    /// For scans, which would evict everything else.
    Bypass,
}

/// Loads the values of one view.
#[derive(Clone, Debug)]
pub(crate) struct Loader {
    store: Arc<ValueStore>,
    values: Values,
    caching: Caching,
    pending: Option<PendingReads>,
}

/// One read, and the stubs that it serves.
struct Span {
    start: Location,
    end_offset: u64,
    stubs: Range<usize>,
}

/// How many of the first records fill a window.
pub(crate) fn window_len<'a>(records: impl Iterator<Item = &'a RecordRef>) -> usize {
    let mut bytes = 0;
    let fits = |record: &&RecordRef| {
        let has_room = bytes < tunable!(LoadWindowBytes, WINDOW_BYTES);
        bytes += record.value_bytes();
        has_room
    };
    records.take_while(fits).count()
}

impl ValueStore {
    pub(crate) fn loader(self: &Arc<Self>, values: &Values, caching: Caching) -> Loader {
        Loader { store: Arc::clone(self), values: values.clone(), caching, pending: None }
    }

    /// Loads a record without I/O, and returns whether that was possible.
    pub(crate) fn load_from_memory(&self, values: &Values, record: &mut RecordRef) -> bool {
        if record.is_loaded() {
            return true;
        }
        let loaded =
            values.buffered(record).cloned().or_else(|| lock(&self.cache).get(&record.position()).cloned());
        loaded.map(|loaded| *record = loaded).is_some()
    }

    /// Provides a state that no engine owns with the values that its next entry needs, and returns them.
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

    /// Loads the values that a command or a read is waiting for.
    pub(crate) async fn provide(self: &Arc<Self>, mut missing: Missing) -> Result<Provided, DiskError> {
        let loader = self.loader(missing.values(), Caching::Fill);
        while !missing.pending().is_empty() {
            loader.load_window(missing.pending()).await?;
        }
        Ok(missing.finish())
    }
}

impl Loader {
    pub(crate) fn tracked_in(self, pending: PendingReads) -> Loader {
        Loader { pending: Some(pending), ..self }
    }

    /// Loads the first records, about a megabyte of them, and returns how many.
    pub(crate) async fn load_window(&self, records: &mut [RecordRef]) -> Result<usize, DiskError> {
        let length = window_len(records.iter());
        self.load(records[..length].iter_mut().collect()).await?;
        Ok(length)
    }

    /// Replaces each stub with its loaded form.
    pub(crate) async fn load(&self, mut records: Vec<&mut RecordRef>) -> Result<(), DiskError> {
        records.retain_mut(|record| !self.store.load_from_memory(&self.values, record));
        let cache = |record: &RecordRef| {
            if self.caching == Caching::Fill {
                lock(&self.store.cache).insert(record.position(), record.clone());
            }
        };
        if !records.is_empty() {
            lock(&self.store.registry).note_read(self.values.files().map(|(number, _)| number));
        }
        let _pending = self.pending.as_ref().map(PendingReads::begin);
        read_values(&*self.store.disk, &self.store.dir, &self.values, records, cache).await
    }

    /// Loads the values of the next section of a snapshot of this loader's view.
    pub(crate) async fn load_upcoming(&self, writer: &mut Writer) -> Result<(), DiskError> {
        while writer.prepare() {
            yield_now().await;
        }
        self.load(writer.upcoming().iter_mut().collect()).await
    }

    /// The next bytes of that snapshot.
    pub(crate) async fn next_piece(&self, writer: &mut Writer) -> Result<Option<Vec<u8>>, DiskError> {
        self.load_upcoming(writer).await?;
        Ok(writer.next_piece())
    }
}

/// Replaces each stub with its loaded form from a value file, and shows that to `on_loaded`.
pub(super) async fn read_values(
    disk: &dyn Disk,
    dir: &Dir,
    values: &Values,
    stubs: Vec<&mut RecordRef>,
    on_loaded: impl Fn(&RecordRef),
) -> Result<(), DiskError> {
    probe!("value_read_from_file", !stubs.is_empty());
    let located = stubs.into_iter().map(|stub| Ok((locate(dir, values, stub)?, stub)));
    let mut stubs: Vec<(Location, &mut RecordRef)> = located.collect::<Result<_, DiskError>>()?;
    stubs.sort_unstable_by_key(|(location, _)| *location);
    let mut rest = stubs.as_mut_slice();
    while !rest.is_empty() {
        let (window, later) = rest.split_at_mut(window_len(rest.iter().map(|(_, stub)| &**stub)));
        read_window(disk, dir, window).await?;
        window.iter().for_each(|(_, loaded)| on_loaded(loaded));
        rest = later;
    }
    Ok(())
}

fn locate(dir: &Dir, values: &Values, stub: &RecordRef) -> Result<Location, DiskError> {
    values.locate(stub).ok_or_else(|| {
        let problem = format!("no file holds the value of revision {}", stub.mod_revision());
        let cause = io::Error::new(io::ErrorKind::InvalidData, format!("{problem}; {NEXT_STEP_OF_A_LOSS}"));
        DiskError { operation: "read", path: dir.0.clone(), cause }
    })
}

async fn read_window(
    disk: &dyn Disk,
    dir: &Dir,
    stubs: &mut [(Location, &mut RecordRef)],
) -> Result<(), DiskError> {
    let spans = spans(stubs);
    let path = |span: &Span| dir.path(span.start.file, Kind::Values);
    let range = |span: &Span| (path(span), span.start.offset, (span.end_offset - span.start.offset) as usize);
    let reads: Vec<_> =
        spans.chunks(BATCH_READS).map(|batch| disk.read_ranges(batch.iter().map(range).collect())).collect();
    for (span, bytes) in spans.iter().zip(join_all(reads).await.into_iter().flatten()) {
        let failed = |cause| DiskError { operation: "read", path: path(span), cause };
        let bytes = bytes.map_err(failed)?;
        for (location, stub) in &mut stubs[span.stubs.clone()] {
            let start = (location.offset - span.start.offset) as usize;
            // I22
            let loaded =
                bytes.get(start..start + stub.value_bytes()).and_then(|value| stub.with_value(value));
            **stub = loaded.ok_or_else(|| failed(corruption(stub, *location)))?;
        }
    }
    Ok(())
}

fn corruption(stub: &RecordRef, location: Location) -> io::Error {
    probe!("corrupt_value_detected");
    let (revision, offset) = (stub.mod_revision(), location.offset);
    let problem = format!(
        "the value of revision {revision} at offset {offset} is corrupt; replace this member, or restore a backup if \
         it is the only one (see docs/storage.md#corruption)"
    );
    io::Error::new(io::ErrorKind::InvalidData, problem)
}

/// `stubs` are sorted by location.
fn spans(stubs: &[(Location, &mut RecordRef)]) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for (at, (location, stub)) in stubs.iter().enumerate() {
        let end_offset = location.offset + stub.value_bytes() as u64;
        let is_near = |span: &&mut Span| {
            span.start.file == location.file && location.offset <= span.end_offset + GAP_BYTES_MAX
        };
        match spans.last_mut().filter(is_near) {
            Some(span) => (span.end_offset, span.stubs.end) = (end_offset, at + 1),
            None => spans.push(Span { start: *location, end_offset, stubs: at..at + 1 }),
        }
    }
    spans
}
