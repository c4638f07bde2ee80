//! Attributes load to clients and prefixes, for `ctl top`.
//!
//! Nothing is recorded unless a `Top` call is running. While one is, large calls are all recorded, and small
//! ones are sampled as their rate grows.

mod heaviest;

use crate::observation::key_scan::group_of;
use crate::pb::detcdpb::{ClientLoad, Load, PrefixLoad, TopRequest, TopResponse};
use detcd_engine::ids::StreamId;
use detcd_engine::random::Random;
use heaviest::HeavyHitters;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

pub(crate) const ROWS_MAX: usize = 100;
pub(crate) const RECORDINGS_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 256;
const LARGE_CALL_BYTES: usize = 16 * 1024;
const LARGE_CALL_US: u64 = 500;
/// The sampling period increases by one for every this many calls, up to `PERIOD_MAX`.
const CALLS_PER_PERIOD: u64 = 256;
const PERIOD_MAX: u64 = 64;

/// The category in which a request is counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Range,
    Put,
    Delete,
    Txn,
    Other,
}

/// The traffic of one unary call, or of some messages of a stream.
#[derive(Debug)]
pub struct Traffic<'a> {
    pub address: Option<SocketAddr>,
    pub user: &'a str,
    /// The request's category. `None` for the responses of a stream.
    pub operation: Option<Operation>,
    pub key: Option<&'a [u8]>,
    pub received_bytes: usize,
    pub sent_bytes: usize,
}

/// A client's address and user name.
pub(crate) type Client = (String, String);

/// Records a member's client load. Each member has one.
#[derive(Debug, Default)]
pub struct Activity {
    is_recording: AtomicBool,
    /// The number of calls since the newest recording began.
    calls: AtomicU64,
    recordings: Mutex<BTreeMap<usize, Tables>>,
    watch_clients: Mutex<BTreeMap<StreamId, Client>>,
}

#[derive(Debug, Default)]
struct Tables {
    request: TopRequest,
    total: Load,
    clients: HeavyHitters<(Option<SocketAddr>, String)>,
    prefixes: HeavyHitters<Vec<u8>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no panic while it is held")
}

impl Activity {
    /// Records a call of `bytes` bytes if it is sampled. `describe` is called only in that case.
    pub fn record<'a>(&self, bytes: usize, evaluation_us: u64, describe: impl FnOnce() -> Traffic<'a>) {
        if !self.is_recording.load(Ordering::Relaxed) {
            return;
        }
        let number = self.calls.fetch_add(1, Ordering::Relaxed);
        let period = if bytes >= LARGE_CALL_BYTES || evaluation_us >= LARGE_CALL_US {
            1
        } else {
            (number / CALLS_PER_PERIOD).clamp(1, PERIOD_MAX)
        };
        // Sample pseudorandomly, because a fixed stride could always hit the same client.
        if Random::new(number).next_u64().is_multiple_of(period) {
            let traffic = describe();
            lock(&self.recordings)
                .values_mut()
                .for_each(|tables| tables.add(&traffic, evaluation_us, period));
        }
    }

    /// Starts a recording. Returns `None` if `RECORDINGS_MAX` are already running.
    pub(crate) fn start(&self, request: TopRequest) -> Option<Recording<'_>> {
        let mut recordings = lock(&self.recordings);
        let slot = (0..RECORDINGS_MAX).find(|slot| !recordings.contains_key(slot))?;
        recordings.insert(slot, Tables { request, ..Tables::default() });
        self.calls.store(0, Ordering::Relaxed);
        self.is_recording.store(true, Ordering::Relaxed);
        Some(Recording { activity: self, slot })
    }

    /// Associates a watch stream with its client until the returned guard is dropped.
    pub(crate) fn register_watch(self: &Arc<Self>, stream: StreamId, client: Client) -> WatchRegistration {
        lock(&self.watch_clients).insert(stream, client);
        WatchRegistration { activity: Arc::clone(self), stream }
    }

    /// The client of a watch stream. Empty for the internal streams of locks and elections.
    pub(crate) fn watch_client(&self, stream: StreamId) -> Client {
        lock(&self.watch_clients).get(&stream).cloned().unwrap_or_default()
    }
}

