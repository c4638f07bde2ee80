//! Ends a run in which simulated time no longer advances.

use super::lock;
use sim_core::clock::simulated_now;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) const STUCK: &str = "simulated time has stopped";
const ADVICE: &str = "Look for a loop that retries without sleeping, such as one that reads a stream after its end, and \
                      for blocking calls.";
/// Counting short waits keeps a suspended machine from failing the run.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const STEPS_PER_SECOND_MAX: u32 = 500_000;

/// The simulated time at the last check of the invariants.
#[derive(Clone, Default)]
pub(super) struct Progress(Arc<Mutex<Duration>>);

impl Progress {
    pub(super) fn note(&self) {
        *lock(&self.0) = simulated_now();
    }

    /// Runs `work` on another thread. A thread that is stuck cannot be stopped, and ends with the process.
    pub(super) fn watch<T: Send + 'static>(
        &self,
        limit: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, String> {
        let (done, result) = channel();
        let thread = std::thread::spawn(move || drop(done.send(work())));
        let (mut seen, mut waited) = (Duration::ZERO, Duration::ZERO);
        while waited < limit {
            match result.recv_timeout(CHECK_INTERVAL) {
                Ok(result) => return Ok(result),
                Err(RecvTimeoutError::Disconnected) => {
                    std::panic::resume_unwind(thread.join().expect_err("it sent no result"))
                }
                Err(RecvTimeoutError::Timeout) => {}
            }
            let now = *lock(&self.0);
            (seen, waited) = (now, if now == seen { waited + CHECK_INTERVAL } else { Duration::ZERO });
        }
        Err(format!("{STUCK} for {limit:?} of real time. {ADVICE} `Simulation::watchdog` sets this limit."))
    }
}

/// Counts polls and log events. A loop that causes them is stopped at a reproducible point, before it exhausts the memory.
#[derive(Default)]
pub(super) struct Steps(Mutex<(u64, u32)>);

impl Steps {
    pub(super) fn count(&self, node: &str) {
        let (now_secs, mut steps) = (simulated_now().as_secs(), lock(&self.0));
        *steps = (now_secs, if steps.0 == now_secs { steps.1 + 1 } else { 1 });
        assert!(
            steps.1 != STEPS_PER_SECOND_MAX,
            "node {node} spins: it ran or logged {} times in a simulated second. {ADVICE}",
            steps.1
        );
    }
}
