//! Bounds the memory of requests that are incomplete, or that their call has not read, and that have no reservation.

use super::call_limit::Load;
use super::limits::{
    CROWDED_WINDOW_BYTES, IDLE_WINDOW_BYTES, SEND_BUFFER_BYTES, STREAM_WINDOW_BYTES, WIDE_WINDOW_BYTES,
};
use super::spill::{Spill, Spilled};
use detcd_codec::request_memory::{CALL_BYTES, ConnectionMemory, RequestMemory, SMALL_BYTES};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::watch;
use tonic::Status;

/// A byte limit for a group of calls. The call that exceeds it is rejected.
#[derive(Clone, Debug)]
pub struct Unread(Arc<Counter>);

#[derive(Debug, Default)]
struct Counter {
    bytes: AtomicUsize,
    /// For all clients together, `memory` has the current limit instead.
    max_bytes: usize,
    /// The number of calls at each `Stage` but the first.
    stages: [AtomicUsize; 5],
    /// The calls that are moving their data to disk.
    spilling: AtomicUsize,
    /// The calls at `Stage::Queued` that are `Held::is_silent`.
    silent: AtomicUsize,
    /// For all clients together, the connections that have a call at `Stage::Queued`.
    crowded_connections: AtomicUsize,
    /// For all clients together.
    connections: AtomicUsize,
    /// At least `connections`. It changes rarely, because each change wakes them all.
    shares: AtomicUsize,
    shares_changed: watch::Sender<()>,
    shared: Option<Unread>,
    /// Set for all clients together, if the process has a data directory.
    spill: Option<Spill>,
    /// Set for all clients together, and for each of their connections. Peers do not wait for memory.
    memory: Option<RequestMemory>,
    connection_memory: Option<Arc<ConnectionMemory>>,
}

impl Counter {
    fn count_connections(&self, change: usize) {
        self.shares_changed.send_if_modified(|()| {
            let count = self.connections.fetch_add(change, Ordering::Relaxed).wrapping_add(change);
            let shares = self.shares.load(Ordering::Relaxed);
            let is_due = !(shares / 4..=shares).contains(&count);
            if is_due {
                self.shares.store(count.next_power_of_two(), Ordering::Relaxed);
            }
            is_due
        });
    }
}

impl Drop for Counter {
    fn drop(&mut self) {
        self.shared.iter().for_each(|all| all.0.count_connections(usize::MAX));
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Stage {
    #[default]
    Unreserved,
    /// Its request has yet to arrive. A client may open all its calls before it sends any.
    Opened,
    /// It waits for a reservation, and its client for a window.
    Queued,
    /// It waits for a reservation, and has arrived whole.
    Arrived,
    /// It has a reservation, and is being read.
    Receiving,
}

/// What one call holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Held {
    pub(super) bytes: usize,
    pub(super) stage: Stage,
    pub(super) is_spilling: bool,
    /// It has yielded its reservation, and its client does not use the window that it has.
    pub(super) is_silent: bool,
}

impl Held {
    fn is_queued(self) -> bool {
        matches!(self.stage, Stage::Queued | Stage::Arrived)
    }

    /// A connection's own limit is for calls that do not read. A queued one is waiting for the member.
    fn own_bytes(self) -> usize {
        if self.is_queued() { 0 } else { self.bytes }
    }

    /// Small requests are exempt from the shared limit. They are then served while large ones are rejected, and do not
    /// contend for the shared counter.
    fn shared(self) -> Held {
        let bytes = if self.is_queued() { self.bytes } else { self.bytes.saturating_sub(SMALL_BYTES) };
        Held { bytes, ..Held::default() }
    }
}

impl Unread {
    pub fn new(max_bytes: usize) -> Unread {
        Unread::with(|counter| counter.max_bytes = max_bytes)
    }

    fn with(set: impl FnOnce(&mut Counter)) -> Unread {
        let mut counter = Counter::default();
        set(&mut counter);
        Unread(Arc::new(counter))
    }

    /// The limit for all clients, whose large requests wait for `memory`.
    pub(crate) fn within(memory: RequestMemory, spill: Option<Spill>) -> Unread {
        Unread::with(|counter| (counter.memory, counter.spill) = (Some(memory), spill))
    }

