//! A process supervisor, which checks why a member exited and restarts it. A member may exit only if its disk
//! failed, and may refuse to start only if its disk was corrupted or exchanged.

use super::Cluster;
use super::replace::Replacement;
use crate::check::Promise;
use detcd_engine::cluster::start::Refusal;
use detcd_engine::ids::MemberId;
use detcd_engine::simulation::memory;
use madsim::runtime::Handle;
use madsim::time::sleep;
use server_sim::disk::data_dir::DataDirError;
use server_sim::disk::snapshot_file::ReadError;
use server_sim::disk::wal::OpenError;
use server_sim::member::{MemberError, StartError};
use std::fmt;
use tokio::sync::mpsc;

/// Reports that a member has exited.
#[derive(Debug)]
pub(super) struct Ended {
    pub(super) place: usize,
    /// The boot number of the process.
    pub(super) boot: u32,
    pub(super) end: End,
}

/// Why a process exited.
#[derive(Debug)]
pub(super) enum End {
    Refused(Refusal),
    NotStarted(StartError),
    /// The start was rejected because a recovery is unfinished.
    Unprepared(String),
    Failed(MemberError),
    /// The member was removed. It exits successfully unless it restarts itself.
    Removed {
        member: MemberId,
        restarts: bool,
    },
}

impl From<StartError> for End {
    fn from(error: StartError) -> End {
        End::NotStarted(error)
    }
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            End::NotStarted(error) => error.fmt(f),
            End::Failed(error) => error.fmt(f),
            End::Unprepared(error) => error.fmt(f),
            End::Refused(_) | End::Removed { .. } => write!(f, "{self:?}"),
        }
    }
}

/// The supervisor's reaction to an exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Restart,
    /// The member stays down until its volume changes or the faults end.
    StaysDown,
    /// The member was removed and will be replaced.
    Leaves,
}

impl Cluster {
    /// Handles exits until the run ends.
    pub(super) async fn supervise(self, mut ended: mpsc::UnboundedReceiver<Ended>) {
        while let Some(Ended { place, boot, end }) = ended.recv().await {
            let is_current = {
                let slot = self.slot(place);
                slot.up.is_some() && slot.boots == boot
            };
            // The machine has lost power meanwhile, so the error is irrelevant.
            if !is_current || self.machine(place).is_down() {
                continue;
            }
            let verdict = self.check_end(place, &end).unwrap_or_else(|promise| {
                let how =
                    format!("member {place} exited without a disk failure or a named corrupt file: {end}");
                let is_checked = self.0.agreement.raft().waiver().is_none() && !self.slot(place).is_survivor;
                assert!(!is_checked, "{}", promise.broken(how));
                Verdict::StaysDown
            });
            let node = {
                let mut slot = self.slot(place);
                self.0.trace.begins(&slot.name, "down", format_args!("ends, {verdict:?}: {end}"));
                slot.machine.process_ends();
                slot.is_lost |= verdict == Verdict::StaysDown;
                if verdict == Verdict::Leaves {
                    slot.replacement = Replacement::Vacant;
                }
                self.0.network.process_ends(place);
                slot.up.take().expect("it is current").node
            };
            Handle::current().kill(node.id());
            let cluster = self.clone();
            madsim::task::spawn(async move {
                sleep(cluster.0.restart).await;
                cluster.start(place);
            });
        }
    }

