//! Loads the values that are sent to clients.
//!
//! A reply or an event batch from the engine becomes a [`MaybeLoaded`], and the only way to get it back is with all the
//! values that it sends. A streamed response keeps a [`Source`] instead, and loads one window at a time.

use crate::disk::DiskError;
use crate::storage::value_store::{Caching, Unreadable, ValueStore, Verdict, window_len};
use crate::wire::KeyValue;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::probe;
use detcd_engine::request::{Reply, RequestError};
use detcd_engine::storage::{Missing, Provided, Values};
use detcd_engine::watch::EventBatch;
use std::sync::Arc;

/// Larger responses bypass the cache, which they would flush.
const CACHED_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// Why values are loaded. It decides the memory limit and whether they are cached.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// A read that is held in memory as a whole, up to `Limits::request_bytes`.
    Read,
    /// The previous values that a write returns, up to the same limit. They are obsolete, so they are not cached.
    Write,
    /// A part of a response of this size. There is no limit, because the caller bounds each part.
    Part { response_bytes: u64 },
}

impl Purpose {
    /// A part of a watch, a backup or another stream of unknown length.
    pub(crate) const STREAM: Purpose = Purpose::Part { response_bytes: u64::MAX };
}

/// Something that is sent with the values of its records.
pub(crate) trait Records: Send {
    /// Those that are not loaded.
    fn stubs(&mut self) -> Vec<&mut RecordRef>;
}

fn stubs<'a>(records: impl IntoIterator<Item = &'a mut RecordRef>) -> Vec<&'a mut RecordRef> {
    records.into_iter().filter(|record| !record.is_loaded()).collect()
}

impl Records for Reply {
    fn stubs(&mut self) -> Vec<&mut RecordRef> {
        self.response.stubs()
    }
}

impl Records for EventBatch {
    fn stubs(&mut self) -> Vec<&mut RecordRef> {
        stubs(
            self.events
                .iter_mut()
                .flat_map(|event| std::iter::once(&mut event.record).chain(&mut event.prev)),
        )
    }
}

impl Records for &mut [RecordRef] {
    fn stubs(&mut self) -> Vec<&mut RecordRef> {
        stubs(self.iter_mut())
    }
}

impl Records for &mut [KeyValue] {
    fn stubs(&mut self) -> Vec<&mut RecordRef> {
        stubs(self.iter_mut().filter_map(KeyValue::valued_record))
    }
}

/// The write buffers and files of one view. It keeps those files on disk.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    store: Arc<ValueStore>,
    values: Values,
}

impl Source {
    pub(crate) fn new(store: &Arc<ValueStore>, values: &Values) -> Source {
        Source { store: Arc::clone(store), values: values.clone() }
    }

    /// Returns `item` with all its values.
    ///
    /// # Errors
    /// The values exceed the limit of `purpose`, or cannot be read. The cause has been logged.
    pub(crate) async fn load<T: Records>(&self, mut item: T, purpose: Purpose) -> Result<T, RequestError> {
        let mut stubs = item.stubs();
        stubs.retain_mut(|stub| !self.store.load_from_memory(&self.values, stub));
        if !stubs.is_empty() {
            // Boxed, so that the future of a read from memory stays small.
            Box::pin(self.read(stubs, purpose)).await?;
        }
        Ok(item)
    }

    /// Loads the first records of a response that is sent as it is loaded, about a megabyte of them.
    pub(crate) async fn load_window(
        &self,
        records: &mut [RecordRef],
        purpose: Purpose,
    ) -> Result<(), RequestError> {
        let length = window_len(records.iter());
        self.load(&mut records[..length], purpose).await.map(drop)
    }

    /// Loads the values that a read compares or sorts. `total_bytes` includes those that it was provided before.
    pub(super) async fn provide(&self, missing: Missing, total_bytes: u64) -> Result<Provided, RequestError> {
        self.admit(total_bytes)?;
        self.store.provide(missing).await.map_err(read_failed)
    }