impl Tables {
    fn add(&mut self, traffic: &Traffic<'_>, evaluation_us: u64, weight: u64) {
        let count = |operation| weight * u64::from(traffic.operation == Some(operation));
        let load = Load {
            ranges: count(Operation::Range),
            puts: count(Operation::Put),
            deletes: count(Operation::Delete),
            txns: count(Operation::Txn),
            others: count(Operation::Other),
            received_bytes: weight * traffic.received_bytes as u64,
            sent_bytes: weight * traffic.sent_bytes as u64,
            evaluation_us: weight * evaluation_us,
            ..Load::default()
        };
        self.total.add(&load);
        let port = |address: SocketAddr| if self.request.with_ports { address.port() } else { 0 };
        let address =
            traffic.address.map(|address| SocketAddr::new(address.ip().to_canonical(), port(address)));
        let user = &traffic.user[..traffic.user.floor_char_boundary(NAME_BYTES_MAX)];
        self.clients.add((address, user.to_owned()), &load);
        if let Some(key) = traffic.key {
            self.prefixes
                .add(group_of(&key[..key.len().min(NAME_BYTES_MAX)], 0, self.request.depth).to_vec(), &load);
        }
    }
}

/// A recording in progress. Dropping it stops the recording.
pub(crate) struct Recording<'a> {
    activity: &'a Activity,
    slot: usize,
}

impl Recording<'_> {
    /// Ends the recording. Returns a response with the total, per-client and per-prefix load filled in.
    pub(crate) fn finish(self) -> TopResponse {
        let tables = lock(&self.activity.recordings).get_mut(&self.slot).map(std::mem::take);
        let Tables { request, total, clients, prefixes } = tables.expect("the slot is freed only on drop");
        let shown = |address: SocketAddr| {
            if request.with_ports { address.to_string() } else { address.ip().to_string() }
        };
        let clients = clients.into_top(ROWS_MAX).map(|((address, user), load)| ClientLoad {
            address: address.map(shown).unwrap_or_default(),
            user,
            load: Some(load),
        });
        let prefixes = prefixes
            .into_top(ROWS_MAX)
            .map(|(prefix, load)| PrefixLoad { prefix: prefix.into(), load: Some(load) });
        TopResponse {
            total: Some(total),
            clients: clients.collect(),
            prefixes: prefixes.collect(),
            ..TopResponse::default()
        }
    }
}

impl Drop for Recording<'_> {
    fn drop(&mut self) {
        let mut recordings = lock(&self.activity.recordings);
        recordings.remove(&self.slot);
        self.activity.is_recording.store(!recordings.is_empty(), Ordering::Relaxed);
    }
}

pub(crate) struct WatchRegistration {
    activity: Arc<Activity>,
    stream: StreamId,
}

impl Drop for WatchRegistration {
    fn drop(&mut self) {
        lock(&self.activity.watch_clients).remove(&self.stream);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sampling_estimates_alternating_clients_and_includes_large_calls() {
        let activity = Activity::default();
        let traffic = |user, sent_bytes| Traffic {
            address: None,
            user,
            operation: Some(Operation::Range),
            key: Some(b"/a/b/c"),
            received_bytes: 0,
            sent_bytes,
        };
        activity.record(0, 0, || unreachable!("nothing is recording"));
        let recording = activity.start(TopRequest { depth: 2, ..TopRequest::default() }).unwrap();
        let mut sampled = 0;
        for number in 0..200_000 {
            activity.record(0, 0, || {
                sampled += 1;
                traffic(["even", "odd"][number % 2], 0)
            });
        }
        activity.record(1 << 30, 0, || traffic("large", 1 << 30));
        let TopResponse { clients, prefixes, .. } = recording.finish();
        let ranges: Vec<u64> = clients.iter().map(|client| client.load.unwrap().ranges).collect();
        assert!(ranges[1..].iter().all(|ranges| (90_000..110_000).contains(ranges)), "{clients:?}");
        assert_eq!((clients.len(), clients[0].user.as_str(), ranges[0]), (3, "large", 1));
        assert_eq!((prefixes.len(), &prefixes[0].prefix[..]), (1, &b"/a/b/"[..]));
        assert!(sampled < 5000, "{sampled} calls were recorded");
        activity.record(0, 0, || unreachable!("the recording has ended"));
    }

    #[test]
    fn one_expensive_call_outranks_many_cheap_ones() {
        let activity = Activity::default();
        let traffic = |user| Traffic {
            address: None,
            user,
            operation: Some(Operation::Range),
            key: None,
            received_bytes: 50,
            sent_bytes: 50,
        };
        let recording = activity.start(TopRequest::default()).unwrap();
        (0..5000).for_each(|_| activity.record(100, 1, || traffic("busy")));
        activity.record(100, 500_000, || traffic("sorting"));
        let first = &recording.finish().clients[0];
        assert_eq!((first.user.as_str(), first.load.unwrap().cost_us), ("sorting", 500_031));
    }

    #[test]
    fn recordings_are_limited() {
        let activity = Activity::default();
        let start = || activity.start(TopRequest::default());
        let mut running: Vec<_> = std::iter::from_fn(start).take(1000).collect();
        assert_eq!(running.len(), RECORDINGS_MAX);
        running.pop();
        assert!(start().is_some());
    }
}
