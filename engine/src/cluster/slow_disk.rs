//! Whether a data member's disk is so slow that the leader should commit with the witness instead.
//!
//! Doing so costs a copy of each write until the member has synced it, so the slowness must persist, and the
//! alternative must be much faster.

use super::timing::{DEGRADED_WAL_MS, FASTER_DISK_FACTOR, Timing};
use crate::time::Time;

/// The number of samples needed to classify a disk as slow. One is not enough, because a single slow sync
/// stays in a member's reports until its next sync.
const SAMPLES_MIN: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct SlowDisk {
    /// The number of consecutive slow reports that had writes between them.
    samples: u32,
    /// The time and the commit index of the last sample.
    last: (Time, u64),
}

impl SlowDisk {
    /// Records a member's reported WAL latency. `others_ms` is the higher WAL latency of the leader and the
    /// witness.
    pub(super) fn note(&mut self, now: Time, timing: &Timing, committed: u64, wal_ms: u64, others_ms: u64) {
        // Use hysteresis: on a busy host, the others' latency varies so much that a single threshold would
        // make degraded mode flap.
        let limit_ms = match self.is_slow(now, timing) {
            true => others_ms.saturating_add(others_ms / 4),
            false => others_ms.saturating_mul(FASTER_DISK_FACTOR),
        };
        if wal_ms < DEGRADED_WAL_MS.max(limit_ms) {
            self.samples = 0;
        } else if now.ms_since(self.last.0) >= timing.window_ms / 2 && committed > self.last.1 {
            (self.samples, self.last) = (self.samples.saturating_add(1), (now, committed));
        }
    }

    /// Whether the disk is slow. The result expires in an idle cluster, where no writes measure the disk.
    pub(super) fn is_slow(&self, now: Time, timing: &Timing) -> bool {
        self.samples >= SAMPLES_MIN && now.ms_since(self.last.0) < timing.stable_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::memory_member::config;

    #[test]
    fn disk_stays_slow_until_fast_or_others_slow_down() {
        let timing = Timing::of(&config(1));
        for (last_ms, expected) in [((130, 100), true), ((130, 110), false), ((99, 1), false)] {
            let mut disk = SlowDisk::default();
            for ((wal_ms, others_ms), count) in [(130, 1); 3].into_iter().chain([last_ms]).zip(1..) {
                disk.note(Time::from_ms(count * 1000), &timing, count, wal_ms, others_ms);
            }
            assert_eq!(disk.is_slow(Time::from_ms(4000), &timing), expected, "{last_ms:?}");
        }
    }

    #[test]
    fn only_sustained_local_delay_counts_as_slow() {
        let timing = Timing::of(&config(1));
        for (reports_ms, others_ms, writes, expected) in [
            (&[100, 100, 100][..], 25, 1, true),
            (&[100, 100, 100], 26, 1, false),
            (&[100, 100, 100], 1, 0, false),
            (&[99, 99, 99], 1, 1, false),
            (&[900, 900], 1, 1, false),
            (&[900, 900, 900, 1, 900], 1, 1, false),
        ] {
            let (mut disk, mut now) = (SlowDisk::default(), Time::ZERO);
            for (wal_ms, count) in reports_ms.iter().zip(0..) {
                now = now.plus_ms(1000);
                disk.note(now, &timing, 1 + count * writes, *wal_ms, others_ms);
            }
            assert_eq!(disk.is_slow(now, &timing), expected, "{reports_ms:?} against {others_ms}");
            assert!(!disk.is_slow(now.plus_ms(timing.stable_ms), &timing));
        }
    }
}
