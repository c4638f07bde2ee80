//! Counts the runs for each combination of a feature and a fault class.

use crate::case::Case;
use crate::plan::FaultClass;
use crate::run::Report;
use crate::served::Tier;
use crate::summary::table::render;
use crate::swarm::Swarm;
use crate::workload::Role;
use comfy_table::CellAlignment::{Left, Right};
use comfy_table::Table;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// A feature's name, and whether a run has it.
type Feature = (&'static str, fn(&Swarm) -> bool);

const FEATURES: [Feature; 11] = [
    ("witness", Swarm::has_witness),
    ("rejoin", |swarm| swarm.rejoins && swarm.members > 1),
    ("priority", |swarm| swarm.priorities.iter().min() != swarm.priorities.iter().max()),
    ("budget", |swarm| swarm.memory_budget_bytes().is_some()),
    ("quota", |swarm| swarm.load.frees_space),
    ("pressure", |swarm| swarm.compacts_on_pressure),
    ("alarm", |swarm| swarm.raises_alarms),
    ("older peer", |swarm| swarm.older_peer.is_some()),
    ("no pre-vote", |swarm| swarm.skips_pre_votes),
    ("auth", |swarm| swarm.load.clients.contains(&Role::Users)),
    ("gRPC", |swarm| swarm.tier != Tier::Members),
];
const VALUE_ROT: &str = "value_rot";
const LASTING_MINORITY: &str = "failed_minority";

/// Pairs that cannot run together, each with the reason.
const IMPOSSIBLE: [(&str, &str, &str); 1] =
    [("damaged_memory", "quota", "clients that free space compact, which would find the damage in passing")];

/// Run counts by fault class and feature.
#[derive(Debug, Default)]
pub(super) struct Pairs(BTreeMap<(&'static str, &'static str), u64>);

fn faults() -> impl Iterator<Item = &'static str> {
    FaultClass::all().map(FaultClass::name).chain([VALUE_ROT, LASTING_MINORITY])
}

impl Pairs {
    /// Counts only the faults that were injected while the run was checked.
    pub(super) fn add(&mut self, Case { swarm, .. }: &Case, report: &Report) {
        let compacts = swarm.load.clients.contains(&Role::Compactions);
        let classes = swarm.plan.faults[..report.faults].iter().map(|planned| planned.fault.class());
        let classes = classes.filter(|class| *class != FaultClass::DamagedMemory || !compacts);
        let mut faults = BTreeSet::from_iter(classes.map(FaultClass::name));
        faults.extend(swarm.has_value_rot().then_some(VALUE_ROT));
        let is_complete = report.faults == swarm.plan.faults.len();
        faults.extend((is_complete && !swarm.plan.liveness.rest.is_empty()).then_some(LASTING_MINORITY));
        for (feature, _) in FEATURES.iter().filter(|(_, is_on)| is_on(swarm)) {
            faults.iter().for_each(|fault| *self.0.entry((fault, feature)).or_default() += 1);
        }
    }

    /// Fails if a pair never ran and is not listed in `IMPOSSIBLE`.
    pub(super) fn require_all(&self) -> Result<(), String> {
        let all = faults().flat_map(|fault| FEATURES.map(|(feature, _)| (fault, feature)));
        let has_reason = |pair| IMPOSSIBLE.iter().any(|(fault, feature, _)| (*fault, *feature) == pair);
        let empty = all.filter(|pair| !self.0.contains_key(pair) && !has_reason(*pair));
        let empty = Vec::from_iter(empty.map(|(fault, feature)| format!("{fault} with {feature}")));
        match empty.is_empty() {
            true => Ok(()),
            false => Err(format!(
                "no seed ran {}: run more seeds, draw them independently, or state the reason in {}",
                empty.join(", "),
                file!()
            )),
        }
    }
}

impl fmt::Display for Pairs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new();
        table.add_row(["runs"].into_iter().chain(FEATURES.map(|(name, _)| name)));
        for fault in faults() {
            let counts = FEATURES.map(|(feature, _)| self.0.get(&(fault, feature)).unwrap_or(&0).to_string());
            table.add_row([fault.to_owned()].into_iter().chain(counts));
        }
        f.write_str(&render(table, &[[Left].as_slice(), &[Right; FEATURES.len()]].concat(), ""))?;
        IMPOSSIBLE
            .iter()
            .try_for_each(|(fault, feature, reason)| writeln!(f, "never {fault} with {feature}: {reason}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nightly_seeds_draw_every_possible_pair() {
        let mut pairs = Pairs::default();
        assert!(pairs.require_all().unwrap_err().contains("old_images with witness"));
        for case in (0..5000).map(Case::draw) {
            pairs.add(&case, &Report { faults: case.swarm.plan.faults.len(), ..Report::default() });
        }
        assert_eq!(pairs.require_all(), Ok(()));
        assert!(IMPOSSIBLE.iter().all(|(fault, feature, _)| !pairs.0.contains_key(&(fault, feature))));
    }
}
