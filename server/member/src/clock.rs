//! Converts the system clock to engine time, and provides wall-clock time for IDs that contain a timestamp.

use detcd_engine::time::Time;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A future behind a pointer, as the traits of the shell return it: the simulator's clock, disk and network are
/// other types behind the same traits.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Monotonic time and a way to wait for it.
pub trait Clock: Send + Sync + fmt::Debug {
    /// Milliseconds since the member started. Never goes back.
    fn now(&self) -> Time;
    /// Ends at `when`, or at once where that has passed. May end late, never early.
    fn sleep_until(&self, when: Time) -> BoxFuture<'static, ()>;

    /// Lets other tasks run between two slices of long work. A simulated clock should advance, as the work takes time.
    #[doc(hidden)]
    fn yield_now(&self) -> BoxFuture<'static, ()> {
        self.sleep_until(self.now())
    }
}

/// The next multiple of an interval. Periodic tasks that sleep until then share one wake-up.
pub(crate) fn next_multiple(now: Time, interval_ms: u64) -> Time {
    now.plus_ms(interval_ms - now.as_ms() % interval_ms)
}

/// Seconds since 1970, by the machine's calendar. It may be wrong, and go back: nothing is measured by it.
pub fn unix_secs() -> u64 {
    unix_ms().cast_unsigned() / 1000
}

/// Likewise, in milliseconds.
pub(crate) fn unix_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Milliseconds since an arbitrary start. Setting the clock does not affect it. On Linux it includes suspensions.
pub(crate) fn steady_ms() -> i64 {
    #[cfg(target_os = "linux")]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    #[cfg(not(target_os = "linux"))]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::try_from(now).map_or(0, |now| now.as_millis() as i64)
}

/// How long something took, finer than the clock tells: for metrics alone.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch(Instant);

impl Stopwatch {
    /// Begins now.
    pub fn start() -> Stopwatch {
        Stopwatch(Instant::now())
    }

    /// Since it began.
    pub fn elapsed(self) -> Duration {
        self.0.elapsed()
    }
}

/// The operating system's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct RealClock {
    start: Instant,
}

impl RealClock {
    /// A clock that stands at zero now.
    pub fn start() -> RealClock {
        RealClock { start: Instant::now() }
    }
}

impl Clock for RealClock {
    fn now(&self) -> Time {
        let ms = self.start.elapsed().as_millis();
        Time::from_ms(u64::try_from(ms).expect("a process runs for less than 500 million years"))
    }

    fn sleep_until(&self, when: Time) -> BoxFuture<'static, ()> {
        // Not from `now`, which is rounded down: a sleep could end a millisecond early.
        match self.start.checked_add(Duration::from_millis(when.as_ms())) {
            Some(end) => Box::pin(tokio::time::sleep_until(end.into())),
            None => Box::pin(std::future::pending()),
        }
    }

    /// Even a sleep of zero waits for the timer's next tick, which takes longer than a slice.
    fn yield_now(&self) -> BoxFuture<'static, ()> {
        Box::pin(tokio::task::yield_now())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// A clock for tests: every sleep ends at its time, once all others have had a turn. Cheap to clone.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct Hasty {
        now_ms: Arc<AtomicU64>,
        sleeps: Arc<AtomicU64>,
    }

    impl Hasty {
        pub(crate) fn pass(&self, ms: u64) {
            self.now_ms.fetch_add(ms, Ordering::Relaxed);
        }

        /// How many there were.
        pub(crate) fn sleeps(&self) -> u64 {
            self.sleeps.load(Ordering::Relaxed)
        }
    }

    impl Clock for Hasty {
        fn now(&self) -> Time {
            Time::from_ms(self.now_ms.load(Ordering::Relaxed))
        }

        fn sleep_until(&self, when: Time) -> BoxFuture<'static, ()> {
            self.sleeps.fetch_add(1, Ordering::Relaxed);
            let now_ms = Arc::clone(&self.now_ms);
            Box::pin(async move {
                tokio::task::yield_now().await;
                now_ms.fetch_max(when.as_ms(), Ordering::Relaxed);
            })
        }
    }

    /// Stands where it is put, in milliseconds, and no sleep ends.
    #[derive(Debug, Default)]
    pub(crate) struct Standing(pub(crate) AtomicU64);

    impl Clock for Standing {
        fn now(&self) -> Time {
            Time::from_ms(self.0.load(Ordering::Relaxed))
        }

        fn sleep_until(&self, _: Time) -> BoxFuture<'static, ()> {
            Box::pin(std::future::pending())
        }
    }

    /// What comes of a future that sleeps by a hasty clock alone. One that waits for ever fails.
    pub(crate) async fn in_time<T>(future: impl Future<Output = T>) -> T {
        let turns = async {
            for _ in 0..100_000 {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            done = future => done,
            () = turns => panic!("it waits for ever"),
        }
    }

    #[tokio::test]
    async fn a_sleep_lasts_as_long_as_was_asked_for() {
        let (clock, took) = (RealClock::start(), Stopwatch::start());
        for ms in [10, 0, 3] {
            let until = clock.now().plus_ms(ms);
            clock.sleep_until(until).await;
            assert!(clock.now() >= until);
        }
        clock.sleep_until(Time::ZERO).await;
        assert!(took.elapsed() >= Duration::from_millis(10));
    }

    #[test]
    fn the_calendar_counts_from_1970() {
        let (first_release, far) = (1_700_000_000, 1 << 36);
        assert!((first_release..far).contains(&unix_secs()), "{}", unix_secs());
    }
}
