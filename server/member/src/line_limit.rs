//! Rate-limits log lines that a peer or client can trigger at will: at most one per second, with a count of
//! the lines suppressed since the previous one.

use detcd_engine::time::Time;
use std::sync::Mutex;

/// The minimum interval between two lines of one kind.
const LINE_INTERVAL_MS: u64 = 1000;

/// The rate limiter for one kind of log line.
#[derive(Debug, Default)]
pub struct LineLimit(Mutex<Lines>);

#[derive(Debug, Default)]
struct Lines {
    logged_at: Option<Time>,
    left_out: u64,
}

impl LineLimit {
    /// Creates a limiter that allows the first line immediately.
    pub const fn new() -> LineLimit {
        LineLimit(Mutex::new(Lines { logged_at: None, left_out: 0 }))
    }

    /// If a line may be logged now, returns the number of lines suppressed since the last one. Otherwise
    /// counts this line as suppressed and returns `None`.
    pub fn due(&self, now: Time) -> Option<u64> {
        self.due_every(now, LINE_INTERVAL_MS)
    }

    pub(crate) fn due_every(&self, now: Time, interval_ms: u64) -> Option<u64> {
        let mut lines = self.0.lock().expect("no panic while it is held");
        if lines.logged_at.is_some_and(|at| now.ms_since(at) < interval_ms) {
            lines.left_out += 1;
            return None;
        }
        lines.logged_at = Some(now);
        Some(std::mem::take(&mut lines.left_out))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn allows_one_line_per_second_and_counts_suppressed() {
        let limit = LineLimit::new();
        let due: Vec<_> = (0..3000).filter_map(|ms| limit.due(Time::from_ms(ms))).collect();
        assert_eq!(due, [0, 999, 999]);
        assert_eq!(limit.due(Time::from_ms(3500)), Some(999), "the count survives a pause");
    }
}
