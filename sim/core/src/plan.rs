//! The fault plan of a run. It is drawn in advance, so that the run can be repeated with fewer faults.
//!
//! A plan is plain data. Every fault has its own duration, so any fault can be removed without affecting the
//! others. Each is drawn from its own stream, named by its class and its ordinal in the class, so adding a
//! class or removing a fault does not change it.
//!
//! Faults are drawn independently of each other and of the cluster's features, so they can add up to more
//! than the cluster can survive. `run::tolerance` then waives the progress checks, but no others.

mod class;
mod draw;
mod fault;
mod liveness;

pub use class::{FaultClass, Rates};
pub use fault::{Clog, Fault, Loss, Outage, PlannedFault};
pub use liveness::Liveness;

use crate::random::Seed;
use draw::Targets;
use serde::{Deserialize, Serialize};

/// The possible durations of the fault phase, after which the cluster is healed and must recover.
const FAULTS_MS: [u64; 4] = [5000, 20_000, 20_000, 30_000];

/// The duration of the fault phase for a cluster that is restored from a backup.
const RESTORATION_MS: u64 = 2000;

/// The share of runs in which most faults target a single member.
const FAVORITE_PER_MILLION: u32 = 250_000;

/// Among the runs that roll a member back to an old disk image, the share that roll back all members.
const ALL_OLD_IMAGES_PER_MILLION: u32 = 300_000;

/// The faults of a run, in chronological order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The faults and their times.
    pub faults: Vec<PlannedFault>,
    /// When the cluster is healed, measured from the start of the run.
    pub ends_ms: u64,
    /// The failures that remain after `ends_ms`, until every client has been served.
    #[serde(rename = "aftermath")]
    pub liveness: Liveness,
}

/// Extends the first old disk image to the whole cluster, as when all machines are restored from one set of
/// disk snapshots.
fn old_images_of_the_others(faults: &[PlannedFault], members: usize) -> Vec<PlannedFault> {
    let first = faults.iter().find_map(|planned| match planned.fault {
        Fault::Forget {
            member,
            loss: loss @ (Loss::OldImage | Loss::OldCopy | Loss::LiveCopy),
            span_ms,
            ..
        } => Some((planned.at_ms, member, loss, span_ms)),
        _ => None,
    });
    let Some((at_ms, first, loss, span_ms)) = first else { return Vec::new() };
    let forget = |member| Fault::Forget { member, loss, span_ms, outage: None };
    (0..members)
        .filter(|member| *member != first)
        .map(|member| PlannedFault { at_ms, fault: forget(member) })
        .collect()
}

impl Plan {
    /// Draws a plan for a cluster of `members`.
    pub fn draw(seed: Seed, members: usize, rates: &Rates) -> Plan {
        let mut places: Vec<usize> = (0..members).collect();
        seed.stream("plan/fragile").shuffle(&mut places);
        places.truncate((members - 1) / 2);
        let ends_ms = seed.stream("plan/ends").pick(&FAULTS_MS);
        let favorite =
            seed.stream("plan/favorite").happens(FAVORITE_PER_MILLION).then(|| places.first().copied());
        let targets = Targets { members, fragile: places, favorite: favorite.flatten() };
        let mut faults = Vec::new();
        for (class, count) in &rates.0 {
            faults.extend((0..*count).filter_map(|ordinal| targets.planned(*class, seed, ordinal, ends_ms)));
        }
        if seed.stream("plan/all old images").happens(ALL_OLD_IMAGES_PER_MILLION) {
            faults.extend(old_images_of_the_others(&faults, members));
        }
        // The sort is stable, so simultaneous faults stay in class order.
        faults.sort_by_key(|planned| planned.at_ms);
        Plan { faults, ends_ms, liveness: Liveness::draw(seed, &targets) }
    }

    /// Draws a plan for a restored cluster, whose machines fail during the restore and shortly after it.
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
        let targets = Targets { members, fragile: Vec::new(), favorite: None };
        let later = LATER.into_iter().filter(|_| stream.happens(300_000));
        faults.extend(later.filter_map(|class| targets.planned(class, seed, 0, RESTORATION_MS)));
        faults.sort_by_key(|planned| planned.at_ms);
        Plan { faults, ends_ms: RESTORATION_MS, liveness: Liveness::default() }
    }

    /// Returns the members whose memory the plan corrupts.
    pub fn damaged_memories(&self) -> impl Iterator<Item = usize> {
        self.faults.iter().filter_map(|planned| match planned.fault {
            Fault::DamageMemory { member, .. } => Some(member),
            _ => None,
        })
    }

    /// Checks that the plan can run on a cluster of `members`.
    ///
    /// # Errors
    /// Fails if a fault names a nonexistent member, or replaces the only member.
    pub fn check(&self, members: usize) -> Result<(), String> {
        for (place, PlannedFault { fault, .. }) in self.faults.iter().enumerate() {
            let named = fault.members();
            if let Some(member) = named.iter().find(|member| **member >= members) {
                return Err(format!(
                    "plan.faults[{place}] ({}): member {member} does not exist in a cluster of {members} (members count from 0)",
                    fault.name()
                ));
            }
        }
        self.liveness.check(members)?;
        let replaces = self.faults.iter().any(|planned| matches!(planned.fault, Fault::Replace { .. }));
        if replaces && members == 1 {
            return Err(
                "plan: cannot replace the only member: a cluster does not remove its last voter".to_owned()
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
