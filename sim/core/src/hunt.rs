//! Searches for seeded bugs. A run finds a bug if any check fails with the bug and none without it.

pub mod record;

use crate::bugs::Bug;
use crate::case::Case;
use crate::run::Report;
use crate::runner::{Broken, Failure, run_case};
use crate::trace::Trace;
use std::time::Duration;

/// Searches start here, far from the seeds of tests.
pub(crate) const FIRST_SEED: u64 = 1_000_000;

/// How a hunt ended.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// What was hunted.
    pub bug: &'static Bug,
    /// Seeds run, that which found it included.
    pub seeds: u64,
    /// How long these runs were for their clusters, that which found it not included.
    pub simulated: Duration,
    /// What found it; `None` where nothing did within the budget.
    pub found: Option<(Case, Broken)>,
}

/// Runs seeds from `first` on with a bug in them until one fails, `budget` seeds at most.
pub fn hunt(bug: &'static Bug, first: u64, budget: u64) -> Hunt {
    hunt_among(bug, (first..first + budget).map(Case::draw))
}

/// Runs cases with a bug in them until one fails.
pub fn hunt_among(bug: &'static Bug, cases: impl Iterator<Item = Case>) -> Hunt {
    let mut hunt = Hunt { bug, seeds: 0, simulated: Duration::ZERO, found: None };
    for case in cases {
        hunt.seeds += 1;
        let case = Case { bug: Some(bug.name.to_owned()), ..case };
        match run_case(&case, &Trace::default()) {
            Ok(Report { simulated, .. }) => hunt.simulated += simulated,
            // A seed that fails anyway has found something else.
            Err(_) if run_case(&Case { bug: None, ..case.clone() }, &Trace::default()).is_err() => {}
            Err(broken) => {
                hunt.found = Some((case, broken));
                break;
            }
        }
    }
    hunt
}

/// The seed of the first variant of a case that finds the case's bug. The case itself is tried first.
///
/// # Errors
/// A variant also fails without the bug.
pub(crate) fn search_variants(case: &Case) -> Result<Option<u64>, String> {
    let Some(found) = case.variants().find(|variant| run_case(variant, &Trace::default()).is_err()) else {
        return Ok(None);
    };
    let without_bug = Case { bug: None, ..found };
    match run_case(&without_bug, &Trace::default()) {
        Ok(_) => Ok(Some(without_bug.swarm.seed.0)),
        Err(broken) => Err(format!("also fails without the bug: {}", Failure::study(&without_bug, broken))),
    }
}

/// The line that is printed when a search ends. `record` writes the table in docs/simulation-bugs.md.
pub fn row(hunt: &Hunt) -> String {
    let Bug { name, origin, .. } = hunt.bug;
    let simulated = hunt.simulated.as_secs();
    match &hunt.found {
        Some((_, broken)) => {
            format!("| {name} | {origin} | {} | {simulated} | {} |", hunt.seeds, broken.name())
        }
        None => format!("| {name} | {origin} | not in {} | {simulated} | |", hunt.seeds),
    }
}

/// What the lines of `row` begin with.
pub const HEAD: &str =
    "| Bug | Origin | Seeds | Simulated seconds | Caught by |\n| --- | --- | --- | --- | --- |";
