//! One run: start the cluster and the nodes, inject the faults, heal, and check.

use super::world::World;
use super::{Setup, events, faults, plan};
use crate::fault::Fault;
use crate::scenario::{Invariant, Process, Scenario};
use crate::simulation::Simulation;
use detcd_sim::clock::simulated_now;
use detcd_sim::runner::{Simulator, on_new_thread};
use detcd_sim::trace::{Event, Trace};
use madsim::time::{sleep, timeout};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

const INVARIANT_INTERVAL: Duration = Duration::from_millis(50);
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Only a bug in the simulator could reach this beyond the two periods.
const OVERTIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// Begins an error in the test itself, which no seed can avoid.
pub(super) const INVALID: &str = "invalid simulation: ";

pub(super) type Plan = Vec<(Duration, Fault)>;

pub(super) struct Run<'a> {
    pub(super) simulation: &'a Simulation,
    pub(super) setup: &'a Setup,
    pub(super) seed: u64,
    /// `None` draws them from the seed.
    pub(super) faults: Option<Plan>,
}

pub(super) struct Outcome {
    /// The simulated time, or the failure.
    pub(super) result: Result<Duration, String>,
    pub(super) faults: Plan,
    /// Empty unless the trace keeps them.
    pub(super) events: Vec<Event>,
}

impl Run<'_> {
    pub(super) fn execute(&self, trace: Trace) -> Outcome {
        let Run { simulation, setup, seed, faults } = self;
        let run = |simulator: Simulator| {
            let planned = Arc::new(OnceLock::new());
            let main = main(
                (*simulation).clone(),
                Arc::clone(setup),
                (*seed, faults.clone()),
                trace.clone(),
                Arc::clone(&planned),
            );
            let result = events::capture(|| simulator.run(main));
            let (events, world) = (trace.kept(), World::take_current());
            simulator.clear(|| world.iter().for_each(|world| world.clear()));
            Outcome { result, faults: planned.get().cloned().unwrap_or_default(), events }
        };
        on_new_thread(*seed, || {
            // It comes first, because it can seed `HashMap` only on a thread that has not created one, as tokio does.
            let simulator =
                Simulator::new(*seed, simulation.fault_period + simulation.recovery_period + OVERTIME_MAX);
            with_seeded_tokio(*seed, || run(simulator))
        })
    }
}

/// `tokio::select!` and `watch` channels use a thread-local generator, which only entering a runtime can seed.
fn with_seeded_tokio<T>(_seed: u64, work: impl FnOnce() -> T) -> T {
    let builder = &mut tokio::runtime::Builder::new_current_thread();
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&_seed.to_le_bytes()));
    let runtime = builder.build().expect("it has no drivers");
    // All tasks run within this one poll, so they must not share its budget. `Runtime::block_on` would also start tokio's
    // scheduler, which would hold back the wake-up of `yield_now` until the poll ends.
    runtime.handle().block_on(tokio::task::unconstrained(async { work() }))
}

async fn main(
    simulation: Simulation,
    setup: Setup,
    (seed, faults): (u64, Option<Plan>),
    trace: Trace,
    planned: Arc<OnceLock<Plan>>,
) -> Result<Duration, String> {
    let mut scenario = Scenario::default();
    setup(&mut scenario);
    let Scenario { nodes, mut invariants, final_checks } = scenario;
    let mut faults = faults.unwrap_or_else(|| plan::draw(&simulation, seed, &nodes));
    plan::validate(&simulation, &nodes, &faults).map_err(|problem| format!("{INVALID}{problem}"))?;
    faults.sort_by_key(|(at, _)| *at);
    let faults = planned.get_or_init(|| faults).clone();

    let world = World::start(simulation.members, seed, trace).await;
    nodes.into_iter().for_each(|node| world.supervise(node));
    let periods = async {
        faults::inject_all(&world, faults, simulation.fault_period).await;
        sleep(simulation.recovery_period).await;
        for check in final_checks {
            run_final_check(&world, check).await?;
        }
        Ok(())
    };
    let checks = async {
        loop {
            if let Err(violation) = check_invariants(&mut invariants) {
                return violation;
            }
            sleep(INVARIANT_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        panic = world.panicked() => Err(panic),
        violation = checks => Err(violation),
        checked = periods => checked,
    }?;
    check_invariants(&mut invariants).map(|()| simulated_now())
}

/// The form that `Broken::name` reads the name from.
fn violation(name: &str, problem: &str) -> String {
    format!("invariant violated: {name}, but {problem}")
}

fn check_invariants(invariants: &mut [(String, Invariant)]) -> Result<(), String> {
    invariants.iter_mut().try_for_each(|(name, check)| check().map_err(|problem| violation(name, &problem)))
}

async fn run_final_check(world: &Arc<World>, check: Process) -> Result<(), String> {
    let (_, exit) = world.spawn("final check", &check.main);
    match timeout(FINAL_CHECK_TIMEOUT, exit).await {
        Ok(exit) => exit.unwrap_or_else(|error| Err(error.to_string())),
        Err(_) => Err(format!("the check did not finish within {} s", FINAL_CHECK_TIMEOUT.as_secs())),
    }
    .map_err(|problem| violation(&check.name, &problem))
}
