//! Runs a case and returns its outcome.
//!
//! Each run has its own thread, so no thread-local state (hash map keys, the seeded bug, probe counts)
//! carries over to the next run. A panic in a run is reported as a violation.

use crate::bugs;
use crate::case::Case;
use crate::check::Promise;
use crate::history::ClientCounts;
use crate::last_events::last_events;
use crate::network::FrameCounts;
use crate::run::{Report, RunHandles, execute};
use crate::trace::{Event, Trace};
use detcd_engine::simulation::take_probes;
use madsim::runtime::{Handle, NodeHandle, Runtime};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Once;
use std::time::Duration;

/// A run that exceeds this simulated time is considered hung.
const LONGEST: Duration = Duration::from_secs(900);
/// The stack size of a run's thread, equal to that of a process's main thread.
const STACK_BYTES: usize = 8 * 1024 * 1024;
/// The prefix of every checker's failure message.
const BROKEN: &str = "invariant violated: ";
/// Separates an assertion's message from its location.
const PANICKED: &str = "\nasserted at ";

/// An invariant violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The invariant, and how it was violated.
    pub text: String,
}

impl Broken {
    /// Returns a name that is the same for every violation of the invariant. For an assertion, it is the file
    /// and the message up to the first value.
    pub fn name(&self) -> String {
        if let Some(promise) = Promise::of(&self.text) {
            return promise.name().to_owned();
        }
        if let Some(text) = self.text.strip_prefix(BROKEN) {
            return text.split(", but").next().unwrap_or(text).trim().to_owned();
        }
        let (text, place) = self.text.rsplit_once(PANICKED).unwrap_or((&self.text, ""));
        let file = place.split(':').next().unwrap_or(place);
        let file = file.rsplit_once("src/").map_or(file, |(_, file)| file);
        let is_value = |letter: char| letter.is_ascii_digit() || ":([{\n".contains(letter);
        let words = text.split(is_value).next().unwrap_or(text).trim();
        format!("assertion in {file}: {words}")
    }
}

/// The counters of a run, whether it passed or failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Observed {
    /// Rare states (`probes`), and how often each was reached.
    pub probes: BTreeMap<&'static str, u64>,
    /// The counts of each client, by index.
    pub clients: Vec<ClientCounts>,
    /// Frames between members.
    pub frames: FrameCounts,
}

/// Runs a case and records its events in `trace`.
///
/// # Errors
/// Fails if an invariant is violated or an assertion fails.
pub fn run_case(case: &Case, trace: &Trace) -> Result<Report, Broken> {
    run_observed(case, trace).0
}

/// Like `run_case`, but also returns the counters, even after a violation.
pub fn run_observed(case: &Case, trace: &Trace) -> (Result<Report, Broken>, Observed) {
    let (seed, clients) = (case.swarm.seed.0, case.swarm.load.clients.len());
    on_new_thread(seed, || {
        if let Some(bug) = &case.bug {
            bugs::switch_on(bug);
        }
        let (simulator, handles) = (Simulator::new(seed, LONGEST), RunHandles::default());
        let outcome = simulator.run(execute(case.clone(), trace.clone(), handles.clone()));
        let observed = observe(&outcome, clients, &handles);
        simulator.clear(|| handles.clear());
        (outcome.map_err(|text| Broken { text }), observed)
    })
}

/// Runs `work` on a thread whose panics are not printed.
#[doc(hidden)]
pub fn on_new_thread<T: Send>(seed: u64, work: impl FnOnce() -> T + Send) -> T {
    capture_panics();
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().name(format!("seed {seed}")).stack_size(STACK_BYTES);
        let run = thread.spawn_scoped(scope, || {
            IN_RUN.set(true);
            work()
        });
        run.expect("a thread can be started").join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// The runtime of one run. Create it within `on_new_thread`.
#[doc(hidden)]
pub struct Simulator {
    runtime: Runtime,
    world: NodeHandle,
}

impl Simulator {
    /// A run fails if it takes longer than `limit` in simulated time.
    pub fn new(seed: u64, limit: Duration) -> Simulator {
        let mut runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.set_time_limit(limit);
        let world = runtime.create_node().name("world").build();
        Simulator { runtime, world }
    }

    /// Runs the simulation to completion. A panic in any task is returned as the error.
    pub fn run<T: Send + 'static>(
        &self,
        main: impl Future<Output = Result<T, String>> + Send + 'static,
    ) -> Result<T, String> {
        let task = self.world.spawn(main);
        match catch_unwind(AssertUnwindSafe(|| self.runtime.block_on(task))) {
            Ok(verdict) => {
                verdict.unwrap_or_else(|_| Err(format!("{BROKEN}a run completes, but it was cancelled")))
            }
            Err(panic) => Err(panic_text(panic.as_ref())),
        }
    }

    /// Ends all tasks; `kill_nodes` must kill the nodes that the run created. Otherwise a sleeping task and
    /// its timer would keep each other alive.
    pub fn clear(self, kill_nodes: impl FnOnce()) {
        // A task may panic again for the same reason that the run failed.
        let _ = catch_unwind(AssertUnwindSafe(|| {
            self.runtime.block_on(async {
                Handle::current().kill(self.world.id());
                kill_nodes();
            });
        }));
    }
}

/// Collects a run's counters. Probes are counted per thread, so this must run on the run's thread.
fn observe(outcome: &Result<Report, String>, clients: usize, handles: &RunHandles) -> Observed {
    // A successful run has already moved the probes into its report.
    let probes = outcome.as_ref().map_or_else(|_| take_probes(), |report| report.probes.clone());
    // A panic of the run may have poisoned a lock.
    let counts = catch_unwind(AssertUnwindSafe(|| handles.counts(clients)));
    let (clients, frames) = counts.unwrap_or_default();
    Observed { probes, clients, frames }
}

