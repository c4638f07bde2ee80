//! Runs seeds in parallel, and turns the first failure into a report.

pub(crate) mod call;
mod call_faults;
mod describe;
mod events;
mod excerpt;
mod faults;
pub(crate) mod methods;
pub(crate) mod network;
mod plan;
mod process;
mod report;
mod run;
mod runtime;
mod tally;
mod watchdog;
pub(crate) mod world;

use crate::failure::Failure;
use crate::scenario::Scenario;
use crate::simulation::{Report, Simulation};
use run::{FINAL_CHECK_LANE, INVALID, Run};
use sim_core::trace::Trace;
use std::collections::BTreeMap;
use std::io::Write;
use std::num::NonZero;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tally::Tallies;

pub(crate) type Setup = Arc<dyn Fn(&mut Scenario) + Send + Sync>;

/// A failed run can leave a mutex poisoned, and must still be cleaned up.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn seeds(simulation: &Simulation) -> Range<u64> {
    let number = |name| {
        let text = std::env::var(name).ok()?;
        Some(text.parse::<u64>().unwrap_or_else(|_| panic!("{name} must be a number, but is {text:?}")))
    };
    let one = number("DETCD_SEED").map(|seed| seed..seed.saturating_add(1));
    let seeds = one.or(number("DETCD_SEEDS").map(|count| 0..count)).unwrap_or(simulation.seeds.clone());
    assert!(!seeds.is_empty(), "there are no seeds to run in {seeds:?}");
    seeds
}

pub(crate) fn run_seeds(simulation: &Simulation, setup: &Setup) -> Result<Report, Box<Failure>> {
    describe::prepare();
    let seeds = seeds(simulation);
    let (next, first_failed, report) =
        (AtomicU64::new(seeds.start), AtomicU64::new(seeds.end), Mutex::new(Report::default()));
    let (failures, unused_faults) = (Mutex::new(Vec::new()), Mutex::new(BTreeMap::<String, u64>::new()));
    let work = || {
        // Seeds below a failed one still run, so that the result does not depend on the threads.
        while let Some(seed) = Some(next.fetch_add(1, Ordering::Relaxed))
            .filter(|seed| *seed < first_failed.load(Ordering::Relaxed))
        {
            let run = Run { simulation, setup, seed, faults: simulation.script.clone() };
            match check(&run, (seed - seeds.start).is_multiple_of(simulation.repeats_every)) {
                Ok((simulated, tallies)) => {
                    let mut report = lock(&report);
                    (report.seeds, report.simulated) = (report.seeds + 1, report.simulated + simulated);
                    for (_, tally) in tallies.iter().filter(|(name, _)| *name != FINAL_CHECK_LANE) {
                        report.requests += tally.requests;
                        report.restarts += tally.restarts;
                        for fault in &tally.unused_faults {
                            *lock(&unused_faults).entry(fault.clone()).or_default() += 1;
                        }
                    }
                }
                Err(message) => {
                    first_failed.fetch_min(seed, Ordering::Relaxed);
                    lock(&failures).push((run, message));
                }
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get);
    std::thread::scope(|scope| (0..threads).for_each(|_| _ = scope.spawn(work)));
    let failure = lock(&failures).drain(..).min_by_key(|(run, _)| run.seed);
    if let Some((run, message)) = failure {
        return Err(Box::new(report::explain(&run, message)));
    }
    let report = lock(&report).clone();
    for (fault, seeds) in lock(&unused_faults).iter().filter(|_| simulation.script.is_some()) {
        assert!(
            *seeds < report.seeds,
            "{INVALID}in no seed did {fault} find a call, a message or a lease before the faults ended"
        );
    }
    if report.requests == 0 {
        // Unlike `eprintln!`, this is shown for a test that passes.
        _ = writeln!(
            std::io::stderr(),
            "warning: {}: no node sent a request",
            std::thread::current().name().unwrap_or_default()
        );
    }
    Ok(report)
}

/// Returns the simulated time, and what the nodes did.
fn check(run: &Run<'_>, repeats: bool) -> Result<(Duration, Tallies), String> {
    let trace = || if repeats { Trace::keeping() } else { Trace::default() };
    let first = run.execute(trace());
    let simulated = first.result.clone()?;
    if repeats {
        let second = run.execute(trace());
        if let Some(difference) = report::difference(&first, &second) {
            // The first run alone differs if it initialized a lazy static.
            report::difference(&second, &run.execute(trace())).map_or(second.result, |_| Err(difference))?;
        }
    }
    Ok((simulated, first.tallies))
}
