//! The leader-only state of leases: when each expires, and when its remaining TTL should be checkpointed.
//!
//! There are two queues ordered by time, one for expiries and one for checkpoints, each holding a lease at
//! most once. They are updated lazily. A renewal only stores the new times, and the queue keeps the earlier
//! one. When that time is reached, the lease is requeued under its current time. A renewal therefore touches
//! one map entry, and a lease is requeued about twice per TTL however often it is renewed. For the same
//! reason, `next_at` may be earlier than the next real event.
//!
//! # Checkpoint schedule
//!
//! - If this leader granted or renewed the lease, the first checkpoint waits until the holder is late,
//!   because a renewal after a checkpoint must wait for the disk. The holder is late when the time left falls
//!   to a quarter of the TTL, or to half of the least time left at any of its renewals, whichever is less.
//! - If the lease was not renewed since this leader's election, the first checkpoint is after five election
//!   timeouts. Abandoned leases therefore approach expiry as long as leaders last that long. The delay is at
//!   least an election timeout plus a second. Otherwise the added election timeout and the rounding would
//!   keep the recorded TTL from decreasing.
//! - Later checkpoints follow every eighth of the TTL, but at most once a second.
//!
//! The remaining TTL is rounded up to whole seconds, so it is at least 1 and rounding never expires a lease
//! early.

use super::Lessor;
use crate::ids::Grant;
use crate::request::LeaseId;
use crate::time::Time;
use std::collections::{BTreeMap, BTreeSet};

/// The delay before a rejected expiry (during a CORRUPT alarm) is proposed again. It matches etcd's interval.
const RETRY_AFTER_MS: u64 = 3_000;
/// The delay before rechecking a due lease that has a pending keepalive.
const POSTPONE_MS: u64 = 100;

/// The deadlines of all leases. Empty and inactive unless this member is the leader.
#[derive(Debug, Default)]
pub struct Deadlines {
    is_leading: bool,
    leases: BTreeMap<LeaseId, Deadline>,
    /// The expiry queue, keyed by `Deadline::end_queued_at`.
    ends: BTreeSet<(Time, LeaseId)>,
    /// The checkpoint queue, keyed by `Deadline::checkpoint_queued_at`. It omits leases that expire before
    /// their next checkpoint.
    checkpoints: BTreeSet<(Time, LeaseId)>,
}

#[derive(Debug)]
struct Deadline {
    grant: Grant,
    ttl_ms: u64,
    /// When the lease expires unless it is renewed.
    end_at: Time,
    /// The lease's key in `ends`. Invariant: it is not after `end_at` unless the lease is expiring, and it is
    /// `None` only while the expiry is proposed but not applied.
    end_queued_at: Option<Time>,
    /// The remaining time at which a renewal counts as late, and the first checkpoint is due.
    late_ms: u64,
    /// When the next checkpoint is due.
    checkpoint_at: Time,
    /// The lease's key in `checkpoints`. Invariant: it is not after `checkpoint_at`.
    checkpoint_queued_at: Option<Time>,
    /// Whether `take_due` has returned the lease, after which it cannot be renewed.
    is_expiring: bool,
    /// Whether a remaining TTL has been replicated, or returned by `take_checkpoints`.
    is_recorded: bool,
    /// Whether clearing the remaining TTL was proposed. Checkpoints are suspended meanwhile, because one
    /// would follow the clear in the log and undo it.
    is_clearing: bool,
    /// Whether the lease was extended beyond its TTL during a migration (see `engine::standby`).
    is_held: bool,
}

impl Deadlines {
    /// Creates the empty state of a member that is not the leader.
    pub fn new() -> Deadlines {
        Deadlines::default()
    }

