//! Terminates streams whose clients have stopped reading, once the memory that they hold is needed.
//!
//! A pending response keeps its records alive. This costs no extra memory while the records are also in the
//! index, so the cost is estimated by how much the index has shrunk since the message began or, for a stream
//! of many messages, since the client last read. A response that holds a memory reservation is also
//! terminated if other reads are waiting for that memory.
//!
//! A response also keeps the write buffers of its view after they have been flushed. Responses that began
//! between the same two flushes share them.

use super::lock;
use detcd_engine::probe;
use detcd_engine::time::Time;
use futures_util::StreamExt;
use futures_util::stream::{self, BoxStream};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::Poll;

/// How long a client may stop reading before its stream counts as stalled. Matches the timeout for pinned
/// files.
const STALL_MS: u64 = 5_000;

type Garbage = Box<dyn Send>;

/// Tracks a member's response streams to detect stalled clients.
#[derive(Default)]
pub(crate) struct Stalls(Mutex<Registry>);

#[derive(Default)]
struct Registry {
    streams: Vec<(Weak<dyn Watched>, Holdings)>,
    index_bytes: u64,
    /// The sum of all decreases of `index_bytes`.
    freed_bytes: u64,
}

/// A time, and the value of `freed_bytes` just before it.
type Moment = (Time, u64);

/// The kind of items that a stream yields.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Items {
    /// Independent messages. The stream may be open for hours, so only the compactions during a stall count.
    Messages,
    /// Chunks of one message, which keeps its versions alive until the last chunk is read.
    Pieces,
}

/// What a stream keeps in memory besides its versions, and what shows that it is in use.
#[derive(Clone, Debug, Default)]
pub(crate) struct Holdings {
    pub(crate) has_reservation: bool,
    /// The newest index run of its view. Each flush writes one, so this identifies the write buffers.
    pub(crate) newest_run: u64,
    /// The size of those buffers.
    pub(crate) buffered_bytes: u64,
    /// For a stream whose messages are themselves sent in pieces.
    pub(crate) activity: Option<Activity>,
}

/// Shows that a client is reading a message, although it does not yet ask for the next one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity(Arc<AtomicBool>);

impl Activity {
    pub(crate) fn note(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn take(&self) -> bool {
        self.0.swap(false, Ordering::Relaxed)
    }
}

/// The memory that stalled streams may keep.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Room {
    /// For the versions of one stream that have left the index.
    pub(crate) spare_bytes: u64,
    /// For the write buffers of all streams.
    pub(crate) buffered_bytes_max: u64,
    /// Whether reads are waiting for a reservation.
    pub(crate) is_contended: bool,
}

impl Registry {
    /// The `newest_run` up to which write buffers exceed the limit, if the more recent ones are kept.
    fn excess_buffers(&self, limit_bytes: u64) -> Option<u64> {
        let mut by_run = BTreeMap::<u64, u64>::new();
        for (_, held) in &self.streams {
            let size_bytes = by_run.entry(held.newest_run).or_default();
            *size_bytes = held.buffered_bytes.max(*size_bytes);
        }
        let mut total_bytes = 0;
        let mut exceeds = |size_bytes: u64| {
            total_bytes += size_bytes;
            total_bytes > limit_bytes
        };
        // The newest may still be the store's own.
        by_run.into_iter().rev().skip(1).find(|(_, size_bytes)| exceeds(*size_bytes)).map(|(run, _)| run)
    }
}

struct Slot<T> {
    /// The wrapped stream. `None` once it is revoked.
    stream: Option<BoxStream<'static, T>>,
    /// Whether the last poll returned an item, so that the stream is waiting for the client to poll again.
    awaits_client: bool,
    /// When `survey` first found the stream idle after its last poll.
    idle_since: Option<Moment>,
    /// For `Items::Pieces`, `freed_bytes` when the message began.
    freed_at_start_bytes: Option<u64>,
}

trait Watched: Send + Sync {
    /// Takes the stream if it is idle and `is_too_old(since)` returns `true`.
    fn survey(&self, now: Moment, is_active: bool, is_too_old: &dyn Fn(Moment) -> bool) -> Option<Garbage>;
}

