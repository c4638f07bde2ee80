//! Regression cases: each exposed a bug that has been fixed.
//!
//! A case stores settings and faults, not every scheduling decision, so unrelated changes can steer it away
//! from the bug. Each case therefore names a probe that it must reach. If it no longer does, its variants are
//! searched.

use crate::case::Case;
use crate::runner::{Failure, run_case};
use crate::trace::Trace;
use std::path::{Path, PathBuf};

/// The directory of the cases.
pub fn directory() -> PathBuf {
    Path::new(env!("SIM_DIR")).join("corpus")
}

/// Every case file, sorted by name.
///
/// # Errors
/// The directory cannot be read.
pub fn files() -> Result<Vec<PathBuf>, String> {
    let directory = directory();
    let entries =
        std::fs::read_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut files: Vec<PathBuf> = entries
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|path| path.extension().is_some_and(|extension| extension == "json"))
        .collect();
    files.sort();
    Ok(files)
}

/// Checks that a regression case or one of its variants reaches its probe, and that none fails on the way. A
/// case with a seeded bug must fail instead.
///
/// # Errors
/// Describes the mismatch. A failed run is reported with its seed, for `replay --seed`.
pub fn check(case: &Case) -> Result<(), String> {
    if let Some(bug) = &case.bug {
        let found = crate::hunt::search_variants(case)?;
        return found.map(drop).ok_or_else(|| format!("the seeded bug {bug} was not found"));
    }
    let probe =
        case.reaches.as_deref().ok_or("field reaches: name a probe that marks the state of the bug")?;
    for variant in case.variants() {
        let report = run_case(&variant, &Trace::default());
        let report = report.map_err(|broken| Failure::study(&variant, broken).to_string())?;
        if report.probes.contains_key(probe) {
            return Ok(());
        }
    }
    Err(format!("neither the case nor its variants reach the probe {probe}: it no longer tests its bug"))
}