    /// Starts tracking deadlines, once this member is the leader and has applied all entries that earlier
    /// leaders committed. Each lease gets its replicated remaining TTL plus an election timeout, during which
    /// it could not have been renewed.
    pub fn promote(&mut self, now: Time, election_timeout_ms: u64, lessor: &Lessor) {
        let first_checkpoint_ms = (5 * election_timeout_ms).max(election_timeout_ms + 1_000);
        let leases: Vec<(LeaseId, Deadline)> = lessor
            .iter()
            .map(|lease| {
                let end_at = now.plus_ms(ms(lease.ttl_left_secs())).plus_ms(election_timeout_ms);
                let mut deadline = Deadline::new(
                    lease.grant(),
                    ms(lease.granted_ttl_secs),
                    end_at,
                    now.plus_ms(first_checkpoint_ms),
                );
                deadline.is_recorded = lease.remaining_ttl_secs.is_some();
                probe!("lease_taken_over_with_remaining", deadline.is_recorded);
                (lease.id, deadline)
            })
            .collect();
        self.ends = leases.iter().filter_map(|(id, deadline)| Some((deadline.end_queued_at?, *id))).collect();
        self.checkpoints =
            leases.iter().filter_map(|(id, deadline)| Some((deadline.checkpoint_queued_at?, *id))).collect();
        self.leases = leases.into_iter().collect();
        self.is_leading = true;
    }

    /// Clears all deadlines when this member loses leadership.
    pub fn demote(&mut self) {
        *self = Deadlines::default();
    }

    /// Sets the deadline of a lease whose grant was applied.
    pub fn granted(&mut self, grant: Grant, ttl_secs: i64, now: Time) {
        if !self.is_leading {
            return;
        }
        let (id, ttl_ms) = (grant.lease, ms(ttl_secs));
        let deadline = Deadline::new(grant, ttl_ms, now.plus_ms(ttl_ms), now.plus_ms(ttl_ms - ttl_ms / 4));
        self.ends.extend(deadline.end_queued_at.map(|at| (at, id)));
        self.checkpoints.extend(deadline.checkpoint_queued_at.map(|at| (at, id)));
        let before = self.leases.insert(id, deadline);
        assert!(before.is_none(), "lease {} granted while it has the deadline {before:?}", id.0);
    }

    /// The number of leases whose expiry is proposed but not applied.
    pub(crate) fn ending(&self) -> usize {
        self.leases.len() - self.ends.len()
    }

    /// Renews a lease, after leadership was confirmed and any remaining TTL was cleared. Returns false if the
    /// lease no longer exists or is expiring, in which case the client gets TTL 0.
    pub fn renewed(&mut self, id: LeaseId, ttl_secs: i64, now: Time) -> bool {
        let Some(deadline) = self.leases.get_mut(&id) else { return false };
        if deadline.is_expiring {
            return false;
        }
        let ttl_ms = ms(ttl_secs);
        deadline.ttl_ms = ttl_ms;
        deadline.late_ms = deadline.late_ms.min(deadline.end_at.ms_since(now) / 2);
        // Never shorten a deadline. After a leader change it can exceed the TTL by an election timeout.
        deadline.end_at = deadline.end_at.max(now.plus_ms(ttl_ms));
        deadline.checkpoint_at = now.plus_ms(ttl_ms.saturating_sub(deadline.late_ms));
        deadline.is_recorded = false;
        deadline.is_clearing = false;
        self.queue_checkpoint(id);
        true
    }

    /// Removes the deadline of a lease whose revocation was applied.
    pub fn removed(&mut self, id: LeaseId) {
        let Some(deadline) = self.leases.remove(&id) else { return };
        match deadline.end_queued_at {
            Some(at) => {
                let was_queued = self.ends.remove(&(at, id));
                assert!(was_queued, "lease {} had no end filed: {deadline:?}", id.0);
            }
            None => assert!(deadline.is_expiring, "lease {} was never to end: {deadline:?}", id.0),
        }
        if let Some(at) = deadline.checkpoint_queued_at {
            self.checkpoints.remove(&(at, id));
        }
    }

