//! The recent latency of one kind of disk operation.

use crate::time::Time;

const SAMPLES: usize = 8;

#[derive(Debug, Default)]
pub(super) struct Latency {
    /// When the operation in progress began.
    since: Option<Time>,
    /// The most recent latencies, newest first.
    recent_ms: [u64; SAMPLES],
}

impl Latency {
    /// Starts timing an operation, unless one is already in progress.
    pub(super) fn begin(&mut self, now: Time) {
        self.since.get_or_insert(now);
    }

    pub(super) fn end(&mut self, now: Time) {
        if let Some(since) = self.since.take() {
            self.recent_ms.rotate_right(1);
            self.recent_ms[0] = now.ms_since(since);
        }
    }

    /// How long the operation in progress had been running at time `at`, which may be in the past.
    pub(super) fn pending_ms(&self, at: Time) -> u64 {
        self.since.map_or(0, |since| at.as_ms().saturating_sub(since.as_ms()))
    }

    /// An optimistic estimate: the last operation and half of the recent ones took at least this long.
    pub(super) fn best_ms(&self) -> u64 {
        self.median_ms().min(self.recent_ms[0])
    }

    /// A pessimistic estimate, which one slow operation raises at once.
    pub(super) fn worst_ms(&self, now: Time) -> u64 {
        self.median_ms().max(self.recent_ms[0]).max(self.pending_ms(now))
    }

    fn median_ms(&self) -> u64 {
        let mut sorted = self.recent_ms;
        sorted.sort_unstable();
        sorted[SAMPLES / 2]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_slow_operation_raises_only_the_pessimistic_estimate() {
        let (mut latency, mut now) = (Latency::default(), Time::ZERO);
        let mut run = |took_ms| {
            latency.begin(now);
            now = now.plus_ms(took_ms);
            assert_eq!(latency.pending_ms(now), took_ms);
            latency.end(now);
            (latency.best_ms(), latency.worst_ms(now))
        };
        let estimates = [200, 200, 200, 200, 2].map(&mut run);
        assert_eq!(estimates, [(0, 200), (0, 200), (0, 200), (200, 200), (2, 200)]);
    }
}
