//! The faults that a plan can contain. Case files use the variants' names in snake case, so these must never
//! change.

use super::class::FaultClass;
use crate::disk::{Damage, DamagedFile, OperationKind};
use crate::network::{FrameKind, Link};
use serde::{Deserialize, Serialize};

/// A link that temporarily holds back its frames.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Clog {
    /// The affected link.
    pub link: Link,
    /// The delay from the start of the fault.
    pub after_ms: u64,
    /// The duration of the clog.
    pub for_ms: u64,
}

/// How a member loses data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Loss {
    /// Its volume is rolled back.
    OldImage,
    /// A copy from a clean stop is later written over its files.
    OldCopy,
    /// Like `OldCopy`, but the copy is taken in one instant while the member runs.
    LiveCopy,
    /// After a clean stop, the last records of its WAL are overwritten together with their closing record.
    WalTail {
        /// The number of bytes to overwrite.
        size_bytes: usize,
        /// The byte to overwrite them with.
        filler: u8,
    },
}

/// A power failure of all machines after a member has lost entries. That member restarts first, together with
/// the members that never had the entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Outage {
    /// The members that receive no entries from the start of the fault until the outage.
    pub lagging: Vec<usize>,
    /// The delay from the loss to the outage.
    pub after_ms: u64,
    /// How much later the other members restart.
    pub for_ms: u64,
}