    /// Returns the leases to revoke, the most overdue first, and marks them as expiring. Each is returned
    /// once, because a leader's proposal is applied unless it loses leadership.
    pub fn take_due(&mut self, now: Time, max: usize) -> Vec<Grant> {
        self.take_due_unless(now, max, |_| false)
    }

    /// Like `take_due`, but postpones the leases for which a keepalive is waiting.
    pub(crate) fn take_due_unless(
        &mut self,
        now: Time,
        max: usize,
        mut has_keepalive: impl FnMut(LeaseId) -> bool,
    ) -> Vec<Grant> {
        let mut due = Vec::new();
        while due.len() < max {
            let Some(&(at, id)) = self.ends.first().filter(|(at, _)| *at <= now) else { break };
            self.ends.remove(&(at, id));
            let deadline = self.leases.get_mut(&id).expect("a queued lease has a deadline");
            assert_eq!(deadline.end_queued_at, Some(at), "lease {} filed twice", id.0);
            if deadline.end_at <= at && !deadline.is_expiring && has_keepalive(id) {
                probe!("expiry_postponed_for_keepalive");
                deadline.end_at = now.plus_ms(POSTPONE_MS);
            }
            if deadline.end_at > at {
                // The lease was renewed after it was queued. Requeue it even if it is still due, so that
                // leases expire in deadline order.
                deadline.end_queued_at = Some(deadline.end_at);
                self.ends.insert((deadline.end_at, id));
            } else {
                deadline.is_expiring = true;
                deadline.end_queued_at = None;
                due.push(deadline.grant);
            }
        }
        due
    }

    /// Extends by another TTL each due lease for which `holds` is true. This keeps leases from expiring
    /// during a migration (see `engine::standby`).
    pub(crate) fn hold_due(&mut self, now: Time, holds: impl Fn(LeaseId) -> bool) {
        for (_, id) in self.ends.iter().take_while(|(at, _)| *at <= now).filter(|(_, id)| holds(*id)) {
            let deadline = self.leases.get_mut(id).expect("a queued lease has a deadline");
            if deadline.end_at <= now {
                probe!("standby_lease_held");
                (deadline.end_at, deadline.is_held) = (now.plus_ms(deadline.ttl_ms), true);
            }
        }
    }

    /// Resets a lease that `hold_due` extended to its full TTL, so that its client has time to renew it.
    pub(crate) fn release(&mut self, id: LeaseId, now: Time) {
        let Some(deadline) = self.leases.get_mut(&id).filter(|deadline| deadline.is_held) else { return };
        (deadline.end_at, deadline.is_held) = (now.plus_ms(deadline.ttl_ms), false);
        deadline.checkpoint_at = now.plus_ms(deadline.ttl_ms.saturating_sub(deadline.late_ms));
        self.queue_checkpoint(id);
    }

    /// Schedules a retry for a lease whose expiry was rejected at apply.
    pub fn refused(&mut self, grant: Grant, now: Time) {
        if let Some(deadline) = self.leases.get_mut(&grant.lease)
            && deadline.grant == grant
            && deadline.end_queued_at.is_none()
        {
            let retry_at = now.plus_ms(RETRY_AFTER_MS);
            deadline.end_queued_at = Some(retry_at);
            self.ends.insert((retry_at, grant.lease));
        }
    }

