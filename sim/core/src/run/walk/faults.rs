//! Faults injected between the requests of the random walk. The cluster is available again after each.

use super::Walk;
use crate::check::Promise;
use crate::disk::{Damage, DamagedFile};
use crate::workload::keys::prefix;
use detcd_engine::request::{DeleteRangeRequest, Request};
use madsim::time::sleep;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// The approximate number of disk operations in a start that fetches the state from a peer.
const REPAIR_OPERATIONS_MAX: u64 = 150;

impl Walk {
    /// Changes the leader, or restarts one or all members.
    pub(super) async fn interrupt(&mut self) -> Result<(), String> {
        let (place, cluster) = (self.any_member(), self.run.cluster.clone());
        match self.stream.index(6) {
            0 => _ = cluster.kill(place),
            1 => _ = cluster.abort(place),
            2 if cluster.stop(place) => cluster.clone().start_when_stopped(place).await,
            3 | 4 => self.present.iter().for_each(|place| _ = cluster.kill(*place)),
            _ => return self.move_leader().await,
        }
        self.present.iter().for_each(|place| cluster.start(*place));
        self.wait_until_ready().await
    }

    pub(super) async fn move_leader(&mut self) -> Result<(), String> {
        let successor = self.any_follower();
        self.send_valid(self.leader(), Request::MoveLeader(self.run.cluster.id(successor))).await?;
        self.wait_until_ready().await
    }

    /// Makes a follower miss some requests, so that it often needs a snapshot afterwards.
    pub(super) async fn let_a_follower_lag(&mut self) -> Result<(), String> {
        let place = self.any_follower();
        let (network, absent) = (self.run.cluster.network().clone(), self.run.cluster.id(place));
        for other in self.present.iter().map(|other| self.run.cluster.id(*other)).filter(|id| *id != absent) {
            network.cut(absent, other, Duration::MAX);
            network.cut(other, absent, Duration::MAX);
        }
        self.continue_without(place).await?;
        network.heal();
        self.wait_until_ready().await?;
        self.audit(place).await
    }

    /// Corrupts a file of a stopped follower, and cuts its power repeatedly during the repair.
    pub(super) async fn corrupt_a_follower(&mut self) -> Result<(), String> {
        let (place, cluster) = (self.any_follower(), self.run.cluster.clone());
        cluster.abort(place);
        let files = [DamagedFile::Log, DamagedFile::Log, DamagedFile::Index, DamagedFile::Snapshot];
        self.run.corrupt(place, &files, &mut self.stream);
        self.continue_without(place).await?;
        let machine = cluster.machine(place);
        for _ in 0..self.stream.index(6) {
            cluster.start(place);
            machine.interrupt_after(self.stream.within(0..REPAIR_OPERATIONS_MAX));
            let is_starting = || !machine.is_down() && cluster.handle(place).is_none();
            let how = || format!("member {place} did not repair its files");
            self.run.until(Promise::Starts, || is_starting().then(how)).await?;
            machine.cancel_power_failure();
            cluster.kill(place);
        }
        cluster.start(place);
        // Wait, because a member that has lost the end of its WAL restarts again when the leader reveals the
        // loss.
        sleep(self.run.swarm.knobs.election_timeout()).await;
        self.wait_until_ready().await?;
        self.audit(place).await
    }

    /// Corrupts the newest manifest of every member. No peer can repair it, so each member must start from
    /// its older manifest and the WAL.
    pub(super) async fn corrupt_newest_manifests(&mut self) -> Result<(), String> {
        let cluster = self.run.cluster.clone();
        let manifests = |place: &usize| {
            let names = cluster.machine(*place).names(Path::new("/data/member/snap"));
            Vec::from_iter(
                names.into_iter().filter(|name| Path::new(name).extension() == Some("snap".as_ref())),
            )
        };
        // Wait for two new local manifests, because WAL replay cannot bridge the gap before a snapshot
        // received from a peer.
        self.wait_for_logs().await;
        let earlier = BTreeSet::from_iter(self.present.iter().flat_map(manifests));
        let has_two_new =
            |place| manifests(&place).iter().filter(|name| !earlier.contains(*name)).count() >= 2;
        while !self.present.iter().copied().all(has_two_new) {
            self.pad_log().await?;
        }
        sleep(self.run.swarm.knobs.election_timeout()).await;
        for place in self.present.iter().copied() {
            cluster.abort(place);
            cluster.machine(place).damage(DamagedFile::Snapshot, Damage::FlippedBit, 500_000);
        }
        self.present.iter().for_each(|place| cluster.start(*place));
        self.wait_until_ready().await
    }

    async fn continue_without(&mut self, place: usize) -> Result<(), String> {
        self.present.retain(|other| *other != place);
        self.send_some_requests().await?;
        for _ in 0..self.stream.pick(&[0, 3, 20]) {
            self.pad_log().await?;
        }
        self.present.push(place);
        Ok(())
    }

    /// Appends a no-op entry that is accepted even during a NOSPACE alarm.
    pub(super) async fn pad_log(&mut self) -> Result<(), String> {
        let delete = DeleteRangeRequest { range: prefix(&[b'z'; 500]), prev_kv: false };
        self.apply(Request::DeleteRange(delete)).await
    }

    pub(super) fn leader(&self) -> usize {
        self.run.cluster.leader().expect("the cluster is ready").0
    }

    pub(super) fn any_follower(&mut self) -> usize {
        let leader = self.leader();
        self.stream.pick(&Vec::from_iter(self.present.iter().copied().filter(|place| *place != leader)))
    }
}
