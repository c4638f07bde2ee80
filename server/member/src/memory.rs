//! The account from which requests and responses reserve memory (docs/storage.md#memory-budget). Not a stable
//! API.
//!
//! Its capacity is the budget minus the memory of the program, the index and the log. A reservation that does
//! not fit waits, and `ledger` decides for how long. No [`Use`] can starve another, so a request may hold a
//! reservation for one use while it waits for another.

mod ledger;

use crate::admission::current_connection;
use detcd_engine::probe;
use detcd_engine::storage::{Limits, Parts};
use ledger::{Ledger, ReservationState};
use std::future::poll_fn;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};

/// The purpose of a reservation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Use {
    /// Requests, from their arrival until they have been applied.
    Requests,
    /// The records and values that a read sorts or compares, until its client has read them.
    Sorts,
    /// Large values while they are read from disk. Never held while waiting for a client.
    Loads,
    /// Large values that are held until their clients read them. A response proceeds without this memory
    /// instead of waiting for it.
    Responses,
}

impl Use {
    const ALL: [Use; 4] = [Use::Requests, Use::Sorts, Use::Loads, Use::Responses];
}

/// One member's memory for requests and responses.
#[derive(Debug)]
pub struct Account {
    limits: Mutex<Limits>,
    ledger: Mutex<Ledger>,
    unreserved_bytes: AtomicU64,
    read_waits: AtomicU64,
}

impl Account {
    pub fn new(limits: Limits, capacity_bytes: u64) -> Arc<Account> {
        let (ledger, unreserved_bytes, read_waits) = Default::default();
        let account = Account { limits: Mutex::new(limits), ledger, unreserved_bytes, read_waits };
        account.set_capacity(capacity_bytes);
        Arc::new(account)
    }

    /// The member's current limits. Do not cache them, because the budget can change.
    pub fn limits(&self) -> Limits {
        *self.limits.lock().expect("no panic while it is held")
    }

    pub(crate) fn set_limits(&self, limits: Limits) {
        *self.limits.lock().expect("no panic while it is held") = limits;
    }

    fn ledger(&self) -> MutexGuard<'_, Ledger> {
        let mut ledger = self.ledger.lock().expect("no panic while it is held");
        ledger.unreserved_bytes = self.unreserved_bytes.load(Ordering::Relaxed);
        ledger
    }

    /// Reserves the memory, or queues for it. The caller must not hold another reservation for the same use.
    pub fn ask(self: &Arc<Self>, purpose: Use, size_bytes: u64) -> Reservation {
        let place = self.ledger().ask(purpose, size_bytes, current_connection());
        if matches!(place, ReservationState::Queued(_)) && purpose != Use::Requests {
            probe!("read_waited_for_memory");
            self.read_waits.fetch_add(1, Ordering::Relaxed);
        }
        Reservation { account: Arc::clone(self), purpose, size_bytes, place }
    }

    /// Like `ask`, and waits until the memory is granted.
    pub async fn reserve(self: &Arc<Self>, purpose: Use, size_bytes: u64) -> Reservation {
        let mut reservation = self.ask(purpose, size_bytes);
        poll_fn(|cx| reservation.poll_granted(cx)).await;
        reservation
    }

    /// Reserves memory for a response, if it is free.
    pub(crate) fn try_hold(self: &Arc<Self>, size_bytes: u64) -> Option<Reservation> {
        let place = ReservationState::Granted(self.ledger().try_take(Use::Responses, size_bytes)?);
        Some(Reservation { account: Arc::clone(self), purpose: Use::Responses, size_bytes, place })
    }

    /// Records a change in memory that is used without a reservation, such as the flow-control windows of
    /// waiting requests.
    pub fn note_unreserved(&self, old_bytes: u64, new_bytes: u64) {
        self.unreserved_bytes.fetch_add(new_bytes.wrapping_sub(old_bytes), Ordering::Relaxed);
    }

    /// The limit on memory used without a reservation, assuming that no read holds a reservation.
    pub fn unreserved_bytes_max(&self) -> u64 {
        Parts::of(self.ledger().capacity_bytes).unreserved_bytes
    }

    /// Whether memory used without a reservation, plus the reservations of reads, leaves enough capacity for
    /// the waiting requests.
    pub fn has_room_for_unreserved(&self) -> bool {
        let ledger = self.ledger();
        let read_bytes = ledger.reserved_bytes() - ledger.used_bytes(Use::Requests);
        ledger.unreserved_bytes + read_bytes <= Parts::of(ledger.capacity_bytes).unreserved_bytes
    }

    /// Whether a reservation for this use is waiting.
    pub fn is_contended(&self, purpose: Use) -> bool {
        self.ledger().waiting(purpose) > 0
    }

    /// The number of requests and reads that wait for memory.
    pub(crate) fn waiting(&self) -> usize {
        let ledger = self.ledger();
        Use::ALL.into_iter().map(|purpose| ledger.waiting(purpose)).sum()
    }

    /// The sum of the reservations for this use.
    pub fn used_bytes(&self, purpose: Use) -> u64 {
        self.ledger().used_bytes(purpose)
    }

    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.ledger().capacity_bytes
    }

    /// The unused capacity, which is available to the cache.
    pub(crate) fn free_bytes(&self) -> u64 {
        let ledger = self.ledger();
        ledger.capacity_bytes.saturating_sub(ledger.reserved_bytes() + ledger.unreserved_bytes)
    }

    /// The memory that each of `streams` streamed responses may hold without a reservation.
    pub(crate) fn share_bytes(&self, streams: usize) -> u64 {
        self.ledger().part_bytes(Use::Responses) / streams.max(1) as u64
    }

    pub(crate) fn set_capacity(&self, capacity_bytes: u64) {
        let mut ledger = self.ledger();
        ledger.capacity_bytes = capacity_bytes;
        ledger.grant_waiting();
    }

    /// How many reads have had to wait since the last call.
    pub(crate) fn take_read_waits(&self) -> u64 {
        self.read_waits.swap(0, Ordering::Relaxed)
    }
}

