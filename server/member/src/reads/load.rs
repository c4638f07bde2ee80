//! Loads the values that are sent to clients.
//!
//! A reply or an event batch from the engine becomes a [`MaybeLoaded`], and the only way to get it back is
//! with all the values that it sends. A streamed response keeps a [`Source`] instead, and loads one window at
//! a time.

use super::error::ReadError;
use super::size::is_small;
use crate::disk::DiskError;
use crate::memory::{Reservation, Use};
use crate::storage::value_store::{
    Activity, Caching, Holdings, OpenStream, Unreadable, ValueStore, Verdict, window_len_within,
};
use crate::wire::KeyValue;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::request::{Reply, RequestError};
use detcd_engine::storage::{Missing, Provided, Values};
use detcd_engine::watch::EventBatch;
use detcd_engine::{probe, tunable};
use std::sync::Arc;

/// The maximum number of records in one window. Bounds the time on a client's thread when values are small.
const WINDOW_RECORDS_MAX: usize = 4096;
/// The largest response whose values are cached. Larger ones would flush the cache.
const CACHED_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The memory reserved to load a value, as a multiple of its size. Reading, verifying and encoding make three
/// copies, and the allocator retains freed ones for a while.
const LOAD_COPIES: u64 = 8;
/// Smaller amounts need no reservation, so that small reads do not queue behind large ones.
const RESERVED_BYTES_MIN: u64 = 64 * 1024;

/// Memory that a response holds until this is dropped.
pub(super) type Held = Arc<Reservation>;

/// The reason for loading values, which determines the memory limit and whether they are cached.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    /// A response that is held in memory as a whole. For a read, the limit is `ValueStore::read_bytes_max`.
    Whole,
    /// A part of a response of this size. There is no limit, because the caller bounds each part.
    Part { response_bytes: u64 },
}

impl Purpose {
    /// A part of a watch, a backup or another stream of unknown length.
    pub(crate) const STREAM: Purpose = Purpose::Part { response_bytes: u64::MAX };
}

/// A response or batch whose records must be loaded before it is sent.
pub(crate) trait Records: Send {
    /// The records that are not loaded yet.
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
    /// Whether the request has been applied. An applied request cannot be rejected, so no memory limit
    /// applies, and no error may imply that it failed. The values are not cached, because most are obsolete.
    is_after_write: bool,
    /// The reservation for records that were found before being sent.
    reservation: Option<Held>,
    /// Set for a stream of several messages.
    pub(super) activity: Option<Activity>,
}

impl Source {
    pub(crate) fn new(store: &Arc<ValueStore>, values: &Values) -> Source {
        Source {
            store: Arc::clone(store),
            values: values.clone(),
            is_after_write: false,
            reservation: None,
            activity: None,
        }
    }

    pub(crate) fn after_write(self, is_after_write: bool) -> Source {
        Source { is_after_write, ..self }
    }

    /// For a stream whose messages each get a clone.
    pub(crate) fn for_messages(self) -> Source {
        Source { activity: Some(Activity::default()), ..self }
    }

    /// Returns `item` with all its values.
    ///
    /// # Errors
    /// Fails if the values exceed the limit of `purpose` or cannot be read. The cause has been logged.
    pub(crate) async fn load<T: Records>(&self, mut item: T, purpose: Purpose) -> Result<T, ReadError> {
        let mut stubs = item.stubs();
        stubs.retain_mut(|stub| !self.store.load_from_memory(&self.values, stub));
        if !stubs.is_empty() {
            // Boxed, so that the future of a read from memory stays small.
            Box::pin(self.read(stubs, purpose)).await?;
        }
        Ok(item)
    }

    /// Loads the first records of a response that is sent as it is loaded, at most about a megabyte of them.
    pub(crate) async fn load_window(
        &self,
        records: &mut [RecordRef],
        purpose: Purpose,
    ) -> Result<(), ReadError> {
        let window_bytes = self.window_bytes();
        let mut length = window_len_within(records.iter().take(WINDOW_RECORDS_MAX), window_bytes);
        // A value that exceeds the window is loaded alone.
        if length > 1 && records[length - 1].value_bytes() > window_bytes {
            length -= 1;
        }
        self.load(&mut records[..length], purpose).await.map(drop)
    }

    /// The number of bytes that a streamed response may hold without `try_hold`.
    pub(super) fn window_bytes(&self) -> usize {
        tunable!(LoadWindowBytes, self.store.window_bytes())
    }

    pub(crate) fn share_bytes(&self) -> usize {
        self.store.window_bytes()
    }

    /// Reserves memory for a large value or response, if it is available without waiting.
    pub(super) fn try_hold(&self, size_bytes: usize) -> Option<Held> {
        self.store.memory.try_hold(size_bytes as u64).map(Arc::new)
    }

    /// Reserves the memory to load a value that is dropped immediately afterwards.
    pub(super) async fn reserve_for_load(&self, stub: &RecordRef) -> Option<Reservation> {
        self.take(Use::Loads, LOAD_COPIES * stub.size_bytes()).await
    }

    /// Reserves the memory for a read's records, and for the values that it compares or sorts.
    pub(super) async fn reserve(
        &self,
        record_bytes: u64,
        value_bytes: u64,
    ) -> Result<Option<Reservation>, ReadError> {
        self.admit(value_bytes).map_err(|error| self.reported(error))?;
        let reservation = self.take(Use::Sorts, record_bytes + value_bytes).await;
        Ok(reservation.inspect(|_| self.store.resize_cache()))
    }

