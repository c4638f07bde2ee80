//! The event log: every revision, as received by a watcher on each member.
//!
//! Each watcher reads all events from revision 1 and resumes after its member restarts. All watchers must
//! receive the same events. Clients only compact revisions that a watcher has seen, so the checkers can rely
//! on the log having no gaps.

use super::promise::Promise;
use crate::client_transport::{CallMetadata, ClientTransport};
use crate::phase::Phase;
use crate::watch_response::{WatchEvent, WatchResponse};
use crate::workload::keys::everything;
use detcd_engine::watch::{WatchCreate, WatchInput};
use madsim::time::{sleep, timeout};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The delay before a reader reconnects to a member that is down. Also scales its poll for the end of the
/// run.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// One revision of the event log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revision {
    /// The revision's events, in order.
    pub events: Vec<WatchEvent>,
    /// When it was first received, in simulated time.
    pub seen: Duration,
}

/// All received revisions. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct EventLog(Arc<Mutex<Inner>>);

#[derive(Debug, Default)]
struct Inner {
    revisions: BTreeMap<i64, Revision>,
    /// The end of the gap-free prefix. Revision 1 is the empty store.
    head: i64,
    last_delete: Option<i64>,
    /// The highest compaction revision that a client has requested.
    compacted: i64,
    /// The last revision that the reader at each member received.
    read_to: BTreeMap<usize, i64>,
}

impl EventLog {
    /// Returns the highest revision up to which the log has no gaps.
    pub fn head(&self) -> i64 {
        self.lock().head.max(1)
    }

    /// Returns the highest compaction revision that a client has requested, or 0 if there is none.
    pub fn compacted(&self) -> i64 {
        self.lock().compacted
    }

    /// Records that a client is about to request a compaction to `revision`.
    ///
    /// # Panics
    /// Panics if an earlier revision has not been received, because the compaction would leave a gap.
    pub fn may_be_compacted(&self, revision: i64) {
        let mut inner = self.lock();
        let head = inner.head.max(1);
        assert!(
            revision <= head + 1,
            "a workload would compact to {revision}, but only {head} has been received"
        );
        inner.compacted = inner.compacted.max(revision);
    }

    /// Returns the latest revision that deleted a key.
    pub fn last_delete(&self) -> Option<i64> {
        self.lock().last_delete
    }

    /// The last revision that was received from a member.
    pub fn read_to(&self, member: usize) -> i64 {
        self.lock().read_to.get(&member).copied().unwrap_or(0)
    }

    /// Returns all revisions, starting at 2.
    pub fn revisions(&self) -> BTreeMap<i64, Revision> {
        self.lock().revisions.clone()
    }

    /// Records a revision received from `member`.
    ///
    /// # Panics
    /// Panics if another member reported different events for it.
    pub fn record(&self, member: usize, revision: i64, events: Vec<WatchEvent>) {
        let mut inner = self.lock();
        inner.read_to.insert(member, revision);
        if let Some(before) = inner.revisions.get(&revision) {
            let is_same = is_same(&before.events, &events);
            let how = format!("{revision} is {:?} and at member {member} {events:?}", before.events);
            drop(inner);
            assert!(is_same, "{}", Promise::SameHistory.broken(how));
            return;
        }
        if events.iter().any(|event| event.is_delete) {
            inner.last_delete = inner.last_delete.max(Some(revision));
        }
        inner.revisions.insert(revision, Revision { events, seen: crate::clock::simulated_now() });
        let mut head = inner.head.max(1);
        while inner.revisions.contains_key(&(head + 1)) {
            head += 1;
        }
        inner.head = head;
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.lock().expect("no panic while it is held")
    }
}

/// Compares two lists of events. A missing previous value is ignored, because a member may have compacted it.
fn is_same(one: &[WatchEvent], other: &[WatchEvent]) -> bool {
    let same = |one: &WatchEvent, other: &WatchEvent| {
        let prevs_differ = one.prev.is_some() && other.prev.is_some() && one.prev != other.prev;
        one.is_delete == other.is_delete && one.kv == other.kv && !prevs_differ
    };
    one.len() == other.len() && one.iter().zip(other).all(|(one, other)| same(one, other))
}

/// Reads all events of a member, until the run ends.
pub async fn read(transport: Arc<dyn ClientTransport>, member: usize, event_log: EventLog, phase: Phase) {
    let mut next = 1;
    while !phase.has_ended() {
        let Some(mut feed) = transport.watch(member, CallMetadata::default()).await else {
            sleep(POLL_INTERVAL).await;
            continue;
        };
        feed.send(WatchInput::Create(WatchCreate {
            id: None,
            range: everything(),
            start_revision: next,
            progress_notify: false,
            no_put: false,
            no_delete: false,
            prev_kv: true,
            fragment: false,
        }));
        while !phase.has_ended() {
            match timeout(POLL_INTERVAL * 10, feed.next()).await {
                Err(_) => {}
                Ok(Some(WatchResponse::Events { events, .. })) => {
                    next = record(member, &event_log, next, events)
                }
                Ok(Some(WatchResponse::Compacted { compact_revision, .. })) => {
                    next = compact_revision;
                    break;
                }
                // The watch is rejected if the auth state has changed since the login. Reconnect.
                Ok(Some(WatchResponse::Rejected { .. })) | Ok(None) => break,
                Ok(Some(_)) => {}
            }
        }
    }
}

/// Records `events` and returns the next revision to receive.
///
/// # Panics
/// Panics if an event is before `from`. A member that kept repeating events would otherwise make the run endless.
fn record(member: usize, event_log: &EventLog, from: i64, events: Vec<WatchEvent>) -> i64 {
    let mut revisions: BTreeMap<i64, Vec<WatchEvent>> = BTreeMap::new();
    for event in events {
        let revision = event.kv.mod_revision;
        let how = || format!("member {member} sent revision {revision} to a reader that awaits {from}");
        assert!(revision >= from, "{}", Promise::WatchUnique.broken(how()));
        revisions.entry(revision).or_default().push(event);
    }
    let next = revisions.keys().next_back().expect("a response has events") + 1;
    for (revision, events) in revisions {
        event_log.record(member, revision, events);
    }
    next
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::{event, fresh};

    #[test]
    fn detects_diverging_histories() {
        let event_log = EventLog::default();
        event_log.record(0, 3, vec![event(fresh("l", "b", 3))]);
        assert_eq!(event_log.head(), 1, "revision 2 is not known yet");
        event_log.record(1, 2, vec![event(fresh("k", "a", 2))]);
        assert_eq!(event_log.head(), 3);
        let other = || event_log.record(2, 2, vec![event(fresh("k", "b", 2))]);
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(other)).unwrap_err();
        let text = panic.downcast_ref::<String>().unwrap();
        assert_eq!(Promise::of(text), Some(Promise::SameHistory), "{text}");
    }

    #[test]
    fn detects_repeated_revision() {
        let event_log = EventLog::default();
        let receive = |from| record(0, &event_log, from, vec![event(fresh("k", "a", 2))]);
        let next = receive(1);
        let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| receive(next))).unwrap_err();
        let text = panic.downcast_ref::<String>().unwrap();
        assert_eq!(Promise::of(text), Some(Promise::WatchUnique), "{text}");
    }
}
