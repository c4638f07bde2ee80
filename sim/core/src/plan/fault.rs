//! A fault. Its name in a case file is the variant's, in snake case, and is never changed.

use super::class::FaultClass;
use crate::disk::{Damage, DamagedFile, OperationKind};
use crate::network::{FrameKind, Link};
use serde::{Deserialize, Serialize};

/// A link that holds back for a while what is sent over it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Clog {
    /// Which.
    pub link: Link,
    /// Since the fault.
    pub after_ms: u64,
    /// For so long.
    pub for_ms: u64,
}

/// How a member forgets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Loss {
    /// Its volume is rolled back.
    OldImage,
    /// After a clean stop, the last records of its WAL are overwritten together with their closing record.
    WalTail {
        /// How much.
        size_bytes: usize,
        /// With what.
        filler: u8,
    },
}

/// All machines lose power after a member has forgotten something. It returns first, with the members that never had that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Outage {
    /// They get no entries from the beginning of the fault until the outage.
    pub lagging: Vec<usize>,
    /// Since the loss.
    pub after_ms: u64,
    /// The others return so much later.
    pub for_ms: u64,
}

/// A fault. Members are named by their place.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// The machine loses power and comes back.
    Kill {
        /// Which.
        member: usize,
        /// Without power for so long.
        down_ms: u64,
    },
    /// As `Kill`, in the middle of its so many-th disk operation from now.
    KillAtOperation {
        /// Which.
        member: usize,
        /// How many operations are still done.
        operations: u64,
        /// Without power for so long.
        down_ms: u64,
    },
    /// All machines lose power at once.
    KillAll {
        /// Without power for so long.
        down_ms: u64,
    },
    /// The process ends at once, as by SIGKILL; the machine stays up and keeps what was written.
    Abort {
        /// Which.
        member: usize,
        /// Not started again for so long.
        down_ms: u64,
    },
    /// The machine loses power again and again: in the middle of this many-th disk operation of each of its next
    /// boots.
    Storm {
        /// Which.
        member: usize,
        /// One a boot.
        operations: Vec<u64>,
    },
    /// The member stops as it does on SIGTERM, and starts again at once.
    StopInOrder {
        /// Which.
        member: usize,
    },
    /// The process is paused; its disk and the network are not.
    Pause {
        /// Which.
        member: usize,
        /// For so long.
        for_ms: u64,
    },
    /// Nothing passes these links.
    Cut {
        /// Which.
        links: Vec<Link>,
        /// For so long.
        for_ms: u64,
    },
    /// The leader is cut off: nothing that is sent to it or by it from now on arrives. What is in flight to it
    /// already arrives, but late.
    CutOffLeader {
        /// By the places of the others: what is in flight from there takes so long at least.
        late_ms: Vec<u64>,
        /// For so long.
        for_ms: u64,
    },
    /// The leader is cut off as above, and the last answer of each other member to a heartbeat that confirms reads
    /// arrives at it again and again: the leader of an earlier term counts them and steps down late.
    RepeatAnswers {
        /// One of each member in this time.
        each_ms: u64,
        /// For so long.
        for_ms: u64,
    },
    /// Links hold back what is sent, one after another, and let it go in another order.
    Swizzle {
        /// Which, when and for how long.
        clogs: Vec<Clog>,
    },
    /// Of one kind of frames, some are lost.
    Lose {
        /// On these links.
        links: Vec<Link>,
        /// Which.
        kind: FrameKind,
        /// So many in a million.
        per_million: u32,
        /// For so long.
        for_ms: u64,
    },
    /// Syncs of the log take long.
    SlowSyncs {
        /// Whose.
        member: usize,
        /// So long.
        sync_ms: u64,
        /// For so long.
        for_ms: u64,
    },
    /// Whatever is done to a snapshot on the disk takes long.
    SlowSnapshots {
        /// Whose.
        member: usize,
        /// So long, each time.
        each_ms: u64,
        /// For so long.
        for_ms: u64,
    },
    /// An operation of the disk fails with an input/output error.
    FailDisk {
        /// Whose.
        member: usize,
        /// Of which kind.
        operation: OperationKind,
        /// After so many more of that kind.
        after: u64,
    },
    /// The disk has no room.
    FullDisk {
        /// Whose.
        member: usize,
        /// For so long.
        for_ms: u64,
    },
    /// Durable data of a file is damaged. A member that cannot replace it from its peers stays down.
    Rot {
        /// Whose.
        member: usize,
        /// Which.
        file: DamagedFile,
        /// How.
        damage: Damage,
        /// Where, in millionths of what can be damaged.
        at_per_million: u32,
        /// The machine loses power as well, so that the member comes to read it.
        kills: bool,
    },
    /// The machine loses power and its disk is empty.
    Wipe {
        /// Whose.
        member: usize,
        /// It starts again with its flags after so long; with `None`, when the faults end.
        #[serde(default)]
        stranger_after_ms: Option<u64>,
    },
    /// The data volume is absent for a while, so the path leads to the root file system.
    Unmount {
        /// Whose.
        member: usize,
        /// The machine boots without it. Otherwise it disappears under the process.
        reboots: bool,
        /// It is mounted under the running process. Otherwise the machine reboots with it.
        returns_live: bool,
        /// For so long.
        for_ms: u64,
    },
    /// The machine boots with another machine's volume for a while.
    Misplace {
        /// Which.
        member: usize,
        /// Whose.
        from: usize,
        /// It gets a copy. Otherwise the two volumes are swapped.
        is_copy: bool,
        /// For so long.
        for_ms: u64,
    },
    /// A member loses what it has acknowledged, and no checksum shows it.
    Forget {
        /// Which.
        member: usize,
        /// How.
        loss: Loss,
        /// The loss comes this much later. An image is that old.
        span_ms: u64,
        /// What makes its vote decisive.
        outage: Option<Outage>,
    },
    /// An intruder on the peer port sends a member a snapshot of a state that no member had: see `cluster/intruder.rs`.
    SendSnapshot {
        /// Whom.
        member: usize,
        /// As this member, counted on from the receiver; as no member where that is the receiver itself.
        from: usize,
        /// It has overheard the leader: it sends with its incarnation and term.
        overhears: bool,
        /// In so many pieces.
        pieces: usize,
        /// Of which so many in a million are sent.
        sent_per_million: u32,
        /// Then the machine loses power, for so long; `None` where it does not.
        down_ms: Option<u64>,
    },
    /// The machine loses power, and comes back with a snapshot in its directory that the member never had.
    LeaveSnapshot {
        /// Which.
        member: usize,
        /// Its index is so far beyond what the member had applied.
        ahead: u64,
        /// Without power for so long.
        down_ms: u64,
    },
    /// A member's clock stalls.
    ClockStall {
        /// Whose.
        member: usize,
        /// For so long.
        for_ms: u64,
    },
    /// A machine's clock runs at another rate, also after a start.
    ClockRate {
        /// Which.
        member: usize,
        /// It shows so many microseconds a second; a million is true.
        micros_per_second: u32,
    },
    /// A member's clock jumps forward.
    ClockJump {
        /// Which.
        member: usize,
        /// By so much.
        by_ms: u64,
    },
    /// An operator removes a member and adds a new one in its place. Where one is being replaced already, nothing.
    Replace {
        /// Which.
        member: usize,
        /// The new one is a learner first.
        as_learner: bool,
        /// The old process is left alone for so long.
        lingers_ms: u64,
    },
    /// An operator replaces all members by a later release, one after the other. Where that is being done already, nothing.
    Upgrade {
        /// And then by the earlier one again.
        goes_back: bool,
    },
    /// An operator asks the leader to hand leadership to a member.
    MoveLeader {
        /// Which.
        member: usize,
    },
    /// An operator says that a member is reached at another peer URL.
    MoveMember {
        /// Which.
        member: usize,
    },
    /// A bit of a member's memory changes: of a value that another has superseded. Nothing where clients compact, which would look
    /// at it in passing. The member is no client's until all is healed.
    DamageMemory {
        /// Whose.
        member: usize,
        /// Which, in millionths of what there is.
        at_per_million: u32,
    },
    /// A cutover pauses the clients, and is aborted. Where one is doing so already, nothing.
    CloseGate {
        /// The phase is `Shadow` instead of `Closed`.
        is_shadow: bool,
        /// For so long.
        for_ms: u64,
    },
    /// An operator saves a member's state as a file. Once all has been checked, a new cluster is founded from the last one.
    BackUp {
        /// Whose.
        member: usize,
    },
}

