//! Tracks this member's own health: its disk latency, and whether it is out of space, has corrupt values,
//! depends on the witness or lacks entries.

use super::latency::Latency;
use super::timing::{SLOW_WAL_MS, Timing};
use super::waits::{ForwardProgress, ForwardWait, LeaderWait};
use crate::ids::PersistId;
use crate::time::Time;
use std::collections::VecDeque;

/// The disk operations that a member's progress depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskWork {
    /// Writing and syncing the WAL.
    Wal,
    /// Writing a checkpoint.
    Checkpoint,
    /// Reading the values that apply needs.
    Load,
    /// Reading entries or a snapshot for a follower.
    CatchUp,
}

impl DiskWork {
    /// All variants, in the order of their discriminants.
    pub const ALL: [DiskWork; 4] = [DiskWork::Wal, DiskWork::Checkpoint, DiskWork::Load, DiskWork::CatchUp];
    /// The operations that block all writes from being applied while they hang.
    const BLOCKING: [DiskWork; 2] = [DiskWork::Wal, DiskWork::Load];
}

/// A member's health at the end of a loop iteration. The health endpoints, the doctor, the log and the
/// metrics all read it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Health {
    /// How long each of `DiskWork::ALL` has been running, or 0.
    pub waited_ms: [u64; 4],
    /// The work that has blocked this member for too long.
    pub hung: Option<DiskWork>,
    /// There is a leader, but entries have waited too long for a quorum. Reads may still succeed.
    pub are_commits_stuck: bool,
    /// There is a leader, but none of the writes that this member forwards to it is applied.
    pub are_forwards_stuck: bool,
    /// Puts are rejected, because this member or a quorum has no disk space.
    pub is_out_of_space: bool,
    /// This member is a follower that is out of space, while the leader and a quorum are assumed to have
    /// space.
    pub is_in_full_minority: bool,
    /// This member has had no leader for longer than an election takes.
    pub is_leaderless: bool,
    /// The leader is not known to support replacements.
    pub has_old_leader: bool,
    /// Some values cannot be read.
    pub is_damaged: bool,
    /// The member has detected a second history, and has stopped participating in Raft.
    pub has_conflict: bool,
    /// Commits depend on the witness, according to the leader's last probe.
    pub is_degraded: bool,
}

impl Health {
    /// Whether clients should use this member. It stays true when a quorum of disks is full, because deletes
    /// must still be served.
    pub fn can_serve(&self) -> bool {
        !(self.are_writes_blocked()
            || self.is_leaderless
            || self.is_in_full_minority
            || self.is_damaged
            || self.has_conflict)
    }

    /// Whether writes hang although a linearizable read may succeed.
    pub fn are_writes_blocked(&self) -> bool {
        self.hung.is_some() || self.are_commits_stuck || self.are_forwards_stuck
    }

    /// How long writes have been waiting for the disk.
    pub fn blocked_ms(&self) -> u64 {
        DiskWork::BLOCKING.into_iter().map(|work| self.waited_ms[work as usize]).fold(0, u64::max)
    }
}

#[derive(Debug)]
pub(crate) struct Condition {
    timing: Timing,
    /// Indexed by `DiskWork`.
    latencies: [Latency; 4],
    /// The in-flight WAL writes that contain records. Other writes only order messages.
    writes: VecDeque<PersistId>,
    catch_up_read: Option<u64>,
    /// The commit index while later entries are uncommitted, and when that wait began.
    commit_wait: Option<(u64, Time)>,
    leader_wait: LeaderWait,
    forward_wait: ForwardWait,
    pub(crate) has_log_room: bool,
    pub(crate) has_checkpoint_room: bool,
    /// Whether the write buffers are full, so that writes wait for the checkpoint in progress.
    pub(crate) are_buffers_full: bool,
    /// NOSPACE is raised, but this member is well below its limits.
    pub(crate) has_ample_room: bool,
    /// The first revision that a lagging watcher of this member needs.
    pub(crate) needed_revision: Option<i64>,
    /// Some values cannot be read.
    pub(crate) is_damaged: bool,
    /// Whether commits depend on the witness. A new leader keeps the previous leader's value until it has
    /// determined its own.
    pub(crate) is_degraded: bool,
    /// Whether the witness rejected a vote request in this iteration because this member lacks entries.
    pub(crate) is_stale: bool,
}

impl Condition {
    pub(super) fn new(timing: Timing) -> Condition {
        Condition {
            timing,
            latencies: Default::default(),
            writes: VecDeque::new(),
            catch_up_read: None,
            commit_wait: None,
            leader_wait: LeaderWait::default(),
            forward_wait: ForwardWait::default(),
            has_log_room: true,
            has_checkpoint_room: true,
            are_buffers_full: false,
            has_ample_room: false,
            needed_revision: None,
            is_damaged: false,
            is_degraded: false,
            is_stale: false,
        }
    }

    /// Starts timing an operation, unless one of this kind is already in progress.
    pub(crate) fn begin(&mut self, now: Time, work: DiskWork) {
        self.latencies[work as usize].begin(now);
    }

    pub(crate) fn end(&mut self, now: Time, work: DiskWork) {
        self.latencies[work as usize].end(now);
    }

    pub(crate) fn write_began(&mut self, now: Time, id: PersistId) {
        self.writes.push_back(id);
        self.begin(now, DiskWork::Wal);
    }

