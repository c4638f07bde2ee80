//! Clients of the Lock and Election services, in runs that serve gRPC. They share their prefixes with the
//! client-side recipes of `fencing`, so both kinds of client wait in one queue.
//!
//! The member writes on the client's behalf, and the client cannot see when. Each call therefore records the
//! writes that it may cause as requests with an unknown outcome, and the usual checkers reject any other
//! write.

use super::client::{Client, put};
use super::fencing::{self, Kind, Place};
use crate::client_transport::grpc::Services;
use crate::history::{Outcome, ServiceResult};
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::probe;
use detcd_engine::request::{DeleteRangeRequest, LeaseId, PutLease, PutRequest, RangeRequest, Request};
use futures_util::StreamExt;
use madsim::time::timeout;
use server_sim::pb::v3electionpb::LeaderKey;
use std::fmt::Debug;
use std::time::Duration;
use tonic::Status;

/// How long a client reads an Observe stream.
const OBSERVE_FOR: Duration = Duration::from_secs(2);
/// The share of acquisitions that are repeated with the same lease, per million.
const REPEATS_PER_MILLION: u32 = 200_000;
/// The share of holders that let their lease expire instead of releasing, per million.
const ABANDONS_PER_MILLION: u32 = 200_000;

/// Acquires the lock, writes the guarded key, and releases the lock, until the run ends.
pub(super) async fn run_locks(mut client: Client) {
    while client.goes_on().await {
        let Some(lease) = fencing::grant(&mut client).await else { continue };
        let mut held = lock(&mut client, lease).await;
        if client.stream.happens(REPEATS_PER_MILLION) {
            held = lock(&mut client, lease).await;
        }
        let Some((locked_at, key)) = held else { continue };
        if let Some((_, found)) = client.read(RangeRequest::of(KeyRange::One(key.clone()))).await
            && let Some(own) = found.first()
            // Skip a key that was created after the lock was acquired. It comes from a call that timed out,
            // and may not hold the lock.
            && own.create_revision <= locked_at
        {
            let place = Place { key: key.clone(), lease, fence: own.create_revision };
            fencing::hold(&mut client, Kind::Lock, &place).await;
        }
        if !client.stream.happens(ABANDONS_PER_MILLION) {
            let unlock = |services: Services| services.unlock(key.clone());
            if let Some(revision) = call(&mut client, "Unlock", [delete(&key)], unlock).await {
                client.history.service_result(client.place, ServiceResult::Unlocked { key, revision });
            }
        }
    }
}

async fn lock(client: &mut Client, lease: LeaseId) -> Option<(i64, Bytes)> {
    let key = Kind::Lock.key(lease);
    let writes = [put_on(lease, &key, Bytes::new()), delete(&key)];
    let (revision, key) =
        call(client, "Lock", writes, |services| services.lock(name(Kind::Lock), lease)).await?;
    probe!("lock_service_granted");
    client.history.service_result(client.place, ServiceResult::Locked { key: key.clone(), revision });
    Some((revision, key))
}

/// Campaigns, proclaims and resigns, or follows the leader, until the run ends.
pub(super) async fn run_elections(mut client: Client) {
    while client.goes_on().await {
        match client.stream.index(6) {
            0 => observe(&mut client).await,
            1 | 2 => query_leader(&mut client).await,
            _ => lead(&mut client).await,
        }
    }
}

async fn lead(client: &mut Client) {
    let Some(lease) = fencing::grant(client).await else { return };
    let mut won = campaign(client, lease).await;
    if client.stream.happens(REPEATS_PER_MILLION) {
        won = campaign(client, lease).await;
    }
    let Some(leader) = won else { return };
    let (key, fence) = (leader.key.clone(), leader.rev);
    for _ in 0..client.stream.index(4) {
        let value = client.value();
        let proclaim = |services: Services| services.proclaim(leader.clone(), value.clone());
        if let Some(revision) = call(client, "Proclaim", [put_on(lease, &key, value.clone())], proclaim).await
        {
            client.history.service_result(client.place, ServiceResult::Proclaimed { fence, value, revision });
        }
        if !client.goes_on().await {
            break;
        }
    }
    if !client.stream.happens(ABANDONS_PER_MILLION)
        && let Some(revision) =
            call(client, "Resign", [delete(&key)], |services| services.resign(leader)).await
    {
        client.history.service_result(client.place, ServiceResult::Resigned { key, fence, revision });
    }
}