    /// Decides how to handle an exit. Returns the violated invariant if the exit is not allowed.
    fn check_end(&self, place: usize, end: &End) -> Result<Verdict, Promise> {
        let (machine, is_unchecked) = (self.machine(place), self.slot(place).is_unchecked);
        let allow = |is_allowed: bool, verdict, promise| is_allowed.then_some(verdict).ok_or(promise);
        match end {
            _ if is_unchecked => Ok(Verdict::StaysDown),
            _ if machine.has_moved() => Ok(Verdict::Restart),
            End::Removed { member, restarts } => self.check_removal(place, *member, *restarts),
            End::Refused(Refusal::Removed(member)) | End::NotStarted(StartError::Removed { member, .. }) => {
                let has_successor = self.0.rejoins && self.registered_at(place).is_some();
                // A lagging peer may not have applied the addition of the replacement member yet.
                self.check_removal(place, *member, has_successor)
            }
            End::Refused(Refusal::Duplicate) | End::Unprepared(_) => Err(Promise::Starts),
            End::Refused(Refusal::Unlisted) => Ok(Verdict::Restart),
            End::Refused(Refusal::HasStarted(_) | Refusal::OtherMember { .. }) => {
                let is_explained = machine.has_changed_volume() || self.0.restoration.is_some();
                allow(is_explained, Verdict::StaysDown, Promise::Starts)
            }
            End::Failed(MemberError::MemoryDamaged(_)) => {
                allow(memory::is_damaged(self.id(place).0), Verdict::Restart, Promise::StaysUp)
            }
            End::Failed(MemberError::LogLost(_)) => allow(
                self.0.agreement.raft().has_recorded_loss(self.id(place)),
                Verdict::Restart,
                Promise::StaysUp,
            ),
            End::Failed(error) if error.planned_restart().is_some() => {
                allow(self.memory_budget_bytes().is_some(), Verdict::Restart, Promise::StaysUp)
            }
            End::Failed(MemberError::Disk(error)) => {
                // The member lagged, and its peers have compacted a value that is corrupt on its disk.
                let refetches =
                    machine.is_damaged() && error.to_string().contains("the next start fetches their state");
                allow(machine.has_failed() || refetches, Verdict::Restart, Promise::StaysUp)
            }
            // A data directory from before a downgrade can only be opened by the later release.
            End::Failed(MemberError::TooNew(_)) | End::NotStarted(StartError::TooNew { .. }) => {
                allow(machine.has_changed_volume(), Verdict::StaysDown, Promise::StaysUp)
            }
            End::Failed(_) => Err(Promise::StaysUp),
            End::NotStarted(error) if is_of_disk(error) && machine.has_failed() => Ok(Verdict::Restart),
            End::NotStarted(error) => {
                let lacks_entries = matches!(error, StartError::DataDir(DataDirError::Incomplete { .. }))
                    && self.0.agreement.raft().has_lost_entries(machine.owner().map(|(owner, _)| owner));
                // Restart the member if the repair of its missing entries must succeed: all other members are
                // up and recognize this directory, and its files show no longer history than theirs.
                let is_known = self.0.agreement.raft().recorded_incarnation(self.id(place)).is_some()
                    && !self.is_stray(place)
                    && !self.may_own_planted(place);
                let are_all_up = (0..self.size()).all(|other| other == place || self.member(other).is_some());
                let verdict = if lacks_entries && are_all_up && is_known {
                    Verdict::Restart
                } else {
                    Verdict::StaysDown
                };
                allow(lacks_entries || machine.explains(&error.to_string()), verdict, Promise::Starts)
            }
        }
    }

    fn check_removal(&self, place: usize, member: MemberId, restarts: bool) -> Result<Verdict, Promise> {
        let is_own = self.0.network.home_of(member) == Some(place) && member == self.id(place);
        let replacement = self.slot(place).replacement;
        match replacement {
            Replacement::Leaves if is_own => Ok(Verdict::Leaves),
            // A restore with the old token uses IDs that the old cluster may have removed.
            _ if (0..self.size()).any(|other| self.slot(other).is_survivor) => Ok(Verdict::StaysDown),
            _ if !self.0.agreement.membership().was_removed(member) => Err(Promise::StaysUp),
            _ if !self.machine(place).has_changed_volume() => Err(Promise::LiveMemberStays),
            _ if restarts => Ok(Verdict::Restart),
            _ => Ok(Verdict::StaysDown),
        }
    }
}

fn is_of_disk(error: &StartError) -> bool {
    matches!(
        error,
        StartError::Disk(_)
            | StartError::DataDir(DataDirError::Disk(_))
            | StartError::Wal(OpenError::Disk(_))
            | StartError::Snapshot(ReadError::Disk(_))
    )
}
