//! Limits the request bytes that a client has in transit to what its link carries in a few round trips.
//!
//! A client that may send more fills the buffers along the path, and its lease renewals and small requests wait behind them. Data that
//! is still in the client can be overtaken.
//!
//! h2 returns a connection's flow-control credit only when a call has read the data, so one call that waits would stop all others.
//! h2 therefore has the largest window, and this module passes its credit on as data leaves the socket.

use super::limits::WIDE_WINDOW_BYTES;
use std::pin::Pin;
use std::task::Context;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep};

/// What HTTP/2 lets a client send before any WINDOW_UPDATE.
const INITIAL_CREDIT_BYTES: i64 = 65_535;
/// A client always gets three quarters of this, which covers the first window of one stream.
const WINDOW_BYTES_MIN: i64 = 128 * 1024;
/// A shorter round trip counts as this long, so that pauses of either process do not leave a fast link idle.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(100);
/// Only the average rate over this period earns that extra room. Credit cannot be taken back, and a connection that has a shared link
/// to itself for a moment would otherwise queue seconds of data.
const SUSTAINED_PERIOD: Duration = Duration::from_secs(1);
/// The shortest period over which a rate is measured.
const PERIOD_MIN: Duration = Duration::from_millis(1);
/// The window has room for the data of this many round trips, so it grows until the link is full.
const ROUND_TRIPS: f64 = 2.0;
/// A client that stops this long within a large message gets credit for a stream's whole window, because it may be waiting until it
/// can send a piece of that size.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// A slow link is silent too, and more credit would lengthen its queue. A SETTINGS frame tells the two apart, because its
/// acknowledgement follows all data that is in transit. Any data ends the silence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Silence {
    None,
    NeedsProbe,
    Probed,
    Confirmed,
    Credited,
}

#[derive(Debug)]
pub(super) struct ConnectionWindow {
    /// It never shrinks. A lower rate may mean that the updates wait behind a large response, and then a smaller window would only
    /// slow the client further.
    size_bytes: i64,
    /// What the client may still send, or has in transit. Only h2's window is enforced, so this can be negative.
    credit_bytes: i64,
    /// Credit from h2 that the client has not been given.
    withheld_bytes: u32,
    /// When the member sent its first SETTINGS frame, and how long the acknowledgement took.
    opened_at: Instant,
    round_trip: Option<Duration>,
    /// The data up to `measured_at`, decaying exponentially. At a steady rate, this is the data of one round trip.
    recent_bytes: f64,
    /// The same for `SUSTAINED_PERIOD`.
    sustained_bytes: f64,
    measured_at: Instant,
    /// The data since then.
    added_bytes: usize,
    may_grant: bool,
    silence_check: Option<Pin<Box<Sleep>>>,
    silence: Silence,
}

impl ConnectionWindow {
    pub(super) fn new(now: Instant) -> ConnectionWindow {
        ConnectionWindow {
            size_bytes: WINDOW_BYTES_MIN,
            credit_bytes: INITIAL_CREDIT_BYTES,
            withheld_bytes: 0,
            opened_at: now,
            round_trip: None,
            recent_bytes: 0.0,
            sustained_bytes: 0.0,
            measured_at: now,
            added_bytes: 0,
            may_grant: false,
            silence_check: None,
            silence: Silence::None,
        }
    }

    /// Takes the increment of a WINDOW_UPDATE from h2, which is not sent.
    pub(super) fn withhold(&mut self, increment_bytes: u32) {
        self.withheld_bytes += increment_bytes;
        self.may_grant = true;
    }

    /// A late acknowledgement only makes the window larger than necessary.
    pub(super) fn note_settings_ack(&mut self, now: Instant) {
        self.round_trip.get_or_insert(now - self.opened_at);
        self.may_grant |= self.advance(Silence::Probed, Silence::Confirmed);
    }

    /// The measured round-trip time, but at least `ROUND_TRIP_MIN`.
    pub(super) fn round_trip(&self) -> Duration {
        self.round_trip.unwrap_or_default().max(ROUND_TRIP_MIN)
    }

    /// Call it when h2 has accepted a SETTINGS frame, which it does only once the earlier ones are acknowledged.
    pub(super) fn note_settings(&mut self) {
        self.advance(Silence::NeedsProbe, Silence::Probed);
    }

    fn advance(&mut self, from: Silence, to: Silence) -> bool {
        let is_due = self.silence == from;
        if is_due {
            self.silence = to;
        }
        is_due
    }

