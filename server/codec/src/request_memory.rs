//! Makes large requests wait for memory before they are received.
//!
//! A request reserves its whole size at once, so partly received requests cannot deadlock. Until then it is not read, and flow
//! control stops its sender. A connection may reserve a part of the memory, and has one request at a time in the account's queue,
//! so connections take turns. A request that arrives slowly yields its reservation to those that wait, and is then counted at the
//! size that it has reached.
//!
//! A small write has arrived before its size is known, so it is only counted. When there are too many, the connections that have
//! more than their share are not read until one of their writes ends.

use detcd_member::memory::{Account, Reservation, Use};
use futures_util::future::BoxFuture;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, Sleep, sleep};
use tonic::Status;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;
/// A request up to this size needs no reservation.
pub const SMALL_BYTES: usize = 16 * KIB;
/// A request is in memory as a message and as a command. The log has its own share.
const COPIES: u64 = 2;
/// Large buffers also leave freed memory behind, which the allocator keeps for a while.
const LARGE_COPIES: u64 = COPIES + 1;
/// The buffer of a request without a reservation grows by doubling.
const GROWTH_FACTOR: u64 = 2;
const DEFAULT_BYTES: usize = 512 * MIB;
const CONNECTION_BYTES_MAX: usize = 32 * MIB;
/// The buffers and the task of an idle HTTP/2 connection.
const IDLE_CONNECTION_BYTES: u64 = 32 * 1024;
/// By how much its TLS and HTTP/2 buffers grow while it sends large requests.
const BUSY_CONNECTION_BYTES: u64 = 64 * 1024;
/// What a small write takes besides its copies: its stream, its future and its place in the member's queues.
const CALL_BYTES: usize = 3 * KIB;
/// Smaller writes are not counted. Tens of thousands would wait in the socket, in front of the client's window updates, and
/// their responses would then take more memory than they did.
const COUNTED_BYTES_MIN: usize = KIB;
const SMALL_WRITES_BYTES_MAX: usize = 128 * MIB;
/// Each queued request holds up to one stream window, which is sized so that this many fit.
const QUEUED_REQUESTS: usize = 1024;
/// The same for the send buffers of responses.
const QUEUED_RESPONSES: usize = 4096;
/// Silence is counted in checks, so that a pause of this process counts only once.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const SILENT_CHECKS_MAX: u32 = 20;

/// The memory for the large requests of all clients.
#[derive(Clone, Debug)]
pub struct RequestMemory {
    account: Arc<Account>,
    connection_bytes: usize,
    queued_bytes_max: usize,
    small_writes: Arc<SmallWrites>,
}

/// The small writes of all connections that have not been answered.
#[derive(Debug, Default)]
struct SmallWrites {
    bytes_max: usize,
    bytes: AtomicUsize,
    /// Those that have any.
    connections: AtomicUsize,
}

impl RequestMemory {
    /// For a member with this account and budget. The requests that wait may hold a quarter of it in their stream windows.
    pub fn within(account: Arc<Account>, budget_bytes: u64) -> RequestMemory {
        let budget_bytes = usize::try_from(budget_bytes).unwrap_or(usize::MAX).max(8 * MIB);
        let connection_bytes = (budget_bytes / 32).min(CONNECTION_BYTES_MAX);
        let bytes_max = (budget_bytes / 16).min(SMALL_WRITES_BYTES_MAX);
        let small_writes = Arc::new(SmallWrites { bytes_max, ..SmallWrites::default() });
        RequestMemory { account, connection_bytes, queued_bytes_max: budget_bytes / 4, small_writes }
    }

    /// For a process that has no other use of memory. Requests may reserve `size_bytes`.
    pub fn new(size_bytes: usize) -> RequestMemory {
        RequestMemory::within(Account::for_requests(LARGE_COPIES * size_bytes as u64), 8 * size_bytes as u64)
    }

    /// Records a change in what requests without a reservation hold.
    pub fn note_queued(&self, old_bytes: usize, new_bytes: usize) {
        self.account.note_unreserved(GROWTH_FACTOR * old_bytes as u64, GROWTH_FACTOR * new_bytes as u64);
    }

    /// Records a change in the capacity of the gateway's buffers that have no reservation.
    pub fn note_text(&self, old_bytes: usize, new_bytes: usize) {
        self.account.note_unreserved(old_bytes as u64, new_bytes as u64);
    }

