//! Short leases in the random walk. Their expiry is a step of the model.

use super::store::{LONG_TTL_SECS, Outcome};
use super::{Walk, require_equal};
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::workload::client::put;
use detcd_engine::request::{
    LeaseGrantRequest, LeaseId, LeaseTimeToLiveRequest, PutLease, PutRequest, Request, Response,
};
use futures_util::future::join_all;
use madsim::time::sleep;
use std::collections::BTreeSet;
use std::time::Duration;

/// The ID of the short lease. `draw_request` does not use it.
const LEASE: LeaseId = LeaseId(9);
/// The TTL of the renewed lease. It is checkpointed after six seconds, and again after seven.
const RENEWED_TTL: Duration = Duration::from_secs(8);
const EXPIRING_TTL: Duration = Duration::from_secs(2);
/// The latency of a slow sync. It is too short to trigger a leadership transfer.
const SLOW_SYNC: Duration = Duration::from_millis(250);
/// How long commits are stalled. Shorter than an election timeout.
const COMMIT_STALL: Duration = Duration::from_millis(500);

impl Walk {
    /// Renews a lease at random times before it expires, while the leader changes.
    pub(super) async fn keep_lease_alive(&mut self) -> Result<(), String> {
        let mut renewed_at = self.grant_short_lease(RENEWED_TTL).await?;
        for _ in 0..2 {
            let idle = RENEWED_TTL * self.stream.pick(&[30, 80, 86, 86]) / 100;
            sleep((renewed_at + idle).saturating_sub(simulated_now())).await;
            if self.stream.happens(500_000) {
                self.move_leader().await?;
            }
            if self.stream.happens(500_000) {
                let machines = self.present.iter().map(|place| self.run.cluster.machine(*place));
                machines.for_each(|machine| machine.slow_syncs(SLOW_SYNC, simulated_now() + SLOW_SYNC));
            }
            let (place, sent_at) = (self.any_member(), simulated_now());
            let reply = self.send_valid(place, Request::LeaseKeepAlive(LEASE)).await?;
            let age = simulated_now() - renewed_at;
            sleep(SLOW_SYNC).await;
            if matches!(reply.response, Response::LeaseKeepAlive { ttl_secs: 0, .. }) && age < RENEWED_TTL {
                return Err(
                    Promise::LeaseNotEarly.broken(format!("one of {RENEWED_TTL:?} was gone after {age:?}"))
                );
            }
            renewed_at = sent_at;
            if self.stream.happens(700_000) {
                self.move_leader().await?;
            }
        }
        self.apply(Request::LeaseRevoke(LEASE)).await
    }

    /// Sends lease requests that are appended just before the lease expires and committed afterwards. Their
    /// results must be consistent with some ordering of the expiry among them.
    pub(super) async fn race_with_expiry(&mut self) -> Result<(), String> {
        let granted_at = self.grant_short_lease(EXPIRING_TTL).await?;
        let (leader, count) = (self.leader(), self.stream.within(1..4));
        let requests = Vec::from_iter((0..count).map(|_| self.draw_lease_request()));
        sleep((granted_at + EXPIRING_TTL - COMMIT_STALL / 2).saturating_sub(simulated_now())).await;
        let cluster = &self.run.cluster;
        for follower in self.present.iter().filter(|place| **place != leader) {
            cluster.network().clog(cluster.id(*follower), cluster.id(leader), simulated_now() + COMMIT_STALL);
        }
        let (gap_ms, walk) = (self.stream.pick(&[5, 150]), &*self);
        let send = async |(position, request): (u64, &Request)| {
            sleep(Duration::from_millis(position * gap_ms)).await;
            Outcome::of(walk.send(leader, request.clone()).await)
        };
        let found = join_all((0..).zip(&requests).map(send)).await;
        sleep(COMMIT_STALL).await;

        let grant = self.model.leases.get(LEASE.0).copied();
        let explains = |position: usize| {
            let (mut model, (before, after)) = (self.model.clone(), requests.split_at(position));
            let mut expected = Vec::new();
            expected
                .extend(before.iter().map(|request| Outcome::expected(&mut model, &self.alarms, request)));
            if model.leases.get(LEASE.0).copied() == grant {
                model.revoke(LEASE.0).expect("it exists");
            }
            expected.extend(after.iter().map(|request| Outcome::expected(&mut model, &self.alarms, request)));
            (expected == found).then_some(model)
        };
        let how = || Promise::Model.broken(format!("around an expiry, {requests:?} gave {found:?}"));
        self.model = (0..=requests.len()).find_map(explains).ok_or_else(how)?;
        self.audit(leader).await?;
        self.apply(Request::LeaseRevoke(LEASE)).await
    }

    /// Grants the short lease, and returns the earliest time at which its TTL can have started.
    async fn grant_short_lease(&mut self, ttl: Duration) -> Result<Duration, String> {
        let sent_at = simulated_now();
        let ttl_secs = ttl.as_secs().cast_signed();
        self.apply(Request::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl_secs })).await?;
        let put = self.put_on_lease();
        self.apply(put).await.map(|()| sent_at)
    }

    fn put_on_lease(&mut self) -> Request {
        Request::Put(PutRequest {
            lease: PutLease::Set(LEASE),
            ..put(&self.client.key(), self.client.value())
        })
    }

    fn draw_lease_request(&mut self) -> Request {
        match self.stream.index(3) {
            0 => Request::LeaseRevoke(LEASE),
            1 => Request::LeaseGrant(LeaseGrantRequest { id: LEASE, ttl_secs: LONG_TTL_SECS }),
            _ => self.put_on_lease(),
        }
    }

    pub(super) async fn audit_leases(&self, place: usize) -> Result<(), String> {
        let reply = self.send_valid(place, Request::LeaseLeases).await?;
        let Response::LeaseLeases(listed) = reply.response else { unreachable!("it is a list of leases") };
        let leases = self.model.leases.all();
        let expected = leases.iter().map(|lease| LeaseId(lease.id)).collect();
        require_equal("the list of leases", BTreeSet::from_iter(listed), expected)?;
        for lease in leases {
            let request = LeaseTimeToLiveRequest { id: LeaseId(lease.id), keys: true };
            let reply = self.send_valid(place, Request::LeaseTimeToLive(request)).await?;
            let Response::LeaseTimeToLive(found) = reply.response else { unreachable!("it is a TTL") };
            let keys = self.model.keys_of(lease.id).into_iter().map(|kv| kv.key).collect();
            let found = (found.granted_ttl_secs, BTreeSet::from_iter(found.keys));
            require_equal(request, found, (lease.ttl_secs, keys))?;
        }
        Ok(())
    }
}
