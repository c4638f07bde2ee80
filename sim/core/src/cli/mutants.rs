//! The `mutants` and `bugs` commands. Each thread searches for one bug at a time.

use crate::bugs::{self, Bug};
use crate::case::Case;
use crate::hunt::record::{self, FoundBy, Hunts};
use crate::hunt::{self, Hunt};
use crate::runner::{Broken, run_case};
use crate::shrink::shrink;
use crate::trace::Trace;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The run budget for shrinking a bug's saved case.
const SHRINK_RUNS: u64 = 120;
const TABLE_IN: &str = concat!(env!("SIM_DIR"), "/../docs/simulation-bugs.md");

/// The options of `mutants`.
#[derive(Debug)]
pub(super) struct Mutants {
    /// The bugs to search for; empty for all.
    pub(super) names: Vec<String>,
    /// The maximum number of seeds per bug, if below the bug's budget.
    pub(super) seeds_max: u64,
    pub(super) jobs: usize,
    /// Whether to save the found cases and update the table in the documentation.
    pub(super) writes: bool,
}

/// Searches for each selected bug with random seeds.
pub(super) fn hunt(asked: &Mutants) -> Result<(), String> {
    let all = chosen(&asked.names)?;
    let hunts = Mutex::new(Hunts::load()?);
    println!("{}", hunt::HEAD);
    let missed = each(&all, asked.jobs, |bug| {
        let hunt = hunt::hunt(bug, hunt::FIRST_SEED, u64::from(bug.budget).min(asked.seeds_max));
        println!("{}", hunt::row(&hunt));
        if asked.writes {
            keep(&hunt, &hunts)?;
        }
        hunt.verdict("mutants").map(drop)
    });
    if asked.writes {
        let table = hunts.into_inner().expect("no panic while it is held").table();
        let failed = |error: std::io::Error| format!("{TABLE_IN}: {error}");
        let text = std::fs::read_to_string(TABLE_IN).map_err(failed)?;
        std::fs::write(TABLE_IN, record::with_table(&text, &table)?).map_err(failed)?;
    }
    joined(missed)
}

/// Saves a search's result immediately, because a long search may be interrupted.
fn keep(hunt: &Hunt, hunts: &Mutex<Hunts>) -> Result<(), String> {
    if let Some((case, broken)) = &hunt.found {
        save_case(hunt.bug, &directed(hunt.bug, case, broken)?)?;
    }
    let mut hunts = hunts.lock().expect("no panic while it is held");
    hunts.note(hunt.clone());
    hunts.save()
}

fn save_case(bug: &Bug, case: &Case) -> Result<(), String> {
    let path = record::plan_path(bug);
    std::fs::write(&path, case.to_text()).map_err(|error| format!("{}: {error}", path.display()))
}

/// Replaces a bug's saved case with the one that a search found.
fn refresh(bug: &'static Bug, found_by: FoundBy) -> Result<(), String> {
    match found_by {
        FoundBy::SavedCase => Ok(()),
        FoundBy::Variant(seed) => save_case(bug, &Case::load(&record::plan_path(bug))?.with_seed(seed)),
        FoundBy::RandomSeed(seed) => {
            let (case, broken) = hunt::hunt(bug, seed, 1).found.expect("runs are deterministic");
            save_case(bug, &directed(bug, &case, &broken)?)
        }
    }
}

/// Shrinks a case that fails with the bug and passes without it.
fn directed(bug: &Bug, case: &Case, broken: &Broken) -> Result<Case, String> {
    let name = broken.name();
    let passes = |case: &Case| run_case(&Case { bug: None, ..case.clone() }, &Trace::default()).is_ok();
    let mut breaks = |case: &Case| {
        run_case(case, &Trace::default()).is_err_and(|other| other.name() == name) && passes(case)
    };
    let (small, size) = shrink(case, SHRINK_RUNS, &mut breaks, &mut |_| {});
    println!("  {}: {size}", bug.name);
    Ok(Case { story: format!("{} {}", bug.origin, bug.story), broke: Some(name), ..small })
}

/// Checks that every bug is found, trying its cached case first.
pub(super) fn check(names: &[String], jobs: usize, writes: bool) -> Result<(), String> {
    let (all, hunts) = (chosen(names)?, Hunts::load()?);
    let misses = AtomicUsize::new(0);
    joined(each(&all, jobs, |bug| {
        let found_by = record::find(bug, &hunts)?;
        let how = match found_by {
            FoundBy::SavedCase => return Ok(()),
            FoundBy::Variant(seed) => format!("its saved case with --seed {seed}"),
            FoundBy::RandomSeed(seed) => format!("random seed {seed}"),
        };
        misses.fetch_add(1, Ordering::Relaxed);
        println!("{}: found by {how}", bug.name);
        if writes { refresh(bug, found_by) } else { Ok(()) }
    }))?;
    let (count, misses) = (all.len(), misses.into_inner());
    println!("{count} of {count} seeded bugs found; {misses} needed a search (--write refreshes the cache)");
    Ok(())
}

fn chosen(names: &[String]) -> Result<Vec<&'static Bug>, String> {
    if names.is_empty() {
        return Ok(bugs::all()?.iter().collect());
    }
    names.iter().map(|name| bugs::named(name)).collect()
}

fn joined(wrong: Vec<String>) -> Result<(), String> {
    if wrong.is_empty() { Ok(()) } else { Err(wrong.join("\n")) }
}

/// Runs `does` for each bug on `jobs` threads, and returns the errors in any order.
fn each(
    bugs: &[&'static Bug],
    jobs: usize,
    does: impl Fn(&'static Bug) -> Result<(), String> + Sync,
) -> Vec<String> {
    let (next, wrong) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    std::thread::scope(|scope| {
        for _ in 0..jobs {
            scope.spawn(|| {
                while let Some(bug) = bugs.get(next.fetch_add(1, Ordering::Relaxed)) {
                    if let Err(problem) = does(bug) {
                        wrong.lock().expect("no panic while it is held").push(problem);
                    }
                }
            });
        }
    });
    wrong.into_inner().expect("no panic while it is held")
}
