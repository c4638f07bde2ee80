//! One watcher: a cursor over the store's history, with a range and filters.

use crate::ids::{StreamId, WatchId};
use crate::key_range::KeyRange;
use crate::mvcc::RecordRef;
use crate::time::Time;
use crate::watch::WatchCreate;

/// One subscription of one stream.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) stream: StreamId,
    pub(super) id: WatchId,
    pub(super) range: KeyRange,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    /// The start revision that the client requested, or 0 for the next change. No progress below it is
    /// reported.
    pub(super) start_revision: i64,
    /// The cursor. No revision below it is ever sent again. For a synced watcher it is only a lower bound,
    /// because the hub's revision tracks the progress of all synced watchers.
    pub(super) next_revision: i64,
    pub(super) position: Position,
    pub(super) progress: Option<ProgressClock>,
}

/// A watcher's state, which determines how it receives events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Position {
    /// The watcher has been sent everything up to the hub's revision, and receives new revisions as they are
    /// published.
    Synced,
    /// The watcher lags, and reads the history in slices in `pump`.
    CatchingUp,
    /// The watcher lags, and its stream is full.
    Blocked,
}

/// The timer for a watcher's periodic progress notifications.
#[derive(Clone, Copy, Debug)]
pub(super) struct ProgressClock {
    /// The time of the next check.
    pub(super) due_at: Time,
    /// Whether an event was sent since the last check, which makes a notification unnecessary.
    pub(super) sent_event: bool,
}

impl Watcher {
    pub(super) fn new(stream: StreamId, id: WatchId, create: WatchCreate, next_revision: i64) -> Watcher {
        Watcher {
            stream,
            id,
            range: create.range,
            no_put: create.no_put,
            no_delete: create.no_delete,
            prev_kv: create.prev_kv,
            fragment: create.fragment,
            start_revision: create.start_revision,
            next_revision,
            position: Position::Synced,
            progress: None,
        }
    }

    /// Whether a change to a key in the watcher's range is at or after its cursor and passes its filters.
    pub(super) fn wants(&self, record: &RecordRef) -> bool {
        let is_filtered = if record.is_tombstone() { self.no_delete } else { self.no_put };
        record.mod_revision() >= self.next_revision && !is_filtered
    }
}