async fn campaign(client: &mut Client, lease: LeaseId) -> Option<LeaderKey> {
    let (key, value) = (Kind::Election.key(lease), client.value());
    let writes = [put_on(lease, &key, value.clone()), delete(&key)];
    let campaign = |services: Services| services.campaign(name(Kind::Election), lease, value);
    let (_, leader) = call(client, "Campaign", writes, campaign).await?;
    probe!("election_service_won");
    // The response has the revision at which the candidate joined. Read to get an upper bound on the revision
    // at which it won.
    if let Some((by_revision, _)) = client.read(RangeRequest::of(KeyRange::One(key))).await {
        let elected = ServiceResult::Elected { key: leader.key.clone(), fence: leader.rev, by_revision };
        client.history.service_result(client.place, elected);
    }
    Some(leader)
}

async fn query_leader(client: &mut Client) {
    // This read also counts as progress if the election has no leader.
    let Some((floor, _)) = client.read(RangeRequest::of(KeyRange::One(name(Kind::Election)))).await else {
        return;
    };
    if let Some((revision, leader)) =
        call(client, "Leader", [], |services| services.leader(name(Kind::Election))).await
    {
        client.history.service_result(client.place, ServiceResult::Leader { leader, revision, floor });
    }
}

async fn observe(client: &mut Client) {
    let Some(services) = client.services() else { return };
    let mut leaders = Vec::new();
    let follow = async {
        let Ok(stream) = services.observe(name(Kind::Election)).await else { return };
        let mut stream = std::pin::pin!(stream);
        while let Some(leader) = stream.next().await {
            leaders.push(leader);
        }
    };
    // The stream never ends by itself.
    let _ = timeout(OBSERVE_FOR, follow).await;
    probe!("election_service_observed_a_change", leaders.len() > 1);
    client.trace.event(&format!("client {}", client.place), format_args!("observed {leaders:?}"), &[]);
    client.history.service_result(client.place, ServiceResult::Observed(leaders));
}

/// Makes one call that may cause `writes`. Returns `None` if it failed or timed out, in which case the writes
/// may still have happened.
async fn call<T: Debug, F: Future<Output = Result<T, Status>>>(
    client: &mut Client,
    method: &str,
    writes: impl IntoIterator<Item = Request>,
    send: impl FnOnce(Services) -> F,
) -> Option<T> {
    let services = client.services()?;
    for write in writes {
        let open = client.history.invoke(client.place, client.member, write, false);
        client.history.answer(open, Outcome::Unknown);
    }
    let lane = format!("client {}", client.place);
    client.trace.begins(&lane, "call", format_args!("at m{}: {method}", client.member));
    let result = timeout(client.load.patience(), send(services))
        .await
        .unwrap_or_else(|_| Err(Status::deadline_exceeded("timeout")));
    let result = result.map_err(|status| status.message().to_owned());
    client.trace.ends(&lane, if result.is_ok() { "done" } else { "unknown" }, format_args!("{result:?}"));
    if result.is_err() {
        client.use_next_member();
    }
    result.ok()
}

/// Returns the prefix without its trailing slash, which the services append.
fn name(kind: Kind) -> Bytes {
    let prefix = kind.prefix();
    prefix.slice(..prefix.len() - 1)
}

fn put_on(lease: LeaseId, key: &Bytes, value: Bytes) -> Request {
    Request::Put(PutRequest { lease: PutLease::Set(lease), ..put(key, value) })
}

fn delete(key: &Bytes) -> Request {
    Request::DeleteRange(DeleteRangeRequest { range: KeyRange::One(key.clone()), prev_kv: false })
}
