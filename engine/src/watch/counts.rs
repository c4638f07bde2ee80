//! Stream and watcher statistics for monitoring.

use super::hub::Hub;
use super::watcher::Position;
use crate::ids::{StreamId, WatchId};
use crate::key_range::KeyRange;

/// A watcher that has not been sent the newest revision.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LaggingWatcher {
    /// Its stream.
    pub stream: StreamId,
    /// Its ID within the stream.
    pub id: WatchId,
    /// The keys that it watches.
    pub range: KeyRange,
    /// The number of revisions by which it lags, including those that change none of its keys.
    pub revisions_behind: u64,
    /// Whether its stream is full.
    pub is_blocked: bool,
}

impl Hub {
    /// The number of open streams.
    pub fn stream_count(&self) -> u64 {
        self.streams.len() as u64
    }

    /// The number of watchers.
    pub fn watcher_count(&self) -> u64 {
        (self.watchers.len() - self.free.len()) as u64
    }

    /// The number of lagging watchers, whether catching up or blocked by a full stream.
    pub fn slow_watcher_count(&self) -> u64 {
        let blocked: usize = self.streams.values().map(|stream| stream.blocked.len()).sum();
        (self.catching_up.len() + blocked) as u64
    }

    /// The `limit` watchers that are furthest behind, in that order.
    pub(crate) fn lagging_watchers(&self, limit: usize) -> Vec<LaggingWatcher> {
        let blocked = self.streams.values().flat_map(|stream| &stream.blocked);
        let slots = blocked.chain(self.catching_up.iter().take(limit).map(|(_, slot)| slot));
        let mut watchers: Vec<_> = slots
            .map(|slot| self.watchers[slot.0 as usize].as_ref().expect("a lagging slot is occupied"))
            .collect();
        watchers.sort_by_key(|watcher| watcher.next_revision);
        let lagging = watchers.into_iter().take(limit).map(|watcher| LaggingWatcher {
            stream: watcher.stream,
            id: watcher.id,
            range: watcher.range.clone(),
            revisions_behind: (self.revision + 1 - watcher.next_revision).max(0).unsigned_abs(),
            is_blocked: watcher.position == Position::Blocked,
        });
        lagging.collect()
    }

    /// The number of published revisions by which the slowest watcher lags. Takes time linear in the number
    /// of blocked watchers.
    pub fn lag_revisions(&self) -> u64 {
        self.oldest_unsent_revision()
            .map_or(0, |revision| (self.revision + 1 - revision).max(0).unsigned_abs())
    }

    /// The first revision that a lagging watcher still needs.
    pub(crate) fn oldest_unsent_revision(&self) -> Option<i64> {
        let blocked = self.streams.values().flat_map(|stream| &stream.blocked);
        let cursors = blocked.map(|slot| {
            self.watchers[slot.0 as usize].as_ref().expect("a blocked slot is occupied").next_revision
        });
        cursors
            .chain(self.catching_up.first().map(|(cursor, _)| *cursor))
            .chain(self.gathered.oldest_revision())
            .min()
    }
}
