//! `--auto-compaction-mode`: which revision to compact to, and when (etcd `api/v3compactor`).
//!
//! Every member records samples, so that a new leader has the age of each revision. Only the leader proposes
//! compactions.

use crate::config::AutoCompaction;
use crate::time::Time;
use std::collections::VecDeque;

const HOUR_MS: u64 = 60 * 60 * 1000;
/// The check interval in revision mode.
const REVISION_INTERVAL_MS: u64 = 5 * 60 * 1000;
/// The number of samples per compaction interval in periodic mode.
const SAMPLES: u64 = 10;

#[derive(Debug)]
pub(super) struct AutoCompactor {
    mode: AutoCompaction,
    next_at: Option<Time>,
    /// The (time, revision) samples of periodic mode, oldest first.
    samples: VecDeque<(Time, i64)>,
    next_compaction_at: Time,
}

impl AutoCompactor {
    pub(super) fn new(mode: AutoCompaction, now: Time) -> AutoCompactor {
        let (next_at, next_compaction_at) = match mode {
            AutoCompaction::Off => (None, now),
            // No revision is known to be old enough until a whole period has passed.
            AutoCompaction::PeriodMs(period_ms) => (Some(now), now.plus_ms(period_ms)),
            AutoCompaction::Revisions(_) => (Some(now.plus_ms(REVISION_INTERVAL_MS)), now),
        };
        AutoCompactor { mode, next_at, samples: VecDeque::new(), next_compaction_at }
    }

    pub(super) fn next_at(&self) -> Option<Time> {
        self.next_at
    }

    /// Returns the revision to compact to, if a compaction is due. `revision` is the current revision.
    pub(super) fn due(&mut self, now: Time, revision: i64) -> Option<i64> {
        self.next_at.filter(|at| *at <= now)?;
        match self.mode {
            AutoCompaction::Off => None,
            AutoCompaction::Revisions(retention) => {
                self.next_at = Some(now.plus_ms(REVISION_INTERVAL_MS));
                Some(revision.saturating_sub(retention)).filter(|to| *to > 0)
            }
            AutoCompaction::PeriodMs(period_ms) => self.sample(now, revision, period_ms),
        }
    }

    fn sample(&mut self, now: Time, revision: i64, period_ms: u64) -> Option<i64> {
        let interval_ms = period_ms.min(HOUR_MS);
        self.next_at = Some(now.plus_ms((interval_ms / SAMPLES).max(1)));
        self.samples.push_back((now, revision));
        let mut old_enough = None;
        while let Some((at, revision)) = self.samples.front()
            && now.ms_since(*at) >= period_ms
        {
            old_enough = Some((*at, *revision));
            self.samples.pop_front();
        }
        let (at, revision) = old_enough?;
        // Keep this sample until a newer one is old enough.
        self.samples.push_front((at, revision));
        if now < self.next_compaction_at {
            return None;
        }
        self.next_compaction_at = now.plus_ms(interval_ms);
        Some(revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns each compaction as (minute, revision), for a store that gains one revision per minute.
    fn compactions(mode: AutoCompaction, minutes: i64) -> Vec<(i64, i64)> {
        let mut compactor = AutoCompactor::new(mode, Time::ZERO);
        (0..=minutes)
            .filter_map(|minute| {
                let now = Time::from_ms(minute.unsigned_abs() * 60_000);
                compactor.due(now, minute + 1).map(|to| (minute, to))
            })
            .collect()
    }

    #[test]
    fn periodic_mode_keeps_one_period() {
        let hour = AutoCompaction::PeriodMs(HOUR_MS);
        assert_eq!(compactions(hour, 200), [(60, 1), (120, 61), (180, 121)]);
    }

    #[test]
    fn long_period_compacts_every_hour() {
        let two_hours = AutoCompaction::PeriodMs(2 * HOUR_MS);
        assert_eq!(compactions(two_hours, 250), [(120, 1), (180, 61), (240, 121)]);
    }

    #[test]
    fn revision_mode_compacts_every_five_minutes() {
        assert_eq!(compactions(AutoCompaction::Revisions(8), 16), [(10, 3), (15, 8)]);
    }

    #[test]
    fn revision_mode_skips_nonpositive_revision() {
        assert_eq!(compactions(AutoCompaction::Revisions(6), 5), []);
    }

    #[test]
    fn period_is_sampled_ten_times() {
        let mut compactor = AutoCompactor::new(AutoCompaction::PeriodMs(HOUR_MS), Time::ZERO);
        assert_eq!(compactor.next_at(), Some(Time::ZERO));
        assert_eq!(compactor.due(Time::ZERO, 1), None);
        assert_eq!(compactor.next_at(), Some(Time::from_ms(HOUR_MS / 10)));
    }

    #[test]
    fn off_never_compacts() {
        assert_eq!(compactions(AutoCompaction::Off, 1000), []);
    }
}
