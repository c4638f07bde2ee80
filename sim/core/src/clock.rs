//! A simulated monotonic clock for each member. It starts at zero, drifts, stalls, and sometimes jumps
//! forward, as after a suspend. There is no wall clock, because members do not read one.

use detcd_engine::time::Time;
use madsim::time::sleep;
use server_sim::clock::{BoxFuture, Clock};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const MILLION: u128 = 1_000_000;

/// Simulated time since the run began.
pub fn simulated_now() -> Duration {
    madsim::time::TimeHandle::try_current().map_or(Duration::ZERO, |time| time.elapsed())
}

/// The clock of one boot. Clones share state.
#[derive(Clone, Debug)]
pub struct SimClock {
    reading: Arc<Mutex<Reading>>,
    /// The duration of a main loop iteration that has more work pending.
    busy_turn: Duration,
}

/// The clock's reading when its rate last changed.
#[derive(Debug)]
struct Reading {
    /// The true time of the reading. During a stall, this is the future time at which the stall ends.
    at: Duration,
    shown_micros: u128,
    /// The clock's rate. One million is exact.
    micros_per_second: u32,
}

impl Reading {
    fn shown_micros(&self, now: Duration) -> u128 {
        let passed = now.saturating_sub(self.at).as_micros();
        self.shown_micros + passed * u128::from(self.micros_per_second) / MILLION
    }
}

impl SimClock {
    /// Starts a clock at zero that advances by `micros_per_second` for every true second.
    pub fn start(micros_per_second: u32) -> SimClock {
        assert!(micros_per_second > 0, "a clock that stands still does so for a while");
        let reading = Reading { at: simulated_now(), shown_micros: 0, micros_per_second };
        SimClock { reading: Arc::new(Mutex::new(reading)), busy_turn: Duration::ZERO }
    }

    /// Sets the duration of a main loop iteration that has more work pending. If it is nonzero, work that
    /// takes many iterations is interleaved with other events.
    pub fn with_busy_turn(self, busy_turn: Duration) -> SimClock {
        SimClock { busy_turn, ..self }
    }

    /// Changes the rate from now on.
    pub fn set_rate(&self, micros_per_second: u32) {
        let now = simulated_now();
        self.change(|reading| {
            let shown_micros = reading.shown_micros(now);
            *reading = Reading { at: now, shown_micros, micros_per_second };
        });
    }

    /// Stops the clock until true time `until`. It then continues from the same value.
    pub fn stall(&self, until: Duration) {
        let now = simulated_now();
        self.change(|reading| {
            let shown_micros = reading.shown_micros(now);
            *reading = Reading { at: until.max(reading.at), shown_micros, ..*reading };
        });
    }

    /// Jumps forward.
    pub fn jump(&self, by: Duration) {
        self.change(|reading| reading.shown_micros += by.as_micros());
    }

    fn change<T>(&self, change: impl FnOnce(&mut Reading) -> T) -> T {
        change(&mut self.reading.lock().expect("no panic while it is held"))
    }

    /// True time until the clock shows `when`, if it does not jump.
    fn true_time_until(&self, when: Time) -> Duration {
        let now = simulated_now();
        self.change(|reading| {
            let left = (u128::from(when.as_ms()) * 1000).saturating_sub(reading.shown_micros(now));
            if left == 0 {
                return Duration::ZERO;
            }
            let micros = (left * MILLION).div_ceil(u128::from(reading.micros_per_second));
            let stands = reading.at.saturating_sub(now);
            stands + Duration::from_micros(u64::try_from(micros).unwrap_or(u64::MAX / 2))
        })
    }
}

impl Clock for SimClock {
    fn now(&self) -> Time {
        let micros = self.change(|reading| reading.shown_micros(simulated_now()));
        Time::from_ms(u64::try_from(micros / 1000).expect("a run is short"))
    }

    fn sleep_until(&self, when: Time) -> BoxFuture<'static, ()> {
        let clock = self.clone();
        Box::pin(async move {
            if !clock.busy_turn.is_zero() && clock.true_time_until(when).is_zero() {
                return sleep(clock.busy_turn).await;
            }
            // Loop in case the clock has slowed down meanwhile. A sleep may end late, but never early.
            loop {
                let left = clock.true_time_until(when);
                if left.is_zero() {
                    return;
                }
                sleep(left).await;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(test: impl Future<Output = ()> + 'static) {
        madsim::runtime::Runtime::with_seed_and_config(1, madsim::Config::default()).block_on(test);
    }

    #[test]
    fn stalled_clock_resumes_from_same_value() {
        run(async {
            let start = simulated_now();
            let clock = SimClock::start(1_000_000);
            let sleeper = clock.sleep_until(Time::from_ms(100));
            clock.stall(start + Duration::from_millis(500));
            sleep(Duration::from_millis(300)).await;
            assert_eq!(clock.now(), Time::from_ms(0));
            sleeper.await;
            assert_eq!(clock.now(), Time::from_ms(100));
            assert!(simulated_now() - start >= Duration::from_millis(600));
        });
    }

    #[test]
    fn busy_turn_takes_time() {
        run(async {
            let clock = SimClock::start(1_000_000).with_busy_turn(Duration::from_millis(2));
            let start = simulated_now();
            clock.sleep_until(Time::from_ms(0)).await;
            assert!(simulated_now() - start >= Duration::from_millis(2));
            clock.sleep_until(Time::from_ms(10)).await;
            assert!(
                simulated_now() - start < Duration::from_millis(12),
                "an idle sleep must not add a busy turn"
            );
        });
    }

    #[test]
    fn clock_keeps_its_rate_and_jumps_forward() {
        run(async {
            let clock = SimClock::start(1_200_000);
            sleep(Duration::from_secs(10)).await;
            assert_eq!(clock.now().as_ms(), 12_000);
            clock.jump(Duration::from_secs(3600));
            clock.set_rate(800_000);
            sleep(Duration::from_secs(10)).await;
            assert_eq!(clock.now().as_ms(), 3_620_000);
        });
    }
}