    /// Whether the gateway may add to such buffers of this size.
    pub fn has_room_for_text(&self, held_bytes: usize) -> bool {
        held_bytes <= self.unspilled_bytes_max() || self.has_spare_memory()
    }

    /// What requests without a reservation may always hold together.
    pub fn queued_bytes_max(&self) -> usize {
        self.queued_bytes_max
    }

    /// Whether they may hold more than that, because nothing else needs the memory.
    pub fn has_spare_memory(&self) -> bool {
        self.account.has_room_for_unreserved()
    }

    /// What waiting requests hold in memory before further ones move to disk.
    pub fn unspilled_bytes_max(&self) -> usize {
        self.queued_bytes_max / 4
    }

    /// Whether slow requests may be read while requests without a reservation hold this much. They leave an eighth of the limit to streams.
    pub fn has_room_for(&self, queued_bytes: usize) -> bool {
        queued_bytes <= self.unspilled_bytes_max()
            || queued_bytes <= self.queued_bytes_max / 8 * 7 && self.has_spare_memory()
    }

    /// What a client may send of one HTTP/2 request before it is read.
    pub fn stream_window_bytes(&self) -> u32 {
        (self.queued_bytes_max / QUEUED_REQUESTS).clamp(64 * KIB, MIB) as u32
    }

    /// What one HTTP/2 response may queue for its socket.
    pub fn send_buffer_bytes(&self) -> usize {
        (self.queued_bytes_max / QUEUED_RESPONSES).clamp(16 * KIB, 64 * KIB)
    }

    pub fn for_connection(&self) -> Arc<ConnectionMemory> {
        self.account.note_unreserved(0, IDLE_CONNECTION_BYTES);
        Arc::new(ConnectionMemory {
            shared: Arc::clone(&self.account),
            own: Account::for_requests(self.connection_bytes as u64),
            turn: Mutex::default(),
            arrivals: AtomicUsize::new(0),
            claims: AtomicUsize::new(0),
            small_writes: Arc::clone(&self.small_writes),
            small_bytes: AtomicUsize::new(0),
        })
    }
}

/// For a process without a memory budget.
impl Default for RequestMemory {
    fn default() -> RequestMemory {
        RequestMemory::new(DEFAULT_BYTES)
    }
}

/// One connection's part of the [`RequestMemory`].
#[derive(Debug)]
pub struct ConnectionMemory {
    shared: Arc<Account>,
    own: Arc<Account>,
    /// Held by the request that is next.
    turn: Mutex<()>,
    /// Counts the pieces of large requests. On a slow link, one request can get nothing for long while others arrive.
    arrivals: AtomicUsize,
    claims: AtomicUsize,
    small_writes: Arc<SmallWrites>,
    /// This connection's part of `small_writes`.
    small_bytes: AtomicUsize,
}

impl ConnectionMemory {
    async fn reserve_shared(&self, size_bytes: usize) -> Reservation {
        self.shared.reserve(Use::Requests, LARGE_COPIES * size_bytes as u64).await
    }

    /// Whether the connection must not be read until one of its small writes ends. If so, it has at least one.
    pub fn is_ahead(&self) -> bool {
        let SmallWrites { bytes_max, bytes, connections } = &*self.small_writes;
        bytes.load(Ordering::Relaxed) > *bytes_max
            && self.small_bytes.load(Ordering::Relaxed)
                > bytes_max / connections.load(Ordering::Relaxed).max(1)
    }
}

impl Drop for ConnectionMemory {
    fn drop(&mut self) {
        self.shared.note_unreserved(IDLE_CONNECTION_BYTES, 0);
    }
}

/// Counts a write that needs no [`Claim`], until this is dropped.
#[derive(Debug)]
pub struct SmallWrite {
    connection: Arc<ConnectionMemory>,
    size_bytes: usize,
}

impl SmallWrite {
    /// `None` if it is too small to count.
    pub fn new(connection: &Arc<ConnectionMemory>, message_bytes: usize) -> Option<SmallWrite> {
        if message_bytes < COUNTED_BYTES_MIN {
            return None;
        }
        let (all, size_bytes) = (&connection.small_writes, CALL_BYTES + COPIES as usize * message_bytes);
        if connection.small_bytes.fetch_add(size_bytes, Ordering::Relaxed) == 0 {
            all.connections.fetch_add(1, Ordering::Relaxed);
        }
        all.bytes.fetch_add(size_bytes, Ordering::Relaxed);
        connection.shared.note_unreserved(0, size_bytes as u64);
        Some(SmallWrite { connection: Arc::clone(connection), size_bytes })
    }
}

