//! The cache of earlier searches: for each bug, a shrunk case (`corpus/bugs/BUG.json`) and the seed that found it
//! (`corpus/bugs/hunts.json`). `mutants --write` writes both, `bugs --write` only stale cases. A
//! stale entry costs time but fails nothing.

use super::{FIRST_SEED, Hunt, hunt, search_variants};
use crate::bugs::{self, Bug};
use crate::case::Case;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The table stands between these lines.
pub const MARKS: (&str, &str) = ("<!-- bugs: written by `mutants --write` -->", "<!-- end of bugs -->");

/// How the last hunt of a bug ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Found {
    /// That found it.
    pub seed: u64,
    /// So many were run until it did.
    pub seeds: u64,
    /// How long these runs were for their clusters, without that which found it.
    pub simulated_secs: u64,
    /// The promise that it broke.
    pub broke: String,
}

/// The last hunts, by bug. A bug that is not there was never found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Hunts(BTreeMap<String, Found>);

/// Where directed plans and hunts are.
pub fn directory() -> PathBuf {
    Path::new(env!("SIM_DIR")).join("corpus/bugs")
}

/// A bug's directed plan.
pub fn plan_path(bug: &Bug) -> PathBuf {
    directory().join(format!("{}.json", bug.name))
}

impl Hunts {
    fn path() -> PathBuf {
        directory().join("hunts.json")
    }

    /// As they are kept; none where there is no file.
    ///
    /// # Errors
    /// The file and what is wrong with it.
    pub fn load() -> Result<Hunts, String> {
        let path = Hunts::path();
        match std::fs::read_to_string(&path) {
            Ok(text) => serde_json::from_str(&text).map_err(|error| format!("{}: {error}", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Hunts::default()),
            Err(error) => Err(format!("{}: {error}", path.display())),
        }
    }

    /// Keeps them.
    ///
    /// # Errors
    /// The file that could not be written, and why.
    pub fn save(&self) -> Result<(), String> {
        let path = Hunts::path();
        let text = serde_json::to_string_pretty(self).expect("plain data") + "\n";
        std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// A hunt ended. One that found nothing removes the result of an earlier one: the simulator has become weaker.
    pub fn note(&mut self, hunt: impl Into<Hunt>) {
        let hunt = hunt.into();
        let Some((case, broken)) = &hunt.found else {
            self.0.remove(hunt.bug.name);
            return;
        };
        let found = Found {
            seed: case.swarm.seed.0,
            seeds: hunt.seeds,
            simulated_secs: hunt.simulated.as_secs(),
            broke: broken.name(),
        };
        self.0.insert(hunt.bug.name.to_owned(), found);
    }

    /// What found a bug last.
    pub fn of(&self, bug: &Bug) -> Option<&Found> {
        self.0.get(bug.name)
    }

    /// All bugs as a Markdown table.
    pub fn table(&self) -> String {
        let rows = bugs::all().unwrap_or_default().iter().map(|bug| {
            let caught_by =
                self.of(bug).map_or("", |found| found.broke.split(':').next().unwrap_or_default());
            format!(
                "| `{}` | {} | {caught_by} |
",
                bug.name, bug.origin
            )
        });
        "| Bug | Origin | Usually caught by |
| --- | --- | --- |
"
        .to_owned()
            + &rows.collect::<String>()
    }
}

/// `text` with the table in place of what stood between the marks.
///
/// # Errors
/// The marks are not there.
pub fn with_table(text: &str, table: &str) -> Result<String, String> {
    let (begin, end) = MARKS;
    let lacks = || format!("expected the lines {begin:?} and {end:?}, in this order");
    let (before, rest) = text.split_once(begin).ok_or_else(lacks)?;
    let (_, after) = rest.split_once(end).ok_or_else(lacks)?;
    Ok(format!("{before}{begin}\n{table}{end}{after}"))
}

/// What found a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FoundBy {
    SavedCase,
    /// The saved case with this seed.
    Variant(u64),
    RandomSeed(u64),
}

/// Searches for a bug, cheapest first: its saved case, that case's variants, then random seeds within its budget.
pub(crate) fn find(bug: &'static Bug, hunts: &Hunts) -> Result<FoundBy, String> {
    let path = plan_path(bug);
    if path.exists() {
        let case = Case { bug: Some(bug.name.to_owned()), ..Case::load(&path)? };
        let found = search_variants(&case).map_err(|error| {
            let replay = format!("cargo run --release -p detcd-sim -- replay {} --seed SEED", path.display());
            format!(
                "{}: {error}
replay, with the seed above: {replay}",
                bug.name
            )
        });
        match found? {
            Some(seed) if seed == case.swarm.seed.0 => return Ok(FoundBy::SavedCase),
            Some(seed) => return Ok(FoundBy::Variant(seed)),
            None => {}
        }
    }
    search_seeds(bug, hunts.of(bug).map_or(FIRST_SEED, |found| found.seed)).map(FoundBy::RandomSeed)
}

fn search_seeds(bug: &'static Bug, first: u64) -> Result<u64, String> {
    let Bug { name, budget, .. } = bug;
    let found = hunt(bug, first, u64::from(*budget)).found.map(|(case, _)| case.swarm.seed.0);
    found.ok_or_else(|| {
        format!(
            "{name}: not found in {budget} seeds from {first}
repeat: cargo run --release -p detcd-sim -- bugs {name}"
        )
    })
}

/// Checks that the simulator finds a bug. Needs the build with seeded bugs (`bugs::ARE_BUILT`).
///
/// # Errors
/// The bug is not found within its budget, or its saved case also fails without it.
pub fn check(bug: &'static Bug) -> Result<(), String> {
    find(bug, &Hunts::load()?).map(drop)
}

/// The first seed that finds a bug, from the cached one on and within the bug's budget. `None` if no seed is cached.
///
/// # Errors
/// No seed finds it.
pub fn seed_that_finds(bug: &'static Bug, hunts: &Hunts) -> Result<Option<u64>, String> {
    hunts.of(bug).map(|found| search_seeds(bug, found.seed)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_stands_between_its_marks() {
        let text = format!("before\n{}\nold\n{}\nafter\n", MARKS.0, MARKS.1);
        let expected = format!("before\n{}\n| new |\n{}\nafter\n", MARKS.0, MARKS.1);
        assert_eq!(with_table(&text, "| new |\n"), Ok(expected));
        assert!(with_table("no marks", "").unwrap_err().contains(MARKS.0));
    }

    #[test]
    fn what_is_kept_speaks_of_bugs_that_there_are() {
        let hunts = Hunts::load().unwrap();
        for name in hunts.0.keys() {
            bugs::named(name).unwrap();
        }
        assert_eq!(hunts.table().lines().count(), bugs::all().unwrap().len() + 2);
    }
}
