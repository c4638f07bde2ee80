//! Requests in the random walk that reach a member while it is behind: on a delayed link, in apply, or as a
//! leader that is being deposed.

use super::store::{LONG_TTL_SECS, Outcome};
use super::{Walk, require_equal};
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::network::FrameKind;
use crate::workload::client::put;
use crate::workload::keys::{everything, prefix};
use bytes::Bytes;
use detcd_engine::ids::MemberId;
use detcd_engine::request::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseId, LeaseTimeToLiveRequest, PutLease, PutRequest,
    RangeRequest, Request, Response,
};
use detcd_engine::simulation::{Tunable, retune};
use madsim::task::spawn;
use madsim::time::sleep;
use std::time::Duration;

/// `draw_request` uses neither of these leases.
const LARGE_LEASE: LeaseId = LeaseId(10);
const LEASE: LeaseId = LeaseId(11);
/// After this idle time the lease has a TTL checkpoint, so a keepalive needs a log entry.
const CHECKPOINTED_AFTER: Duration = Duration::from_millis(6500);
const TTL_SECS: i64 = 8;

impl Walk {
    pub(super) async fn use_lagging_member(&mut self) -> Result<(), String> {
        if self.present.len() < 3 {
            return Ok(());
        }
        match self.stream.index(4) {
            0 => self.read_over_delayed_link().await,
            1 => self.ask_leader_with_slow_apply().await,
            _ => self.depose_busy_leader().await,
        }
    }

    fn others(&self, place: usize) -> Vec<MemberId> {
        let others = self.present.iter().filter(|other| **other != place);
        Vec::from_iter(others.map(|other| self.run.cluster.id(*other)))
    }

    /// Holds back what a follower receives, for longer than it waits before it repeats a request. Each read
    /// there must see the write before it.
    async fn read_over_delayed_link(&mut self) -> Result<(), String> {
        let (place, leader, cluster) = (self.any_follower(), self.leader(), self.run.cluster.clone());
        let delay = self.run.swarm.knobs.election_timeout() * self.stream.pick(&[3, 7, 8]) / 10;
        cluster.network().clog(cluster.id(leader), cluster.id(place), simulated_now() + delay);
        self.present.retain(|other| *other != place);
        let mut reads = Vec::new();
        for _ in 0..4 {
            let member = cluster.handle(place).expect("it is present");
            let read =
                async move { member.request(Request::Range(RangeRequest::of(everything())), false).await };
            reads.push((self.model.store.revision(), spawn(read)));
            sleep(delay / 8).await;
            let request = Request::Put(put(&self.client.key(), self.client.value()));
            self.apply_at(leader, request).await?;
        }
        self.present.push(place);
        for (written, read) in reads {
            let seen = read.await.expect("it does not panic").map(|reply| reply.revision);
            if !seen.is_ok_and(|seen| seen >= written) {
                let how = format!("member {place} read {seen:?} after revision {written} was acknowledged");
                return Err(Promise::Linearizable.broken(how));
            }
        }
        Ok(())
    }

    /// Stalls the leader within a large entry. It must still know a later revoke that a follower has
    /// acknowledged.
    async fn ask_leader_with_slow_apply(&mut self) -> Result<(), String> {
        for id in [LARGE_LEASE, LEASE] {
            self.apply(Request::LeaseGrant(LeaseGrantRequest { id, ttl_secs: LONG_TTL_SECS })).await?;
        }
        for number in 0..4 {
            let put = put(&format!("slow/{number}").into(), Bytes::new());
            self.apply(Request::Put(PutRequest { lease: PutLease::Set(LARGE_LEASE), ..put })).await?;
        }
        let (follower, leader) = (self.any_follower(), self.leader());
        let stalled_until = simulated_now() + self.run.swarm.knobs.election_timeout() / 2;
        retune(Tunable::ApplySliceKeys, Some(1));
        retune(Tunable::ApplySliceMs, Some(2));
        self.run.cluster.clock(leader).expect("it is present").stall(stalled_until);
        for id in [LARGE_LEASE, LEASE] {
            self.apply_at(follower, Request::LeaseRevoke(id)).await?;
        }
        let time_to_live = Request::LeaseTimeToLive(LeaseTimeToLiveRequest { id: LEASE, keys: false });
        let request =
            if self.stream.happens(700_000) { Request::LeaseKeepAlive(LEASE) } else { time_to_live };
        let ttl_secs = match self.send_valid(leader, request.clone()).await?.response {
            Response::LeaseKeepAlive { ttl_secs, .. } => ttl_secs,
            Response::LeaseTimeToLive(found) => found.granted_ttl_secs,
            other => unreachable!("{other:?} is not about a lease"),
        };
        retune(Tunable::ApplySliceMs, None);
        require_equal((request, "after its revoke"), ttl_secs, 0)
    }

    /// Deposes a leader that has a pending keepalive and uncommitted entries. When it leads again, nothing
    /// of that term may be left: neither in its log, nor among its waiting requests.
    async fn depose_busy_leader(&mut self) -> Result<(), String> {
        let grant = Request::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl_secs: TTL_SECS });
        self.apply(grant).await?;
        sleep(CHECKPOINTED_AFTER).await;
        let (leader, cluster) = (self.leader(), self.run.cluster.clone());
        let (network, id, others) = (cluster.network(), cluster.id(leader), self.others(leader));
        for other in &others {
            network.lose(id, *other, FrameKind::Append, 1_000_000, Duration::MAX);
        }
        // These deletes match no key, so the model need not know which of them are committed.
        let delete = Request::DeleteRange(DeleteRangeRequest { range: prefix(b"z"), prev_kv: false });
        let deletes = std::iter::repeat_n(delete, self.stream.pick(&[0, 40]));
        let mut pending = Vec::new();
        for request in [Request::LeaseKeepAlive(LEASE)].into_iter().chain(deletes) {
            let member = cluster.handle(leader).expect("it is present");
            pending.push(spawn(async move { member.request(request, false).await }));
            sleep(Duration::from_millis(5)).await;
        }
        sleep(Duration::from_millis(50)).await;
        for other in &others {
            network.cut(id, *other, Duration::MAX);
            network.cut(*other, id, Duration::MAX);
        }
        pending.iter().for_each(madsim::task::JoinHandle::abort);
        self.present.retain(|other| *other != leader);
        self.wait_until_ready().await?;
        for _ in 0..self.stream.pick(&[0, 25]) {
            self.pad_log().await?;
        }
        network.heal();
        self.present.push(leader);
        self.wait_until_ready().await?;
        if self.stream.happens(400_000) {
            cluster.abort(leader);
            cluster.start(leader);
            self.wait_until_ready().await?;
        }
        self.wait_for_logs().await;
        if self.leader() != leader {
            self.send_valid(self.leader(), Request::MoveLeader(id)).await?;
        }
        self.await_expiry(leader).await
    }

    async fn await_expiry(&mut self, place: usize) -> Result<(), String> {
        let slack = 4 * self.run.swarm.knobs.election_timeout();
        sleep(Duration::from_secs(TTL_SECS.unsigned_abs()) + slack).await;
        self.model.revoke(LEASE.0).expect("it was granted");
        let found = Outcome::of(self.send(place, Request::LeaseRevoke(LEASE)).await);
        let expected = Outcome::expected(&mut self.model, &self.alarms, &Request::LeaseRevoke(LEASE));
        require_equal("revoking a lease after its TTL", found, expected)
    }
}
