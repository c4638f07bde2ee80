//! Converts the system clock to engine time, and provides wall-clock time for IDs that contain a timestamp.

use detcd_engine::time::Time;
use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A boxed future. The clock, disk and network traits return it so that they can be trait objects, which the
/// simulator replaces with its own implementations.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Monotonic time and a way to wait for it.
pub trait Clock: Send + Sync + fmt::Debug {
    /// Milliseconds since the member started. Never decreases.
    fn now(&self) -> Time;
    /// Completes at `when`, or immediately if that has passed. May complete late, but never early.
    fn sleep_until(&self, when: Time) -> BoxFuture<'static, ()>;

    /// Lets other tasks run between two slices of long work. A simulated clock should advance, as the work
    /// takes time.
    #[doc(hidden)]
    fn yield_now(&self) -> BoxFuture<'static, ()> {
        self.sleep_until(self.now())
    }
}

/// The next multiple of an interval. Periodic tasks that sleep until then share one wake-up.
pub(crate) fn next_multiple(now: Time, interval_ms: u64) -> Time {
    now.plus_ms(interval_ms - now.as_ms() % interval_ms)
}

/// Wall-clock seconds since the Unix epoch. May be wrong or jump backwards, so it is not used to measure
/// durations.
pub fn unix_secs() -> u64 {
    unix_ms().cast_unsigned() / 1000
}

/// Wall-clock milliseconds since the Unix epoch.
pub(crate) fn unix_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as i64)
}

/// Milliseconds since an arbitrary start. Setting the clock does not affect it. On Linux it includes
/// suspensions.
pub(crate) fn steady_ms() -> i64 {
    #[cfg(target_os = "linux")]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    #[cfg(not(target_os = "linux"))]
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
    Duration::try_from(now).map_or(0, |now| now.as_millis() as i64)
}

/// Measures a duration with finer resolution than `Clock`. For metrics only.
#[derive(Clone, Copy, Debug)]
pub struct Stopwatch(Instant);

impl Stopwatch {
    /// Starts measuring.
    pub fn start() -> Stopwatch {
        Stopwatch(Instant::now())
    }

    /// The time since the start.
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
    /// Creates a clock that starts at zero.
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
        // Compute the deadline from `start`, because `now` is rounded down and the sleep could end a
        // millisecond early.
        match self.start.checked_add(Duration::from_millis(when.as_ms())) {
            Some(end) => Box::pin(tokio::time::sleep_until(end.into())),
            None => Box::pin(std::future::pending()),
        }
    }

    /// Yields instead of sleeping, because even a zero-length sleep waits for the next timer tick, which
    /// takes longer than a slice of work.
    fn yield_now(&self) -> BoxFuture<'static, ()> {
        Box::pin(tokio::task::yield_now())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};

    /// A test clock whose sleeps yield once and then advance the time to their deadline. Cheap to clone.
    #[derive(Clone, Debug, Default)]
    pub(crate) struct FastClock {
        now_ms: Arc<AtomicU64>,
        sleeps: Arc<AtomicU64>,
    }

    impl FastClock {
        pub(crate) fn pass(&self, ms: u64) {
            self.now_ms.fetch_add(ms, Ordering::Relaxed);
        }

        /// The number of sleeps so far.
        pub(crate) fn sleeps(&self) -> u64 {
            self.sleeps.load(Ordering::Relaxed)
        }
    }

    impl Clock for FastClock {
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

    /// A test clock that is set manually, in milliseconds. Its sleeps never complete.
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

    /// Runs a future that sleeps only on a `FastClock`. Panics if the future hangs.
    pub(crate) async fn in_time<T>(future: impl Future<Output = T>) -> T {
        let turns = async {
            for _ in 0..100_000 {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            done = future => done,
            () = turns => panic!("the future did not complete"),
        }
    }

    #[tokio::test]
    async fn sleep_never_ends_early() {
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
    fn unix_secs_counts_from_epoch() {
        let (first_release, far) = (1_700_000_000, 1 << 36);
        assert!((first_release..far).contains(&unix_secs()), "{}", unix_secs());
    }
}
