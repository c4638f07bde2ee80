//! Measures simulation speed on one core, with three members, no faults, about ten operations per second and
//! all checkers.

use crate::case::Case;
use crate::runner::run_case;
use crate::served::{Served, Tier};
use crate::trace::Trace;
use std::time::Instant;

/// The simulated duration of each of `RUNS` runs. The fastest run is reported, because noise only slows a run
/// down.
const RUN_MS: u64 = 300_000;
const RUNS: u64 = 5;

pub(super) fn run(is_served: bool) -> Result<(), String> {
    let mut best = 0.0_f64;
    for seed in 0..RUNS {
        let mut case = Case::standard(seed, RUN_MS);
        if is_served {
            case.swarm.tier = Tier::Server(Served::baseline());
        }
        let started = Instant::now();
        let report = run_case(&case, &Trace::default()).map_err(|broken| broken.text)?;
        let (wall, simulated) = (started.elapsed().as_secs_f64(), report.simulated.as_secs_f64());
        let calls = u32::try_from(report.calls).expect("a short run");
        println!(
            "{simulated:.0} s in {wall:.2} s: {:.0}:1, {:.1} operations/s, {} events",
            simulated / wall,
            f64::from(calls) / simulated,
            report.events
        );
        best = best.max(simulated / wall);
    }
    println!(
        "simulated:wall on one core, {} members, every checker on: {best:.0}:1",
        Case::standard(0, RUN_MS).swarm.members
    );
    Ok(())
}
