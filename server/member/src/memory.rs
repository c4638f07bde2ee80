//! The account from which requests and responses reserve memory (docs/storage.md#memory-budget). Not a stable API.
//!
//! Its capacity is what the program, the index and the log leave of the budget. A reservation that does not fit waits.
//! Each [`Use`] has its own queue and may take only a part of the capacity, so that none starves another. A use that holds
//! nothing may always take one reservation of any size. A request can therefore hold one use while it waits for another.

mod queue;

use detcd_engine::probe;
use queue::{Queue, Ticket};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::oneshot;

/// The parts are taken of at most this much. More would only make queues longer.
const SHARED_BYTES_MAX: u64 = 3 << 30;

/// What memory is reserved for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Use {
    /// Large requests, from their arrival until they have been applied.
    Requests,
    /// The records and values that a read sorts or compares, until its client has read them.
    Sorts,
    /// Large values while they are read from disk. They never wait for a client.
    Loads,
    /// Large values that wait for their clients. Responses do without them rather than wait.
    Responses,
}

impl Use {
    const ALL: [Use; 4] = [Use::Requests, Use::Sorts, Use::Loads, Use::Responses];

    fn part_bytes(self, capacity_bytes: u64) -> u64 {
        let eighths = match self {
            Use::Requests | Use::Sorts => 3,
            Use::Loads => 2,
            Use::Responses => 1,
        };
        capacity_bytes.min(SHARED_BYTES_MAX) / 8 * eighths
    }
}

/// One member's memory for requests and responses.
#[derive(Debug)]
pub struct Account {
    state: Mutex<State>,
    unreserved_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct State {
    capacity_bytes: u64,
    used_bytes: [u64; Use::ALL.len()],
    queues: [Queue; Use::ALL.len()],
    read_waits: u64,
}

impl State {
    fn try_take(&mut self, purpose: Use, size_bytes: u64, unreserved_bytes: u64) -> bool {
        let own_bytes = self.used_bytes[purpose as usize];
        let total_bytes = self.used_bytes.iter().sum::<u64>() + unreserved_bytes;
        let part_bytes = purpose.part_bytes(self.capacity_bytes);
        let fits = own_bytes + size_bytes <= part_bytes && total_bytes + size_bytes <= self.capacity_bytes;
        // Connections and waiting requests can fill the account, and would otherwise be served one at a time.
        let drains_backlog = purpose == Use::Requests
            && own_bytes + size_bytes <= part_bytes / 4
            && total_bytes - unreserved_bytes + size_bytes <= self.capacity_bytes;
        let is_granted = fits || drains_backlog || own_bytes == 0 && purpose != Use::Responses;
        self.used_bytes[purpose as usize] += if is_granted { size_bytes } else { 0 };
        is_granted
    }

    fn grant_waiting(&mut self, unreserved_bytes: u64) {
        for purpose in Use::ALL {
            while let Some((ticket, size_bytes)) = self.queues[purpose as usize].first()
                && self.try_take(purpose, size_bytes, unreserved_bytes)
            {
                let grant = self.queues[purpose as usize].remove(ticket).expect("it is the first");
                // If the receiver is gone, its reservation is about to return the bytes.
                _ = grant.send(());
            }
        }
    }
}

impl Account {
    pub(crate) fn new(capacity_bytes: u64) -> Arc<Account> {
        let state = Mutex::new(State { capacity_bytes, ..State::default() });
        Arc::new(Account { state, unreserved_bytes: AtomicU64::new(0) })
    }

    /// An account in which requests may take this much.
    pub fn for_requests(size_bytes: u64) -> Arc<Account> {
        Account::new(size_bytes.div_ceil(3) * 8)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic while it is held")
    }

    fn unreserved_bytes(&self) -> u64 {
        self.unreserved_bytes.load(Ordering::Relaxed)
    }

