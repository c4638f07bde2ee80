//! Faults that misplace volumes or restore old disk images. A machine has at most one at a time, and each is
//! undone when the fault phase ends.

use super::Cluster;
use crate::clock::simulated_now;
use crate::disk::Volume;
use crate::network::FrameKind;
use crate::plan::{Loss, Outage};
use detcd_engine::probe;
use madsim::time::sleep;
use server_sim::handle::MemberHandle;
use std::time::Duration;

const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// The timeout for a graceful stop. Only a member that is paused or has a slow disk exceeds it.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long peer responses are dropped. Must exceed `ASK_TIMEOUT`.
const PEER_SILENCE: Duration = Duration::from_millis(2500);

/// An accident in progress on a machine, with the data needed to undo it.
#[derive(Debug)]
pub(super) enum Accident {
    Unmounted {
        returns_live: bool,
    },
    /// The machine runs on a copy of another machine's volume. The field is its original volume.
    Copied(Box<Volume>),
    Swapped {
        with: usize,
    },
    /// The machine is reserved for an old disk image, or is the other half of a swap. There is nothing to
    /// undo.
    Busy,
}

impl Cluster {
    /// Cuts the machine's power and wipes its disk. It restarts after `delay`, or when the faults end.
    pub(crate) async fn lose_disk(self, place: usize, delay: Option<Duration>) {
        self.wipe(place);
        let Some(delay) = delay else { return };
        sleep(delay).await;
        if !self.0.rejoins && !self.machine(place).have_faults_ended() {
            // Drop the peers' responses, so that the member bootstraps the cluster again under its old ID.
            for other in (0..self.size()).filter(|other| *other != place) {
                let (from, to, until) = (self.id(other), self.id(place), simulated_now() + PEER_SILENCE);
                self.network().lose(from, to, FrameKind::Piece, 1_000_000, until);
            }
        }
        self.revive(place);
    }

    /// Unmounts the data volume for `duration`, so that the data directory is on the root file system.
    pub(crate) async fn unmount(self, place: usize, reboots: bool, returns_live: bool, duration: Duration) {
        if !self.begin_accident(place, Accident::Unmounted { returns_live }) {
            return;
        }
        self.toggle_mount(place, reboots);
        sleep(duration).await;
        self.end_accident(place);
    }

    /// Reboots a machine with the volume of machine `from`. Unless `is_copy`, the two volumes are swapped.
    pub(crate) async fn misplace(self, place: usize, from: usize, is_copy: bool, duration: Duration) {
        if place == from || self.slot(from).accident.is_some() || !self.begin_accident(place, Accident::Busy)
        {
            return;
        }
        let accident = if is_copy {
            self.kill(place);
            Accident::Copied(Box::new(self.machine(place).exchange(self.machine(from).image())))
        } else {
            self.begin_accident(from, Accident::Busy);
            self.swap_volumes(place, from);
            Accident::Swapped { with: from }
        };
        self.slot(place).accident = Some(accident);
        self.slot(place).was_misplaced = true;
        self.revive(place);
        sleep(duration).await;
        self.end_accident(place);
    }

    /// Makes a member lose the entries that it acknowledges during `span`, while the `lagging` members get
    /// none.
    pub(crate) async fn forget(self, place: usize, loss: Loss, span: Duration, outage: Option<Outage>) {
        if !self.begin_accident(place, Accident::Busy) {
            return;
        }
        let machine = self.machine(place);
        let is_copy = match loss {
            Loss::OldCopy => self.stop_cleanly(place).await,
            Loss::LiveCopy => self.handle(place).is_some(),
            Loss::OldImage | Loss::WalTail { .. } => false,
        };
        let mut image = if is_copy { machine.copy() } else { machine.image() };
        if loss == Loss::OldCopy {
            self.start(place);
        }
        let delay = Duration::from_millis(outage.as_ref().map_or(0, |outage| outage.after_ms));
        let lagging = outage.iter().flat_map(|outage| outage.lagging.iter().copied());
        for (from, to) in lagging.flat_map(|to| (0..self.size()).map(move |from| (from, to))) {
            for kind in [FrameKind::Append, FrameKind::Piece] {
                self.network().lose(
                    self.id(from),
                    self.id(to),
                    kind,
                    1_000_000,
                    simulated_now() + span + delay,
                );
            }
        }
        sleep(span).await;
        let has_forgotten = match loss {
            _ if machine.have_faults_ended() => false,
            Loss::OldImage | Loss::OldCopy | Loss::LiveCopy => {
                self.kill(place);
                if is_copy {
                    image.write_over(machine.copy());
                }
                self.slot(place).displaced = Some(machine.exchange(image));
                true
            }
            Loss::WalTail { size_bytes, filler } => {
                let has_stopped = self.stop_cleanly(place).await;
                probe!("wal_tail_lost_after_clean_stop", has_stopped);
                has_stopped && machine.overwrite_wal_tail(size_bytes, filler)
            }
        };
        self.slot(place).accident = None;
        self.revive(place);
        let Some(Outage { lagging, for_ms, .. }) = outage.filter(|_| has_forgotten) else { return };
        sleep(delay).await;
        if machine.have_faults_ended() {
            return;
        }
        // Restart the lagging members and this one first. The others, which may have the lost entries, start
        // later.
        let stopped = Vec::from_iter((0..self.size()).filter(|place| self.kill(*place)));
        lagging.iter().chain([&place]).for_each(|place| self.start(*place));
        sleep(Duration::from_millis(for_ms)).await;
        stopped.into_iter().for_each(|place| self.start(place));
    }