impl<T: 'static> Watched for Mutex<Slot<T>> {
    fn survey(&self, now: Moment, is_active: bool, is_too_old: &dyn Fn(Moment) -> bool) -> Option<Garbage> {
        // If the slot is locked, the stream is being polled and so is not stalled.
        let mut slot = self.try_lock().ok().filter(|slot| slot.awaits_client)?;
        slot.idle_since.take_if(|_| is_active);
        let (idle_since, freed_bytes) = *slot.idle_since.get_or_insert(now);
        let since = (idle_since, slot.freed_at_start_bytes.unwrap_or(freed_bytes));
        slot.stream.take_if(|_| is_too_old(since)).map(|stream| Box::new(stream) as Garbage)
    }
}

impl Stalls {
    /// Wraps a stream so that it can be revoked to free its memory. A revoked stream yields `revoked()` and
    /// ends.
    pub(crate) fn watch<T: Send + 'static>(
        &self,
        stream: BoxStream<'static, T>,
        items: Items,
        holdings: Holdings,
        revoked: fn() -> T,
    ) -> BoxStream<'static, T> {
        let mut registry = lock(&self.0);
        let freed_at_start_bytes = (items == Items::Pieces).then_some(registry.freed_bytes);
        let slot = Slot { stream: Some(stream), awaits_client: true, idle_since: None, freed_at_start_bytes };
        let slot = Arc::new(Mutex::new(slot));
        registry.streams.push((Arc::downgrade(&slot) as Weak<dyn Watched>, holdings));
        let mut revoked = Some(revoked);
        stream::poll_fn(move |cx| {
            let mut slot = lock(&slot);
            let Some(stream) = &mut slot.stream else {
                return Poll::Ready(revoked.take().map(|revoked| revoked()));
            };
            let item = stream.poll_next_unpin(cx);
            (slot.awaits_client, slot.idle_since) = (item.is_ready(), None);
            item
        })
        .boxed()
    }

    /// Records a peak index size, because a delete and its compaction can both happen between two calls to
    /// `survey`.
    pub(crate) fn note_peak(&self, index_bytes: u64) {
        let mut registry = lock(&self.0);
        registry.index_bytes = registry.index_bytes.max(index_bytes);
    }

    /// Revokes stalled streams, and returns them for the caller to drop, which can be slow.
    pub(crate) fn survey(&self, now: Time, index_bytes: u64, room: Room) -> Vec<Garbage> {
        let mut registry = lock(&self.0);
        let before_bytes = registry.freed_bytes;
        registry.freed_bytes +=
            std::mem::replace(&mut registry.index_bytes, index_bytes).saturating_sub(index_bytes);
        let freed_bytes = registry.freed_bytes;
        registry.streams.retain(|(stream, _)| stream.strong_count() > 0);
        let (excess_run, mut revoked) = (registry.excess_buffers(room.buffered_bytes_max), Vec::new());
        registry.streams.retain(|(stream, held)| {
            let is_needed = held.has_reservation && room.is_contended
                || held.buffered_bytes > 0 && Some(held.newest_run) <= excess_run;
            let is_too_old = |(since, bytes): Moment| {
                now.ms_since(since) >= STALL_MS && (is_needed || freed_bytes - bytes > room.spare_bytes)
            };
            let is_active = held.activity.as_ref().is_some_and(Activity::take);
            let garbage =
                stream.upgrade().and_then(|it| it.survey((now, before_bytes), is_active, &is_too_old));
            garbage.map(|garbage| revoked.push(garbage)).is_none()
        });
        probe!("stalled_stream_revoked", !revoked.is_empty());
        revoked
    }
}

