//! The settings of a simulation, and its entry points.

use crate::failure::Failure;
use crate::fault::{Fault, FaultKind};
use crate::scenario::Scenario;
use std::ops::Range;
use std::time::Duration;

/// Runs a scenario once for each seed. A run has a period with faults, then a recovery period without any, then the final
/// checks.
///
/// `DETCD_SEED=N` runs only seed N, and `DETCD_SEEDS=N` runs seeds 0 to N − 1.
#[derive(Clone, Debug)]
#[must_use]
pub struct Simulation {
    pub(crate) members: usize,
    pub(crate) seeds: Range<u64>,
    pub(crate) fault_period: Duration,
    pub(crate) recovery_period: Duration,
    pub(crate) kinds: Vec<FaultKind>,
    pub(crate) script: Option<Vec<(Duration, Fault)>>,
    pub(crate) repeats_every: u64,
    pub(crate) watchdog: Duration,
}

/// A summary of runs that all passed.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Report {
    /// The number of seeds.
    pub seeds: u64,
    /// Their total simulated time, without the repeated runs.
    pub simulated: Duration,
    /// The messages that the nodes sent to the members.
    pub requests: u64,
    /// How often a node started again, after a crash or an error.
    pub restarts: u64,
}

impl Default for Simulation {
    fn default() -> Simulation {
        Simulation::new()
    }
}

impl Simulation {
    /// Three members and 100 seeds, each with 20 s of crashes, pauses, isolation, partitions, clock skew and compactions, and
    /// 15 s of recovery.
    pub fn new() -> Simulation {
        Simulation {
            members: 3,
            seeds: 0..100,
            fault_period: Duration::from_secs(20),
            recovery_period: Duration::from_secs(15),
            kinds: FaultKind::DEFAULT.to_vec(),
            script: None,
            repeats_every: 10,
            watchdog: Duration::from_secs(15),
        }
    }

    /// The size of the cluster, from 1 to 9.
    pub fn members(self, members: usize) -> Simulation {
        assert!((1..=9).contains(&members), "a simulated cluster has 1 to 9 members, not {members}");
        Simulation { members, ..self }
    }

    /// The seeds to run.
    pub fn seeds(self, seeds: Range<u64>) -> Simulation {
        Simulation { seeds, ..self }
    }

    /// How long faults are injected. All of them end with this period.
    pub fn fault_period(self, fault_period: Duration) -> Simulation {
        Simulation { fault_period, ..self }
    }

    /// How long the application has to recover before the final checks.
    pub fn recovery_period(self, recovery_period: Duration) -> Simulation {
        Simulation { recovery_period, ..self }
    }

    /// Draws random faults of these kinds only.
    pub fn faults(self, kinds: impl IntoIterator<Item = FaultKind>) -> Simulation {
        Simulation { kinds: kinds.into_iter().collect(), script: None, ..self }
    }

    /// Draws random faults of every kind, including those that later releases add.
    pub fn all_faults(self) -> Simulation {
        self.faults(FaultKind::DEFAULT.into_iter().chain([FaultKind::Restart]).chain(FaultKind::OF_NODES))
    }

    /// Fails a run whose simulated time stands still for this much real time, 15 s by default.
    pub fn watchdog(self, watchdog: Duration) -> Simulation {
        Simulation { watchdog, ..self }
    }

    /// Injects exactly these faults, each at its time after the nodes start. The seed still decides delays and scheduling.
    pub fn script(self, faults: impl IntoIterator<Item = (Duration, Fault)>) -> Simulation {
        Simulation { script: Some(faults.into_iter().collect()), ..self }
    }

    /// Runs every seed twice to detect nondeterminism. By default, only every tenth seed and a failing one are repeated.
    pub fn repeat_every_seed(self) -> Simulation {
        Simulation { repeats_every: 1, ..self }
    }

    /// Runs the seeds on all cores. `setup` is called at the start of each run.
    ///
    /// # Panics
    /// With the [`Failure`], or as [`try_run`](Simulation::try_run).
    #[track_caller]
    pub fn run(self, setup: impl Fn(&mut Scenario) + Send + Sync + 'static) {
        match self.try_run(setup) {
            Ok(Report { seeds, requests, restarts, .. }) => {
                println!("{seeds} seeds passed, with {requests} requests and {restarts} restarts")
            }
            Err(failure) => panic!("{failure}"),
        }
    }

    /// Like [`run`](Simulation::run), but returns the outcome.
    ///
    /// # Errors
    /// The lowest seed that failed.
    ///
    /// # Panics
    /// If the build lacks `--cfg madsim`, or a name, a scripted fault or an environment variable is invalid.
    #[track_caller]
    pub fn try_run(
        self,
        setup: impl Fn(&mut Scenario) + Send + Sync + 'static,
    ) -> Result<Report, Box<Failure>> {
        #[cfg(madsim)]
        return crate::driver::run_seeds(&self, &(std::sync::Arc::new(setup) as _));
        #[cfg(not(madsim))]
        {
            drop(setup);
            panic!(
                "detcd-harness was built without `--cfg madsim`, so it cannot simulate. Run:\n\n    \
                 RUSTFLAGS=\"--cfg madsim --cfg tokio_unstable\" cargo test\n"
            );
        }
    }
}
