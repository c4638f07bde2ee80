//! Decides what time a sample gets. A wall clock is trusted only while it agrees with the monotonic clock, and at first
//! only if it agrees with the member's clock.

use crate::time;

/// A smaller change of the wall clock is an ordinary correction.
const STEP_MIN_MS: i64 = 1000;
/// The default of `--max-clock-skew`. Of two clocks that are this close, either may be the right one.
pub(crate) const SKEW_MAX_MS: i64 = 3000;
/// A restore by time fails if it could miss writes that are older than the target by more than this and one interval.
pub(crate) const TOLERANCE_MS: i64 = 5000;
/// A step that the member's clock confirms is accepted once it has lasted as long as its size, or this long. The two may be
/// the same clock.
const SETTLE_MAX_MS: i64 = 10 * 60_000;
/// A start this long after the archive's newest time may be a step as well, and is accepted after `START_SETTLE_MS`.
const OUTAGE_MAX_MS: i64 = 60 * 60_000;
const START_SETTLE_MS: i64 = 60_000;

/// The clocks when a sample arrived.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    pub(crate) wall_ms: i64,
    pub(crate) monotonic_ms: i64,
    pub(crate) round_trip_ms: i64,
    pub(crate) member_ms: Option<i64>,
}

impl Reading {
    /// The times between which the sample was taken, whichever clock is right. `time_ms` is that of its arrival.
    pub(crate) fn bounds_ms(&self, time_ms: i64) -> (i64, i64) {
        let other_ms = self.member_ms.filter(|_| self.skew_ms(time_ms) <= SKEW_MAX_MS).unwrap_or(time_ms);
        (time_ms.min(other_ms) - self.round_trip_ms, time_ms.max(other_ms))
    }

