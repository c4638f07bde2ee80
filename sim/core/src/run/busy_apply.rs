//! A revoke that takes several TTLs to apply, on a healthy cluster after the main checks. Leases that are
//! renewed meanwhile must survive, and readers must see all of the revoked lease's keys or none.

use super::Run;
use crate::check::Promise;
use crate::clock::simulated_now;
use crate::workload::client::put;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    LeaseGrantRequest, LeaseId, PutLease, PutRequest, RangeRequest, Request, Response,
};
use detcd_engine::simulation::{Tunable, retune};
use futures_util::future::join4;
use madsim::time::sleep;
use server_sim::handle::MemberHandle;
use std::time::Duration;

const RUNS_PER_MILLION: u32 = 125_000;
const KEYS: u64 = 8;
/// The TTL of the renewed leases. It exceeds the minimum TTL of every run.
const TTL_SECS: i64 = 4;
const TTL: Duration = Duration::from_secs(TTL_SECS.unsigned_abs());
/// The duration of one apply slice. With one key per slice, the revoke takes more than twice the TTL.
const SLICE_MS: usize = 1500;
const DURATION: Duration = Duration::from_millis(KEYS * SLICE_MS as u64);

impl Run {
    pub(super) async fn leases_survive_busy_apply(&self) -> Result<(), String> {
        let is_drawn = self.swarm.seed.stream("busy apply").happens(RUNS_PER_MILLION);
        let Some((place, term)) = self.cluster.leader().filter(|_| is_drawn) else { return Ok(()) };
        let Some(leader) = self.cluster.handle(place) else { return Ok(()) };
        // A full store or a slow disk can reject the setup.
        let Some(large) = large_lease(&leader).await else { return Ok(()) };
        let began = simulated_now();
        let Some(free) = grant(&leader, LeaseId(0), TTL_SECS).await else { return Ok(()) };
        let Some(blocked) = grant(&leader, LeaseId(0), TTL_SECS).await else { return Ok(()) };
        if simulated_now() - began > TTL / 3 {
            return Ok(());
        }
        self.trace.event("nemesis", format_args!("apply takes {SLICE_MS} ms per key"), &[]);
        retune(Tunable::ApplySliceKeys, Some(1));
        retune(Tunable::ApplySliceMs, Some(SLICE_MS));
        // Keepalives are ordered after a pending grant of the same lease ID, so the keepalives of `blocked`
        // wait for the revoke.
        let writes = futures_util::future::join(
            leader.request(Request::LeaseRevoke(large), false),
            grant(&leader, blocked, TTL_SECS),
        );
        let (_, free, blocked, atomic) =
            join4(writes, renew(&leader, free), renew(&leader, blocked), read(&leader)).await;
        retune(Tunable::ApplySliceMs, None);
        atomic?;
        // Ignore the renewals if the leader changed, because keepalives sent to a deposed leader cannot renew
        // in time.
        if self.cluster.leader() == Some((place, term)) { free.and(blocked) } else { Ok(()) }
    }
}

async fn grant(leader: &MemberHandle, id: LeaseId, ttl_secs: i64) -> Option<LeaseId> {
    match leader.request(Request::LeaseGrant(LeaseGrantRequest { id, ttl_secs }), false).await.ok()?.response
    {
        Response::LeaseGrant(granted) => Some(granted.id),
        other => panic!("unexpected response to a grant: {other:?}"),
    }
}

async fn large_lease(leader: &MemberHandle) -> Option<LeaseId> {
    let lease = grant(leader, LeaseId(0), 1000).await?;
    for number in 0..KEYS {
        let request = put(&Bytes::from(format!("busy/{number}")), Bytes::new());
        leader
            .request(Request::Put(PutRequest { lease: PutLease::Set(lease), ..request }), false)
            .await
            .ok()?;
    }
    Some(lease)
}

/// Renews every third of the TTL, and immediately after an error, until the revoke has been applied.
async fn renew(leader: &MemberHandle, lease: LeaseId) -> Result<(), String> {
    let began = simulated_now();
    let mut pause = TTL / 3;
    while simulated_now() - began < DURATION + TTL {
        sleep(pause).await;
        pause = match leader.request(Request::LeaseKeepAlive(lease), false).await.map(|reply| reply.response)
        {
            Ok(Response::LeaseKeepAlive { ttl_secs: 0, .. }) => {
                let how = format!("lease {} expired during a long apply, although it was renewed", lease.0);
                return Err(Promise::LeaseNotEarly.broken(how));
            }
            Ok(_) => TTL / 3,
            Err(_) => Duration::from_millis(10),
        };
    }
    Ok(())
}

async fn read(member: &MemberHandle) -> Result<(), String> {
    let range = KeyRange::Span { start: "busy/".into(), end: "busy0".into() };
    let request = Request::Range(RangeRequest { serializable: true, ..RangeRequest::of(range) });
    let began = simulated_now();
    while simulated_now() - began < DURATION {
        match member.request(request.clone(), false).await.map(|reply| reply.response) {
            Ok(Response::Range(found)) if ![0, KEYS].contains(&found.count) => {
                return Err(Promise::LeaseAtomic.broken(format!("a read saw {} of {KEYS}", found.count)));
            }
            _ => sleep(TTL / 8).await,
        }
    }
    Ok(())
}
