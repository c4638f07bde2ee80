//! Membership changes in the random walk.

use super::{Walk, require_equal};
use crate::check::Promise;
use detcd_engine::ids::MemberId;
use detcd_engine::membership::MembershipChange;
use detcd_engine::request::{Request, RequestError};
use futures_util::future::join;
use madsim::time::{sleep, timeout};
use std::time::Duration;

const UNKNOWN: MemberId = MemberId(0x1234);
/// The sync latency during a removal. Long enough for a power failure to fall between any two steps of a
/// commit.
const SLOW_SYNC: Duration = Duration::from_millis(40);
/// The strict reconfiguration check requires members that have been connected for this long.
const CONNECTED_FOR: Duration = Duration::from_secs(5);

impl Walk {
    pub(super) async fn request_invalid_membership_change(&mut self) -> Result<(), String> {
        let (place, size) = (self.any_member(), self.present.len());
        let member = |place| self.run.cluster.registered_at(place).expect("no member was removed");
        let (id, peer_urls) = (member(place).id, member((place + 1) % size).peer_urls);
        let (change, error) = match self.stream.index(4) {
            0 => (MembershipChange::Update { id, peer_urls }, RequestError::PeerUrlExists),
            1 => (MembershipChange::Update { id: UNKNOWN, peer_urls }, RequestError::MemberNotFound),
            2 => (MembershipChange::Promote(id), RequestError::MemberNotLearner),
            _ => (MembershipChange::Promote(UNKNOWN), RequestError::MemberNotFound),
        };
        // Wait for convergence. As in etcd, the leader checks a member's progress before it checks that the
        // member is a learner.
        self.run.until(Promise::Converges, || self.run.diverging()).await?;
        sleep(self.run.swarm.knobs.election_timeout()).await;
        let place = self.any_member();
        let result = self.send(place, Request::Membership(change.clone())).await;
        require_equal(change, result.map(drop), Err(error))
    }

    /// Adds a learner that never starts. It must not become a voter.
    pub(super) async fn request_promotion_of_absent_learner(&mut self) -> Result<(), String> {
        sleep(CONNECTED_FOR + self.run.swarm.knobs.election_timeout()).await;
        let (place, peer_urls) = (self.any_member(), vec!["http://absent:2380".to_owned()]);
        let add = MembershipChange::Add { id: UNKNOWN, peer_urls, is_learner: true };
        self.send_valid(place, Request::Membership(add)).await?;
        self.wait_until_ready().await?;
        let (place, promote) = (self.any_member(), MembershipChange::Promote(UNKNOWN));
        let result = self.send(place, Request::Membership(promote.clone())).await;
        require_equal(promote, result.map(drop), Err(RequestError::LearnerNotReady))
    }

    /// Stops as many followers as the cluster survives. No running member may then be removed.
    pub(super) async fn request_removal_of_needed_member(&mut self) -> Result<(), String> {
        let (size, leader, cluster) = (self.present.len(), self.leader(), self.run.cluster.clone());
        // With an even size, the quorum would shrink too.
        if size == 1 || size.is_multiple_of(2) {
            return Ok(());
        }
        let followers = self.present.iter().copied().filter(|place| *place != leader);
        let stopped = Vec::from_iter(followers.take(size / 2));
        stopped.iter().for_each(|place| _ = cluster.kill(*place));
        self.present.retain(|place| !stopped.contains(place));
        sleep(CONNECTED_FOR + 2 * self.run.swarm.knobs.election_timeout()).await;
        let (place, change) = (self.any_member(), MembershipChange::Remove(cluster.id(self.any_member())));
        let result = self.send(place, Request::Membership(change.clone())).await;
        require_equal(change, result.map(drop), Err(RequestError::Unhealthy))?;
        stopped.iter().for_each(|place| cluster.start(*place));
        self.present.extend(stopped);
        self.wait_until_ready().await
    }

    /// Shrinks the cluster, sometimes to one member. The leader loses power during each removal.
    pub(super) async fn remove_members(&mut self) -> Result<(), String> {
        let (size, remaining) = (self.present.len(), self.stream.pick(&[1, 1, 2, 5]));
        for _ in remaining..size {
            let (place, leader, cluster) = (self.any_member(), self.leader(), self.run.cluster.clone());
            sleep(CONNECTED_FOR).await;
            cluster.machine(leader).slow_syncs(SLOW_SYNC, Duration::MAX);
            let fails_after = SLOW_SYNC * self.stream.pick(&[1, 3, 5, 7]) / 2;
            let down_for = Duration::from_millis(self.stream.pick(&[0, 3000]));
            let power_failure = async {
                sleep(fails_after).await;
                cluster.kill(leader);
                cluster.machine(leader).slow_syncs(Duration::ZERO, Duration::ZERO);
                sleep(down_for).await;
                cluster.start(leader);
            };
            cluster.may_leave(place);
            let request = Request::Membership(MembershipChange::Remove(cluster.id(place)));
            _ = join(self.send(leader, request), power_failure).await;
            let removal = timeout(self.run.recovery(), cluster.remove_all_at(place)).await;
            removal.map_err(|_| Promise::Progress.broken(format!("member {place} was not removed")))?;
            self.present.retain(|other| *other != place);
            self.run.write(self.present[0]).await?;
            self.wait_until_ready().await?;
        }
        Ok(())
    }
}
