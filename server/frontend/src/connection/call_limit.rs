//! Asks a client to hold back the calls that would find no memory to wait in.
//!
//! Each waiting call takes memory that flow control cannot withhold. If the client keeps the excess, its socket can still be read,
//! so its open watches and keepalive streams continue. A client can open thousands of calls within a round trip, so it must know
//! the limit before its burst.
//!
//! h2 cannot change `SETTINGS_MAX_CONCURRENT_STREAMS`, and rejects the acknowledgement of a frame that it did not send. The limit
//! is therefore put into h2's own SETTINGS frames. h2 does not enforce it, so no call is refused.

use super::limits::{UNLIMITED_CALLS_MIN, WAITING_CALLS_MIN};

/// The rest of a SETTINGS frame's header, after its length.
const SETTINGS: [u8; 6] = [4, 0, 0, 0, 0, 0];
const SETTING_BYTES: usize = 6;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];
/// Computing the limit takes locks, so a smaller change of the load is ignored while the limit is far away.
const CHANGE_MIN: usize = 64;

/// What the limit of one connection depends on.
#[derive(Clone, Copy, Debug)]
pub(super) struct Load {
    /// The calls that wait for memory, or may do so once their request has arrived.
    pub(super) waiting: usize,
    pub(super) others: usize,
    /// See `recent_calls`.
    pub(super) recent: usize,
    /// The number of equal shares into which all connections divide the memory for waiting calls.
    pub(super) shares: usize,
}

impl Load {
    /// How many of this connection's calls may wait, if `all_waiting` do so in the process and `all_max` may.
    ///
    /// A quarter of the memory is kept for equal shares, which clients may use at any time. A connection gets the rest only in
    /// proportion to its open or recent calls, because all connections may ask at once.
    pub(super) fn waiting_max(self, all_waiting: usize, all_max: usize) -> usize {
        let wanted = self.waiting + 2 * (self.waiting + self.others).max(self.recent);
        let (kept, all_waiting) = (all_max / 4, all_waiting.max(self.waiting));
        let available = (all_max - kept).saturating_mul(self.waiting + 1) / (all_waiting + 1);
        wanted.min(available).max(kept / self.shares).max(WAITING_CALLS_MIN)
    }

    fn is_like(self, (earlier, waiting_max): (Load, usize)) -> bool {
        let change_min = CHANGE_MIN.min(waiting_max / 4);
        self.shares == earlier.shares
            && self.waiting.max(earlier.waiting) < change_min
            && self.others.abs_diff(earlier.others) < change_min
            && self.recent.abs_diff(earlier.recent) < change_min
    }
}

#[derive(Debug)]
pub(super) struct CallLimit {
    configured: u32,
    announced: u32,
    wanted: u32,
    /// The load when the limit was last computed, and how many calls could wait then.
    computed_for: Option<(Load, usize)>,
}

impl CallLimit {
    /// h2's first SETTINGS frame has the limit `configured`.
    pub(super) fn new(configured: u32) -> CallLimit {
        CallLimit { configured, announced: configured, wanted: configured, computed_for: None }
    }

    /// `waiting_max` is `None` if no call waits for memory, as on a peer's connection. Returns whether the caller must make h2 send
    /// a SETTINGS frame.
    pub(super) fn update(&mut self, load: Load, waiting_max: impl FnOnce() -> Option<usize>) -> bool {
        if !self.computed_for.is_some_and(|earlier| load.is_like(earlier))
            && let Some(waiting_max) = waiting_max()
        {
            let is_needed = waiting_max < load.waiting + UNLIMITED_CALLS_MIN;
            let limit = u32::try_from(load.others + waiting_max).ok().filter(|_| is_needed);
            let limit = limit.unwrap_or(u32::MAX).min(self.configured);
            // Otherwise every call that ends would cause a frame.
            let is_due = limit.abs_diff(self.announced) as usize > waiting_max / 16;
            self.wanted = if is_due { limit } else { self.announced };
            self.computed_for = Some((load, waiting_max));
        }
        self.wanted != self.announced
    }

    /// Whether the limit may be too high once the recent calls are past. An idle connection must then lower it.
    pub(super) fn depends_on_recent_calls(&self) -> bool {
        self.computed_for.is_some_and(|(load, waiting_max)| load.recent > waiting_max / 4)
    }

