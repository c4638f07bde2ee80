//! Fault classes. Each class is either frequent in a run or absent, because many faults of a few classes find
//! more bugs than a few faults of every class.

use crate::random::Seed;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Faults of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs, reason = "each has the name of its `Fault`")]
pub enum FaultClass {
    Kills,
    KillsAtOperation,
    KillsOfAll,
    Aborts,
    Storms,
    Stops,
    Pauses,
    Cuts,
    CutOffLeaders,
    RepeatedAnswers,
    Swizzles,
    Losses,
    SlowSyncs,
    SlowSnapshots,
    DiskErrors,
    FullDisks,
    Rot,
    Wipes,
    SentSnapshots,
    LeftSnapshots,
    ClockRates,
    ClockJumps,
    ClockStalls,
    Replacements,
    MovedLeaders,
    MovedMembers,
    Upgrades,
    Backups,
    DamagedMemory,
    ClosedGates,
    Unmounts,
    Misplacements,
    OldImages,
    LostWalTails,
}

/// The number of faults of each class in a run. A missing class is disabled.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Rates(pub BTreeMap<FaultClass, u64>);

/// Each class, with its name and its maximum number of faults per run. The names seed random streams, so they
/// must never change.
const CLASSES: [(FaultClass, &str, u64); 34] = [
    (FaultClass::Kills, "kills", 8),
    (FaultClass::KillsAtOperation, "kills_at_operation", 8),
    (FaultClass::KillsOfAll, "kills_of_all", 3),
    (FaultClass::Aborts, "aborts", 8),
    (FaultClass::Storms, "storms", 3),
    (FaultClass::Stops, "stops", 3),
    (FaultClass::Pauses, "pauses", 4),
    (FaultClass::Cuts, "cuts", 8),
    (FaultClass::CutOffLeaders, "cut_off_leaders", 6),
    (FaultClass::RepeatedAnswers, "repeated_answers", 6),
    (FaultClass::Swizzles, "swizzles", 3),
    (FaultClass::Losses, "losses", 6),
    (FaultClass::SlowSyncs, "slow_syncs", 4),
    (FaultClass::SlowSnapshots, "slow_snapshots", 3),
    (FaultClass::DiskErrors, "disk_errors", 8),
    (FaultClass::FullDisks, "full_disks", 3),
    (FaultClass::Rot, "rot", 3),
    (FaultClass::Wipes, "wipes", 2),
    (FaultClass::SentSnapshots, "sent_snapshots", 6),
    (FaultClass::LeftSnapshots, "left_snapshots", 3),
    (FaultClass::ClockRates, "clock_rates", 4),
    (FaultClass::ClockJumps, "clock_jumps", 3),
    (FaultClass::ClockStalls, "clock_stalls", 3),
    (FaultClass::Replacements, "replacements", 4),
    (FaultClass::MovedLeaders, "moved_leaders", 6),
    (FaultClass::MovedMembers, "moved_members", 6),
    (FaultClass::Upgrades, "upgrades", 3),
    (FaultClass::Backups, "backups", 3),
    (FaultClass::DamagedMemory, "damaged_memory", 2),
    (FaultClass::ClosedGates, "closed_gates", 3),
    (FaultClass::Unmounts, "unmounts", 3),
    (FaultClass::Misplacements, "misplacements", 2),
    (FaultClass::OldImages, "old_images", 2),
    (FaultClass::LostWalTails, "lost_wal_tails", 1),
];

impl Rates {
    /// Draws the rates. Each class is enabled with a per-run probability between 10% and 50%.
    pub fn draw(seed: Seed) -> Rates {
        let on_per_million = seed.stream("swarm/rates").pick(&[100_000, 250_000, 500_000]);
        let draw = |(class, name, most): &(FaultClass, &str, u64)| {
            let mut stream = seed.stream(&format!("swarm/rates/{name}"));
            // Make the classes from `Unmounts` on rarer. Each can disable a member for the rest of the run,
            // which would leave few runs for the final phases.
            let share = if *class >= FaultClass::Unmounts { 3 } else { 1 };
            let is_on = stream.happens(on_per_million / share);
            is_on.then(|| (*class, stream.within(1..most + 1)))
        };
        Rates(CLASSES.iter().filter_map(draw).collect())
    }
}

impl FaultClass {
    /// Returns all classes.
    pub fn all() -> impl Iterator<Item = FaultClass> {
        CLASSES.iter().map(|(class, ..)| *class)
    }

    /// Returns the class's name.
    pub fn name(self) -> &'static str {
        let named = CLASSES.iter().find(|(class, ..)| *class == self);
        named.expect("the table has every class").1
    }
}
