//! Paces the pings with which grpc-go sizes its flow control window.
//!
//! The client sends one whenever it receives data and has none outstanding, so each small response costs both sides another
//! wake-up, read and write. These pings have no timeout, and change the window only if two thirds of it (at least 43 kB) arrive
//! before the acknowledgement. While much less is sent, acknowledgements are therefore an interval apart. No other ping waits.

use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// A PING frame with the ACK flag, and the payload that grpc-go uses for this purpose.
pub(super) const BDP_ACK: [u8; 17] = [0, 0, 8, 6, 1, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
const INTERVAL: Duration = Duration::from_secs(5);
/// Writing this much ends the interval, so that the window still grows during a large response.
const INTERVAL_BYTES: usize = 16 * 1024;

#[derive(Default)]
pub(super) struct BdpAcks {
    interval_end: Option<Instant>,
    written_bytes: usize,
    /// `Some` while an acknowledgement is held back.
    held_until: Option<Pin<Box<Sleep>>>,
}

impl BdpAcks {
    /// Call it when h2 writes [`BDP_ACK`]. If it returns true, the caller must skip that frame.
    pub(super) fn holds_back(&mut self) -> bool {
        if self.held_until.is_none() {
            let end =
                self.interval_end.filter(|end| self.written_bytes < INTERVAL_BYTES && Instant::now() < *end);
            self.held_until = end.map(|end| Box::pin(sleep_until(end)));
            if end.is_some() {
                return true;
            }
            self.begin_interval();
        }
        false
    }

    pub(super) fn note_sent(&mut self, size_bytes: usize) {
        self.written_bytes = self.written_bytes.saturating_add(size_bytes);
    }

    /// Call it for each flush. If it returns true, the caller must write [`BDP_ACK`].
    pub(super) fn releases(&mut self, cx: &mut Context<'_>) -> bool {
        let is_busy = self.written_bytes >= INTERVAL_BYTES;
        let is_due = self.held_until.take_if(|timer| is_busy || timer.as_mut().poll(cx).is_ready()).is_some();
        if is_due {
            self.begin_interval();
        }
        is_due
    }

    fn begin_interval(&mut self) {
        (self.interval_end, self.written_bytes) = (Some(Instant::now() + INTERVAL), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;

    fn flush(acks: &mut BdpAcks) -> bool {
        acks.releases(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn only_repeated_bdp_ack_on_quiet_connection_is_delayed() {
        let acks = &mut BdpAcks::default();
        assert!(!acks.holds_back(), "the first");
        assert!(acks.holds_back() && !flush(acks));
        assert!(!acks.holds_back(), "only one is held, so none is lost");
        acks.note_sent(INTERVAL_BYTES);
        assert!(flush(acks));
        acks.note_sent(INTERVAL_BYTES);
        assert!(!acks.holds_back() && !flush(acks), "during a large response");
    }
}
