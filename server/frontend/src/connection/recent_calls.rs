//! Counts the calls that a client has opened in its last few round trips.
//!
//! A call that the member has answered stays open for its client until the response arrives. A distant client can therefore be
//! at its `call_limit` while the member has none of its calls.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// A client that is at its limit sends its calls in one batch per round trip, and each period must contain one.
const PERIOD_ROUND_TRIPS: u32 = 2;

#[derive(Debug)]
pub(super) struct RecentCalls {
    current: usize,
    previous: usize,
    period_ends_at: Instant,
    timer: Option<Pin<Box<Sleep>>>,
}

impl RecentCalls {
    pub(super) fn new(now: Instant) -> RecentCalls {
        RecentCalls { current: 0, previous: 0, period_ends_at: now, timer: None }
    }

    pub(super) fn add(&mut self) {
        self.current += 1;
    }

    /// Returns the calls of this period or the previous one, whichever are more.
    pub(super) fn count(&mut self, now: Instant, round_trip: Duration) -> usize {
        if now >= self.period_ends_at {
            self.previous = std::mem::take(&mut self.current);
            self.period_ends_at = now + PERIOD_ROUND_TRIPS * round_trip;
        }
        self.current.max(self.previous)
    }

    /// Wakes the task when the count can fall.
    pub(super) fn wake_at_period_end(&mut self, cx: &mut Context<'_>) {
        self.timer.take_if(|timer| timer.deadline() != self.period_ends_at);
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(self.period_ends_at)));
        if timer.as_mut().poll(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn count_covers_the_last_batch_and_falls_after_two_periods() {
        let (start, round_trip) = (Instant::now(), Duration::from_millis(100));
        let mut recent = RecentCalls::new(start);
        for (at_ms, opened, expected) in
            [(0, 10, 10), (110, 20, 20), (190, 5, 25), (220, 1, 26), (330, 3, 26), (420, 0, 3), (620, 0, 0)]
        {
            (0..opened).for_each(|_| recent.add());
            assert_eq!(
                recent.count(start + Duration::from_millis(at_ms), round_trip),
                expected,
                "at {at_ms} ms"
            );
        }
    }
}
