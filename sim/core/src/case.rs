//! A case is the settings and faults of one run, saved as a file. Unlike a seed, it is unaffected by changes
//! to how settings and faults are drawn.
//!
//! ```text
//!   { "format": 2, "story": "..", "broke": ".." | null, "bug": ".." | null, "reaches": "..", "swarm": { .. } }
//! ```
//!
//! Errors name the file and the field. Saving never overwrites a file.

use crate::bugs;
use crate::probes::PROBES;
use crate::random::Seed;
use crate::swarm::{SizeGroup, Swarm};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fs::OpenOptions;
use std::io::{ErrorKind, Write};
use std::path::{Path, PathBuf};

/// The format that is written. Format 1 is read too.
pub const FORMAT: u64 = 2;
/// The largest cluster that can be simulated.
const MEMBERS_MAX: usize = 9;
/// The number of variants (the same case with other seeds) that are tried for a saved case.
const VARIANTS: u64 = 300;
/// The maximum number of saved files with the same base name.
const SAME_NAME_MAX: u32 = 1000;

/// The description of one run. Random choices during the run come from the seed in `swarm`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Case {
    /// The file format version, `FORMAT`.
    pub format: u64,
    /// A human-readable description.
    #[serde(default)]
    pub story: String,
    /// The name of the invariant that the case violated when it was found, if any.
    #[serde(default)]
    pub broke: Option<String>,
    /// The seeded bug that is enabled during the run.
    #[serde(default)]
    pub bug: Option<String>,
    /// For a regression case, the probe that marks the state of its bug.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reaches: Option<String>,
    /// The maximum number of requests that each client sends while faults are injected; `None` for no limit.
    #[serde(default)]
    pub calls_max: Option<u64>,
    /// The seed, settings and fault plan.
    pub swarm: Swarm,
}

impl Case {
    /// Draws the case for a seed. In about one case in twelve, clients stop before the faults end, to test an
    /// idle cluster.
    pub fn draw(seed: u64) -> Case {
        let swarm = Swarm::draw(Seed(seed));
        let mut stream = Seed(seed).stream("case/calls");
        let is_silent = stream.happens(80_000);
        let calls_max = is_silent.then(|| stream.pick(&[3, 15, 60]));
        Case { format: FORMAT, story: String::new(), broke: None, bug: None, reaches: None, calls_max, swarm }
    }

    /// Like `draw`, but `is_served` overrides whether the tier is gRPC.
    pub fn draw_in(seed: u64, is_served: bool) -> Case {
        Case { swarm: Swarm::draw_in(Seed(seed), is_served), ..Case::draw(seed) }
    }

    /// Returns a copy with another seed. The settings and faults are the same, but delays, losses, requests
    /// and scheduling differ.
    pub(crate) fn with_seed(&self, seed: u64) -> Case {
        Case { swarm: Swarm { seed: Seed(seed), ..self.swarm.clone() }, ..self.clone() }
    }

    /// Returns this case, followed by copies with the subsequent seeds.
    pub(crate) fn variants(&self) -> impl Iterator<Item = Case> {
        (0..=VARIANTS).map(|offset| self.with_seed(self.swarm.seed.0.wrapping_add(offset)))
    }

    /// Serializes the case as pretty-printed JSON with a fixed field order.
    pub fn to_text(&self) -> String {
        serde_json::to_string_pretty(self).expect("plain data") + "\n"
    }

    /// Parses and validates a case.
    ///
    /// # Errors
    /// Returns the first error, prefixed with the field's name.
    pub fn parse(text: &str) -> Result<Case, String> {
        let value: Value = serde_json::from_str(text).map_err(|error| format!("not JSON: {error}"))?;
        let format = value.get("format").ok_or("field format: missing")?;
        if !matches!(format.as_u64(), Some(1 | FORMAT)) {
            return Err(format!("field format: {format} is not known; expected {FORMAT}"));
        }
        let mut case: Case = serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(text))
            .map_err(|error| format!("field {}: {}", error.path(), error.inner()))?;
        if case.format == 1 {
            // Format 1 predates catch-up from the WAL, so limit catch-up to keep these cases' behaviour.
            case.swarm.small_sizes.push(SizeGroup::CatchUpEntries);
            case.format = FORMAT;
        }
        case.check().map_err(|error| format!("field {error}"))?;
        Ok(case)
    }

    /// Checks that the case can be run.
    ///
    /// # Errors
    /// Returns the invalid field and the reason.
    pub fn check(&self) -> Result<(), String> {
        let Swarm { members, load, plan, .. } = &self.swarm;
        if *members == 0 || *members > MEMBERS_MAX {
            return Err(format!("swarm.members: expected 1 to {MEMBERS_MAX}, found {members}"));
        }
        for (field, count) in
            [("clients", load.clients.len()), ("keys", load.keys), ("value_bytes_max", load.value_bytes_max)]
        {
            if count == 0 {
                return Err(format!("swarm.load.{field}: must be at least 1"));
            }
        }
        if let Some(last) = plan.faults.iter().map(|planned| planned.at_ms).max()
            && last > plan.ends_ms
        {
            return Err(format!("swarm.plan.ends_ms: {}, but a fault is planned at {last}", plan.ends_ms));
        }
        plan.check(*members).map_err(|error| format!("swarm.{error}"))?;
        if let Some(probe) = self.reaches.as_deref().filter(|probe| !PROBES.contains(probe)) {
            return Err(format!("reaches: unknown probe {probe:?}"));
        }
        match &self.bug {
            Some(bug) => bugs::named(bug).map(|_| ()).map_err(|error| format!("bug: {error}")),
            None => Ok(()),
        }
    }

    /// Loads a case from a file.
    ///
    /// # Errors
    /// Returns the path, the invalid field and the reason.
    pub fn load(path: &Path) -> Result<Case, String> {
        let text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
        Case::parse(&text).map_err(|error| format!("{}: {error}", path.display()))
    }

    /// Saves the case to a new file in `directory` and returns its path. The file is `name.json`, or the
    /// first of `name-2.json`, `name-3.json`, .. that does not exist.
    ///
    /// # Errors
    /// Fails if the file cannot be written.
    pub fn save(&self, directory: &Path, name: &str) -> Result<PathBuf, String> {
        save_new(directory, name, "json", &self.to_text())
    }
}

/// Writes `text` to a new file, which is named as in `Case::save`.
///
/// # Errors
/// Fails if the file cannot be written.
pub fn save_new(directory: &Path, name: &str, extension: &str, text: &str) -> Result<PathBuf, String> {
    let say = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
    std::fs::create_dir_all(directory).map_err(|error| say(directory, error))?;
    for count in 1..=SAME_NAME_MAX {
        let suffix = if count == 1 { String::new() } else { format!("-{count}") };
        let path = directory.join(format!("{name}{suffix}.{extension}"));
        match OpenOptions::new().write(true).create_new(true).open(&path) {
            Ok(mut file) => {
                file.write_all(text.as_bytes()).map_err(|error| say(&path, error))?;
                return Ok(path);
            }
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(say(&path, error)),
        }
    }
    Err(format!("{}: {SAME_NAME_MAX} files named {name} already exist", directory.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn case_round_trips_through_file() {
        let directory = tempfile::tempdir().unwrap();
        for seed in 0..50 {
            let case = Case::draw(seed);
            let path = case.save(directory.path(), "case").unwrap();
            assert_eq!(Case::load(&path), Ok(case), "{}", path.display());
        }
        assert!(directory.path().join("case-50.json").exists(), "a file was overwritten");
    }
}
