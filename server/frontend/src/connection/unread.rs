//! Bounds the memory of requests that are incomplete, or that their call has not read, and that have no reservation.

use super::limits::{SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES};
use super::spill::Spill;
use detcd_codec::request_memory::{ConnectionMemory, RequestMemory, SMALL_BYTES};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tonic::Status;

/// By how much a stream window shrinks while too many requests wait.
const WINDOW_DIVISOR: u32 = 16;

/// A byte limit for a group of calls. The call that exceeds it is rejected.
#[derive(Clone, Debug)]
pub struct Unread(Arc<Counter>);

#[derive(Debug, Default)]
struct Counter {
    bytes: AtomicUsize,
    max_bytes: usize,
    /// The calls that wait for a reservation.
    queued: AtomicUsize,
    /// The calls that are moving their data to disk.
    spilling: AtomicUsize,
    shared: Option<Unread>,
    /// Set for all clients together, if the process has a data directory.
    spill: Option<Spill>,
    /// Set for all clients together, and for each of their connections. Peers do not wait for memory.
    memory: Option<RequestMemory>,
    connection_memory: Option<Arc<ConnectionMemory>>,
}

/// What one call holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) bytes: usize,
    /// It waits for a reservation.
    pub(super) is_queued: bool,
    pub(super) is_spilling: bool,
}

impl Held {
    /// A connection's own limit is for calls that do not read. A queued one is waiting for the member.
    fn own_bytes(self) -> usize {
        if self.is_queued { 0 } else { self.bytes }
    }

    /// Small requests are exempt from the shared limit. They are then served while large ones are rejected, and do not
    /// contend for the shared counter.
    fn shared(self) -> Held {
        let bytes = if self.is_queued { self.bytes } else { self.bytes.saturating_sub(SMALL_BYTES) };
        Held { bytes, ..Held::default() }
    }
}

impl Unread {
    pub fn new(max_bytes: usize) -> Unread {
        Unread(Arc::new(Counter { max_bytes, ..Counter::default() }))
    }

    /// The limit for all clients, whose large requests wait for `memory`.
    pub(crate) fn within(memory: RequestMemory, spill: Option<Spill>) -> Unread {
        let max_bytes = memory.queued_bytes_max();
        Unread(Arc::new(Counter { max_bytes, memory: Some(memory), spill, ..Counter::default() }))
    }

    /// A limit for one connection, whose calls also count against this one.
    pub fn share(&self, max_bytes: usize) -> Unread {
        let (shared, memory) = (Some(self.clone()), self.0.memory.clone());
        let connection_memory = memory.as_ref().map(RequestMemory::for_connection);
        Unread(Arc::new(Counter { max_bytes, shared, memory, connection_memory, ..Counter::default() }))
    }

    pub(super) fn memory(&self) -> Option<&Arc<ConnectionMemory>> {
        self.0.connection_memory.as_ref()
    }

    pub(super) fn spill(&self) -> Option<&Spill> {
        self.0.shared.as_ref()?.0.spill.as_ref()
    }

    fn shared_bytes(&self) -> usize {
        self.0.shared.as_ref().map_or(0, |all| all.0.bytes.load(Ordering::Relaxed))
    }

    /// Whether waiting requests should move to disk.
    pub(super) fn should_spill(&self) -> bool {
        self.0.memory.as_ref().is_some_and(|memory| self.shared_bytes() > memory.unspilled_bytes_max())
    }

    /// Whether slow requests may be read without a reservation, if they hold this much more.
    pub(super) fn has_room(&self, added_bytes: usize) -> bool {
        self.0.memory.as_ref().is_none_or(|memory| memory.has_room_for(self.shared_bytes() + added_bytes))
    }

    /// Whether this connection's socket must not be read for now. One of its calls will wake its task.
    pub(super) fn pauses_reading(&self) -> bool {
        self.0.spilling.load(Ordering::Relaxed) > 0 || self.memory().is_some_and(|memory| memory.is_ahead())
    }

    pub(super) fn stream_window_bytes(&self) -> u32 {
        self.0.memory.as_ref().map_or(STREAM_WINDOW_BYTES, RequestMemory::stream_window_bytes)
    }

    /// The stream window that this connection should have. It shrinks early enough to leave room for what is in transit, and
    /// grows again once full windows would fit well.
    pub(super) fn next_window_bytes(&self, current_bytes: u32) -> u32 {
        let full_bytes = self.stream_window_bytes();
        let is_crowded = |shared: &Unread| {
            let quarters = if current_bytes < full_bytes { 2 } else { 3 };
            shared.0.queued.load(Ordering::Relaxed) * full_bytes as usize > shared.0.max_bytes / 4 * quarters
        };
        match self.0.queued.load(Ordering::Relaxed) > 0 && self.0.shared.as_ref().is_some_and(is_crowded) {
            true => full_bytes / WINDOW_DIVISOR,
            false => full_bytes,
        }
    }