/// A fault. Members are identified by their index.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum Fault {
    /// The machine loses power and restarts.
    Kill {
        /// The affected member.
        member: usize,
        /// The duration of the power failure.
        down_ms: u64,
    },
    /// Like `Kill`, but in the middle of a disk operation.
    KillAtOperation {
        /// The affected member.
        member: usize,
        /// The number of disk operations that complete first.
        operations: u64,
        /// The duration of the power failure.
        down_ms: u64,
    },
    /// All machines lose power at once.
    KillAll {
        /// The duration of the power failure.
        down_ms: u64,
    },
    /// The process is killed, as by SIGKILL. The machine stays up, so no writes are lost.
    Abort {
        /// The affected member.
        member: usize,
        /// The delay before the restart.
        down_ms: u64,
    },
    /// The machine loses power repeatedly, during a disk operation in each of its next boots.
    Storm {
        /// The affected member.
        member: usize,
        /// For each boot, the number of disk operations that complete first.
        operations: Vec<u64>,
    },
    /// The member stops gracefully, as on SIGTERM, and restarts immediately.
    StopInOrder {
        /// The affected member.
        member: usize,
    },
    /// The process is paused; its disk and the network are not.
    Pause {
        /// The affected member.
        member: usize,
        /// The duration of the pause.
        for_ms: u64,
    },
    /// The links drop all frames.
    Cut {
        /// The affected links.
        links: Vec<Link>,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// The leader is partitioned: all new frames to and from it are lost. Frames already in flight to it
    /// arrive late.
    CutOffLeader {
        /// The minimum delay of the frames in flight from each other member, in index order.
        late_ms: Vec<u64>,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// Like `CutOffLeader`, but each follower's last response to a read-index heartbeat is redelivered
    /// repeatedly. The deposed leader counts these responses and steps down late.
    RepeatAnswers {
        /// The interval between redeliveries.
        each_ms: u64,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// Links are clogged one after another, and unclogged in a different order.
    Swizzle {
        /// The links and their schedules.
        clogs: Vec<Clog>,
    },
    /// Some frames of one kind are lost.
    Lose {
        /// The affected links.
        links: Vec<Link>,
        /// The affected kind of frame.
        kind: FrameKind,
        /// The loss rate.
        per_million: u32,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// WAL syncs are slow.
    SlowSyncs {
        /// The affected member.
        member: usize,
        /// The duration of each sync.
        sync_ms: u64,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// Disk operations on snapshots are slow.
    SlowSnapshots {
        /// The affected member.
        member: usize,
        /// The duration of each operation.
        each_ms: u64,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// A disk operation fails with an I/O error.
    FailDisk {
        /// The affected member.
        member: usize,
        /// The kind of operation that fails.
        operation: OperationKind,
        /// The number of operations of that kind that succeed first.
        after: u64,
    },
    /// The disk is full.
    FullDisk {
        /// The affected member.
        member: usize,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// A file's durable data is corrupted. A member that cannot repair it from its peers stays down.
    Rot {
        /// The affected member.
        member: usize,
        /// The kind of file.
        file: DamagedFile,
        /// The kind of corruption.
        damage: Damage,
        /// The position, in millionths of the eligible bytes.
        at_per_million: u32,
        /// Whether the machine also loses power, so that the member reads the file when it restarts.
        kills: bool,
    },
    /// The machine loses power and its disk is wiped.
    Wipe {
        /// The affected member.
        member: usize,
        /// The delay before it restarts with its old flags. With `None`, it restarts when the faults end.
        #[serde(default)]
        stranger_after_ms: Option<u64>,
    },
    /// The data volume is unmounted for a while, so the data directory is on the root file system.
    Unmount {
        /// The affected member.
        member: usize,
        /// Whether the machine reboots without the volume. Otherwise it is unmounted under the running
        /// process.
        reboots: bool,
        /// Whether the volume is remounted under the running process. Otherwise the machine reboots with it.
        returns_live: bool,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// The machine boots with another machine's volume for a while.
    Misplace {
        /// The affected member.
        member: usize,
        /// The member whose volume is used.
        from: usize,
        /// Whether the machine gets a copy. Otherwise the two volumes are swapped.
        is_copy: bool,
        /// The duration of the fault.
        for_ms: u64,
    },
    /// A member loses acknowledged entries in a way that no checksum detects.
    Forget {
        /// The affected member.
        member: usize,
        /// The kind of loss.
        loss: Loss,
        /// The delay until the loss, which is also the age of an old disk image.
        span_ms: u64,
        /// An optional outage that makes the member's vote decisive.
        outage: Option<Outage>,
    },
    /// An unknown peer sends a forged snapshot to a member's peer port (`cluster/intruder.rs`).
    SendSnapshot {
        /// The receiver.
        member: usize,
        /// The offset from the receiver's index to the claimed sender's. If that is the receiver, a
        /// non-member's ID is used.
        from: usize,
        /// Whether the sender impersonates the leader, using its incarnation and term.
        overhears: bool,
        /// The number of chunks that the snapshot is split into.
        pieces: usize,
        /// The share of the chunks that are sent.
        sent_per_million: u32,
        /// The duration of a subsequent power failure, if any.
        down_ms: Option<u64>,
    },
    /// The machine loses power, and restarts with a forged snapshot in its directory.
    LeaveSnapshot {
        /// The affected member.
        member: usize,
        /// How far the snapshot's index is beyond the member's applied index.
        ahead: u64,
        /// The duration of the power failure.
        down_ms: u64,
    },
    /// A member's clock stalls.
    ClockStall {
        /// The affected member.
        member: usize,
        /// The duration of the stall.
        for_ms: u64,
    },
    /// A machine's clock changes its rate. The rate persists across restarts.
    ClockRate {
        /// The affected member.
        member: usize,
        /// The clock's new rate. One million is exact.
        micros_per_second: u32,
    },
    /// A member's clock jumps forward.
    ClockJump {
        /// The affected member.
        member: usize,
        /// The size of the jump.
        by_ms: u64,
    },
    /// An operator replaces a member with a new one. Ignored if the member is already being replaced.
    Replace {
        /// The member to replace.
        member: usize,
        /// Whether the new member joins as a learner.
        as_learner: bool,
        /// How long the old process keeps running after its removal.
        lingers_ms: u64,
    },
    /// An operator performs a rolling upgrade to a later release. Ignored if one is in progress.
    Upgrade {
        /// Whether a downgrade follows.
        goes_back: bool,
    },
    /// An operator transfers leadership to a member.
    MoveLeader {
        /// The target of the transfer.
        member: usize,
    },
    /// An operator changes a member's peer URL.
    MoveMember {
        /// The affected member.
        member: usize,
    },
    /// A bit flips in a superseded value in a member's memory. Clients avoid the member until the cluster is
    /// healed. Ignored if clients compact, because compaction would read the value.
    DamageMemory {
        /// The affected member.
        member: usize,
        /// The position, in millionths of the eligible values.
        at_per_million: u32,
    },
    /// A cutover pauses the clients and is then aborted. Ignored if one is in progress.
    CloseGate {
        /// The phase is `Shadow` instead of `Closed`.
        is_shadow: bool,
        /// How long the gate stays closed.
        for_ms: u64,
    },
    /// An operator saves a backup of a member. After all checks, a new cluster is restored from the last
    /// backup.
    BackUp {
        /// The member to back up.
        member: usize,
    },
}

/// A fault and its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PlannedFault {
    /// The time since the start of the run.
    pub at_ms: u64,
    /// The fault to inject.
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
            Fault::Forget { loss: Loss::OldImage | Loss::OldCopy | Loss::LiveCopy, .. } => {
                ("forget", FaultClass::OldImages)
            }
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

    /// Whether the fault can leave corruption that is detected only at a later start.
    pub(crate) fn is_latent(&self) -> bool {
        matches!(self, Fault::Rot { .. } | Fault::DamageMemory { .. })
    }

    /// Returns the members that the fault names.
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