/// Granted memory, or a position in the queue for it. Released on drop.
#[derive(Debug)]
pub struct Reservation {
    account: Arc<Account>,
    purpose: Use,
    size_bytes: u64,
    place: ReservationState,
}

impl Reservation {
    /// Whether the memory was granted as of the last poll.
    pub fn is_granted(&self) -> bool {
        matches!(self.place, ReservationState::Granted(_))
    }

    pub fn poll_granted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if let ReservationState::Queued(ticket) = self.place {
            self.place =
                self.account.ledger().poll_reservation(self.purpose, self.size_bytes, ticket, cx.waker());
            probe!("memory_granted_after_a_wait", self.is_granted());
        }
        if self.is_granted() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Moves it to the front of its queue. Only for work that has had its turn and gave the memory back, or
    /// others could starve.
    pub fn promote(&mut self) {
        if let ReservationState::Queued(ticket) = &mut self.place {
            *ticket = self.account.ledger().promote(self.purpose, self.size_bytes, *ticket);
        }
    }

    /// Releases all but `size_bytes` of the reservation.
    pub(crate) fn shrink_to(&mut self, size_bytes: u64) {
        assert!(self.is_granted(), "a reservation of {} bytes shrinks while it waits", self.size_bytes);
        let returned_bytes = self.size_bytes.saturating_sub(size_bytes);
        self.size_bytes -= returned_bytes;
        self.account.ledger().release(self.purpose, returned_bytes, self.place);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.account.ledger().release(self.purpose, self.size_bytes, self.place);
    }
}

/// Memory that is used without a reservation, and is accounted for until this is dropped.
#[derive(Debug)]
pub(crate) struct Unreserved {
    account: Arc<Account>,
    size_bytes: u64,
}

impl Unreserved {
    pub(crate) fn new(account: &Arc<Account>) -> Unreserved {
        Unreserved { account: Arc::clone(account), size_bytes: 0 }
    }

    pub(crate) fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    pub(crate) fn set(&mut self, size_bytes: u64) {
        self.account.note_unreserved(std::mem::replace(&mut self.size_bytes, size_bytes), size_bytes);
    }
}

impl Drop for Unreserved {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests;