/// A fault and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedFault {
    /// From the start.
    pub at_ms: u64,
    /// What happens.
    pub fault: Fault,
}

impl Fault {
    /// Its name in a case file.
    pub fn name(&self) -> &'static str {
        self.name_and_class().0
    }

    pub(crate) fn class(&self) -> FaultClass {
        self.name_and_class().1
    }

    fn name_and_class(&self) -> (&'static str, FaultClass) {
        match self {
            Fault::Kill { .. } => ("kill", FaultClass::Kills),
            Fault::KillAtOperation { .. } => ("kill_at_operation", FaultClass::KillsAtOperation),
            Fault::KillAll { .. } => ("kill_all", FaultClass::KillsOfAll),
            Fault::Abort { .. } => ("abort", FaultClass::Aborts),
            Fault::Storm { .. } => ("storm", FaultClass::Storms),
            Fault::StopInOrder { .. } => ("stop_in_order", FaultClass::Stops),
            Fault::Pause { .. } => ("pause", FaultClass::Pauses),
            Fault::Cut { .. } => ("cut", FaultClass::Cuts),
            Fault::CutOffLeader { .. } => ("cut_off_leader", FaultClass::CutOffLeaders),
            Fault::RepeatAnswers { .. } => ("repeat_answers", FaultClass::RepeatedAnswers),
            Fault::Swizzle { .. } => ("swizzle", FaultClass::Swizzles),
            Fault::Lose { .. } => ("lose", FaultClass::Losses),
            Fault::SlowSyncs { .. } => ("slow_syncs", FaultClass::SlowSyncs),
            Fault::SlowSnapshots { .. } => ("slow_snapshots", FaultClass::SlowSnapshots),
            Fault::FailDisk { .. } => ("fail_disk", FaultClass::DiskErrors),
            Fault::FullDisk { .. } => ("full_disk", FaultClass::FullDisks),
            Fault::Rot { .. } => ("rot", FaultClass::Rot),
            Fault::Wipe { .. } => ("wipe", FaultClass::Wipes),
            Fault::Unmount { .. } => ("unmount", FaultClass::Unmounts),
            Fault::Misplace { .. } => ("misplace", FaultClass::Misplacements),
            Fault::Forget { loss: Loss::OldImage, .. } => ("forget", FaultClass::OldImages),
            Fault::Forget { .. } => ("forget", FaultClass::LostWalTails),
            Fault::SendSnapshot { .. } => ("send_snapshot", FaultClass::SentSnapshots),
            Fault::LeaveSnapshot { .. } => ("leave_snapshot", FaultClass::LeftSnapshots),
            Fault::ClockStall { .. } => ("clock_stall", FaultClass::ClockStalls),
            Fault::ClockRate { .. } => ("clock_rate", FaultClass::ClockRates),
            Fault::ClockJump { .. } => ("clock_jump", FaultClass::ClockJumps),
            Fault::Replace { .. } => ("replace", FaultClass::Replacements),
            Fault::Upgrade { .. } => ("upgrade", FaultClass::Upgrades),
            Fault::MoveLeader { .. } => ("move_leader", FaultClass::MovedLeaders),
            Fault::MoveMember { .. } => ("move_member", FaultClass::MovedMembers),
            Fault::DamageMemory { .. } => ("damage_memory", FaultClass::DamagedMemory),
            Fault::CloseGate { .. } => ("close_gate", FaultClass::ClosedGates),
            Fault::BackUp { .. } => ("back_up", FaultClass::Backups),
        }
    }

    /// Whether it can leave corruption that shows only at a later start.
    pub(crate) fn is_latent(&self) -> bool {
        matches!(self, Fault::Rot { .. } | Fault::DamageMemory { .. })
    }

    /// The members it names.
    pub fn members(&self) -> Vec<usize> {
        match self {
            Fault::KillAll { .. }
            | Fault::CutOffLeader { .. }
            | Fault::RepeatAnswers { .. }
            | Fault::CloseGate { .. }
            | Fault::Upgrade { .. } => Vec::new(),
            Fault::Kill { member, .. }
            | Fault::KillAtOperation { member, .. }
            | Fault::Abort { member, .. }
            | Fault::Storm { member, .. }
            | Fault::StopInOrder { member }
            | Fault::SlowSyncs { member, .. }
            | Fault::SlowSnapshots { member, .. }
            | Fault::FailDisk { member, .. }
            | Fault::FullDisk { member, .. }
            | Fault::Rot { member, .. }
            | Fault::Wipe { member, .. }
            | Fault::Unmount { member, .. }
            | Fault::DamageMemory { member, .. }
            | Fault::SendSnapshot { member, .. }
            | Fault::LeaveSnapshot { member, .. }
            | Fault::ClockStall { member, .. }
            | Fault::Pause { member, .. }
            | Fault::ClockRate { member, .. }
            | Fault::ClockJump { member, .. }
            | Fault::Replace { member, .. }
            | Fault::MoveLeader { member }
            | Fault::MoveMember { member }
            | Fault::BackUp { member } => vec![*member],
            Fault::Misplace { member, from, .. } => vec![*member, *from],
            Fault::Forget { member, outage, .. } => {
                outage.iter().flat_map(|outage| &outage.lagging).chain([member]).copied().collect()
            }
            Fault::Cut { links, .. } | Fault::Lose { links, .. } => {
                links.iter().flat_map(|link| [link.from, link.to]).collect()
            }
            Fault::Swizzle { clogs } => {
                clogs.iter().flat_map(|clog| [clog.link.from, clog.link.to]).collect()
            }
        }
    }
}
