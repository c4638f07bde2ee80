//! Progress notifications, and ending streams when there is no leader.
//!
//! A notification at revision R guarantees that all events up to R were sent before it (*bookmarkable*). It
//! therefore shares the queue with events, is sent only for synced watchers, and is never below a watcher's
//! start revision.

use super::WatchResponse;
use super::hub::Hub;
use super::range_map::{Slot, next_random};
use super::watcher::{Position, ProgressClock};
use crate::ids::{StreamId, WatchId};
use crate::time::Time;

/// The watch ID that addresses all watchers of a stream.
const ALL_WATCHERS: WatchId = WatchId(-1);

impl Hub {
    /// Handles a progress request. As in etcd, it is dropped unless all watchers are synced and past their
    /// start revision, and the client retries. It is also dropped if the stream is full, or if the client has
    /// not yet canceled a compacted watcher.
    pub(super) fn on_progress_request(&mut self, id: StreamId) {
        let stream = &self.streams[&id];
        let slots: Vec<Slot> = stream.watchers.values().copied().collect();
        let can_respond = stream.has_room(self.fragment_bytes) && stream.compacted.is_empty();
        if can_respond && !slots.is_empty() && slots.into_iter().all(|slot| self.is_synced(slot)) {
            probe!("progress_answered");
            self.respond(id, WatchResponse::Progress { id: ALL_WATCHERS, revision: self.revision });
        }
    }

    /// Sends periodic progress to the watchers that requested it and had no event during the last interval.
    pub(super) fn report_progress(&mut self, now: Time) {
        while let Some(&(at, slot)) = self.progress_due.first().filter(|(at, _)| *at <= now) {
            self.progress_due.remove(&(at, slot));
            let is_synced = self.is_synced(slot);
            let watcher = self.watcher_mut(slot);
            let (stream, id) = (watcher.stream, watcher.id);
            let is_quiet = watcher.progress.is_some_and(|clock| !clock.sent_event);
            if is_synced && is_quiet && self.streams[&stream].has_room(self.fragment_bytes) {
                probe!("progress_reported");
                self.respond(stream, WatchResponse::Progress { id, revision: self.revision });
            }
            self.schedule_progress(now, slot);
        }
    }

    /// Schedules the next check with up to 10% jitter, so that the watchers of a reconnected client do not
    /// keep reporting in one burst.
    pub(super) fn schedule_progress(&mut self, now: Time, slot: Slot) {
        let jitter_ms = next_random(&mut self.random) % (self.progress_interval_ms / 10 + 1);
        let due_at = now.plus_ms(self.progress_interval_ms).plus_ms(jitter_ms);
        self.watcher_mut(slot).progress = Some(ProgressClock { due_at, sent_event: false });
        self.progress_due.insert((due_at, slot));
    }

    /// Records whether this member has a leader. Streams that require one end after three election timeouts
    /// without it. Call this whenever `has_leader` changes, and at `next_at`.
    pub fn leader_seen(&mut self, now: Time, has_leader: bool, election_timeout_ms: u64) {
        if has_leader {
            self.leaderless = None;
            return;
        }
        let (_, end_at) = *self.leaderless.get_or_insert((now, now.plus_ms(3 * election_timeout_ms)));
        if now < end_at {
            return;
        }
        let waiting: Vec<StreamId> =
            self.streams.iter().filter(|(_, stream)| stream.require_leader).map(|(id, _)| *id).collect();
        probe!("stream_ended_without_leader", !waiting.is_empty());
        waiting.into_iter().for_each(|id| self.end_leaderless(id));
    }

    /// Whether a watcher has been sent everything up to the hub's revision, and its start revision has been
    /// reached.
    fn is_synced(&mut self, slot: Slot) -> bool {
        let revision = self.revision;
        let watcher = self.watcher_mut(slot);
        watcher.position == Position::Synced && watcher.start_revision <= revision
    }
}
