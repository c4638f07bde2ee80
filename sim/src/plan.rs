//! The plan: which faults a run has, and when. It is drawn before the run, so that it can be run again with fewer
//! faults.
//!
//! A plan is plain data. Every fault has its own duration, so any of them can be left out without a change to the
//! others. Each is drawn from a stream of its own (its class and its ordinal in the class), so that one more class, or
//! one fault less in another class, does not change it.
//!
//! **The fault atlas.** A member whose files are damaged or gone must not start again under its old name: votes and
//! acknowledgements may be missing. So only members of one minority, drawn first (`fragile`), ever lose data, and the
//! liveness phase keeps no other members failed: the rest is always a quorum. Where an operator replaces members, none is
//! lost otherwise: those that are on their way are missing already. Nor where he replaces releases: that needs all members.

mod class;
mod draw;
mod fault;
mod liveness;

pub use class::{FaultClass, Rates};
pub use fault::{Clog, Fault, PlannedFault};
pub use liveness::Liveness;

use crate::random::Seed;
use draw::Targets;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// Faults begin until then; after that the cluster is healed and must recover.
const FAULTS_MS: [u64; 4] = [5000, 20_000, 20_000, 30_000];

/// As above, of a cluster that is founded from a backup.
const RESTORATION_MS: u64 = 2000;

/// The faults of a run, in order of time.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Each with when it happens.
    pub faults: Vec<PlannedFault>,
    /// When the cluster is healed, from the start.
    pub ends_ms: u64,
    /// What is not healed then, but only once every client was served without it.
    #[serde(rename = "aftermath")]
    pub liveness: Liveness,
}

impl Plan {
    /// A plan for so many members.
    pub fn draw(seed: Seed, members: usize, rates: &Rates) -> Plan {
        Plan::draw_for(seed, members, false, rates)
    }

    /// A witness is always among the fragile members, because during the faults the others may have one copy fewer.
    pub(crate) fn draw_for(seed: Seed, members: usize, has_witness: bool, rates: &Rates) -> Plan {
        let mut places: Vec<usize> = (0..members).collect();
        seed.stream("plan/fragile").shuffle(&mut places);
        places.sort_by_key(|place| has_witness && *place != members - 1);
        places.truncate((members - 1) / 2);
        let ends_ms = seed.stream("plan/ends").pick(&FAULTS_MS);
        let targets = Targets { members, fragile: places };
        let mut faults = Vec::new();
        let replaces = members > 1 && rates.0.contains_key(&FaultClass::Replacements);
        let needs_all = replaces || rates.0.contains_key(&FaultClass::Upgrades);
        let is_on = |class: &FaultClass| !needs_all || !class.is_final();
        for (class, count) in rates.0.iter().filter(|(class, _)| is_on(class)) {
            faults.extend((0..*count).filter_map(|ordinal| targets.planned(*class, seed, ordinal, ends_ms)));
        }
        // Stable: of two at one time, the class that is named first.
        faults.sort_by_key(|planned| planned.at_ms);
        let liveness = if needs_all { Liveness::default() } else { Liveness::draw(seed, &targets) };
        Plan { faults, ends_ms, liveness }
    }

    /// For a cluster that is founded from a backup: machines fail as they begin, and a little later.
    pub fn of_restoration(seed: Seed, members: usize) -> Plan {
        const LATER: [FaultClass; 5] = [
            FaultClass::Kills,
            FaultClass::Aborts,
            FaultClass::KillsOfAll,
            FaultClass::Cuts,
            FaultClass::SlowSyncs,
        ];
        let mut stream = seed.stream("plan/restoration");
        let mut faults = Vec::new();
        for member in 0..members {
            if stream.happens(500_000) {
                let (operations, down_ms) = (stream.within(0..60), stream.within(1..300));
                let fault = Fault::KillAtOperation { member, operations, down_ms };
                faults.push(PlannedFault { at_ms: 0, fault });
            }
        }
        let targets = Targets { members, fragile: Vec::new() };
        let later = LATER.into_iter().filter(|_| stream.happens(300_000));
        faults.extend(later.filter_map(|class| targets.planned(class, seed, 0, RESTORATION_MS)));
        faults.sort_by_key(|planned| planned.at_ms);
        Plan { faults, ends_ms: RESTORATION_MS, liveness: Liveness::default() }
    }

    /// The members whose memory is to be damaged.
    pub fn damaged_memories(&self) -> impl Iterator<Item = usize> {
        self.faults.iter().filter_map(|planned| match planned.fault {
            Fault::DamageMemory { member, .. } => Some(member),
            _ => None,
        })
    }

    /// Whether it can be run with so many members.
    ///
    /// # Errors
    /// The first fault, by its place, that names a member that does not exist; or more members that are lost for
    /// good or kept failed than the others can do without.
    pub fn check(&self, members: usize) -> Result<(), String> {
        let mut lost: BTreeSet<usize> = self.liveness.rest.iter().copied().collect();
        for (place, PlannedFault { fault, .. }) in self.faults.iter().enumerate() {
            let named = fault.members();
            if let Some(member) = named.iter().find(|member| **member >= members) {
                return Err(format!(
                    "plan.faults[{place}] ({}): member {member} does not exist in a cluster of {members} (members count from 0)",
                    fault.name()
                ));
            }
            if fault.is_final() {
                lost.extend(named);
            }
        }
        self.liveness.check(members)?;
        let replaces = self.faults.iter().any(|planned| matches!(planned.fault, Fault::Replace { .. }));
        if replaces && members == 1 {
            return Err(
                "plan: cannot replace the only member: a cluster does not remove its last voter".to_owned()
            );
        }
        let upgrades = self.faults.iter().any(|planned| matches!(planned.fault, Fault::Upgrade { .. }));
        if (replaces || upgrades) && !lost.is_empty() {
            return Err(format!(
                "plan: members are replaced while {lost:?} are lost or kept down, so the rest may not be a quorum"
            ));
        }
        if lost.len() > (members - 1) / 2 {
            return Err(format!(
                "plan: members {lost:?} of {members} are lost or kept down, and the rest are not a quorum"
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
