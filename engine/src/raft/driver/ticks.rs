//! Converts elapsed time into Raft ticks, and runs the election timer.

use super::Driver;
use crate::time::Time;

/// The longest wait for slow votes, in election timeouts. It bounds the delay after a disk has hung, and
/// doubles with each further term that elects no leader, up to `VOTE_DOUBLINGS_MAX` times.
const VOTE_TIMEOUTS_MAX: usize = 10;
const VOTE_DOUBLINGS_MAX: u64 = 6;
/// How many ticks a follower may defer after a message from its leader.
const DEFERRED_TICKS_MAX: usize = 2;

impl Driver {
    /// When `tick` should be called next.
    pub fn next_tick_at(&self) -> Time {
        self.next_tick_at
    }

    /// Returns the deadline for the next call of `tick`. A follower that has just received a message from its
    /// leader cannot time out in the next few ticks, so it sets no timer for them and runs them when the next
    /// heartbeat arrives.
    pub(crate) fn defer_ticks(&mut self) -> Time {
        if self.is_leader() || self.leader().is_none() || self.raw.raft.election_elapsed > 0 {
            return self.next_tick_at;
        }
        // Stop deferring before a witness would clear its leader, which is two ticks before the timeout.
        let ticks = DEFERRED_TICKS_MAX.min(self.election_ticks.saturating_sub(3));
        self.deferred_until = self.next_tick_at.plus_ms(ticks as u64 * self.heartbeat_interval_ms);
        self.deferred_until
    }

    /// Whether a deferred tick is due. It must run before the next message is processed, or it would count as
    /// time elapsed since that message.
    pub(crate) fn has_deferred_tick(&self, now: Time) -> bool {
        self.next_tick_at <= now.min(self.deferred_until)
    }

    /// How long the next tick is overdue, not counting its deferral.
    pub(crate) fn tick_delay_ms(&self, now: Time) -> u64 {
        now.ms_since(self.next_tick_at.max(self.deferred_until))
    }

    /// Runs at most one tick. A member that was paused skips the ticks that it missed, so that it does not
    /// mistake the pause for its leader's silence (docs/raft-rs-hazards.md#ticks-after-a-pause).
    pub fn tick(&mut self, now: Time) {
        self.run_failover(now);
        if now < self.next_tick_at {
            return;
        }
        let (interval, delay_ms) = (self.heartbeat_interval_ms, self.tick_delay_ms(now));
        probe!("paused_member_ticked_once", delay_ms >= 10 * interval);
        self.next_tick_at = match delay_ms >= interval {
            true => now.plus_ms(interval),
            false => self.next_tick_at.plus_ms(interval),
        };
        if self.me.is_witness() {
            return self.tick_as_witness();
        }
        self.tick_data_members();
        if self.waits_for_slow_votes() || !self.can_campaign() {
            return;
        }
        // raft-rs picks a timeout with the OS's randomness whenever it resets the elapsed time. Replace that
        // with a seeded value before it is used: docs/raft-rs-hazards.md#election-timeouts.
        if self.raw.raft.election_elapsed == 0 {
            let spread = self.random.below(self.election_ticks as u64);
            let least = self.election_ticks * (1 + usize::from(self.is_campaign_delayed));
            let timeout = least + usize::try_from(spread).expect("the spread fits in a usize");
            self.raw.raft.set_randomized_election_timeout(timeout);
        }
        // Vote requests are sent only after the sync, so candidates whose timers differ by less than a sync
        // split the vote. Pre-votes need no sync, so they are used on slow disks even with
        // `--pre-vote=false`.
        let pre_vote = self.raw.raft.pre_vote;
        probe!("pre_vote_on_slow_disks", self.has_slow_votes && !pre_vote);
        self.raw.raft.pre_vote |= self.has_slow_votes;
        self.raw.tick();
        self.raw.raft.pre_vote = pre_vote;
        // raft-rs clears a silent leader only by campaigning, so a learner or a joining member would report
        // it forever.
        let is_overdue = self.raw.raft.election_elapsed / 2 >= self.election_ticks;
        if is_overdue && !self.raw.raft.promotable() && self.leader().is_some() {
            self.raw.raft.become_follower(self.term(), raft::INVALID_ID);
        }
        self.note_role();
    }

    /// Stops the election timer while a new term is being synced, and for twice as long afterwards, because
    /// the other members' syncs may be as slow. Otherwise no election could finish on disks that are slower
    /// than the timeout.
    fn waits_for_slow_votes(&mut self) -> bool {
        if self.leader().is_some() {
            (self.vote_ticks, self.has_slow_votes) = (0, false);
            self.leaderless_term = Some(self.term() + 1);
            return false;
        }
        let term = self.term();
        let failed_terms = term.saturating_sub(*self.leaderless_term.get_or_insert(term + 1));
        let ticks_max = (VOTE_TIMEOUTS_MAX * self.election_ticks) << failed_terms.min(VOTE_DOUBLINGS_MAX);
        let is_syncing = self.persisted_term < self.last_hard_state.term;
        probe!("vote_wait_extended", self.vote_ticks > VOTE_TIMEOUTS_MAX * self.election_ticks);
        self.has_slow_votes |= self.vote_ticks > self.election_ticks;
        // With two voters, the other cannot win without this member's vote. If this member has not voted,
        // there is no election to wait for.
        let is_needed = self.raw.raft.vote == raft::INVALID_ID && self.voters().count() == 2;
        let waits = is_syncing || self.vote_ticks > 0 && !is_needed;
        self.vote_ticks = match is_syncing {
            true => (self.vote_ticks + 2).min(ticks_max),
            false => self.vote_ticks.saturating_sub(1),
        };
        waits
    }
}
