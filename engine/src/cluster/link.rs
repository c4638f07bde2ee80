//! The quality of the link to one member, measured by which of the last 64 probes had no response by the next
//! check.

use crate::time::Time;

/// A link is bad with this many late probes among the last 16, or this many separate incidents among all 64.
/// The threshold is low because TCP hides much packet loss, so probes on a lossy link are often on time.
const BAD_LINK_LATE_PROBES: u32 = 4;
const GOOD_LINK_SAMPLES_MIN: u32 = 8;
/// The number of consecutive missed probes after which a link is dead. It is lower than the number of checks
/// that a slow WAL must persist for, so that a dead link is detected before the resulting handover.
const DEAD_LINK_MISSED_PROBES: u32 = 3;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    /// The send time of the probe that the next check scores, and whether it got a response.
    probe: Option<(Time, bool)>,
    /// One bit per probe, set if the probe was late. The lowest bit is the newest.
    late: u64,
    samples: u32,
    /// The number of probes since the last response, however late that was.
    unanswered: u32,
}

impl Link {
    pub(super) fn probed(&mut self, now: Time) {
        self.probe = Some((now, false));
    }

    pub(super) fn answered(&mut self, probed_at: Time) {
        self.unanswered = 0;
        if self.probe == Some((probed_at, false)) {
            self.probe = Some((probed_at, true));
        }
    }

    /// Scores the last probe, unless this member was itself delayed, which makes the sample meaningless.
    pub(super) fn score(&mut self, is_punctual: bool) {
        if let Some((_, is_answered)) = self.probe.take().filter(|_| is_punctual) {
            self.late = self.late << 1 | u64::from(!is_answered);
            self.samples = self.samples.saturating_add(1);
            self.unanswered = self.unanswered.saturating_add((!is_answered).into());
        }
    }

    pub(super) fn is_suspect(self) -> bool {
        self.late as u32 != 0
    }

    /// The number of recent faults. A single outage makes many probes late, but soon counts as only one.
    fn faults(self) -> u32 {
        let incidents = (self.late & !(self.late >> 1)).count_ones();
        incidents.max((self.late as u16).count_ones())
    }

    /// Whether a recent probe was late. This examines fewer samples than `is_good` requires, so that a past
    /// outage has left the window by the time the reconnected member has measured its links.
    pub(super) fn was_recently_late(self) -> bool {
        self.late.trailing_zeros() < GOOD_LINK_SAMPLES_MIN - 2
    }

    /// Whether the link is bad. One of the last 32 probes must have been late, because healthy links are
    /// rarely probed and their old incidents would otherwise count for too long.
    pub(super) fn is_bad(self) -> bool {
        self.is_suspect() && self.faults() >= BAD_LINK_LATE_PROBES
    }

    pub(super) fn is_dead(self) -> bool {
        self.unanswered >= DEAD_LINK_MISSED_PROBES
    }

    pub(super) fn is_good(self) -> bool {
        self.samples >= GOOD_LINK_SAMPLES_MIN && self.faults() <= 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates 64 probes, and returns `(is_bad, is_good)` for the link.
    fn verdict(is_late: fn(u64) -> bool) -> (bool, bool) {
        let mut link = Link::default();
        for number in 0..64 {
            link.probed(Time::from_ms(number));
            if !is_late(number) {
                link.answered(Time::from_ms(number));
            }
            link.score(true);
        }
        (link.is_bad(), link.is_good())
    }

    #[test]
    fn steady_loss_is_bad_and_a_past_outage_is_not() {
        assert_eq!(verdict(|number| number % 16 == 0), (true, false));
        assert_eq!(verdict(|number| number % 22 == 0), (false, false));
        assert_eq!(verdict(|number| number < 32 && number % 4 == 0), (false, false));
        assert_eq!(verdict(|number| number >= 60), (true, false));
        assert_eq!(verdict(|number| (20..48).contains(&number)), (false, true));
    }
}
