//! The quality of the link to one member: how many of the last 16 probes were not answered by the next check.

use crate::time::Time;

/// A quarter of the history.
const LATE_WHEN_BAD: u32 = 4;
const SAMPLES_WHEN_GOOD: u32 = 8;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Link {
    /// When the probe that the next check scores was sent, and whether it was answered.
    probe: Option<(Time, bool)>,
    /// One bit per probe.
    late: u16,
    samples: u32,
}

impl Link {
    pub(super) fn probed(&mut self, now: Time) {
        self.probe = Some((now, false));
    }

    pub(super) fn answered(&mut self, probed_at: Time) {
        if self.probe == Some((probed_at, false)) {
            self.probe = Some((probed_at, true));
        }
    }

    /// A member that was itself delayed learns nothing about the link.
    pub(super) fn score(&mut self, is_punctual: bool) {
        if let Some((_, is_answered)) = self.probe.take().filter(|_| is_punctual) {
            self.late = self.late << 1 | u16::from(!is_answered);
            self.samples = self.samples.saturating_add(1);
        }
    }

    pub(super) fn is_suspect(self) -> bool {
        self.late != 0
    }

    pub(super) fn is_bad(self) -> bool {
        self.late.count_ones() >= LATE_WHEN_BAD
    }

    pub(super) fn is_good(self) -> bool {
        self.samples >= SAMPLES_WHEN_GOOD && self.late.count_ones() <= 1
    }
}
