//! Limits the impact of a slow or hung disk on its own member and on the others.
//!
//! A follower responds to heartbeats without waiting for its disk, because the response does not acknowledge
//! any entries. Reads and the leader's quorum check therefore do not depend on disks. raft-rs treats such a
//! response as a sign that appends were lost, and sends another. To prevent that, a follower marks the
//! response as *busy* (in `reject`, which is otherwise unused) while it has pending acknowledgements or is
//! not accepting entries, and the leader then sends no append.

use super::Driver;
use crate::ids::MemberId;
use crate::raft::convert::message_into_raft;
use crate::raft::{RaftMessage, RaftMessageKind};
use raft::ProgressState;

/// A member stops accepting entries when its unapplied log reaches four times the in-memory log limit,
/// clamped to these bounds.
const BACKLOG_BYTES_MIN: usize = 16 * 1024 * 1024;
const BACKLOG_BYTES_MAX: usize = 64 * 1024 * 1024;
/// With this many writes in flight, a follower drops the messages that would wait behind them.
const WRITES_IN_FLIGHT_MAX: usize = 1024;
const QUEUED_WRITES_MAX: usize = 8;

impl Driver {
    /// Returns the number of in-flight writes that a leader's next entry should wait for. Writes that the
    /// followers have already committed are excluded, so the cluster runs at the speed of its quorum rather
    /// than of the leader's disk.
    pub(crate) fn uncommitted_writes(&self) -> usize {
        let committed = self.committed();
        self.in_flight.iter().rev().take_while(|write| write.last_index > committed).count()
    }

    pub(super) fn backlog_bytes_max(&self) -> usize {
        let backlog_bytes = self.log_bytes_max.saturating_mul(4).clamp(BACKLOG_BYTES_MIN, BACKLOG_BYTES_MAX);
        tunable!(BacklogBytes, backlog_bytes).max(self.log_bytes_max)
    }

    /// Sets the in-memory log limit. The log shrinks as further entries are applied.
    pub(crate) fn resize_log(&mut self, size_bytes: usize) {
        self.log_bytes_max = size_bytes;
    }

    /// Whether too many entries wait for this member's disk or for apply.
    pub(crate) fn is_backlogged(&self) -> bool {
        let log = self.raw.store();
        log.bytes() > self.backlog_bytes_max()
            && log.first() > self.raw.raft.raft_log.applied
            // If nothing is being applied or written, keep accepting entries, because the backlog cannot
            // shrink without them.
            && (self.applied < self.committed() || !self.in_flight.is_empty())
    }

    /// Makes this member reject entries while the engine is congested.
    pub(crate) fn set_congested(&mut self, is_congested: bool) {
        self.is_congested = is_congested;
    }

    fn rejects_entries(&self) -> bool {
        self.is_congested || self.is_backlogged()
    }

    /// `RawNode::step`, with backpressure.
    pub(super) fn step_throttled(&mut self, from: MemberId, mut message: RaftMessage) -> raft::Result<()> {
        if message.kind == RaftMessageKind::Append && self.rejects_entries() {
            probe!("entries_refused");
            // Drop the entries. The next append is then rejected, which pauses the leader until it gets a
            // heartbeat response that is not marked busy.
            message.entries.clear();
        }
        let answers_heartbeat =
            message.kind == RaftMessageKind::HeartbeatResponse && message.term == self.term();
        let is_busy = answers_heartbeat && message.reject;
        if answers_heartbeat && !is_busy {
            self.probe_full_window(from);
        }
        // Temporarily put a busy follower in the `Snapshot` state, in which raft-rs sends it no appends.
        let saved = self.raw.raft.mut_prs().get_mut(from.0).filter(|_| is_busy).map(|progress| {
            (std::mem::replace(&mut progress.state, ProgressState::Snapshot), progress.paused)
        });
        let result = self.raw.step(message_into_raft(from, self.me, message));
        if let Some((saved, progress)) = saved.zip(self.raw.raft.mut_prs().get_mut(from.0)) {
            (progress.state, progress.paused) = saved;
        }
        result
    }

    /// Marks an outgoing heartbeat response, and returns whether it may overtake the writes in flight.
    pub(super) fn overtakes_writes(&self, message: &mut RaftMessage, has_writes: bool) -> bool {
        if message.kind != RaftMessageKind::HeartbeatResponse {
            return false;
        }
        let overtakes = message.term <= self.persisted_term;
        // Responses queued behind a hung disk arrive in a burst. Mark them busy, or each would cause an
        // append.
        let is_pending = if overtakes { has_writes } else { self.in_flight.len() >= QUEUED_WRITES_MAX };
        message.reject = is_pending || self.rejects_entries();
        overtakes
    }

    pub(super) fn is_write_queue_full(&self) -> bool {
        self.in_flight.len() >= WRITES_IN_FLIGHT_MAX
    }
}