    pub(super) fn note_data(&mut self, size_bytes: usize) {
        self.credit_bytes -= size_bytes as i64;
        self.added_bytes += size_bytes;
        (self.may_grant, self.silence) = (true, Silence::None);
    }

    /// Call it after each read from the socket. Returns whether the caller must make h2 send a SETTINGS frame.
    pub(super) fn poll_silence(&mut self, cx: &mut Context<'_>, is_in_large_message: bool) -> bool {
        let check = self.silence_check.take();
        if !is_in_large_message {
            return false;
        }
        let mut check = check.unwrap_or_else(|| Box::pin(sleep(SILENCE_MAX)));
        while check.as_mut().poll(cx).is_ready() {
            check.as_mut().reset(self.check_silence(Instant::now()));
        }
        self.silence_check = Some(check);
        self.silence == Silence::NeedsProbe
    }

    /// Returns the time of the next check.
    fn check_silence(&mut self, now: Instant) -> Instant {
        let due_at = self.measured_at + SILENCE_MAX;
        if now < due_at {
            return due_at;
        }
        if self.added_bytes == 0 {
            self.advance(Silence::None, Silence::NeedsProbe);
        }
        now + SILENCE_MAX
    }

    fn grow(&mut self, now: Instant) {
        let elapsed = now - std::mem::replace(&mut self.measured_at, now);
        let added_bytes = std::mem::take(&mut self.added_bytes) as f64;
        let updated = |bytes: f64, period| bytes * (-elapsed.div_duration_f64(period)).exp() + added_bytes;
        self.recent_bytes =
            updated(self.recent_bytes, self.round_trip.unwrap_or(ROUND_TRIP_MIN).max(PERIOD_MIN));
        self.sustained_bytes = updated(self.sustained_bytes, SUSTAINED_PERIOD);
        let pause_bytes = self.sustained_bytes * ROUND_TRIP_MIN.div_duration_f64(SUSTAINED_PERIOD);
        let needed_bytes = (ROUND_TRIPS * self.recent_bytes.max(pause_bytes)) as i64;
        self.size_bytes = self.size_bytes.max(INITIAL_CREDIT_BYTES + needed_bytes);
    }

