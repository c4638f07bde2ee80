//! Searches for seeded bugs. A run finds a bug if any check fails with the bug and none without it.

pub mod record;

use crate::bugs::Bug;
use crate::case::Case;
use crate::run::Report;
use crate::runner::{Broken, Failure, run_case};
use crate::trace::Trace;
use std::time::Duration;

/// The first seed of a search, chosen far from the seeds that tests use.
pub(crate) const FIRST_SEED: u64 = 1_000_000;

/// The result of a search for a bug.
#[derive(Clone, Debug)]
pub struct Hunt {
    /// The bug that was searched for.
    pub bug: &'static Bug,
    /// The number of seeds run, including the one that found the bug.
    pub seeds: u64,
    /// The simulated time of the runs that passed.
    pub simulated: Duration,
    /// The case that found the bug and its failure; `None` if the budget ran out.
    pub found: Option<(Case, Broken)>,
}

/// Runs up to `budget` seeds from `first` on with the bug enabled, until one fails.
pub fn hunt(bug: &'static Bug, first: u64, budget: u64) -> Hunt {
    hunt_among(bug, (first..first + budget).map(Case::draw))
}

/// Runs `cases` with the bug enabled, until one fails.
pub fn hunt_among(bug: &'static Bug, cases: impl Iterator<Item = Case>) -> Hunt {
    let mut hunt = Hunt { bug, seeds: 0, simulated: Duration::ZERO, found: None };
    for case in cases {
        hunt.seeds += 1;
        let case = Case { bug: Some(bug.name.to_owned()), ..case };
        match run_case(&case, &Trace::default()) {
            Ok(Report { simulated, .. }) => hunt.simulated += simulated,
            // A seed that also fails without the bug does not count.
            Err(_) if run_case(&Case { bug: None, ..case.clone() }, &Trace::default()).is_err() => {}
            Err(broken) => {
                hunt.found = Some((case, broken));
                break;
            }
        }
    }
    hunt
}

/// Returns the seed of the first variant of `case` that triggers its seeded bug. The case itself is tried
/// first.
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

/// The table header for the lines of `row`.
pub const HEAD: &str =
    "| Bug | Origin | Seeds | Simulated seconds | Caught by |\n| --- | --- | --- | --- | --- |";
