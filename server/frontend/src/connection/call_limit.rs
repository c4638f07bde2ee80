//! Asks a client to hold back the calls that would find no memory to wait in.
//!
//! Each waiting call takes memory that flow control cannot withhold. If the client keeps the excess, its socket can still be read,
//! so its open watches and keepalive streams continue.
//!
//! h2 cannot change `SETTINGS_MAX_CONCURRENT_STREAMS`, and rejects the acknowledgement of a frame that it did not send. The limit
//! is therefore appended to the frame with which h2 sets the stream window. h2 does not enforce it, so no call is refused.

use super::limits::LIMITED_CALLS_MIN;

/// The header of a SETTINGS frame with one setting, and the identifier of `SETTINGS_INITIAL_WINDOW_SIZE`.
const WINDOW_SETTING: [u8; 11] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4];
const SETTING_BYTES: u8 = 6;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];

#[derive(Debug)]
pub(super) struct CallLimit {
    configured: u32,
    announced: u32,
    wanted: u32,
    /// The calls that did not wait when the limit was last computed, which takes locks. `None` while there is no limit.
    others: Option<usize>,
}

impl CallLimit {
    /// The connection's first SETTINGS frame has announced `configured`.
    pub(super) fn new(configured: u32) -> CallLimit {
        CallLimit { configured, announced: configured, wanted: configured, others: None }
    }

    /// Of the connection's `open` calls, `waiting` wait for memory, and `waiting_max` may. Returns whether the caller must make h2
    /// set the stream window.
    pub(super) fn update(
        &mut self,
        open: usize,
        waiting: usize,
        waiting_max: impl FnOnce() -> Option<usize>,
    ) -> bool {
        let others = open.saturating_sub(waiting);
        if open < LIMITED_CALLS_MIN / 2 {
            (self.wanted, self.others) = (self.configured, None);
        } else if self.others.map_or(open >= LIMITED_CALLS_MIN, |last| {
            waiting > 0 || last.abs_diff(others) >= LIMITED_CALLS_MIN
        }) && let Some(waiting_max) = waiting_max()
        {
            let limit = u32::try_from(others + waiting_max).unwrap_or(u32::MAX).min(self.configured);
            // Otherwise every call that ends would cause a frame.
            let is_due = limit.abs_diff(self.announced) as usize > waiting_max / 16;
            (self.wanted, self.others) = (if is_due { limit } else { self.announced }, Some(others));
        }
        self.wanted != self.announced
    }

    /// Call it for each frame that h2 writes. Returns the frame to send instead, if any.
    pub(super) fn rewrite(&mut self, frame: &[u8]) -> Option<Vec<u8>> {
        (self.wanted != self.announced && frame.starts_with(&WINDOW_SETTING)).then(|| {
            let mut frame = [frame, &MAX_CONCURRENT_STREAMS, &self.wanted.to_be_bytes()].concat();
            frame[2] += SETTING_BYTES;
            self.announced = self.wanted;
            frame
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_FRAME: [u8; 15] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 1, 0, 0];

    #[test]
    fn limit_is_appended_to_the_settings_frame() {
        let limit = &mut CallLimit::new(u32::MAX);
        assert_eq!(limit.rewrite(&WINDOW_FRAME), None, "no limit is wanted");
        assert!(limit.update(100, 98, || Some(256)));
        assert_eq!(limit.rewrite(&[0, 0, 0, 4, 1, 0, 0, 0, 0]), None, "an acknowledgement");
        let extended = [&[0, 0, 12], &WINDOW_FRAME[3..], &[0, 3, 0, 0, 1, 2]].concat();
        assert_eq!(limit.rewrite(&WINDOW_FRAME), Some(extended));
    }

    #[test]
    fn limit_follows_calls_that_do_not_wait() {
        let limit = &mut CallLimit::new(5000);
        for (open, waiting, expected) in [
            (63, 63, 5000),
            (64, 64, 1600),
            (1600, 1500, 1600),
            (1600, 1499, 1701),
            (1600, 0, 3200),
            (9000, 0, 5000),
            (32, 0, 1632),
            (31, 0, 5000),
        ] {
            let is_needed = limit.update(open, waiting, || Some(1600));
            assert_eq!(limit.rewrite(&WINDOW_FRAME).is_some(), is_needed);
            assert_eq!(limit.announced, expected, "{waiting} of {open} calls wait");
        }
    }
}
