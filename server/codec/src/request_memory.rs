//! Makes requests wait for memory from the member's [`Account`].
//!
//! A large request reserves its whole size before it is read, so partly received requests cannot deadlock. Until then, flow control
//! stops its sender. If it arrives slowly, it yields its reservation to those that wait, and is then counted at the size that it has
//! reached, or moves to disk. A small write reserves once it has arrived.

use detcd_engine::storage::Limits;
use detcd_member::memory::{Account, Reservation, Use};
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;
/// A message up to this size is read without a reservation.
pub const SMALL_BYTES: usize = 16 * KIB;
/// A write below this size takes less memory than its call, so nothing is gained if it waits.
pub const RESERVED_BYTES_MIN: usize = KIB;
/// What a call takes besides its message: its stream, its future and its place in the member's queues.
pub const CALL_BYTES: usize = 4 * KIB;
/// A request is in memory as a message and as a command, and leaves freed memory that the allocator keeps for a while.
const COPIES: usize = 3;
/// The buffer of a request without a reservation grows by doubling.
const GROWTH_FACTOR: u64 = 2;
/// For a process without a budget.
const DEFAULT_BUDGET_BYTES: u64 = 4 << 30;
/// The buffers and the task of an idle HTTP/2 connection.
const IDLE_CONNECTION_BYTES: u64 = 32 * 1024;
/// By how much its TLS and HTTP/2 buffers grow while it sends large requests.
const BUSY_CONNECTION_BYTES: u64 = 64 * 1024;
/// A request that has not arrived this long after its reservation is slow. Slow requests start at this pace while memory is short.
const FIRST_CHECK_DELAY: Duration = Duration::from_millis(50);
/// Silence is counted in checks, so that a pause of this process counts only once.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const SILENT_CHECKS_MAX: u32 = 20;

/// The memory for the requests of all clients. Its limits follow the member's budget.
#[derive(Clone, Debug)]
pub struct RequestMemory {
    account: Arc<Account>,
}

fn narrow(size_bytes: u64) -> usize {
    usize::try_from(size_bytes).unwrap_or(usize::MAX)
}

impl RequestMemory {
    pub fn within(account: Arc<Account>) -> RequestMemory {
        RequestMemory { account }
    }

    /// For a process that has no other use of memory.
    pub fn new(budget_bytes: u64) -> RequestMemory {
        RequestMemory::within(Account::new(Limits::of_budget(budget_bytes), budget_bytes))
    }

    /// Records a change in what requests without a reservation hold.
    pub fn note_queued(&self, old_bytes: usize, new_bytes: usize) {
        self.account.note_unreserved(GROWTH_FACTOR * old_bytes as u64, GROWTH_FACTOR * new_bytes as u64);
    }

    /// Records a change in other memory without a reservation, such as the capacity of the gateway's buffers.
    pub fn note_text(&self, old_bytes: usize, new_bytes: usize) {
        self.account.note_unreserved(old_bytes as u64, new_bytes as u64);
    }

    /// Whether buffers without a reservation that hold this much may grow.
    pub fn has_room_for_text(&self, held_bytes: usize) -> bool {
        held_bytes <= self.unspilled_bytes_max() || self.has_spare_memory()
    }

    /// What requests without a reservation may always hold together.
    pub fn queued_bytes_max(&self) -> usize {
        narrow(self.account.limits().guaranteed_bytes).max(2 * MIB)
    }

    /// Whether they may hold more than that, because nothing else needs the memory.
    pub fn has_spare_memory(&self) -> bool {
        self.account.has_room_for_unreserved()
    }

    /// What waiting requests hold in memory before further ones move to disk. Streams, which cannot wait, keep as much.
    pub fn unspilled_bytes_max(&self) -> usize {
        narrow(self.account.limits().queue_bytes).max(512 * KIB)
    }

    /// How many calls can wait, beside what their requests hold in memory. It leaves a margin for connections and for requests that
    /// are moving to disk.
    pub fn waiting_calls_max(&self) -> usize {
        let held_bytes = GROWTH_FACTOR * self.unspilled_bytes_max() as u64;
        narrow(self.account.unreserved_bytes_max().saturating_sub(held_bytes)) / CALL_BYTES * 7 / 8
    }

    /// What waiting requests may hold on disk.
    pub fn spilled_bytes_max(&self) -> u64 {
        self.account.limits().memory_bytes.saturating_mul(8)
    }

    /// Whether slow requests may be read while requests without a reservation hold this much.
    pub fn has_room_for(&self, queued_bytes: usize) -> bool {
        queued_bytes + self.unspilled_bytes_max() <= self.queued_bytes_max()
            && self.has_room_for_text(queued_bytes)
    }

    /// What one HTTP/2 response may queue for its socket.
    pub fn send_buffer_bytes(&self) -> usize {
        narrow(self.account.limits().send_buffer_bytes())
    }

    pub fn for_connection(&self) -> Arc<ConnectionMemory> {
        self.account.note_unreserved(0, IDLE_CONNECTION_BYTES);
        let (arrivals, large_claims) = Default::default();
        Arc::new(ConnectionMemory { account: Arc::clone(&self.account), arrivals, large_claims })
    }
}

impl Default for RequestMemory {
    fn default() -> RequestMemory {
        RequestMemory::new(DEFAULT_BUDGET_BYTES)
    }
}

