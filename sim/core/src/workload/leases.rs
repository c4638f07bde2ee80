//! The lease workload. Leases are granted with or without an ID, renewed for a while, queried and revoked.
//! Puts attach keys, move them to another lease, and detach them.
//!
//! An ID can be any nonzero number, so half of the client-chosen IDs are near `i64::MIN`. A lease is
//! sometimes revoked and concurrently renewed at another member, to check that a deposed leader does not
//! respond from its stale state.

use super::client::{Client, put};
use crate::history::Outcome;
use bytes::Bytes;
use detcd_engine::request::{
    LeaseGrantRequest, LeaseId, LeaseTimeToLiveRequest, PutLease, Request, Response,
};
use madsim::time::sleep;
use std::time::Duration;

/// A lease that this client was granted.
struct Lease {
    id: LeaseId,
    ttl: Duration,
}

/// The maximum number of renewals that a concurrent session sends while waiting for the lease to end.
const RENEWALS_MAX: usize = 60;

/// Runs one client until the run ends.
pub async fn run(mut client: Client) {
    let mut chosen = 0;
    // Some clients revoke each lease right after its grant, so that many revocations meet leader changes.
    let is_brief = client.stream.happens(300_000);
    while client.goes_on().await {
        let Some(held) = grant(&mut client, &mut chosen).await else { continue };
        for number in 0..client.stream.index(4) {
            attach(&mut client, held.id, number).await;
        }
        if is_brief {
            revoke(&mut client, &held).await;
            continue;
        }
        keep(&mut client, &held).await;
        match client.stream.index(3) {
            0 => revoke(&mut client, &held).await,
            1 => outlive(&mut client, &held).await,
            // Let the lease expire.
            _ => {}
        }
    }
}

async fn grant(client: &mut Client, chosen: &mut i64) -> Option<Lease> {
    let id = if client.stream.happens(500_000) {
        LeaseId(0)
    } else {
        // Occasionally reuse the previous ID.
        *chosen += i64::from(*chosen == 0 || client.stream.happens(900_000));
        let number = client.place.cast_signed() as i64 * 1_000_000 + *chosen;
        LeaseId(if *chosen % 2 == 0 { number } else { i64::MIN + number })
    };
    let grant = LeaseGrantRequest { id, ttl_secs: client.load.lease_ttl_secs };
    let reply = client.done(Request::LeaseGrant(grant)).await?;
    let Response::LeaseGrant(granted) = reply.response else {
        panic!("a grant was answered with {:?}", reply.response)
    };
    Some(Lease { id: granted.id, ttl: Duration::from_secs(granted.ttl_secs.unsigned_abs()) })
}

async fn attach(client: &mut Client, lease: LeaseId, number: usize) {
    let own = Bytes::from(format!("lease/{}.{number}", client.place));
    let key = if client.stream.happens(800_000) { own } else { client.key() };
    let value = client.value();
    let mut put = put(&key, value);
    put.lease = match client.stream.index(12) {
        0 => PutLease::Keep,
        1 => PutLease::Set(LeaseId(0)),
        _ => PutLease::Set(lease),
    };
    client.ask_with_retries(Request::Put(put)).await;
}

/// Renews the lease a few times, at intervals of a third of its TTL.
async fn keep(client: &mut Client, held: &Lease) {
    for _ in 0..client.stream.index(8) {
        if client.phase.is_quiet() {
            return;
        }
        sleep(held.ttl / 3).await;
        let Some(reply) = client.done(Request::LeaseKeepAlive(held.id)).await else { continue };
        if matches!(reply.response, Response::LeaseKeepAlive { ttl_secs: 0, .. }) {
            return;
        }
        if client.stream.happens(300_000) {
            let keys = client.stream.happens(500_000);
            client.done(Request::LeaseTimeToLive(LeaseTimeToLiveRequest { id: held.id, keys })).await;
        }
    }
}

/// Revokes the lease, half of the time while it is being renewed at another member. Sometimes waits for most
/// of the TTL first, so that the remaining TTL is checkpointed.
async fn revoke(client: &mut Client, held: &Lease) {
    let mut session = client.concurrent_session();
    if session.stream.happens(500_000) {
        client.ask_with_retries(Request::LeaseRevoke(held.id)).await;
        return;
    }
    if session.stream.happens(200_000) {
        sleep(held.ttl * 2 / 3).await;
    }
    let revokes = client.ask_with_retries(Request::LeaseRevoke(held.id));
    futures_util::future::join(revokes, renew_until_gone(&mut session, held)).await;
}

/// Renews the lease until it has ended. A deposed leader may still have it in its stale state.
async fn renew_until_gone(session: &mut Client, held: &Lease) {
    for _ in 0..RENEWALS_MAX {
        sleep(session.stream.delay(Duration::from_millis(5))).await;
        let outcome = session.ask(Request::LeaseKeepAlive(held.id)).await;
        let is_gone = match outcome {
            Outcome::Done(reply) => matches!(reply.response, Response::LeaseKeepAlive { ttl_secs: 0, .. }),
            Outcome::Refused(_) => true,
            Outcome::Unknown | Outcome::NotDone => false,
        };
        if is_gone || session.phase.is_quiet() {
            return;
        }
    }
}

/// Queries the lease until it has ended.
async fn outlive(client: &mut Client, held: &Lease) {
    while !client.phase.is_quiet() {
        // Cap the heavy-tailed delay, because a client that sleeps for a minute would fail the progress
        // check.
        let pause = client.stream.delay(held.ttl / 4).min(held.ttl);
        sleep(pause).await;
        let keys = client.stream.happens(500_000);
        let ask = LeaseTimeToLiveRequest { id: held.id, keys };
        if let Some(reply) = client.done(Request::LeaseTimeToLive(ask)).await
            && matches!(reply.response, Response::LeaseTimeToLive(left) if left.ttl_secs < 0)
        {
            return;
        }
    }
}
