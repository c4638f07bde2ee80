//! The `revoke`, `delete` and `revoke-watched` scenarios: how one request that deletes many keys affects a cluster.

use crate::bystanders::{Bystanders, LEASE_TTL};
use crate::dataset::Dataset;
use crate::memory;
use crate::progress::Progress;
use crate::report::Measurements;
use crate::server::{self, RETRY_INTERVAL, Server, range_with_retry, wait_until_serving};
use crate::watcher::Watcher;
use detcd::pb::lease_client::LeaseClient;
use detcd::pb::{DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest};
use detcd_testkit::load::keys::Keys;
use detcd_testkit::{Cluster, Process, eventually};
use futures_util::future::OptionFuture;
use std::time::Instant;

/// The TTL of the lease that owns the keys. It must outlast the scenario.
const OWNER_TTL_SECS: i64 = 30 * 24 * 3_600;

#[derive(Clone, Copy)]
pub(crate) enum Request {
    Revoke,
    DeleteRange,
}

pub(crate) async fn run(
    server: &Server,
    dataset: &Dataset,
    request: Request,
    watched: bool,
    measurements: &mut Measurements,
) {
    let cluster = server.start_cluster(3);
    let (lease, _) = memory::peak_during(&cluster.members, fill(&cluster, dataset)).await;
    let delete = measure(&cluster, dataset, request, lease, watched, measurements);
    let ((), peak_bytes) = memory::peak_during(&cluster.members, delete).await;
    measurements.megabytes("peak anonymous memory of one member", peak_bytes);
}

/// Writes the keys, waits until every member has them, and returns their lease.
async fn fill(cluster: &Cluster, dataset: &Dataset) -> i64 {
    let leader = &cluster.members[cluster.leader().await];
    wait_until_serving(leader).await;
    let grant = LeaseGrantRequest { ttl: OWNER_TTL_SECS, id: 0 };
    let lease = LeaseClient::new(server::connect(leader)).lease_grant(grant).await.unwrap().into_inner().id;
    dataset.write(leader, lease).await;
    for member in &cluster.members {
        assert_eq!(count_keys(member).await, dataset.keys.count(), "{} lacks keys", member.name);
    }
    memory::settle().await;
    lease
}

async fn measure(
    cluster: &Cluster,
    dataset: &Dataset,
    request: Request,
    lease: i64,
    watched: bool,
    measurements: &mut Measurements,
) {
    let progress = Progress::wait("starting the other clients");
    let leader = &cluster.members[cluster.leader().await];
    let watcher = OptionFuture::from(watched.then(|| Watcher::start(leader, dataset, true))).await;
    let bystanders = Bystanders::start(&cluster.members, leader).await;
    let term = highest_term(cluster).await;
    drop(progress);

    let progress = Progress::wait("deleting");
    let started = Instant::now();
    let errors = delete(leader, dataset, request, lease, &progress).await;
    let delete_time = started.elapsed();
    for member in &cluster.members {
        assert!(!has_first_key(member, dataset).await, "{} still has a deleted key", member.name);
    }
    drop(progress);
    let name = match request {
        Request::Revoke => "revoke",
        Request::DeleteRange => "DeleteRange",
    };
    measurements.seconds(&format!("time of the {name}"), delete_time);
    measurements.count(&format!("failed attempts of the {name}"), errors);
    let delivery = OptionFuture::from(watcher.map(Watcher::finish)).await;

    // A lease that missed its renewals may be revoked only after a new leader has extended it by one TTL.
    let progress = Progress::wait("waiting for leases to expire");
    tokio::time::sleep(2 * LEASE_TTL).await;
    drop(progress);
    measurements.count("elections", highest_term(cluster).await - term);
    bystanders.finish(leader, measurements).await;
    for member in &cluster.members {
        assert_eq!(count_keys(member).await, 0, "{} still has deleted keys", member.name);
    }
    if let Some(delivery) = delivery {
        measurements.count("events received", delivery.events);
        assert_eq!(delivery.events, dataset.keys.count(), "the watcher missed events");
        measurements.seconds("time until the last event", delivery.finished - started);
    }
}

/// Returns the number of failed attempts, once the keys are deleted.
async fn delete(
    member: &Process,
    dataset: &Dataset,
    request: Request,
    lease: i64,
    progress: &Progress,
) -> u64 {
    let mut errors = 0;
    loop {
        let result = match request {
            Request::Revoke => {
                let mut client = LeaseClient::new(server::connect(member));
                client.lease_revoke(LeaseRevokeRequest { id: lease }).await.map(drop)
            }
            Request::DeleteRange => {
                let (key, range_end) = Keys::all();
                let request = DeleteRangeRequest { key, range_end, prev_kv: false };
                server::kv(member).delete_range(request).await.map(drop)
            }
        };
        let Err(status) = result else { return errors };
        errors += 1;
        progress.note(&format!("the request failed: {}", status.message()));
        // A request that timed out is usually still being applied, and sending it again would add to the work.
        if !has_first_key(member, dataset).await {
            return errors;
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// The read is linearizable, so it waits until the member has applied a committed delete.
async fn has_first_key(member: &Process, dataset: &Dataset) -> bool {
    range_with_retry(member, RangeRequest { key: dataset.keys.key(0), ..Default::default() }).await.count > 0
}

async fn count_keys(member: &Process) -> u64 {
    let (key, range_end) = Keys::all();
    let request = RangeRequest { key, range_end, count_only: true, ..Default::default() };
    range_with_retry(member, request).await.count as u64
}

async fn highest_term(cluster: &Cluster) -> u64 {
    let mut term = 0;
    for member in &cluster.members {
        term = term.max(eventually("a member's status", || member.status()).await.raft_term);
    }
    term
}