impl Drop for SmallWrite {
    fn drop(&mut self) {
        let (ConnectionMemory { shared, small_writes, small_bytes, .. }, size_bytes) =
            (&*self.connection, self.size_bytes);
        if small_bytes.fetch_sub(size_bytes, Ordering::Relaxed) == size_bytes {
            small_writes.connections.fetch_sub(1, Ordering::Relaxed);
        }
        small_writes.bytes.fetch_sub(size_bytes, Ordering::Relaxed);
        shared.note_unreserved(size_bytes as u64, 0);
    }
}

/// The memory of one request, from its first bytes until this is dropped.
pub struct Claim {
    connection: Arc<ConnectionMemory>,
    size_bytes: usize,
    /// `Some` exactly while `held` is `None`.
    queued: Option<BoxFuture<'static, [Reservation; 2]>>,
    held: Option<Held>,
    checked_arrivals: usize,
    silent_checks: u32,
    /// The arrivals when it last yielded. Without new ones it does not yield again, or silent requests could circle for ever.
    yielded_at: Option<usize>,
}

struct Held {
    own: Reservation,
    /// `None` once the request has yielded it.
    shared: Option<Reservation>,
    check: Pin<Box<Sleep>>,
}

impl Claim {
    /// It enters the queue when it is first polled.
    pub fn new(connection: &Arc<ConnectionMemory>, size_bytes: usize) -> Claim {
        if connection.claims.fetch_add(1, Ordering::Relaxed) == 0 {
            connection.shared.note_unreserved(0, BUSY_CONNECTION_BYTES);
        }
        let memory = Arc::clone(connection);
        let permits = Box::pin(async move {
            let _turn = memory.turn.lock().await;
            let own = memory.own.reserve(Use::Requests, size_bytes as u64).await;
            [own, memory.reserve_shared(size_bytes).await]
        });
        Claim {
            connection: Arc::clone(connection),
            size_bytes,
            queued: Some(permits),
            held: None,
            checked_arrivals: 0,
            silent_checks: 0,
            yielded_at: None,
        }
    }

    /// `None` while it is queued or has yielded.
    pub fn granted_bytes(&self) -> Option<usize> {
        self.held.as_ref()?.shared.as_ref().map(|_| self.size_bytes)
    }

    /// Whether it has given its reservation to faster requests. The caller may go on reading while it has room to count the
    /// bytes as unreserved. After that, or once the request is complete, it must call `poll_granted` again.
    pub fn has_yielded(&self) -> bool {
        self.held.as_ref().is_some_and(|held| held.shared.is_none())
    }

    /// Ready once the request may be read.
    pub fn poll_granted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        // It does not wait for the connection's turn, whose holder may be waiting for `own`.
        if let Some(Held { own, .. }) = self.held.take_if(|held| held.shared.is_none()) {
            let (memory, size_bytes) = (Arc::clone(&self.connection), self.size_bytes);
            self.queued = Some(Box::pin(async move { [own, memory.reserve_shared(size_bytes).await] }));
        }
        if let Some(permits) = &mut self.queued {
            let [own, shared] = ready!(permits.as_mut().poll(cx));
            self.held = Some(Held { own, shared: Some(shared), check: Box::pin(sleep(CHECK_INTERVAL)) });
            self.queued = None;
        }
        Poll::Ready(())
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
        let check = &mut self.held.as_mut().expect("a queued request is not read").check;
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
        let ConnectionMemory { shared, own, arrivals, .. } = &*self.connection;
        let latest = arrivals.load(Ordering::Relaxed);
        let is_silent = std::mem::replace(&mut self.checked_arrivals, latest) == latest;
        self.silent_checks = if is_silent { self.silent_checks.saturating_add(1) } else { 0 };
        let is_needed = shared.is_contended(Use::Requests);
        if let Some(held) =
            self.held.as_mut().filter(|_| is_needed && may_yield && self.yielded_at != Some(latest))
        {
            (held.shared, self.yielded_at) = (None, Some(latest));
        }
        self.silent_checks >= SILENT_CHECKS_MAX
            && (is_needed && !self.has_yielded() || own.is_contended(Use::Requests))
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        if self.connection.claims.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.connection.shared.note_unreserved(BUSY_CONNECTION_BYTES, 0);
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