thread_local! {
    static IN_RUN: Cell<bool> = const { Cell::new(false) };
    /// The location of this thread's last panic.
    static PANICKED_AT: RefCell<String> = const { RefCell::new(String::new()) };
    static FIRST_PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

/// Installs a hook that records panics in runs, so that each is reported once with its context. Other panics
/// are printed as usual.
fn capture_panics() {
    static HOOKED: Once = Once::new();
    HOOKED.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |info| {
            if IN_RUN.get() {
                // The process is about to abort. Unlike `eprintln!`, this bypasses the test harness's
                // capture.
                if info.payload().downcast_ref() == Some(&"panic in a destructor during cleanup") {
                    let (thread, first) = (std::thread::current(), take_panic().unwrap_or_default());
                    let text = format!(
                        "{} failed: {first}\nA panic in a destructor aborts the process.\n",
                        thread.name().unwrap_or_default()
                    );
                    _ = std::io::Write::write_all(&mut std::io::stderr(), text.as_bytes());
                }
                PANICKED_AT.set(info.location().map(ToString::to_string).unwrap_or_default());
                FIRST_PANIC
                    .with_borrow_mut(|first| _ = first.get_or_insert_with(|| panic_text(info.payload())));
            } else {
                usual(info);
            }
        }));
    });
}

/// The first panic of this run's thread since the last call, even if it was caught.
#[doc(hidden)]
pub fn take_panic() -> Option<String> {
    FIRST_PANIC.take()
}

/// The message of this thread's last panic, with its location.
#[doc(hidden)]
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = match (panic.downcast_ref::<String>(), panic.downcast_ref::<&str>()) {
        (Some(text), _) => text,
        (None, Some(text)) => *text,
        (None, None) => "a panic without a message",
    };
    if text.starts_with(BROKEN) {
        return text.to_owned();
    }
    format!("{text}{PANICKED}{}", PANICKED_AT.with_borrow(Clone::clone))
}

/// A failed case and its events.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The case that failed.
    pub case: Case,
    /// The violation.
    pub broken: Broken,
    /// All events, recorded in a second run.
    pub events: Vec<Event>,
    /// The second run's result if it differed, which means that the run is not deterministic.
    pub otherwise: Option<String>,
}

impl Failure {
    /// Reruns a failed case to record its events.
    pub fn study(case: &Case, broken: Broken) -> Box<Failure> {
        let trace = Trace::keeping();
        let again = run_case(case, &trace);
        let otherwise = match again {
            Err(again) if again == broken => None,
            Err(again) => Some(again.text),
            Ok(_) => Some("no failure".to_owned()),
        };
        Box::new(Failure { case: case.clone(), broken, events: trace.kept(), otherwise })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {} failed; {}", self.case.swarm.seed.0, last_events(&self.events))?;
        write!(f, "{}", self.broken.text)?;
        if let Some(otherwise) = &self.otherwise {
            write!(f, "\nNOT DETERMINISTIC: a second run of the case reported: {otherwise}")?;
        }
        Ok(())
    }
}

/// Runs the case of a seed.
///
/// # Errors
/// Fails if an invariant is violated or an assertion fails.
pub fn run(seed: u64) -> Result<Report, Box<Failure>> {
    let case = Case::draw(seed);
    run_case(&case, &Trace::default()).map_err(|broken| Failure::study(&case, broken))
}

/// Runs a case twice and compares the runs event by event.
///
/// # Errors
/// Returns the violation, or the first event that differed.
pub fn run_twice(case: &Case) -> Result<Report, Broken> {
    let first_trace = Trace::linking();
    let first = run_case(case, &first_trace)?;
    let second_trace = Trace::comparing(first_trace.links());
    let second = run_case(case, &second_trace);
    if second.as_ref() == Ok(&first) {
        return Ok(first);
    }
    Err(Broken { text: difference(case, &first_trace, &second_trace) })
}

/// Describes the first difference between two runs of a case. The first run's events were not kept, so a
/// third run recovers them if it matches the first.
fn difference(case: &Case, first: &Trace, second: &Trace) -> String {
    let seed = case.swarm.seed.0;
    let broken = format!("{BROKEN}runs are deterministic, but seed {seed} was not:");
    let Some(parted) = second.parted() else {
        return format!(
            "{broken} the second run ended after {} events of {}",
            second.events(),
            first.events()
        );
    };
    let third = Trace::keeping();
    // Ignore the outcome, because only the run's events are needed.
    let _ = run_case(case, &third);
    let place = usize::try_from(parted.number).expect("events fit in memory");
    let kept = third.kept();
    let before = kept.get(place).filter(|event| Some(&event.link) == first.links().get(place));
    let before = before.map_or("unknown: a third run differed again".to_owned(), ToString::to_string);
    format!("{broken} event {} was\n  {before}\nand the second time\n  {parted}", parted.number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn violation_name_ignores_values() {
        for (text, name) in [
            (
                "invariant violated: a term has at most one leader, but in term 3 there are m0 and m1",
                "one_leader",
            ),
            (
                "applied 7 is beyond committed 5\nasserted at /t/out/src/raft/driver/output.rs:91:9",
                "assertion in raft/driver/output.rs: applied",
            ),
            (
                "time limit exceeded: 900s\nasserted at /r/src/sim/task/mod.rs:2:1",
                "assertion in sim/task/mod.rs: time limit exceeded",
            ),
        ] {
            assert_eq!(Broken { text: text.to_owned() }.name(), name, "{text}");
        }
    }
}