/// Counts one connection's buffers.
#[derive(Debug)]
pub struct ConnectionMemory {
    account: Arc<Account>,
    /// Counts the pieces of large requests. On a slow link, one request can get nothing for long while others arrive.
    arrivals: AtomicUsize,
    large_claims: AtomicUsize,
}

impl Drop for ConnectionMemory {
    fn drop(&mut self) {
        self.account.note_unreserved(IDLE_CONNECTION_BYTES, 0);
    }
}

/// The memory of one request, until this is dropped.
pub struct Claim {
    connection: Arc<ConnectionMemory>,
    size_bytes: usize,
    /// `None` once the request has yielded it.
    reservation: Option<Reservation>,
    /// Whether the call's own memory is counted as unreserved.
    is_waiting: bool,
    check: Option<Pin<Box<Sleep>>>,
    checked_arrivals: usize,
    silent_checks: u32,
    /// The arrivals when it last yielded. Without new ones it does not yield again, or silent requests could circle for ever.
    yielded_at: Option<usize>,
}

impl Claim {
    pub fn new(connection: &Arc<ConnectionMemory>, size_bytes: usize) -> Claim {
        if size_bytes > SMALL_BYTES && connection.large_claims.fetch_add(1, Ordering::Relaxed) == 0 {
            connection.account.note_unreserved(0, BUSY_CONNECTION_BYTES);
        }
        let mut claim = Claim {
            connection: Arc::clone(connection),
            size_bytes,
            reservation: None,
            is_waiting: false,
            check: None,
            checked_arrivals: 0,
            silent_checks: 0,
            yielded_at: None,
        };
        claim.reservation();
        claim
    }

    fn reservation(&mut self) -> &mut Reservation {
        let size_bytes = (CALL_BYTES + COPIES * self.size_bytes) as u64;
        self.reservation.get_or_insert_with(|| self.connection.account.ask(Use::Requests, size_bytes))
    }

    fn set_waiting(&mut self, is_waiting: bool) {
        if std::mem::replace(&mut self.is_waiting, is_waiting) != is_waiting {
            let [old, new] = [!is_waiting, is_waiting].map(|is| u64::from(is) * CALL_BYTES as u64);
            self.connection.account.note_unreserved(old, new);
        }
    }

    /// `None` while it is queued or has yielded.
    pub fn granted_bytes(&self) -> Option<usize> {
        self.reservation.as_ref().is_some_and(Reservation::is_granted).then_some(self.size_bytes)
    }

    /// Whether it has given its reservation to faster requests. The caller may go on reading while it has room for the bytes,
    /// on disk or as unreserved memory. After that, or once the request is complete, it must call `poll_granted` again.
    pub fn has_yielded(&self) -> bool {
        self.reservation.is_none()
    }

    /// Ready once the request may be read.
    pub fn poll_granted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let polled = self.reservation().poll_granted(cx);
        self.set_waiting(polled.is_pending());
        self.check.take_if(|_| polled.is_pending());
        polled
    }

    /// Call once the request has arrived whole. If it has yielded, it now precedes the requests that have had no turn, each of
    /// which may be slow too.
    pub fn note_complete(&mut self) {
        if self.yielded_at.take().is_some() {
            self.reservation().promote();
        }
    }

    /// Call for each piece of the request.
    pub fn note_arrival(&self) {
        self.connection.arrivals.fetch_add(1, Ordering::Relaxed);
    }

    /// Poll while the request is incomplete. Ready after each check, at which it may have yielded, and with an error if its
    /// client has gone silent and other requests need the memory.
    pub fn poll_check(
        &mut self,
        cx: &mut Context<'_>,
        may_yield: impl FnOnce() -> bool,
    ) -> Poll<Result<(), Status>> {
        let check = self.check.get_or_insert_with(|| Box::pin(sleep(FIRST_CHECK_DELAY)));
        ready!(check.as_mut().poll(cx));
        check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        Poll::Ready(match self.check_stalled(may_yield()) {
            true => Err(Status::unavailable(
                "grpc: the rest of the request did not arrive while others waited for its memory; send it again",
            )),
            false => Ok(()),
        })
    }

    fn check_stalled(&mut self, may_yield: bool) -> bool {
        let ConnectionMemory { account, arrivals, .. } = &*self.connection;
        let latest = arrivals.load(Ordering::Relaxed);
        let is_silent = std::mem::replace(&mut self.checked_arrivals, latest) == latest;
        self.silent_checks = if is_silent { self.silent_checks.saturating_add(1) } else { 0 };
        let is_needed = account.is_contended(Use::Requests);
        if is_needed && may_yield && self.yielded_at != Some(latest) {
            (self.reservation, self.yielded_at) = (None, Some(latest));
        }
        self.silent_checks >= SILENT_CHECKS_MAX && is_needed && !self.has_yielded()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.set_waiting(false);
        if self.size_bytes > SMALL_BYTES && self.connection.large_claims.fetch_sub(1, Ordering::Relaxed) == 1
        {
            self.connection.account.note_unreserved(BUSY_CONNECTION_BYTES, 0);
        }
    }
}

impl fmt::Debug for Claim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Claim").field("granted_bytes", &self.granted_bytes()).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