    /// Call it for each frame that h2 writes. Returns the frame to send instead, if any.
    pub(super) fn rewrite(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        let settings = frame[3..].strip_prefix(&SETTINGS).filter(|_| self.wanted != self.announced)?;
        let kept =
            settings.chunks(SETTING_BYTES).filter(|setting| !setting.starts_with(&MAX_CONCURRENT_STREAMS));
        let mut frame = [&[0; 3][..], &SETTINGS].concat();
        let header_bytes = frame.len();
        frame.extend(kept.flatten().chain(&MAX_CONCURRENT_STREAMS).chain(&self.wanted.to_be_bytes()));
        frame[2] = u8::try_from(frame.len() - header_bytes).expect("HTTP/2 has few settings");
        self.announced = self.wanted;
        Some(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const WINDOW_FRAME: [u8; 15] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 1, 0, 0];

    fn load(waiting: usize, others: usize) -> Load {
        Load { waiting, others, recent: 0, shares: 1 }
    }

    #[test]
    fn limit_is_added_to_a_settings_frame_or_replaces_its_own() {
        let with_limit =
            |limit: u32| [&[0, 0, 12], &WINDOW_FRAME[3..], &[0, 3], &limit.to_be_bytes()].concat();
        for frame in [WINDOW_FRAME.to_vec(), with_limit(u32::MAX)] {
            let limit = &mut CallLimit::new(u32::MAX);
            assert_eq!(limit.rewrite(&frame), None, "no limit is wanted");
            assert!(limit.update(load(98, 2), || Some(256)));
            assert_eq!(limit.rewrite(&[0, 0, 0, 4, 1, 0, 0, 0, 0]), None, "an acknowledgement");
            assert_eq!(limit.rewrite(&frame), Some(with_limit(258)));
        }
    }

    #[test]
    fn limit_follows_calls_that_do_not_wait() {
        let limit = &mut CallLimit::new(5000);
        for (waiting, others, waiting_max, expected) in [
            (0, 0, 1600, 1600),
            (1500, 100, 1600, 1600),
            (1499, 101, 1600, 1701),
            (0, 1600, 1600, 3200),
            (0, 9000, 1600, 5000),
            (0, 0, 64, 64),
            (0, 15, 64, 64),
            (0, 16, 64, 80),
        ] {
            let is_needed = limit.update(load(waiting, others), || Some(waiting_max));
            assert_eq!(limit.rewrite(&WINDOW_FRAME).is_some(), is_needed);
            assert_eq!(limit.announced, expected, "{waiting} calls wait beside {others}");
        }
    }

    #[test]
    fn limit_is_announced_only_within_reach() {
        let limit = &mut CallLimit::new(u32::MAX);
        assert!(!limit.update(load(100, 0), || Some(UNLIMITED_CALLS_MIN + 100)));
        assert!(limit.update(load(101, 0), || Some(UNLIMITED_CALLS_MIN + 100)));
    }

    #[test]
    fn recent_calls_raise_the_limit_only_while_memory_is_free() {
        let load = Load { waiting: 0, others: 0, recent: 500, shares: 256 };
        assert_eq!(load.waiting_max(0, 14_000), 1000);
        assert_eq!(load.waiting_max(10_000, 14_000), WAITING_CALLS_MIN);
    }

    proptest! {
        /// In each round trip, some clients open all calls that their limits allow, and none of those ends.
        #[test]
        fn bursts_fill_the_memory_and_stay_bounded(
            connections in 1..300_usize,
            all_max in 1000..50_000_usize,
            first_rounds in prop::collection::vec(0..20_usize, 1..300),
        ) {
            let (shares, mut waiting) = (connections.next_power_of_two(), vec![0; connections]);
            let bound = all_max + connections * WAITING_CALLS_MIN;
            for round in 0..40 {
                let all_waiting = waiting.iter().sum();
                for (waiting, _) in waiting.iter_mut().zip(&first_rounds).filter(|(_, first)| round >= **first) {
                    let load = Load { waiting: *waiting, others: 0, recent: 0, shares };
                    *waiting = load.waiting_max(all_waiting, all_max).max(*waiting);
                }
                prop_assert!(waiting.iter().sum::<usize>() <= bound, "{waiting:?}");
            }
            prop_assert!(waiting.iter().sum::<usize>() >= all_max * 7 / 10, "{waiting:?}");
        }

        #[test]
        fn calls_that_do_not_wait_never_reach_the_limit(counts in prop::collection::vec(0..200_usize, 1..50)) {
            let limit = &mut CallLimit::new(u32::MAX);
            for others in counts {
                let load = load(0, others);
                limit.update(load, || Some(WAITING_CALLS_MIN));
                limit.rewrite(&WINDOW_FRAME);
                prop_assert!(limit.announced as usize > others);
            }
        }
    }
}
