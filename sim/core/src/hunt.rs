//! Searches for seeded bugs. A run finds a bug if any check fails with the bug and none without it.

pub mod record;

use crate::bugs::Bug;
use crate::case::Case;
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
    /// The seeds that also failed without the bug, which shows a fault in the product or the simulator.
    pub failed_without_bug: Vec<u64>,
}

impl Hunt {
    /// Returns the seed that found the bug. The error suggests repeating the search with `command`.
    ///
    /// # Errors
    /// No seed found the bug, or a seed also failed without it.
    pub(crate) fn verdict(&self, command: &str) -> Result<u64, String> {
        const SIMULATOR: &str = "cargo run --release -p detcd-sim --";
        let name = self.bug.name;
        let describe =
            |seed| format!("{name}: seed {seed} also fails without the bug\nreplay: {SIMULATOR} run {seed}");
        let mut problems = Vec::from_iter(self.failed_without_bug.iter().map(describe));
        match &self.found {
            Some((case, _)) if problems.is_empty() => return Ok(case.swarm.seed.0),
            Some(_) => {}
            None => problems.push(format!(
                "{name}: not found in {} seeds\nrepeat: {SIMULATOR} {command} {name}",
                self.seeds
            )),
        }
        Err(problems.join("\n"))
    }
}

/// Runs up to `budget` seeds from `first` on with the bug enabled, until one fails.
pub fn hunt(bug: &'static Bug, first: u64, budget: u64) -> Hunt {
    hunt_among(bug, (first..first + budget).map(Case::draw))
}

/// Runs `cases` with the bug enabled, until one fails.
pub fn hunt_among(bug: &'static Bug, cases: impl Iterator<Item = Case>) -> Hunt {
    search(bug, cases, |case| run_case(case, &Trace::default()).map(|report| report.simulated))
}

/// `run` returns the simulated time of a case that passes.
fn search(
    bug: &'static Bug,
    cases: impl Iterator<Item = Case>,
    run: impl Fn(&Case) -> Result<Duration, Broken>,
) -> Hunt {
    let mut hunt = Hunt { bug, seeds: 0, simulated: Duration::ZERO, found: None, failed_without_bug: vec![] };
    for case in cases {
        hunt.seeds += 1;
        let case = Case { bug: Some(bug.name.to_owned()), ..case };
        match run(&case) {
            Ok(simulated) => hunt.simulated += simulated,
            Err(_) if run(&Case { bug: None, ..case.clone() }).is_err() => {
                hunt.failed_without_bug.push(case.swarm.seed.0);
            }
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

#[cfg(test)]
mod tests {
    use super::*;

    static BUG: Bug = Bug { name: "example", origin: "detcd", budget: 5, story: "" };

    /// Searches the seeds 1 to 5, of which some fail with the bug and others fail in any case.
    fn verdict(with_bug: &[u64], always: &[u64]) -> Result<u64, String> {
        let run = |case: &Case| {
            let seed = case.swarm.seed.0;
            let fails = always.contains(&seed) || (case.bug.is_some() && with_bug.contains(&seed));
            if fails { Err(Broken { text: "failed".to_owned() }) } else { Ok(Duration::ZERO) }
        };
        search(&BUG, (1..=5).map(Case::draw), run).verdict("mutants")
    }

    #[test]
    fn search_stops_at_first_seed_that_finds_bug() {
        assert_eq!(verdict(&[3, 4], &[5]), Ok(3));
    }

    #[test]
    fn exhausted_budget_is_an_error() {
        let error = verdict(&[], &[]).unwrap_err();
        assert!(error.contains("not found in 5 seeds") && error.ends_with("-- mutants example"), "{error}");
    }

    #[test]
    fn seed_that_fails_without_bug_is_an_error() {
        let error = verdict(&[3], &[2]).unwrap_err();
        assert!(
            error.contains("seed 2 also fails without the bug") && error.ends_with("-- run 2"),
            "{error}"
        );
        let error = verdict(&[], &[2]).unwrap_err();
        assert!(error.contains("-- run 2\n") && error.contains("not found in 5 seeds"), "{error}");
    }
}