    /// Waits until the memory is free. The caller must hold no reservation for the same use.
    pub async fn reserve(self: &Arc<Self>, purpose: Use, size_bytes: u64) -> Reservation {
        let mut reservation = Reservation { account: Arc::clone(self), purpose, size_bytes, ticket: None };
        let granted = {
            let mut state = self.state();
            if state.queues[purpose as usize].is_empty()
                && state.try_take(purpose, size_bytes, self.unreserved_bytes())
            {
                return reservation;
            }
            probe!("read_waited_for_memory", purpose != Use::Requests);
            state.read_waits += u64::from(purpose != Use::Requests);
            let (grant, granted) = oneshot::channel();
            let may_overtake = purpose == Use::Requests;
            reservation.ticket = Some(state.queues[purpose as usize].push(size_bytes, may_overtake, grant));
            granted
        };
        granted.await.expect("only a grant or this reservation removes its ticket");
        reservation
    }

    /// Reserves memory for a response, if it is free.
    pub(crate) fn try_hold(self: &Arc<Self>, size_bytes: u64) -> Option<Reservation> {
        let is_granted = self.state().try_take(Use::Responses, size_bytes, self.unreserved_bytes());
        is_granted.then(|| Reservation {
            account: Arc::clone(self),
            purpose: Use::Responses,
            size_bytes,
            ticket: None,
        })
    }

    /// Records a change in memory that is taken without asking, such as the windows of requests that wait.
    pub fn note_unreserved(&self, old_bytes: u64, new_bytes: u64) {
        self.unreserved_bytes.fetch_add(new_bytes.wrapping_sub(old_bytes), Ordering::Relaxed);
    }

    /// Whether such memory leaves a third of the account, besides what reads hold, for the requests that it waits for.
    pub fn has_room_for_unreserved(&self) -> bool {
        let state = self.state();
        let read_bytes = state.used_bytes.iter().sum::<u64>() - state.used_bytes[Use::Requests as usize];
        self.unreserved_bytes() + read_bytes <= state.capacity_bytes / 3 * 2
    }

    /// Whether a reservation for this use is waiting.
    pub fn is_contended(&self, purpose: Use) -> bool {
        !self.state().queues[purpose as usize].is_empty()
    }

    /// The sum of the reservations for this use.
    pub fn used_bytes(&self, purpose: Use) -> u64 {
        self.state().used_bytes[purpose as usize]
    }

    pub(crate) fn capacity_bytes(&self) -> u64 {
        self.state().capacity_bytes
    }

    /// What the cache may take.
    pub(crate) fn free_bytes(&self) -> u64 {
        let state = self.state();
        state.capacity_bytes.saturating_sub(state.used_bytes.iter().sum::<u64>() + self.unreserved_bytes())
    }

    /// What each of this many streamed responses may hold without a reservation.
    pub(crate) fn share_bytes(&self, streams: usize) -> u64 {
        Use::Responses.part_bytes(self.capacity_bytes()) / streams.max(1) as u64
    }

    pub(crate) fn set_capacity(&self, capacity_bytes: u64) {
        let mut state = self.state();
        state.capacity_bytes = capacity_bytes;
        state.grant_waiting(self.unreserved_bytes());
    }

    /// How many reads have had to wait since the last call.
    pub(crate) fn take_read_waits(&self) -> u64 {
        std::mem::take(&mut self.state().read_waits)
    }
}

/// Memory, or a place in its queue, until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    account: Arc<Account>,
    purpose: Use,
    size_bytes: u64,
    /// `None` if it never waited.
    ticket: Option<Ticket>,
}

impl Reservation {
    /// Returns all but this much.
    pub(crate) fn shrink_to(&mut self, size_bytes: u64) {
        let returned_bytes = self.size_bytes.saturating_sub(size_bytes);
        self.size_bytes -= returned_bytes;
        let mut state = self.account.state();
        if self.ticket.take().and_then(|ticket| state.queues[self.purpose as usize].remove(ticket)).is_none()
        {
            state.used_bytes[self.purpose as usize] -= returned_bytes;
        }
        state.grant_waiting(self.account.unreserved_bytes());
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Memory that is taken without waiting, and counted until this is dropped.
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