    /// Marks the writes up to `id` as finished. The remaining ones share the next sync, which is timed from
    /// `now`.
    pub(crate) fn write_ended(&mut self, now: Time, id: PersistId) {
        let done = self.writes.partition_point(|write| *write <= id);
        if done > 0 {
            self.writes.drain(..done);
            self.end(now, DiskWork::Wal);
        }
        if !self.writes.is_empty() {
            self.begin(now, DiskWork::Wal);
        }
    }

    /// Times the oldest read in progress for a follower. `oldest` is `Survey::oldest_catch_up_read`.
    pub(crate) fn note_catch_up_read(&mut self, now: Time, oldest: Option<u64>) {
        if std::mem::replace(&mut self.catch_up_read, oldest) != oldest {
            self.end(now, DiskWork::CatchUp);
        }
        if oldest.is_some() {
            self.begin(now, DiskWork::CatchUp);
        }
    }

    /// Times how long the commit index has been stuck. `committed` is `None` unless there is a leader and
    /// later entries are uncommitted.
    pub(super) fn note_commit_wait(&mut self, now: Time, committed: Option<u64>) {
        if self.commit_wait.map(|(index, _)| index) != committed {
            self.commit_wait = committed.map(|index| (index, now));
        }
    }

    pub(super) fn note_leader(&mut self, now: Time, has_leader: bool, committed: u64) {
        self.leader_wait.tick(now, &self.timing, has_leader, committed);
    }

    /// Updates the time that forwarded writes have waited. Call it once per Raft tick.
    pub(crate) fn note_forwards(&mut self, now: Time, is_waiting: bool, progress: ForwardProgress) {
        self.forward_wait.tick(now, &self.timing, is_waiting, progress);
    }

    pub(super) fn latency(&self, work: DiskWork) -> &Latency {
        &self.latencies[work as usize]
    }

    pub(super) fn health(&self, now: Time, has_conflict: bool) -> Health {
        Health {
            waited_ms: DiskWork::ALL.map(|work| self.latency(work).pending_ms(now)),
            hung: DiskWork::BLOCKING.into_iter().find(|work| self.is_hung(now, *work)),
            are_commits_stuck: self
                .commit_wait
                .is_some_and(|(_, since)| now.ms_since(since) >= self.timing.hung_ms),
            are_forwards_stuck: self.forward_wait.is_overdue(&self.timing),
            is_leaderless: self.leader_wait.is_overdue(&self.timing),
            is_damaged: self.is_damaged,
            has_conflict,
            is_degraded: self.is_degraded,
            ..Health::default()
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        !self.has_log_room || !self.has_checkpoint_room
    }

    pub(super) fn is_hung(&self, now: Time, work: DiskWork) -> bool {
        self.latency(work).pending_ms(now) >= self.timing.hung_ms
    }

    /// Whether the operation in progress was overdue at time `at`, which may be in the past.
    pub(super) fn is_stalled(&self, at: Time, work: DiskWork) -> bool {
        let limit_ms = match work {
            DiskWork::Checkpoint if !self.are_buffers_full => self.timing.checkpoint_ms,
            DiskWork::CatchUp => self.timing.catch_up_ms,
            _ => self.timing.stall_ms,
        };
        self.latency(work).pending_ms(at) >= limit_ms
    }

    pub(super) fn is_wal_slow(&self) -> bool {
        self.latency(DiskWork::Wal).best_ms() >= SLOW_WAL_MS
    }

    /// Whether the disk is full or slow, in which case a leader compares it with its peers' disks.
    pub(super) fn is_disk_suspect(&self, now: Time) -> bool {
        self.is_full()
            || self.is_wal_slow()
            || self.latencies.iter().any(|latency| latency.pending_ms(now) >= SLOW_WAL_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_member::config;

    type Fault = fn(&mut Condition);

    #[test]
    fn only_blocking_faults_stop_serving() {
        let (timing, now) = (Timing::of(&config(1)), Time::from_ms(3000));
        let faults: [(Fault, bool); 12] = [
            (|own| [0, 3000].into_iter().for_each(|ms| own.note_leader(Time::from_ms(ms), false, 0)), false),
            (|own| (0..30).for_each(|_| own.note_forwards(Time::ZERO, true, (1, (1, 1)))), false),
            (|own| [0, 1].into_iter().for_each(|ms| own.note_commit_wait(Time::from_ms(ms), Some(5))), false),
            (
                |own| [0, 1].into_iter().for_each(|ms| own.note_commit_wait(Time::from_ms(ms), Some(5 + ms))),
                true,
            ),
            (|own| own.begin(Time::from_ms(1), DiskWork::Wal), true),
            (|own| own.begin(Time::ZERO, DiskWork::Wal), false),
            (|own| own.begin(Time::ZERO, DiskWork::Load), false),
            (|own| own.begin(Time::ZERO, DiskWork::Checkpoint), true),
            (|own| own.begin(Time::ZERO, DiskWork::CatchUp), true),
            (|own| own.is_damaged = true, false),
            (|own| own.has_log_room = false, true),
            (|own| own.is_degraded = true, true),
        ];
        for (fault, expected) in faults {
            let mut condition = Condition::new(timing);
            fault(&mut condition);
            assert_eq!(condition.health(now, false).can_serve(), expected, "{condition:?}");
            assert!(!condition.health(now, true).can_serve());
        }
    }
}
