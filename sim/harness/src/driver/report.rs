//! Explains a failure: checks that it repeats, shrinks its faults, and writes the timeline.

use super::excerpt::{self, concerns_application};
use super::plan::member_name;
use super::run::{INVALID, Outcome, Run};
use super::watchdog::STUCK;
use crate::failure::Failure;
use sim_core::case::save_new;
use sim_core::runner::Broken;
use sim_core::shrink::minimize;
use sim_core::timeline::{Heading, page_from};
use sim_core::trace::Trace;

const NONDETERMINISTIC: &str = "the application is not deterministic";
const SHRINK_RUNS_MAX: usize = 200;
const RUSTFLAGS: &str =
    if cfg!(tokio_unstable) { "--cfg madsim --cfg tokio_unstable" } else { "--cfg madsim" };
/// Parts of tokio's and the standard library's panic messages, whose own advice does not apply here.
const UNSUPPORTED: [(&[&str], &str); 3] = [
    (
        &["IO is disabled", "no signal driver"],
        "The harness has no sockets, signals or child processes. Get the etcd client from `Node::client`.",
    ),
    (
        &["pthread_attr_init", "sys/thread", "spawn thread", "spawn worker thread"],
        "The harness has no threads, which `spawn_blocking`, `tokio::fs` and DNS lookups need too. Do such work inline under \
         `#[cfg(madsim)]`, and get the etcd client from `Node::client`.",
    ),
    (&["timers are disabled"], "tokio's timers work only in a node or a final check."),
];

/// Describes the first difference between two runs whose events were kept.
pub(super) fn difference(first: &Outcome, second: &Outcome) -> Option<String> {
    let common =
        first.events.iter().zip(&second.events).take_while(|(one, other)| one.link == other.link).count();
    let [one, other] = [first, second].map(|outcome| match outcome.events.get(common) {
        Some(event) => event.to_string(),
        None => outcome.result.clone().err().unwrap_or_else(|| "the run passed".to_owned()),
    });
    if common == first.events.len().max(second.events.len()) && first.result.is_ok() == second.result.is_ok()
    {
        return None;
    }
    let other = if one == other { "The difference is in a part that is not shown." } else { &other };
    let select = if cfg!(tokio_unstable) {
        ""
    } else {
        "\nIf it uses `tokio::select!` or `watch` channels, add `--cfg tokio_unstable` to RUSTFLAGS."
    };
    Some(format!(
        "{NONDETERMINISTIC}. Two runs first differ at:\n{one}\n{other}\n\
         Look for statics, threads, files, real sockets, `rand` 0.8, `futures::select!`, and state that is created outside the setup function.{select}"
    ))
}

pub(super) fn explain(run: &Run<'_>, mut message: String) -> Failure {
    assert!(!message.starts_with(INVALID), "{message}");
    let mut outcome = run.execute(Trace::keeping());
    let planned_faults = outcome.faults.len();
    // Each stuck run would leave a thread behind.
    if !message.starts_with(NONDETERMINISTIC) && !message.starts_with(STUCK) {
        match difference(&outcome, &run.execute(Trace::keeping())) {
            Some(difference) => message = format!("{difference}\nOne run failed with: {message}"),
            None if outcome.result.is_ok() => {
                message = format!("{NONDETERMINISTIC}. Only one run failed with: {message}")
            }
            None => {
                outcome = shrink(run, &outcome, &message).execute(Trace::keeping());
                message = outcome.result.clone().err().unwrap_or(message);
            }
        }
    }
    if let Some((_, cause)) =
        UNSUPPORTED.iter().find(|(parts, _)| parts.iter().any(|part| message.contains(part)))
    {
        message = format!("{cause}\nThe attempt failed with: {message}");
    }
    let members: Vec<String> = (0..run.simulation.members).map(member_name).collect();
    outcome.events.retain(|event| concerns_application(event, &members));
    let (seed, test) =
        (run.seed, std::thread::current().name().filter(|name| *name != "main").map(str::to_owned));
    let filter = test.as_ref().map(|test| format!(" -- --exact {test}")).unwrap_or_default();
    let replay = format!("DETCD_SEED={seed} RUSTFLAGS=\"{RUSTFLAGS}\" cargo test{filter}");
    let name = test.unwrap_or_else(|| "simulation".to_owned()).replace(|c: char| !c.is_alphanumeric(), "_");
    let heading =
        Heading { title: format!("{name}, seed {seed}"), promise: message.clone(), replay: replay.clone() };
    let dir = sim_core::cli::target_directory().join("simulation");
    let Outcome { events, faults, tallies, has_failed_final_check, .. } = outcome;
    let first_fault = faults.first().map(|(at, _)| *at).filter(|_| has_failed_final_check);
    let timeline =
        save_new(&dir, &format!("{name}-{seed}"), "html", &page_from(&heading, &events, first_fault));
    let (events_title, events) = match first_fault {
        Some(_) => (
            "events from the first fault",
            excerpt::from_first_fault(&events, &members, &faults, &Vec::from_iter(tallies.keys())),
        ),
        None => ("last events", excerpt::last(&events, &members)),
    };
    let nodes = tallies.iter().map(|(name, tally)| format!("{name}: {tally}")).collect();
    Failure { seed, message, faults, timeline, replay, planned_faults, events_title, events, nodes }
}

/// The run with the fewest faults that was found to fail in the same way.
fn shrink<'a>(run: &Run<'a>, outcome: &Outcome, message: &str) -> Run<'a> {
    let name = |text: &str| Broken { text: text.to_owned() }.name();
    let (mut smallest, mut runs) = (outcome.faults.clone(), 0);
    minimize(smallest.clone(), &mut |faults| {
        runs += 1;
        let attempt = Run { faults: Some(faults.to_vec()), ..*run };
        let fails = runs <= SHRINK_RUNS_MAX
            && attempt.execute(Trace::default()).result.is_err_and(|other| name(&other) == name(message));
        if fails {
            smallest = faults.to_vec();
        }
        fails
    });
    Run { faults: Some(smallest), ..*run }
}