    /// Returns the remaining TTLs to replicate now, in seconds. They count as recorded from then on, whether
    /// or not the checkpoint is applied.
    pub fn take_checkpoints(&mut self, now: Time, max: usize) -> Vec<(Grant, i64)> {
        let mut taken = Vec::new();
        while taken.len() < max {
            let Some(&(at, id)) = self.checkpoints.first().filter(|(at, _)| *at <= now) else { break };
            self.checkpoints.remove(&(at, id));
            let deadline = self.leases.get_mut(&id).expect("a queued lease has a deadline");
            deadline.checkpoint_queued_at = None;
            if deadline.is_expiring || deadline.end_at <= now {
                // The expiry is due too. Requeuing the checkpoint would make it due again immediately, and
                // loop forever.
                continue;
            }
            if deadline.checkpoint_at <= now {
                if !deadline.is_clearing {
                    let left_secs = deadline.end_at.ms_since(now).div_ceil(1000).cast_signed();
                    // The election timeout that a new leader adds is not part of the TTL.
                    let ttl_secs = (deadline.ttl_ms / 1000).cast_signed();
                    taken.push((deadline.grant, left_secs.min(ttl_secs)));
                    deadline.is_recorded = true;
                }
                deadline.checkpoint_at = now.plus_ms((deadline.ttl_ms / 8).max(1_000));
            }
            self.queue_checkpoint(id);
        }
        taken
    }

    /// Whether a remaining TTL must be cleared through the log before responding to a keepalive of this
    /// lease.
    pub fn needs_clearing(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|deadline| deadline.is_recorded)
    }

    /// Notes that clearing the remaining TTL was proposed. Suspends the lease's checkpoints until it is
    /// renewed.
    pub fn clearing(&mut self, id: LeaseId) {
        if let Some(deadline) = self.leases.get_mut(&id) {
            deadline.is_clearing = true;
        }
    }

    /// Whether `take_due` has returned the lease, after which it cannot be renewed.
    pub fn is_expiring(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|deadline| deadline.is_expiring)
    }

    /// The milliseconds until the lease expires. Returns 0 if it is due or expiring, and `None` if it has no
    /// deadline on this member.
    pub fn remaining_ms(&self, id: LeaseId, now: Time) -> Option<u64> {
        let deadline = self.leases.get(&id)?;
        Some(if deadline.is_expiring { 0 } else { deadline.end_at.ms_since(now) })
    }

    /// All leases, ordered by expiry time and then by ID.
    pub fn soonest_first(&self) -> Vec<LeaseId> {
        let mut ends: Vec<(Time, LeaseId)> =
            self.leases.iter().map(|(id, deadline)| (deadline.end_at, *id)).collect();
        ends.sort_unstable();
        ends.into_iter().map(|(_, id)| id).collect()
    }

    /// A lower bound on the time at which `take_due` or `take_checkpoints` next returns something.
    pub fn next_at(&self) -> Option<Time> {
        let end = self.ends.first().map(|(at, _)| *at);
        let checkpoint = self.checkpoints.first().map(|(at, _)| *at);
        end.into_iter().chain(checkpoint).min()
    }

    /// Queues a lease for its next checkpoint, unless it is already queued for an earlier time or expires
    /// first.
    fn queue_checkpoint(&mut self, id: LeaseId) {
        let deadline = self.leases.get_mut(&id).expect("the caller checked the lease");
        let is_queued = deadline.checkpoint_queued_at.is_some_and(|at| at <= deadline.checkpoint_at);
        if is_queued || deadline.checkpoint_at >= deadline.end_at {
            return;
        }
        if let Some(at) = deadline.checkpoint_queued_at {
            self.checkpoints.remove(&(at, id));
        }
        deadline.checkpoint_queued_at = Some(deadline.checkpoint_at);
        self.checkpoints.insert((deadline.checkpoint_at, id));
    }
}

impl Deadline {
    fn new(grant: Grant, ttl_ms: u64, end_at: Time, checkpoint_at: Time) -> Deadline {
        Deadline {
            grant,
            ttl_ms,
            end_at,
            end_queued_at: Some(end_at),
            late_ms: ttl_ms / 4,
            checkpoint_at,
            checkpoint_queued_at: (checkpoint_at < end_at).then_some(checkpoint_at),
            is_expiring: false,
            is_recorded: false,
            is_clearing: false,
            is_held: false,
        }
    }
}

/// Converts a TTL, which must be positive, from seconds to milliseconds.
fn ms(ttl_secs: i64) -> u64 {
    u64::try_from(ttl_secs).expect("a TTL is positive").saturating_mul(1000)
}
