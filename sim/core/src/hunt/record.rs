//! The cache of earlier searches: for each bug, a shrunk case (`corpus/bugs/BUG.json`) and the seed that
//! found it (`corpus/bugs/hunts.json`). `mutants --write` writes both files, and `bugs --write` rewrites only
//! stale cases. A stale entry slows a search down but does not make it fail.

use super::{FIRST_SEED, Hunt, hunt, search_variants};
use crate::bugs::{self, Bug};
use crate::case::Case;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// The marker lines around the generated table.
pub const MARKS: (&str, &str) = ("<!-- bugs: written by `mutants --write` -->", "<!-- end of bugs -->");

/// The result of the last successful search for a bug.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Found {
    /// The seed that found the bug.
    pub seed: u64,
    /// The number of seeds run until it was found.
    pub seeds: u64,
    /// The simulated time of the runs that passed.
    pub simulated_secs: u64,
    /// The violated invariant.
    pub broke: String,
}

/// The latest search results, by bug name. A bug without an entry was not found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Hunts(BTreeMap<String, Found>);

/// Returns the directory of the saved cases and search results.
pub fn directory() -> PathBuf {
    Path::new(env!("SIM_DIR")).join("corpus/bugs")
}

/// Returns the path of a bug's saved case.
pub fn plan_path(bug: &Bug) -> PathBuf {
    directory().join(format!("{}.json", bug.name))
}

impl Hunts {
    fn path() -> PathBuf {
        directory().join("hunts.json")
    }

    /// Loads the saved results. They are empty if the file does not exist.
    ///
    /// # Errors
    /// Fails if the file cannot be read or parsed.
    pub fn load() -> Result<Hunts, String> {
        let path = Hunts::path();
        match std::fs::read_to_string(&path) {
            Ok(text) => serde_json::from_str(&text).map_err(|error| format!("{}: {error}", path.display())),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Hunts::default()),
            Err(error) => Err(format!("{}: {error}", path.display())),
        }
    }

    /// Saves the results.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn save(&self) -> Result<(), String> {
        let path = Hunts::path();
        let text = serde_json::to_string_pretty(self).expect("plain data") + "\n";
        std::fs::write(&path, text).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Records a search. An unsuccessful one removes the earlier result, because the simulator no longer
    /// finds the bug.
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

    /// Returns the latest result for a bug.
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

/// Returns `text` with the part between the markers replaced by `table`.
///
/// # Errors
/// Fails if a marker is missing.
pub fn with_table(text: &str, table: &str) -> Result<String, String> {
    let (begin, end) = MARKS;
    let lacks = || format!("expected the lines {begin:?} and {end:?}, in this order");
    let (before, rest) = text.split_once(begin).ok_or_else(lacks)?;
    let (_, after) = rest.split_once(end).ok_or_else(lacks)?;
    Ok(format!("{before}{begin}\n{table}{end}{after}"))
}

/// How a bug was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FoundBy {
    SavedCase,
    /// The saved case with this seed.
    Variant(u64),
    RandomSeed(u64),
}

/// Searches for a bug, cheapest first: its saved case, that case's variants, then random seeds within its
/// budget.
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
    hunt(bug, first, u64::from(bug.budget)).verdict("bugs")
}

/// Checks that the simulator finds a bug. Needs the build with seeded bugs (`bugs::ARE_BUILT`).
///
/// # Errors
/// The bug is not found within its budget, or a case also fails without it.
pub fn check(bug: &'static Bug) -> Result<(), String> {
    find(bug, &Hunts::load()?).map(drop)
}

/// Returns the first seed that finds a bug, starting at the cached seed and within the bug's budget. Returns
/// `None` if no seed is cached.
///
/// # Errors
/// Fails if no seed finds the bug, or a seed also fails without it.
pub fn seed_that_finds(bug: &'static Bug, hunts: &Hunts) -> Result<Option<u64>, String> {
    hunts.of(bug).map(|found| search_seeds(bug, found.seed)).transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_replaces_text_between_markers() {
        let text = format!("before\n{}\nold\n{}\nafter\n", MARKS.0, MARKS.1);
        let expected = format!("before\n{}\n| new |\n{}\nafter\n", MARKS.0, MARKS.1);
        assert_eq!(with_table(&text, "| new |\n"), Ok(expected));
        assert!(with_table("no marks", "").unwrap_err().contains(MARKS.0));
    }

    #[test]
    fn saved_results_name_existing_bugs() {
        let hunts = Hunts::load().unwrap();
        for name in hunts.0.keys() {
            bugs::named(name).unwrap();
        }
        assert_eq!(hunts.table().lines().count(), bugs::all().unwrap().len() + 2);
    }
}
