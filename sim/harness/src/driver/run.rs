//! One run: start the cluster and the nodes, inject the faults, heal, and check.

use super::tally::Tallies;
use super::watchdog::Progress;
use super::world::World;
use super::{Setup, events, faults, lock, plan, process, runtime};
use crate::fault::Fault;
use crate::scenario::{Invariant, Process, Scenario};
use crate::simulation::Simulation;
use madsim::time::{sleep, timeout};
use sim_core::clock::simulated_now;
use sim_core::runner::{Simulator, on_new_thread};
use sim_core::trace::{Event, Trace};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

const INVARIANT_INTERVAL: Duration = Duration::from_millis(50);
const FINAL_CHECK_TIMEOUT: Duration = Duration::from_secs(60);
/// Only a bug in the simulator could reach this beyond the two periods.
const OVERTIME_MAX: Duration = Duration::from_secs(24 * 3600);
/// Begins an error in the test itself, which no seed can avoid.
pub(super) const INVALID: &str = "invalid simulation: ";
const STRAY_TASK: &str =
    "a tokio task was spawned outside a node, where nothing runs it; spawn it from a node or a final check";
pub(super) const FINAL_CHECK_LANE: &str = "final check";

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
    /// Empty unless the trace keeps them. Like those of the faults, their times are since the nodes started.
    pub(super) events: Vec<Event>,
    pub(super) tallies: Tallies,
    pub(super) has_failed_final_check: bool,
}

/// What can be read of a run even if it is stuck.
#[derive(Default)]
struct Record {
    faults: OnceLock<Plan>,
    nodes_started_at: OnceLock<Duration>,
    events: OnceLock<Vec<Event>>,
    tallies: Arc<Mutex<Tallies>>,
    is_in_final_check: AtomicBool,
    progress: Progress,
}

impl Run<'_> {
    pub(super) fn execute(&self, trace: Trace) -> Outcome {
        let (&Run { simulation, setup, seed, .. }, record) = (self, Arc::<Record>::default());
        let main = main(
            simulation.clone(),
            Arc::clone(setup),
            (seed, self.faults.clone()),
            trace.clone(),
            Arc::clone(&record),
        );
        let limit = simulation.fault_period + simulation.recovery_period + OVERTIME_MAX;
        let (recorded, traced) = (Arc::clone(&record), trace.clone());
        let run = move || {
            // It comes first, because it can seed `HashMap` only on a thread that has not created one, as tokio does.
            let simulator = Simulator::new(seed, limit);
            runtime::with_seeded_thread(seed, |count_stray_tasks| {
                let result = events::capture(|| simulator.run(main));
                let result =
                    if count_stray_tasks() > 0 { Err(format!("{INVALID}{STRAY_TASK}")) } else { result };
                recorded.events.get_or_init(|| traced.kept());
                let world = World::take_current();
                simulator.clear(|| world.iter().for_each(|world| world.clear()));
                result
            })
        };
        let result = record.progress.watch(simulation.watchdog, move || on_new_thread(seed, run)).flatten();
        let origin = record.nodes_started_at.get().copied().unwrap_or_default();
        let mut events = record.events.get().cloned().unwrap_or_else(|| trace.kept());
        events.iter_mut().for_each(|event| event.at = event.at.saturating_sub(origin));
        Outcome {
            result,
            faults: record.faults.get().cloned().unwrap_or_default(),
            events,
            tallies: lock(&record.tallies).clone(),
            has_failed_final_check: record.is_in_final_check.load(Ordering::Relaxed),
        }
    }
}

async fn main(
    simulation: Simulation,
    setup: Setup,
    (seed, faults): (u64, Option<Plan>),
    trace: Trace,
    record: Arc<Record>,
) -> Result<Duration, String> {
    let mut scenario = Scenario::default();
    setup(&mut scenario);
    let Scenario { nodes, mut invariants, final_checks } = scenario;
    let mut faults = faults.unwrap_or_else(|| plan::draw(&simulation, seed, &nodes));
    plan::validate(&simulation, &nodes, &faults).map_err(|problem| format!("{INVALID}{problem}"))?;
    faults.sort_by_key(|(at, _)| *at);
    let faults = record.faults.get_or_init(|| faults).clone();

    let world = World::start(simulation.members, seed, trace, Arc::clone(&record.tallies)).await;
    record.nodes_started_at.get_or_init(simulated_now);
    nodes.into_iter().for_each(|node| process::supervise(&world, node));
    let periods = async {
        faults::inject_all(&world, faults, simulation.fault_period).await;
        sleep(simulation.recovery_period).await;
        let problem = lock(&record.tallies)
            .iter()
            .find_map(|(node, tally)| Some(format!("{node} {}", tally.problem()?)));
        problem.map_or(Ok(()), |problem| Err(violation("every node works at some point", &problem)))?;
        record.is_in_final_check.store(true, Ordering::Relaxed);
        for check in final_checks {
            run_final_check(&world, check).await?;
        }
        record.is_in_final_check.store(false, Ordering::Relaxed);
        Ok(())
    };
    let checks = async {
        loop {
            if let Err(violation) = check_invariants(&mut invariants) {
                return violation;
            }
            record.progress.note();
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
    world.trace.event(FINAL_CHECK_LANE, format_args!("begins: {}", check.name), &[]);
    let (_, exit) = process::spawn(world, FINAL_CHECK_LANE, &check.main);
    match timeout(FINAL_CHECK_TIMEOUT, exit).await {
        Ok(exit) => exit.unwrap_or_else(|error| Err(error.to_string())),
        Err(_) => Err(format!("the check did not finish within {} s", FINAL_CHECK_TIMEOUT.as_secs())),
    }
    .map_err(|problem| violation(&check.name, &problem))
}