impl fmt::Debug for Stalls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stalls").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    fn room(is_contended: bool) -> Room {
        Room { spare_bytes: 100, buffered_bytes_max: 100, is_contended }
    }

    #[test]
    fn streams_with_oldest_write_buffers_are_revoked_above_limit() {
        let stalls = Stalls::default();
        let open = |(newest_run, buffered_bytes)| {
            let holdings = Holdings { newest_run, buffered_bytes, ..Holdings::default() };
            stalls.watch(stream::repeat("item").boxed(), Items::Pieces, holdings, || "revoked")
        };
        let survey = |seconds: u64| stalls.survey(Time::from_ms(seconds * 1000), 0, room(false)).len();
        let mut streams = Vec::from([(0, 0), (1, 10), (1, 40), (2, 60), (2, 60), (3, 500)].map(open));
        assert_eq!([survey(0), survey(60)], [0, 0]);
        streams.push(open((2, 61)));
        assert_eq!([survey(61), survey(70)], [2, 0]);
        let is_revoked =
            streams.iter_mut().map(|stream| stream.next().now_or_never() == Some(Some("revoked")));
        assert_eq!(Vec::from_iter(is_revoked), [false, true, true, false, false, false, false]);
    }

    #[test]
    fn stream_is_kept_while_its_message_is_being_read() {
        let (stalls, activity) = (Stalls::default(), Activity::default());
        let holdings =
            Holdings { has_reservation: true, activity: Some(activity.clone()), ..Holdings::default() };
        let _stream = stalls.watch(stream::repeat("item").boxed(), Items::Messages, holdings, || "revoked");
        let survey = |seconds: u64| stalls.survey(Time::from_ms(seconds * 1000), 0, room(true)).len();
        for seconds in [0, 10, 20] {
            activity.note();
            assert_eq!(survey(seconds), 0);
        }
        assert_eq!([survey(24), survey(25)], [0, 1]);
    }

    #[test]
    fn only_stream_stalled_during_large_compaction_is_revoked() {
        let _probe = detcd_engine::simulation::require_probe("stalled_stream_revoked");
        let stalls = Stalls::default();
        let open = |stream: BoxStream<'static, &'static str>| {
            stalls.watch(stream, Items::Messages, Holdings::default(), || "revoked")
        };
        let [mut stalled, mut reading] = [(); 2].map(|()| open(stream::repeat("item").boxed()));
        let mut quiet = open(stream::pending().boxed());
        assert_eq!(quiet.next().now_or_never(), None);
        let mut survey = |seconds: u64, index_bytes| {
            assert_eq!(reading.next().now_or_never(), Some(Some("item")));
            stalls.survey(Time::from_ms(seconds * 1000), index_bytes, room(true)).len()
        };
        assert_eq!([survey(0, 500), survey(60, 900), survey(61, 800)], [0; 3], "too little was freed");
        assert_eq!(survey(62, 799), 1);
        let mut recent = open(stream::repeat("item").boxed());
        assert_eq!([survey(63, 0), survey(67, 0), survey(68, 0)], [0, 0, 1]);
        assert_eq!(recent.next().now_or_never(), Some(Some("revoked")));
        assert_eq!([(); 2].map(|()| stalled.next().now_or_never()), [Some(Some("revoked")), Some(None)]);
        assert_eq!(quiet.next().now_or_never(), None);
    }

    #[test]
    fn message_is_revoked_if_client_stalls_after_compaction() {
        let stalls = Stalls::default();
        let open =
            |items| stalls.watch(stream::repeat("item").boxed(), items, Holdings::default(), || "revoked");
        let survey = |seconds: u64, index_bytes| {
            stalls.survey(Time::from_ms(seconds * 1000), index_bytes, room(false)).len()
        };
        let next =
            |stream: &mut BoxStream<'static, &'static str>| stream.next().now_or_never().flatten().unwrap();
        let (mut pieces, mut messages) = (open(Items::Pieces), open(Items::Messages));
        assert_eq!([survey(0, 500), survey(1, 0)], [0, 0]);
        let mut later = open(Items::Pieces);
        assert_eq!([&mut pieces, &mut messages].map(next), ["item"; 2]);
        assert_eq!([survey(2, 0), survey(6, 0), survey(7, 0)], [0, 0, 1]);
        assert_eq!([&mut pieces, &mut messages, &mut later].map(next), ["revoked", "item", "item"]);
    }

    #[test]
    fn index_peak_between_surveys_counts_as_freed() {
        let stalls = Stalls::default();
        let _stalled =
            stalls.watch(stream::repeat("item").boxed(), Items::Pieces, Holdings::default(), || "revoked");
        let survey = |seconds: u64| stalls.survey(Time::from_ms(seconds * 1000), 500, room(false)).len();
        assert_eq!([survey(0), survey(5)], [0, 0]);
        stalls.note_peak(601);
        assert_eq!(survey(6), 1);
    }

    #[test]
    fn stalled_stream_keeps_reservation_until_contended() {
        let stalls = Stalls::default();
        let _stalled = stalls.watch(
            stream::repeat("item").boxed(),
            Items::Messages,
            Holdings { has_reservation: true, ..Holdings::default() },
            || "revoked",
        );
        let survey = |seconds: u64, is_contended| {
            stalls.survey(Time::from_ms(seconds * 1000), 0, room(is_contended)).len()
        };
        assert_eq!([survey(0, true), survey(4, true), survey(60, false), survey(61, true)], [0, 0, 0, 1]);
    }
}
