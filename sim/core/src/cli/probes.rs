//! Tracks which probes the seeds reach, and runs saved cases to cover the remaining ones.

use crate::case::Case;
use crate::corpus;
use crate::probes::{DIRECTED, PROBES};
use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

/// A probe that at most this many seeds reach is rare: any code change may cause it to be missed.
const RARE_SEEDS_MAX: usize = 3;

/// The first seeds that reached each probe.
#[derive(Debug, Default)]
pub(super) struct Reached(BTreeMap<&'static str, Vec<u64>>);

impl Reached {
    pub(super) fn add(&mut self, seed: u64, probes: impl Iterator<Item = &'static str>) {
        for probe in probes {
            let seeds = self.0.entry(probe).or_default();
            if seeds.len() <= RARE_SEEDS_MAX {
                seeds.push(seed);
            }
        }
    }

    pub(super) fn missing(&self) -> Vec<&'static str> {
        PROBES.iter().copied().filter(|probe| !self.0.contains_key(probe)).collect()
    }

    pub(super) fn save_rare(&self, draw: impl Fn(u64) -> Case) -> Result<(), String> {
        for (&probe, seeds) in self.0.iter().filter(|(_, seeds)| seeds.len() <= RARE_SEEDS_MAX) {
            if !DIRECTED.contains(&probe) && saved_case(probe)?.is_none() {
                let case = Case { reaches: Some(probe.to_owned()), ..draw(seeds[0]) };
                println!("saved {}", case.save(&directory(), probe)?.display());
            }
        }
        Ok(())
    }

    pub(super) fn reach_missing(&self) -> Result<(), String> {
        let mut errors = Vec::new();
        for probe in self.missing() {
            if DIRECTED.contains(&probe) {
                println!("{probe}: left to its directed test in `cargo test`");
                continue;
            }
            let Some((path, case)) = saved_case(probe)? else {
                errors.push(format!(
                    "no seed reached the probe {probe}: run more seeds with --save-rare, or write a directed test"
                ));
                continue;
            };
            match corpus::check(&case) {
                Ok(()) => println!("{probe}: reached by {}", path.display()),
                Err(error) => errors.push(format!("{error}\nreplay: {}", super::failure::replay(&path))),
            }
        }
        if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
    }
}

impl fmt::Display for Reached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} probes reached", self.0.len(), PROBES.len())
    }
}

fn directory() -> PathBuf {
    corpus::directory().join("probes")
}

/// The case that was saved for a probe, or a regression case that must reach it.
fn saved_case(probe: &str) -> Result<Option<(PathBuf, Case)>, String> {
    let own = Some(directory().join(format!("{probe}.json"))).filter(|path| path.exists());
    for path in own.into_iter().chain(corpus::files()?) {
        let case = Case::load(&path)?;
        if case.reaches.as_deref() == Some(probe) {
            return Ok(Some((path, case)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn probe_without_seed_or_saved_case_is_an_error() {
        let unsaved = *PROBES.iter().find(|probe| saved_case(probe).unwrap().is_none()).unwrap();
        let mut reached = Reached::default();
        reached.add(0, PROBES.iter().copied().filter(|probe| *probe != unsaved));
        assert!(reached.reach_missing().unwrap_err().contains(unsaved));
        reached.add(1, [unsaved].into_iter());
        assert_eq!(reached.reach_missing(), Ok(()));
    }

    #[test]
    fn probe_that_an_integration_test_requires_needs_no_seed() {
        let mut reached = Reached::default();
        reached.add(0, PROBES.iter().copied().filter(|probe| *probe != "read_waited_for_memory"));
        assert_eq!(reached.missing(), ["read_waited_for_memory"]);
        assert_eq!(reached.reach_missing(), Ok(()));
    }
}
