//! Asks a client to hold back the calls that would find no memory to wait in.
//!
//! Each waiting call takes memory that flow control cannot withhold. If the client keeps the excess, its socket can still be read,
//! so its open watches and keepalive streams continue.
//!
//! h2 cannot change `SETTINGS_MAX_CONCURRENT_STREAMS`, and rejects the acknowledgement of a frame that it did not send. The limit
//! is therefore appended to the frame with which h2 sets the stream window. h2 does not enforce it, so no call is refused.

use super::limits::LIMITED_CALLS_MIN;

const FRAME_HEADER_BYTES: usize = 9;
/// The header of a SETTINGS frame with one setting, and the identifier of `SETTINGS_INITIAL_WINDOW_SIZE`.
const WINDOW_SETTING: [u8; 11] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4];
const SETTING_BYTES: u8 = 6;
const MAX_CONCURRENT_STREAMS: [u8; 2] = [0, 3];

/// Follows what h2 writes. It flushes only between frames.
#[derive(Debug)]
pub(super) struct CallLimit {
    configured: u32,
    announced: u32,
    wanted: u32,
    /// The calls that did not wait when the limit was last computed, which takes locks. `None` while there is no limit.
    others: Option<usize>,
    is_after_flush: bool,
}

impl CallLimit {
    /// The connection's first SETTINGS frame has announced `configured`.
    pub(super) fn new(configured: u32) -> CallLimit {
        CallLimit {
            configured,
            announced: configured,
            wanted: configured,
            others: None,
            is_after_flush: false,
        }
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

    /// Call it for each flush.
    pub(super) fn note_flush(&mut self) {
        self.is_after_flush = true;
    }

    /// Call it for each write. If it returns a length and bytes, the caller must send those instead of that much of `start`.
    pub(super) fn rewrite(&mut self, start: &[u8]) -> Option<(usize, Vec<u8>)> {
        // Only then is `start` known to begin with a frame header. A missed frame is requested again by `update`.
        if !std::mem::take(&mut self.is_after_flush) || self.wanted == self.announced {
            return None;
        }
        let mut frame_at = 0;
        while !start.get(frame_at..)?.starts_with(&WINDOW_SETTING) {
            let &[high, middle, low] = start[frame_at..].first_chunk()?;
            frame_at += FRAME_HEADER_BYTES + u32::from_be_bytes([0, high, middle, low]) as usize;
        }
        let replaced_bytes = frame_at + FRAME_HEADER_BYTES + usize::from(SETTING_BYTES);
        let mut frames =
            [start.get(..replaced_bytes)?, &MAX_CONCURRENT_STREAMS, &self.wanted.to_be_bytes()].concat();
        frames[frame_at + 2] += SETTING_BYTES;
        self.announced = self.wanted;
        Some((replaced_bytes, frames))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW_FRAME: [u8; 15] = [0, 0, 6, 4, 0, 0, 0, 0, 0, 0, 4, 0, 1, 0, 0];

    fn after_flush(limit: &mut CallLimit, written: &[u8]) -> Option<(usize, Vec<u8>)> {
        limit.note_flush();
        limit.rewrite(written)
    }

    #[test]
    fn limit_is_appended_to_settings_frame_and_never_to_data() {
        let limit = &mut CallLimit::new(u32::MAX);
        let data = [&[0, 0, 15, 0, 0, 0, 0, 0, 1], &WINDOW_FRAME[..]].concat();
        assert_eq!(after_flush(limit, &WINDOW_FRAME), None, "no limit is wanted");
        assert!(limit.update(100, 98, || Some(256)));
        assert_eq!(limit.rewrite(&WINDOW_FRAME), None, "the rest of a value, after a partial write");
        for length in 0..=data.len() {
            assert_eq!(after_flush(limit, &data[..length]), None);
        }
        let extended = [&data[..], &[0, 0, 12], &WINDOW_FRAME[3..], &[0, 3, 0, 0, 1, 2]].concat();
        let written = [&data[..], &WINDOW_FRAME, &data].concat();
        assert_eq!(after_flush(limit, &written), Some((data.len() + WINDOW_FRAME.len(), extended)));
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
            assert_eq!(after_flush(limit, &WINDOW_FRAME).is_some(), is_needed);
            assert_eq!(limit.announced, expected, "{waiting} of {open} calls wait");
        }
    }
}