    /// How far the member's clock is from a time of arrival, beyond what the round trip explains.
    fn skew_ms(&self, time_ms: i64) -> i64 {
        self.member_ms.map_or(0, |member_ms| {
            member_ms
                .saturating_sub(time_ms)
                .max((time_ms - self.round_trip_ms).saturating_sub(member_ms))
                .max(0)
        })
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Dating {
    /// By the wall clock.
    Trusted(i64),
    /// By the wall clock, which has not stepped, although the member's now differs by this much.
    Skewed { time_ms: i64, skew_ms: i64 },
    /// The wall clock has stepped. This is the time that it would show otherwise.
    Continued { time_ms: i64, step_ms: i64 },
    /// No time: the wall clock has stepped by this much, and may be right.
    Settling(i64),
    /// No time: the member's clock differs by this much.
    Disputed(i64),
}

impl Dating {
    pub(crate) fn time_ms(&self) -> Option<i64> {
        match self {
            Dating::Trusted(time_ms) | Dating::Skewed { time_ms, .. } | Dating::Continued { time_ms, .. } => {
                Some(*time_ms)
            }
            Dating::Settling(_) | Dating::Disputed(_) => None,
        }
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let direction = |step_ms: i64| {
            format!("{} {}", if step_ms < 0 { "back" } else { "forward" }, time::format_span(step_ms))
        };
        Some(match *self {
            Dating::Trusted(_) => return None,
            Dating::Skewed { skew_ms, .. } => format!(
                "the clocks of this machine and the cluster now differ by {}; backups are dated by this machine's; \
                 synchronize the clocks",
                time::format_span(skew_ms)
            ),
            Dating::Continued { step_ms, .. } => format!(
                "this machine's clock has stepped {}, and the cluster's has not; the step is ignored; correct the clock",
                direction(step_ms)
            ),
            Dating::Settling(step_ms) => format!(
                "the clock has moved {} since the last dated backup; backups get no time until it is stable",
                direction(step_ms)
            ),
            Dating::Disputed(skew_ms) => format!(
                "the clocks of this machine and the cluster differ by {}, so backups get no time; synchronize the \
                 clocks, or raise --max-clock-skew",
                time::format_span(skew_ms)
            ),
        })
    }
}

pub(crate) struct Timekeeper {
    skew_max_ms: i64,
    /// The trusted difference between the wall clock and the monotonic clock.
    offset_ms: Option<i64>,
    /// Another difference, and the monotonic time when it was first seen.
    pending: Option<(i64, i64)>,
}

impl Timekeeper {
    pub(crate) fn new(skew_max_ms: i64) -> Timekeeper {
        Timekeeper { skew_max_ms, offset_ms: None, pending: None }
    }

    /// `archive_ms` is the newest time in the archive, or 0.
    pub(crate) fn date(&mut self, reading: Reading, archive_ms: i64) -> Dating {
        let Reading { wall_ms, monotonic_ms, .. } = reading;
        let (offset_ms, pending) = (wall_ms - monotonic_ms, self.pending.take());
        let (step_ms, settle_ms) = match self.offset_ms.map(|trusted_ms| offset_ms - trusted_ms) {
            Some(step_ms) if step_ms.abs() < STEP_MIN_MS => return self.trust(reading),
            Some(step_ms) if reading.skew_ms(wall_ms - step_ms) < reading.skew_ms(wall_ms) => {
                return Dating::Continued { time_ms: wall_ms - step_ms, step_ms };
            }
            Some(step_ms) => (step_ms, step_ms.abs().min(SETTLE_MAX_MS)),
            None if archive_ms > 0 && wall_ms - archive_ms > OUTAGE_MAX_MS => {
                (wall_ms - archive_ms, START_SETTLE_MS)
            }
            None => (0, 0),
        };
        if reading.skew_ms(wall_ms) > self.skew_max_ms {
            return Dating::Disputed(reading.skew_ms(wall_ms));
        }
        let pending = pending.filter(|(pending_ms, _)| (offset_ms - pending_ms).abs() < STEP_MIN_MS);
        let since_ms = pending.map_or(monotonic_ms, |(_, since_ms)| since_ms);
        if monotonic_ms - since_ms < settle_ms {
            self.pending = Some((offset_ms, since_ms));
            return Dating::Settling(step_ms);
        }
        self.trust(reading)
    }

    fn trust(&mut self, reading: Reading) -> Dating {
        self.offset_ms = Some(reading.wall_ms - reading.monotonic_ms);
        match reading.skew_ms(reading.wall_ms) {
            skew_ms if skew_ms > self.skew_max_ms => Dating::Skewed { time_ms: reading.wall_ms, skew_ms },
            _ => Dating::Trusted(reading.wall_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH_MS: i64 = 1_800_000_000_000;
    const DAY_MS: i64 = 86_400_000;

    /// Each row has the second of a sample, the errors of the two clocks, and the expected error of its time.
    fn check(archive_ms: i64, rows: &[(i64, i64, Option<i64>, Option<i64>)]) {
        let mut keeper = Timekeeper::new(10_000);
        for (secs, own_ms, member_ms, expected_ms) in rows.iter().copied() {
            let (monotonic_ms, true_ms) = (secs * 1000, EPOCH_MS + secs * 1000);
            let member_ms = member_ms.map(|error_ms| true_ms + error_ms);
            let reading = Reading { wall_ms: true_ms + own_ms, monotonic_ms, round_trip_ms: 5, member_ms };
            let error_ms = keeper.date(reading, archive_ms).time_ms().map(|time_ms| time_ms - true_ms);
            assert_eq!(error_ms, expected_ms, "at {secs} s");
        }
    }

    #[test]
    fn single_clock_step_is_ignored() {
        let right = Some(0);
        check(0, &[(0, 0, right, right), (1, DAY_MS, right, right), (9000, -DAY_MS, right, right)]);
        check(0, &[(0, 0, right, right), (1, 0, Some(DAY_MS), right)]);
    }

    #[test]
    fn first_timestamp_requires_both_clocks() {
        check(
            0,
            &[(0, DAY_MS, Some(0), None), (9000, DAY_MS, Some(0), None), (9001, 0, Some(9000), Some(0))],
        );
    }

    #[test]
    fn step_of_both_clocks_is_accepted_only_if_persistent() {
        for (right, ahead) in [(Some(0), Some(DAY_MS)), (None, None)] {
            check(0, &[(0, 0, right, Some(0)), (1, DAY_MS, ahead, None), (4, 0, right, Some(0))]);
            let lasting =
                [(1, DAY_MS, ahead, None), (600, DAY_MS, ahead, None), (601, DAY_MS, ahead, Some(DAY_MS))];
            check(0, &[&[(0, 0, right, Some(0))][..], &lasting].concat());
            check(EPOCH_MS - 1000, &[(0, DAY_MS, ahead, None), (3, 0, right, Some(0))]);
            check(EPOCH_MS - DAY_MS, &[(0, 0, right, None), (60, 0, right, Some(0))]);
        }
    }
}