    /// Shrinks a reservation to `size_bytes`, and keeps it until the response has been sent.
    pub(super) fn keep(&mut self, reservation: Option<Reservation>, size_bytes: u64) {
        self.reservation = reservation.filter(|_| self.is_counted(size_bytes)).map(|mut reservation| {
            reservation.shrink_to(size_bytes);
            Arc::new(reservation)
        });
    }

    pub(crate) fn holdings(&self) -> Holdings {
        Holdings {
            has_reservation: self.reservation.is_some(),
            newest_run: self.values.run_numbers().max().unwrap_or(0),
            buffered_bytes: self.values.buffered_bytes(),
            activity: None,
        }
    }

    /// Like `holdings`, for the stream of messages rather than for one of them.
    pub(crate) fn stream_holdings(&self) -> Holdings {
        Holdings { activity: self.activity.clone(), ..self.holdings() }
    }

    async fn take(&self, purpose: Use, size_bytes: u64) -> Option<Reservation> {
        if self.is_counted(size_bytes) {
            Some(self.store.memory.reserve(purpose, size_bytes).await)
        } else {
            None
        }
    }

    fn is_counted(&self, size_bytes: u64) -> bool {
        size_bytes > RESERVED_BYTES_MIN.min(self.store.limits().buffer_bytes)
    }

    /// Loads the values that a read compares or sorts.
    pub(super) async fn provide(&self, missing: Missing) -> Result<Provided, ReadError> {
        self.store.provide(missing).await.map_err(|error| self.read_failed(&error))
    }

    pub(super) fn store(&self) -> Arc<ValueStore> {
        Arc::clone(&self.store)
    }

    pub(crate) fn open_stream(&self) -> OpenStream {
        self.store.open_stream()
    }

    /// Whether some value is known to be unreadable.
    pub(super) fn is_damaged(&self) -> bool {
        self.store.damage.has_versions()
    }

    async fn read(&self, stubs: Vec<&mut RecordRef>, purpose: Purpose) -> Result<(), ReadError> {
        let response_bytes = match purpose {
            Purpose::Whole => {
                let size_bytes = stubs.iter().map(|stub| stub.value_bytes() as u64).sum();
                self.admit_whole(size_bytes).map(|()| size_bytes)?
            }
            Purpose::Part { response_bytes } => response_bytes,
        };
        let is_cached = response_bytes <= CACHED_BYTES_MAX && !self.is_after_write;
        let caching = if is_cached { Caching::Fill } else { Caching::Bypass };
        self.store.loader(&self.values, caching).load(stubs).await.map_err(|error| self.read_failed(&error))
    }

    /// Checks that a response may hold this much in memory.
    pub(super) fn admit_whole(&self, size_bytes: u64) -> Result<(), ReadError> {
        if self.is_after_write { Ok(()) } else { self.admit(size_bytes) }
    }

    fn admit(&self, size_bytes: u64) -> Result<(), ReadError> {
        let limit_bytes = self.store.read_bytes_max();
        if size_bytes > limit_bytes {
            probe!("request_exceeded_memory_budget");
            tracing::warn!(
                size_bytes,
                limit_bytes,
                "a request needs too many values in memory at once; sort fewer keys by value, or raise \
                 --memory-budget-bytes"
            );
            return Err(RequestError::RequestTooLarge.into());
        }
        Ok(())
    }

    fn read_failed(&self, error: &DiskError) -> ReadError {
        tracing::error!(%error, "failed to read a value for a client");
        self.reported(match Unreadable::of(error) {
            Some(value) if value.verdict == Verdict::Lost => ReadError::Lost(value.clone()),
            // The client should retry, perhaps on another member.
            _ => RequestError::Timeout.into(),
        })
    }

    /// The error to return to the client.
    pub(crate) fn reported(&self, error: ReadError) -> ReadError {
        if self.is_after_write { RequestError::Timeout.into() } else { error }
    }
}

/// Output of the engine, and whether all its values are in memory.
#[derive(Debug)]
pub(crate) enum MaybeLoaded<T> {
    Loaded(T),
    Unloaded(Box<Unloaded<T>>),
}

/// An item that contains stubs, and the source of their values.
#[derive(Debug)]
pub(crate) struct Unloaded<T> {
    pub(crate) item: T,
    pub(crate) source: Source,
}

impl<T: Records> MaybeLoaded<T> {
    /// Loads the values that are available without I/O.
    pub(crate) fn new(mut item: T, store: &Arc<ValueStore>, values: &Values) -> MaybeLoaded<T> {
        match item.stubs().into_iter().all(|stub| store.load_from_memory(values, stub)) {
            true => MaybeLoaded::Loaded(item),
            false => MaybeLoaded::deferred(item, Source::new(store, values)),
        }
    }

    /// Wraps an item without loading any values; `load` does that later.
    pub(crate) fn deferred(item: T, source: Source) -> MaybeLoaded<T> {
        MaybeLoaded::Unloaded(Box::new(Unloaded { item, source }))
    }

    /// Loads the whole item. See [`Source::load`].
    pub(crate) async fn load(self) -> Result<T, ReadError> {
        match self {
            MaybeLoaded::Loaded(item) => Ok(item),
            MaybeLoaded::Unloaded(unloaded) => {
                let Unloaded { item, source } = *unloaded;
                Box::pin(source.load(item, Purpose::Whole)).await
            }
        }
    }
}

impl MaybeLoaded<Reply> {
    /// Like `new`, but a reply that is not small stays unloaded, so that it can be streamed.
    pub(crate) fn of_reply(reply: Reply, store: &Arc<ValueStore>, values: &Values) -> MaybeLoaded<Reply> {
        match is_small(&reply.response) {
            true => MaybeLoaded::new(reply, store, values),
            false => MaybeLoaded::deferred(reply, Source::new(store, values)),
        }
    }
}
