//! Measures how long a member has waited for a leader, and for its forwarded writes. Brief interruptions
//! reset neither timer, because a link that drops large packets works briefly after each reconnect.

use super::timing::Timing;
use crate::time::Time;

/// The wait for a leader. It ends when a leader has advanced the commit index or has been stable for a while.
#[derive(Debug, Default)]
pub(super) struct LeaderWait {
    /// The first and the last tick without a leader.
    span: Option<(Time, Time)>,
    /// The commit index at the last such tick.
    committed: u64,
}

impl LeaderWait {
    pub(super) fn tick(&mut self, now: Time, timing: &Timing, has_leader: bool, committed: u64) {
        if has_leader {
            self.span
                .take_if(|(_, last)| committed > self.committed || now.ms_since(*last) >= timing.hung_ms);
        } else {
            self.span = Some((self.span.map_or(now, |(first, _)| first), now));
            self.committed = committed;
        }
    }

    pub(super) fn is_overdue(&self, timing: &Timing) -> bool {
        self.span.is_some_and(|(first, last)| last.ms_since(first) >= timing.hung_ms)
    }
}

/// The term, and the boot and number of this member's last applied command.
pub(crate) type ForwardProgress = (u64, (u32, u64));

/// Accumulates the time that clients waited without progress, because each individual client may time out
/// early.
#[derive(Debug, Default)]
pub(super) struct ForwardWait {
    progress: ForwardProgress,
    waited_ms: u64,
    last_waited_at: Time,
}

impl ForwardWait {
    pub(super) fn tick(&mut self, now: Time, timing: &Timing, is_waiting: bool, progress: ForwardProgress) {
        // Reset an old measurement. Clients avoid a member that is not ready, so there may be no further
        // write to end the wait, and after this long the transport has replaced any stuck connection.
        let is_obsolete = now.ms_since(self.last_waited_at) >= timing.stable_ms;
        if std::mem::replace(&mut self.progress, progress) != progress || is_obsolete {
            self.waited_ms = 0;
        }
        if is_waiting {
            (self.waited_ms, self.last_waited_at) = (self.waited_ms + timing.tick_ms, now);
        }
    }

    pub(super) fn is_overdue(&self, timing: &Timing) -> bool {
        self.waited_ms >= timing.hung_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_member::config;

    /// Simulates one second per character: `w` waits, `p` makes progress, and `.` does neither. The result
    /// marks the seconds at the end of which the wait is overdue.
    fn overdue(seconds: &str, mut tick: impl FnMut(Time, &Timing, bool, u64) -> bool) -> String {
        let (timing, mut now, mut progress) = (Timing::of(&config(1)), Time::ZERO, 0);
        let mark = |second| {
            let mut is_overdue = false;
            progress += u64::from(second == 'p');
            for _ in 0..1000 / timing.tick_ms {
                now = now.plus_ms(timing.tick_ms);
                is_overdue = tick(now, &timing, second == 'w', progress);
            }
            if is_overdue { '!' } else { '.' }
        };
        seconds.chars().map(mark).collect()
    }

    #[test]
    fn leader_wait_ends_only_with_commit_or_stable_leader() {
        for (seconds, expected) in
            [("wwwwpw", "...!.."), ("ww..ww..w...", "....!!!!!!!."), ("www...www", ".........")]
        {
            let mut wait = LeaderWait::default();
            let found = overdue(seconds, |now, timing, is_waiting, committed| {
                wait.tick(now, timing, !is_waiting, committed);
                wait.is_overdue(timing)
            });
            assert_eq!(found, expected, "{seconds}");
        }
    }

    #[test]
    fn forward_wait_accumulates_until_progress_or_idle() {
        for (seconds, expected) in
            [("w.w.w.pww", "....!!..."), ("www..........w", "..!!!!!!!!!!.."), ("w.....w", ".......")]
        {
            let mut wait = ForwardWait::default();
            let found = overdue(seconds, |now, timing, is_waiting, number| {
                wait.tick(now, timing, is_waiting, (1, (1, number)));
                wait.is_overdue(timing)
            });
            assert_eq!(found, expected, "{seconds}");
        }
    }
}