    /// Returns the increment of the WINDOW_UPDATE that the caller must send, if one is due.
    pub(super) fn grant(&mut self, now: impl FnOnce() -> Instant) -> Option<u32> {
        let now = std::mem::take(&mut self.may_grant).then(now)?;
        self.grow(now);
        let is_waiting = self.advance(Silence::Confirmed, Silence::Credited);
        let extra_bytes = if is_waiting { WIDE_WINDOW_BYTES } else { 0 };
        let missing_bytes = self.size_bytes + i64::from(extra_bytes) - self.credit_bytes;
        if missing_bytes < self.size_bytes / 4 || self.withheld_bytes == 0 {
            return None;
        }
        let increment_bytes = u32::try_from(missing_bytes).unwrap_or(u32::MAX).min(self.withheld_bytes);
        self.withheld_bytes -= increment_bytes;
        self.credit_bytes += i64::from(increment_bytes);
        Some(increment_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::VecDeque;

    const DURATION_MS: u64 = 20_000;

    /// A client sends all that it may through a link with an unlimited buffer. Returns the bytes that arrive in the second half
    /// of the time, and the most that wait in the buffer.
    fn upload(bytes_per_ms: usize, round_trip_ms: u64) -> (usize, usize) {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut window = ConnectionWindow::new(start);
        window.note_settings_ack(at(round_trip_ms));
        let mut grants = VecDeque::from([(0, INITIAL_CREDIT_BYTES as usize)]);
        let (mut buffered_bytes, mut peak_bytes, mut late_bytes) = (0, 0, 0);
        window.withhold(1 << 30);
        for ms in round_trip_ms..DURATION_MS {
            while let Some((_, size_bytes)) = grants.pop_front_if(|(due_ms, _)| *due_ms <= ms) {
                buffered_bytes += size_bytes;
            }
            peak_bytes = buffered_bytes.max(peak_bytes);
            let arrived_bytes = buffered_bytes.min(bytes_per_ms);
            buffered_bytes -= arrived_bytes;
            late_bytes += if ms >= DURATION_MS / 2 { arrived_bytes } else { 0 };
            window.note_data(arrived_bytes);
            window.withhold(arrived_bytes as u32);
            grants
                .extend(window.grant(|| at(ms)).map(|size_bytes| (ms + round_trip_ms, size_bytes as usize)));
        }
        (late_bytes, peak_bytes)
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn link_stays_full_and_its_queue_short(rate_exponent in 4..18_u32, round_trip_ms in 1..400_u64) {
            let bytes_per_ms = 1 << rate_exponent;
            let (late_bytes, peak_bytes) = upload(bytes_per_ms, round_trip_ms);
            prop_assert_eq!(late_bytes, bytes_per_ms * DURATION_MS as usize / 2);
            let round_trip_bytes = bytes_per_ms * round_trip_ms.max(100) as usize;
            prop_assert!(peak_bytes <= (132 << 10) + 2 * round_trip_bytes + 2 * bytes_per_ms, "{peak_bytes} bytes wait");
        }
    }

    /// A link that hundreds of connections share delivers a piece of each in turn.
    #[test]
    fn occasional_pieces_do_not_grow_the_window() {
        let start = Instant::now();
        let mut window = ConnectionWindow::new(start);
        window.withhold(1 << 30);
        for second in 1..10 {
            window.note_data(32_000);
            window.grant(|| start + Duration::from_secs(second));
            assert!(window.credit_bytes <= WINDOW_BYTES_MIN, "{window:?}");
        }
    }

    /// The first of many connections that start together has their link to itself for a moment.
    #[test]
    fn only_a_sustained_rate_earns_room_for_pauses() {
        let size_after = |duration_ms| {
            let start = Instant::now();
            let mut window = ConnectionWindow::new(start);
            window.note_settings_ack(start);
            for ms in 0..duration_ms {
                window.note_data(12_500);
                window.grant(|| start + Duration::from_millis(ms));
            }
            window.size_bytes
        };
        assert_eq!(size_after(20), WINDOW_BYTES_MIN);
        assert!(size_after(5_000) > 12_500 * 200);
    }

    #[test]
    fn window_keeps_its_size_when_the_rate_falls() {
        let (start, mut granted_bytes) = (Instant::now(), 0);
        let mut window = ConnectionWindow::new(start);
        window.withhold(1 << 30);
        window.note_data(1 << 20);
        window.grant(|| start).unwrap();
        for second in 1..=100 {
            window.note_data(100_000);
            granted_bytes += window.grant(|| start + Duration::from_secs(second)).unwrap_or(0);
            assert!(window.credit_bytes > 1 << 20, "after {granted_bytes} bytes: {window:?}");
        }
    }

    #[test]
    fn silence_gives_extra_credit_that_is_not_renewed() {
        let mut now = Instant::now();
        let mut window = ConnectionWindow::new(now);
        window.withhold(1 << 30);
        let mut credit_after = |delay, data_bytes| {
            now += delay;
            if data_bytes > 0 {
                window.note_data(data_bytes);
                window.grant(|| now);
            }
            assert!(window.check_silence(now) > now);
            window.note_settings();
            window.note_settings_ack(now);
            window.grant(|| now);
            window.credit_bytes
        };
        for _ in 0..10 {
            assert!(credit_after(SILENCE_MAX / 2, 1000) < 2 * WINDOW_BYTES_MIN);
        }
        let credit_bytes = credit_after(SILENCE_MAX, 0);
        assert!(credit_bytes > i64::from(WIDE_WINDOW_BYTES));
        assert_eq!(credit_after(SILENCE_MAX, 0), credit_bytes);
        assert_eq!(credit_after(Duration::ZERO, 100_000), credit_bytes - 100_000);
    }

    #[test]
    fn slow_link_gets_no_extra_credit() {
        let mut now = Instant::now();
        let mut window = ConnectionWindow::new(now);
        window.withhold(1 << 30);
        window.note_settings_ack(now);
        for _ in 0..10 {
            now += 2 * SILENCE_MAX;
            window.check_silence(now);
            // This one is for an earlier frame.
            window.note_settings_ack(now);
            window.grant(|| now);
            window.note_settings();
            window.note_data(1000);
            window.note_settings_ack(now);
            window.grant(|| now);
            assert!(window.credit_bytes < 2 * WINDOW_BYTES_MIN, "{window:?}");
        }
    }

    #[test]
    fn client_gets_no_credit_that_h2_has_not_given() {
        let now = Instant::now();
        let mut window = ConnectionWindow::new(now);
        window.note_data(65_535);
        assert_eq!(window.grant(|| now), None);
        window.withhold(1000);
        assert_eq!([(); 2].map(|()| window.grant(|| now)), [Some(1000), None]);
    }
}