    async fn read(&self, stubs: Vec<&mut RecordRef>, purpose: Purpose) -> Result<(), RequestError> {
        let size_bytes = stubs.iter().map(|stub| stub.value_bytes() as u64).sum();
        let is_cached = match purpose {
            Purpose::Read => self.admit(size_bytes).map(|()| size_bytes <= CACHED_BYTES_MAX)?,
            Purpose::Write => self.admit(size_bytes).map(|()| false)?,
            Purpose::Part { response_bytes } => response_bytes <= CACHED_BYTES_MAX,
        };
        let caching = if is_cached { Caching::Fill } else { Caching::Bypass };
        self.store.loader(&self.values, caching).load(stubs).await.map_err(read_failed)
    }

    /// Checks that one request may hold this much in memory.
    pub(super) fn admit(&self, size_bytes: u64) -> Result<(), RequestError> {
        let limit_bytes = self.store.limits().request_bytes;
        if size_bytes > limit_bytes {
            probe!("request_exceeded_memory_budget");
            tracing::warn!(
                size_bytes,
                limit_bytes,
                "a request needs too many values in memory at once; read fewer keys at a time, read them with a \
                 Range in key order outside a transaction, or raise --memory-budget-bytes"
            );
            return Err(RequestError::RequestTooLarge);
        }
        Ok(())
    }
}

fn read_failed(error: DiskError) -> RequestError {
    tracing::error!(%error, "failed to read a value for a client");
    match Unreadable::of(&error).map(|unreadable| unreadable.verdict) {
        Some(Verdict::Lost) => RequestError::Corrupt,
        // The client should retry, perhaps on another member.
        _ => RequestError::Timeout,
    }
}

/// Output of the engine, and whether all its values are in memory.
#[derive(Debug)]
pub(crate) enum MaybeLoaded<T> {
    Loaded(T),
    Unloaded(Box<Unloaded<T>>),
}

/// Something with stubs, and where their values are.
#[derive(Debug)]
pub(crate) struct Unloaded<T> {
    item: T,
    source: Source,
}

impl<T: Records> MaybeLoaded<T> {
    /// Loads what takes no I/O. With more than `stubs_max` stubs it does not try, to bound the caller's time.
    pub(crate) fn new(
        mut item: T,
        store: &Arc<ValueStore>,
        values: &Values,
        stubs_max: usize,
    ) -> MaybeLoaded<T> {
        let stubs = item.stubs();
        if stubs.len() <= stubs_max && stubs.into_iter().all(|stub| store.load_from_memory(values, stub)) {
            MaybeLoaded::Loaded(item)
        } else {
            MaybeLoaded::deferred(item, store, values)
        }
    }

    /// Leaves all the work to `load`.
    pub(crate) fn deferred(item: T, store: &Arc<ValueStore>, values: &Values) -> MaybeLoaded<T> {
        MaybeLoaded::Unloaded(Box::new(Unloaded { item, source: Source::new(store, values) }))
    }

    /// See [`Source::load`].
    pub(crate) async fn load(self, purpose: Purpose) -> Result<T, RequestError> {
        match self {
            MaybeLoaded::Loaded(item) => Ok(item),
            MaybeLoaded::Unloaded(unloaded) => {
                let Unloaded { item, source } = *unloaded;
                Box::pin(source.load(item, purpose)).await
            }
        }
    }
}

impl MaybeLoaded<EventBatch> {
    /// A copy of some of the events.
    pub(crate) fn slice(&self, range: std::ops::Range<usize>) -> MaybeLoaded<EventBatch> {
        let slice = |batch: &EventBatch| EventBatch { events: batch.events[range].to_vec() };
        match self {
            MaybeLoaded::Loaded(batch) => MaybeLoaded::Loaded(slice(batch)),
            MaybeLoaded::Unloaded(unloaded) => MaybeLoaded::Unloaded(Box::new(Unloaded {
                item: slice(&unloaded.item),
                source: unloaded.source.clone(),
            })),
        }
    }
}