    /// Puts the machine's own volume back.
    pub(crate) fn end_accident(&self, place: usize) {
        let accident = self.slot(place).accident.take_if(|accident| !matches!(accident, Accident::Busy));
        match accident {
            None | Some(Accident::Busy) => {}
            Some(Accident::Unmounted { returns_live }) => self.toggle_mount(place, !returns_live),
            Some(Accident::Copied(own)) => {
                self.kill(place);
                self.machine(place).exchange(*own);
                self.revive(place);
            }
            Some(Accident::Swapped { with }) => {
                self.slot(with).accident = None;
                self.swap_volumes(place, with);
                self.revive(place);
            }
        }
    }

    pub(crate) fn has_displaced_volume(&self) -> bool {
        (0..self.size()).any(|place| self.slot(place).displaced.is_some())
    }

    /// Reattaches the machine's own volume if an old disk image has replaced it. Returns whether it did.
    pub(crate) fn put_back(&self, place: usize) -> bool {
        let Some(volume) = self.slot(place).displaced.take() else { return false };
        self.kill(place);
        self.machine(place).exchange(volume);
        self.revive(place);
        true
    }

    /// Stops the machine and attaches `volume`, or an empty one. Returns the machine's own volume.
    pub(crate) fn attach_unchecked(&self, place: usize, volume: Option<Volume>) -> Volume {
        self.kill(place);
        self.slot(place).is_unchecked = true;
        let machine = self.machine(place);
        machine.lose_power();
        volume.map_or_else(|| machine.detach(), |volume| machine.exchange(volume))
    }

    /// Undoes `attach_unchecked`, and starts the machine.
    pub(crate) fn reattach(&self, place: usize, own: Volume) {
        self.attach_unchecked(place, Some(own));
        self.slot(place).is_unchecked = false;
        self.revive(place);
    }

    /// Starts a machine even if it is marked as lost.
    pub(crate) fn revive(&self, place: usize) {
        self.slot(place).is_lost = false;
        self.start(place);
    }

    /// Stops a process that can never join the cluster.
    pub(crate) fn stop_stray(&self, place: usize) {
        if self.member(place).is_some_and(|member| self.is_stray(place) || self.is_forgotten(place, &member))
        {
            self.kill(place);
            self.slot(place).is_lost = true;
        }
    }

    /// Whether the machine runs a removed member from an old volume, and all voters that could notify it of
    /// the removal were removed too.
    fn is_forgotten(&self, place: usize, member: &MemberHandle) -> bool {
        self.machine(place).has_changed_volume() && !self.slot(place).is_survivor && {
            let all = self.agreement().membership();
            let voters = all.at(member.status().applied).iter().filter(|known| !known.is_learner);
            voters.map(|voter| voter.id).chain([member.member_id()]).all(|id| all.was_removed(id))
        }
    }

    /// Whether the cluster has registered this directory's member on another machine or with another
    /// incarnation.
    pub(super) fn is_stray(&self, place: usize) -> bool {
        let machine = self.machine(place);
        let is_suspect = machine.has_changed_volume() && !self.slot(place).is_survivor;
        is_suspect
            && self.owner(place).is_some_and(|(id, incarnation)| {
                self.network().home_of(id) != Some(place)
                    || self
                        .agreement()
                        .raft()
                        .recorded_incarnation(id)
                        .is_some_and(|known| known != incarnation)
            })
    }

    fn begin_accident(&self, place: usize, accident: Accident) -> bool {
        let mut slot = self.slot(place);
        let is_free = slot.accident.is_none();
        slot.accident.get_or_insert(accident);
        is_free
    }

    fn toggle_mount(&self, place: usize, reboots: bool) {
        if reboots {
            self.kill(place);
        }
        probe!("volume_changed_under_a_member", self.member(place).is_some());
        self.machine(place).toggle_mount();
        self.revive(place);
    }

    fn swap_volumes(&self, one: usize, other: usize) {
        self.kill(one);
        self.kill(other);
        let volume = self.machine(other).exchange(self.machine(one).detach());
        self.machine(one).exchange(volume);
        self.revive(other);
    }

    /// Returns whether the member is down after a clean stop, in which its disk did not fail.
    async fn stop_cleanly(&self, place: usize) -> bool {
        let (boot, deadline) = (self.boots(place), simulated_now() + STOP_TIMEOUT);
        if !self.stop(place) {
            return false;
        }
        while self.boots(place) == boot && self.node(place).is_some() && simulated_now() < deadline {
            sleep(POLL_INTERVAL).await;
        }
        let slot = self.slot(place);
        if slot.boots == boot && slot.up.is_some() {
            madsim::task::spawn(self.clone().start_when_stopped(place));
        }
        (slot.boots, slot.stopped_boot) == (boot, boot) && !slot.machine.has_failed()
    }

    pub(crate) async fn start_when_stopped(self, place: usize) {
        while !self.machine(place).is_down() {
            sleep(POLL_INTERVAL).await;
        }
        self.start(place);
    }
}