    pub(super) fn send_buffer_bytes(&self) -> usize {
        self.0.memory.as_ref().map_or(SEND_BUFFER_BYTES, RequestMemory::send_buffer_bytes)
    }

    /// Records a change in what one call holds.
    pub(super) fn update(&self, old: Held, new: Held) {
        if old == new {
            return;
        }
        if old.is_queued != new.is_queued {
            let change = usize::from(new.is_queued).wrapping_sub(old.is_queued.into());
            for group in [Some(self), self.0.shared.as_ref()].into_iter().flatten() {
                group.0.queued.fetch_add(change, Ordering::Relaxed);
            }
        }
        if old.is_spilling != new.is_spilling {
            let change = usize::from(new.is_spilling).wrapping_sub(old.is_spilling.into());
            self.0.spilling.fetch_add(change, Ordering::Relaxed);
        }
        self.0.bytes.fetch_add(new.own_bytes().wrapping_sub(old.own_bytes()), Ordering::Relaxed);
        match (&self.0.shared, &self.0.memory) {
            (Some(shared), _) => shared.update(old.shared(), new.shared()),
            (None, Some(memory)) => memory.note_queued(old.bytes, new.bytes),
            (None, None) => {}
        }
    }

    /// The error for a call that holds this much, if a limit is exceeded.
    pub(super) fn rejection(&self, held: Held) -> Option<Status> {
        // A request that keeps to the smaller window may wait however many others do.
        if held.is_queued && held.bytes <= (self.stream_window_bytes() / WINDOW_DIVISOR) as usize {
            return None;
        }
        let (total, max) = (self.0.bytes.load(Ordering::Relaxed), self.0.max_bytes);
        let may_borrow =
            || self.0.shared.is_none() && self.0.memory.as_ref().is_some_and(RequestMemory::has_spare_memory);
        if total > max && held.own_bytes() > 0 && !may_borrow() {
            let mut text =
                format!("grpc: requests that wait to be read are larger than max ({total} vs. {max})");
            if self.0.shared.is_none() && self.0.memory.is_some() {
                text.push_str(
                    " and have used the spare memory too; send fewer at once, or raise --memory-budget-bytes",
                );
            }
            return Some(Status::resource_exhausted(text));
        }
        self.0.shared.as_ref().filter(|_| held.shared().bytes > 0)?.rejection(held.shared())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unread(bytes: usize) -> Held {
        Held { bytes, ..Held::default() }
    }

    #[test]
    fn the_shared_limit_rejects_only_large_requests_and_only_while_it_is_exceeded() {
        let shared = Unread::new(300_000);
        let [one, other] = [(); 2].map(|()| shared.share(250_000));
        one.update(unread(0), unread(200_000));
        other.update(unread(0), unread(200_000));
        assert!(other.rejection(unread(200_000)).is_some() && other.rejection(unread(SMALL_BYTES)).is_none());
        one.update(unread(200_000), unread(0));
        assert!(other.rejection(unread(200_000)).is_none());
    }

    #[test]
    fn only_connections_with_waiting_requests_get_a_smaller_window() {
        let (shared, full) = (Unread::new(8 * STREAM_WINDOW_BYTES as usize), STREAM_WINDOW_BYTES);
        let [bulk, other] = [(); 2].map(|()| shared.share(usize::MAX));
        let (queued, mut window) = (Held { is_queued: true, ..unread(5) }, full);
        let mut is_small_after = |old, new| {
            bulk.update(old, new);
            window = bulk.next_window_bytes(window);
            assert_eq!(other.next_window_bytes(full), full);
            window < full
        };
        assert_eq!([(); 7].map(|()| is_small_after(unread(0), queued)).iter().position(|is| *is), Some(6));
        assert_eq!([(); 3].map(|()| is_small_after(queued, unread(0))), [true, true, false]);
    }

    #[test]
    fn queued_requests_count_only_against_the_shared_limit() {
        let (connection, queued) =
            (Unread::new(300_000).share(1000), Held { is_queued: true, ..unread(200_000) });
        connection.update(unread(0), queued);
        assert!(connection.rejection(queued).is_none());
        connection.update(unread(0), queued);
        assert!(connection.rejection(queued).is_some() && connection.rejection(unread(100)).is_none());
    }
}
