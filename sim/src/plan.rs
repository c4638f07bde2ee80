//! The faults of a run.

use crate::disk::{Damage, DamagedFile, OperationKind};
use crate::network::{FrameKind, Link};
use crate::random::Seed;
use sim_core::plan as full;
use std::collections::BTreeMap;

pub use full::{Clog, Liveness};

serde_as_full!(Fault, FaultClass, Rates, PlannedFault, Plan);

subset! {
    #[derive(Clone, Debug, PartialEq, Eq)]
    enum Fault {
        Kill { member: usize, down_ms: u64 },
        KillAtOperation { member: usize, operations: u64, down_ms: u64 },
        KillAll { down_ms: u64 },
        Abort { member: usize, down_ms: u64 },
        Storm { member: usize, operations: Vec<u64> },
        StopInOrder { member: usize },
        Pause { member: usize, for_ms: u64 },
        Cut { links: Vec<Link>, for_ms: u64 },
        CutOffLeader { late_ms: Vec<u64>, for_ms: u64 },
        RepeatAnswers { each_ms: u64, for_ms: u64 },
        Swizzle { clogs: Vec<Clog> },
        Lose { links: Vec<Link>, kind: FrameKind, per_million: u32, for_ms: u64 },
        SlowSyncs { member: usize, sync_ms: u64, for_ms: u64 },
        SlowSnapshots { member: usize, each_ms: u64, for_ms: u64 },
        FailDisk { member: usize, operation: OperationKind, after: u64 },
        FullDisk { member: usize, for_ms: u64 },
        Rot { member: usize, file: DamagedFile, damage: Damage, at_per_million: u32, kills: bool },
        Wipe { member: usize, stranger_after_ms: Option<u64> },
        SendSnapshot { member: usize, from: usize, overhears: bool, pieces: usize, sent_per_million: u32, down_ms: Option<u64> },
        LeaveSnapshot { member: usize, ahead: u64, down_ms: u64 },
        ClockStall { member: usize, for_ms: u64 },
        ClockRate { member: usize, micros_per_second: u32 },
        ClockJump { member: usize, by_ms: u64 },
        Replace { member: usize, as_learner: bool, lingers_ms: u64 },
        Upgrade { goes_back: bool },
        MoveLeader { member: usize },
        MoveMember { member: usize },
        DamageMemory { member: usize, at_per_million: u32 },
        BackUp { member: usize },
    }
}
delegate! { Fault:
    fn name(&self) -> &'static str;
    fn members(&self) -> Vec<usize>;
}

impl Fault {
    /// Whether the member may be unable to start or to serve afterwards.
    pub fn is_final(&self) -> bool {
        matches!(self, Fault::Rot { .. } | Fault::Wipe { .. } | Fault::DamageMemory { .. })
    }
}

subset! {
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    enum FaultClass {
        Kills, KillsAtOperation, KillsOfAll, Aborts, Storms, Stops, Pauses, Cuts, CutOffLeaders, RepeatedAnswers, Swizzles,
        Losses, SlowSyncs, SlowSnapshots, DiskErrors, FullDisks, Rot, Wipes, SentSnapshots, LeftSnapshots, ClockRates, ClockJumps,
        ClockStalls, Replacements, MovedLeaders, MovedMembers, Upgrades, Backups, DamagedMemory,
    }
}

impl FaultClass {
    pub fn all() -> impl Iterator<Item = FaultClass> {
        full::FaultClass::all().filter_map(FaultClass::narrow)
    }

    pub fn name(self) -> &'static str {
        full::FaultClass::from(&self).name()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rates(pub BTreeMap<FaultClass, u64>);

impl From<&Rates> for full::Rates {
    fn from(rates: &Rates) -> Self {
        Self(rates.0.iter().map(|(class, count)| (class.into(), *count)).collect())
    }
}

impl Rates {
    pub(crate) fn narrow(full: full::Rates) -> Rates {
        Rates(
            full.0
                .into_iter()
                .filter_map(|(class, count)| Some((FaultClass::narrow(class)?, count)))
                .collect(),
        )
    }

    pub fn draw(seed: Seed) -> Rates {
        Rates::narrow(full::Rates::draw(seed))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedFault {
    pub at_ms: u64,
    pub fault: Fault,
}

impl From<&PlannedFault> for full::PlannedFault {
    fn from(PlannedFault { at_ms, fault }: &PlannedFault) -> Self {
        Self { at_ms: *at_ms, fault: fault.into() }
    }
}

impl PlannedFault {
    fn narrow(full: full::PlannedFault) -> Option<PlannedFault> {
        Some(PlannedFault { at_ms: full.at_ms, fault: Fault::narrow(full.fault)? })
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    pub faults: Vec<PlannedFault>,
    pub ends_ms: u64,
    pub liveness: Liveness,
}

impl From<&Plan> for full::Plan {
    fn from(Plan { faults, ends_ms, liveness }: &Plan) -> Self {
        Self {
            faults: faults.iter().map(Into::into).collect(),
            ends_ms: *ends_ms,
            liveness: liveness.clone(),
        }
    }
}

delegate! { Plan: fn check(&self, members: usize) -> Result<(), String>; }

impl Plan {
    pub(crate) fn narrow(full::Plan { faults, ends_ms, liveness }: full::Plan) -> Plan {
        Plan { faults: faults.into_iter().filter_map(PlannedFault::narrow).collect(), ends_ms, liveness }
    }

    pub fn draw(seed: Seed, members: usize, rates: &Rates) -> Plan {
        Plan::narrow(full::Plan::draw(seed, members, &rates.into()))
    }

    pub fn of_restoration(seed: Seed, members: usize) -> Plan {
        Plan::narrow(full::Plan::of_restoration(seed, members))
    }

    pub fn damaged_memories(&self) -> impl Iterator<Item = usize> {
        Vec::from_iter(full::Plan::from(self).damaged_memories()).into_iter()
    }
}
