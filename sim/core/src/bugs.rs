//! Seeded bugs: known bugs, written as patches of the engine and the member (`sim/seeded-bugs/edits`), that
//! the simulator must find. One that it misses shows a gap in its faults, workloads or checkers.
//!
//! Every build can list them. Only the build that `detcd-sim bugs` makes contains them.

use detcd_source_edits::{Entry, read_all};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Whether this build contains the seeded bugs.
pub const ARE_BUILT: bool = cfg!(seeded_bugs);

/// A seeded bug.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bug {
    /// Its name on the command line and in case files.
    pub name: &'static str,
    /// The origin of the bug.
    pub origin: &'static str,
    /// Random seeds must find it within this many runs.
    pub budget: u32,
    /// A description of the bug.
    pub story: &'static str,
}

/// Returns the directory with the patches and their build support.
pub(crate) fn directory() -> PathBuf {
    Path::new(env!("SIM_DIR")).join("seeded-bugs")
}

/// The parsed patches.
pub(crate) fn entries() -> Result<&'static [Entry], String> {
    static ENTRIES: LazyLock<Result<Vec<Entry>, String>> = LazyLock::new(|| read_all(&directory()));
    ENTRIES.as_deref().map_err(String::clone)
}

/// Every seeded bug, sorted by name.
///
/// # Errors
/// A patch cannot be read or parsed.
pub fn all() -> Result<&'static [Bug], String> {
    static BUGS: LazyLock<Result<Vec<Bug>, String>> = LazyLock::new(|| {
        let mut bugs = entries()?.iter().map(Bug::parse).collect::<Result<Vec<_>, _>>()?;
        bugs.sort_by_key(|bug| bug.name);
        Ok(bugs)
    });
    BUGS.as_deref().map_err(String::clone)
}

impl Bug {
    fn parse(Entry { name, fields, story, .. }: &'static Entry) -> Result<Bug, String> {
        let field = |field: &str| fields.get(field).ok_or(format!("seeded bug {name}: missing {field:?}"));
        let budget =
            field("budget")?.parse().map_err(|error| format!("seeded bug {name}: budget: {error}"))?;
        Ok(Bug { name, origin: field("origin")?, budget, story })
    }
}

/// The seeded bug with this name.
///
/// # Errors
/// Fails if no bug has this name. The message lists the known names.
pub fn named(name: &str) -> Result<&'static Bug, String> {
    let all = all()?;
    all.iter().find(|bug| bug.name == name).ok_or_else(|| {
        let names: Vec<&str> = all.iter().map(|bug| bug.name).collect();
        format!("unknown seeded bug {name:?}; known bugs: {}", names.join(", "))
    })
}

/// Turns a bug on for this thread.
///
/// # Panics
/// Panics if the bug is unknown or not in this build, because the run would silently test something else.
pub(crate) fn switch_on(name: &str) {
    let bug = named(name).unwrap_or_else(|error| panic!("{error}"));
    #[cfg(seeded_bugs)]
    detcd_engine::seeded::set(Some(bug.name));
    #[cfg(not(seeded_bugs))]
    panic!("this build has no seeded bugs; run `detcd-sim bugs {}`", bug.name);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_bug_error_lists_known_names() {
        let text = named("no_such_bug").unwrap_err();
        assert!(text.contains("\"no_such_bug\"") && text.contains("ack_before_sync"), "{text}");
    }

    #[test]
    #[should_panic(expected = "this build has no seeded bugs")]
    fn ordinary_build_has_no_seeded_bugs() {
        switch_on("ack_before_sync");
    }
}