    /// A limit for one connection, whose calls also count against this one.
    pub fn share(&self, max_bytes: usize) -> Unread {
        self.0.count_connections(1);
        Unread::with(|counter| {
            counter.connection_memory = self.0.memory.as_ref().map(RequestMemory::for_connection);
            (counter.max_bytes, counter.shared, counter.memory) =
                (max_bytes, Some(self.clone()), self.0.memory.clone());
        })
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

    fn calls(&self, stage: Stage) -> usize {
        self.0.stages[stage as usize].load(Ordering::Relaxed)
    }

    fn shared_calls(&self, stage: Stage) -> usize {
        self.0.shared.as_ref().map_or(0, |all| all.calls(stage))
    }

    /// The calls that wait for memory, or may do so once their request has arrived.
    fn waiting_calls(&self) -> usize {
        self.calls(Stage::Opened) + self.calls(Stage::Queued) + self.calls(Stage::Arrived)
    }

    pub(super) fn load(&self, calls_open: usize) -> Load {
        let shares = self.0.shared.as_ref().map_or(1, |all| all.0.shares.load(Ordering::Relaxed));
        Load {
            waiting: self.waiting_calls(),
            others: calls_open.saturating_sub(self.waiting_calls()),
            recent: 0,
            shares,
        }
    }

    /// How many waiting calls this connection may have. `None` for a peer.
    pub(super) fn waiting_calls_max(&self, load: Load) -> Option<usize> {
        let (memory, all) = (self.0.memory.as_ref()?, self.0.shared.as_ref()?);
        Some(load.waiting_max(all.waiting_calls(), memory.waiting_calls_max()))
    }

    /// Wakes its task whenever `Load::shares` changes, so that an idle connection gets a new limit too.
    pub(super) async fn follow_shares<T>(&self) -> T {
        if let Some(mut shares) = self.0.shared.as_ref().map(|all| all.0.shares_changed.subscribe()) {
            while shares.changed().await.is_ok() {}
        }
        std::future::pending().await
    }

    /// Whether a call may have part of a request to send.
    pub(super) fn awaits_request(&self) -> bool {
        self.calls(Stage::Opened) > 0
    }

    /// A place on disk for a waiting request, if those in memory have their share.
    pub(super) fn begin_spill(&self) -> Option<Spilled> {
        let memory =
            self.0.memory.as_ref().filter(|memory| self.shared_bytes() > memory.unspilled_bytes_max())?;
        Some(self.spill()?.begin(memory.spilled_bytes_max()))
    }

    /// Whether slow requests may be read without a reservation, if they hold this much more.
    pub(super) fn has_room(&self, added_bytes: usize) -> bool {
        self.0.memory.as_ref().is_none_or(|memory| memory.has_room_for(self.shared_bytes() + added_bytes))
    }

    /// Whether this connection's socket must not be read for now. One of its calls will wake its task.
    ///
    /// This is the last resort, for requests that arrive faster than they move to disk, and for clients that ignore their `call_limit`.
    /// If those have used up all memory, the alternative is to reject them.
    pub(super) fn pauses_reading(&self) -> bool {
        let frees_memory_unread = self.0.spilling.load(Ordering::Relaxed) > 0
            || self.calls(Stage::Arrived) > 0 && self.calls(Stage::Receiving) == 0;
        let waiting_calls = || self.shared_calls(Stage::Opened) + self.shared_calls(Stage::Arrived);
        let waiting_bytes = || self.shared_bytes() + CALL_BYTES * waiting_calls();
        frees_memory_unread
            && self.0.memory.as_ref().is_some_and(|memory| !memory.has_room_for_text(waiting_bytes()))
    }

    pub(super) fn first_window_bytes(&self) -> u32 {
        if self.0.memory.is_some() { IDLE_WINDOW_BYTES } else { STREAM_WINDOW_BYTES }
    }

    /// Whether a request of any client waits for memory before it is read.
    pub(super) fn is_crowded(&self) -> bool {
        self.shared_calls(Stage::Queued) > 0
    }

    /// The stream window that this connection should have. Each waiting request holds one, so connections share what may wait in
    /// memory, and each divides its share among its requests. Silent ones would only slow the others, so they count once they go on.
    pub(super) fn next_window_bytes(&self, current_bytes: u32, is_wide: bool) -> u32 {
        let Some(memory) = &self.0.memory else { return STREAM_WINDOW_BYTES };
        let wanted_bytes = if is_wide { WIDE_WINDOW_BYTES } else { IDLE_WINDOW_BYTES };
        let calls = self.calls(Stage::Queued).saturating_sub(self.0.silent.load(Ordering::Relaxed));
        if calls == 0 {
            return wanted_bytes;
        }
        let connections =
            self.0.shared.as_ref().map_or(1, |all| all.0.crowded_connections.load(Ordering::Relaxed));
        let share_bytes = memory.unspilled_bytes_max() / (connections * calls).max(1);
        let share_bytes = 1_u32 << share_bytes.clamp(1, 1 << 30).ilog2();
        // It grows late, so that it does not change with every request.
        current_bytes.clamp(share_bytes / 2, share_bytes).clamp(CROWDED_WINDOW_BYTES, wanted_bytes)
    }

    pub(super) fn send_buffer_bytes(&self) -> usize {
        self.0.memory.as_ref().map_or(SEND_BUFFER_BYTES, RequestMemory::send_buffer_bytes)
    }

    /// Records a change in what one call holds.
    pub(super) fn update(&self, old: Held, new: Held) {
        if old == new {
            return;
        }
        let was_crowded = self.calls(Stage::Queued) > 0;
        for (stage, change) in [(old.stage, usize::MAX), (new.stage, 1)] {
            if old.stage != new.stage && stage != Stage::Unreserved {
                for group in [Some(self), self.0.shared.as_ref()].into_iter().flatten() {
                    group.0.stages[stage as usize].fetch_add(change, Ordering::Relaxed);
                }
            }
        }
        let is_crowded = self.calls(Stage::Queued) > 0;
        if let Some(all) = self.0.shared.as_ref().filter(|_| is_crowded != was_crowded) {
            all.0.crowded_connections.fetch_add(if is_crowded { 1 } else { usize::MAX }, Ordering::Relaxed);
        }
        let opened_bytes = |held: Held| if held.stage == Stage::Opened { CALL_BYTES } else { 0 };
        if let Some(memory) = self.0.memory.as_ref().filter(|_| opened_bytes(old) != opened_bytes(new)) {
            memory.note_text(opened_bytes(old), opened_bytes(new));
        }
        for (calls, was, is) in [
            (&self.0.spilling, old.is_spilling, new.is_spilling),
            (&self.0.silent, old.is_silent, new.is_silent),
        ] {
            if was != is {
                calls.fetch_add(usize::from(is).wrapping_sub(was.into()), Ordering::Relaxed);
            }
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
        // A request that keeps to the smallest window may wait however many others do. `pauses_reading` bounds whole ones.
        if held.stage == Stage::Arrived || held.is_queued() && held.bytes <= CROWDED_WINDOW_BYTES as usize {
            return None;
        }
        let all = self.0.memory.as_ref().filter(|_| self.0.shared.is_none());
        let (total, max) = (
            self.0.bytes.load(Ordering::Relaxed),
            all.map_or(self.0.max_bytes, RequestMemory::queued_bytes_max),
        );
        if total > max && held.own_bytes() > 0 && !all.is_some_and(RequestMemory::has_spare_memory) {
            let mut text =
                format!("grpc: requests that wait to be read are larger than max ({total} vs. {max})");
            if all.is_some() {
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
    fn shared_limit_rejects_only_large_requests_while_exceeded() {
        let shared = Unread::new(300_000);
        let [one, other] = [(); 2].map(|()| shared.share(250_000));
        one.update(unread(0), unread(200_000));
        other.update(unread(0), unread(200_000));
        assert!(other.rejection(unread(200_000)).is_some() && other.rejection(unread(SMALL_BYTES)).is_none());
        one.update(unread(200_000), unread(0));
        assert!(other.rejection(unread(200_000)).is_none());
    }

    #[test]
    fn queued_requests_shrink_only_their_own_connection_windows() {
        let memory = RequestMemory::new(256 << 20);
        let shared = Unread::within(memory.clone(), None);
        let [bulk, other] = [(); 2].map(|()| shared.share(usize::MAX));
        let (queued, mut window_bytes) = (Held { stage: Stage::Queued, ..unread(5) }, WIDE_WINDOW_BYTES);
        for waiting in 1..5000 {
            bulk.update(unread(0), queued);
            window_bytes = bulk.next_window_bytes(window_bytes, true);
            let fits = waiting * window_bytes as usize <= memory.unspilled_bytes_max();
            assert!(fits || window_bytes == CROWDED_WINDOW_BYTES, "{waiting} windows of {window_bytes}");
            assert_eq!(other.next_window_bytes(IDLE_WINDOW_BYTES, true), WIDE_WINDOW_BYTES);
        }
        (1..5000).for_each(|_| bulk.update(queued, unread(0)));
        assert_eq!(bulk.next_window_bytes(window_bytes, false), IDLE_WINDOW_BYTES);
    }

    #[test]
    fn silent_requests_shrink_no_window_until_they_go_on() {
        let connection = Unread::within(RequestMemory::new(256 << 20), None).share(usize::MAX);
        let queued = Held { stage: Stage::Queued, ..unread(3000) };
        let silent = Held { is_silent: true, ..queued };
        (0..1024).for_each(|_| connection.update(unread(0), silent));
        connection.update(unread(0), queued);
        assert_eq!(connection.next_window_bytes(CROWDED_WINDOW_BYTES, true), WIDE_WINDOW_BYTES);
        (1..1024).for_each(|_| connection.update(silent, queued));
        assert_eq!(connection.next_window_bytes(WIDE_WINDOW_BYTES, true), 16 * 1024);
    }

    #[test]
    fn connections_share_the_memory_for_windows_equally() {
        let memory = RequestMemory::new(256 << 20);
        let shared = Unread::within(memory.clone(), None);
        let connections = [(); 64].map(|()| shared.share(usize::MAX));
        let (queued, [single, bulk @ ..]) = (Held { stage: Stage::Queued, ..unread(5) }, &connections);
        single.update(unread(0), queued);
        bulk.iter().cycle().take(63 * 32).for_each(|bulk| bulk.update(unread(0), queued));
        let window_bytes =
            |connection: &Unread| connection.next_window_bytes(WIDE_WINDOW_BYTES, true) as usize;
        let share_bytes = memory.unspilled_bytes_max() / 64;
        assert_eq!((window_bytes(single), window_bytes(&bulk[0])), (share_bytes, share_bytes / 32));
        bulk.iter().cycle().take(63 * 32).for_each(|bulk| bulk.update(queued, unread(0)));
        assert_eq!(window_bytes(single), WIDE_WINDOW_BYTES as usize);
    }

    #[test]
    fn reading_pauses_when_complete_requests_exhaust_memory() {
        let memory = RequestMemory::new(256 << 20);
        let shared = Unread::within(memory.clone(), None);
        let [bulk, other] = [(); 2].map(|()| shared.share(usize::MAX));
        while memory.has_spare_memory() {
            assert!(!bulk.pauses_reading());
            bulk.update(unread(0), Held { stage: Stage::Arrived, ..unread(15_000) });
        }
        assert!(bulk.pauses_reading() && !other.pauses_reading());
        bulk.update(unread(0), Held { stage: Stage::Receiving, ..unread(0) });
        assert!(!bulk.pauses_reading(), "a request that holds memory must be able to arrive");
    }

    #[test]
    fn calls_within_announced_limit_do_not_pause_reading() {
        let memory = RequestMemory::new(256 << 20);
        let shared = Unread::within(memory.clone(), None);
        let bulk = shared.share(usize::MAX);
        let spilled = Held { stage: Stage::Arrived, ..unread(5) };
        bulk.update(unread(0), Held { bytes: memory.unspilled_bytes_max(), ..spilled });
        while bulk.waiting_calls() < memory.waiting_calls_max() * 17 / 16 {
            bulk.update(unread(0), spilled);
            assert!(!bulk.pauses_reading(), "at {} calls", bulk.waiting_calls());
        }
    }

    #[test]
    fn shares_cover_the_connections_and_shrink_late() {
        let shared = Unread::new(0);
        let mut connections = Vec::from_iter((0..65).map(|_| shared.share(0)));
        for (count, shares) in [(65, 128), (32, 128), (31, 32), (1, 1)] {
            connections.truncate(count);
            assert_eq!(connections[0].load(0).shares, shares, "{count} connections");
        }
    }

    #[test]
    fn queued_requests_count_only_against_the_shared_limit() {
        let (connection, queued) =
            (Unread::new(300_000).share(1000), Held { stage: Stage::Queued, ..unread(200_000) });
        connection.update(unread(0), queued);
        assert!(connection.rejection(queued).is_none());
        connection.update(unread(0), queued);
        assert!(connection.rejection(queued).is_some() && connection.rejection(unread(100)).is_none());
    }
}
