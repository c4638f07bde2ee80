//! The `budget-*` scenarios: the peak memory of three members under the loads that strain a memory budget most.

use crate::dataset::{Dataset, PUTS_PER_TXN};
use crate::memory;
use crate::progress::Progress;
use crate::report::Measurements;
use crate::server::{self, Kind, RETRY_INTERVAL, Server, wait_until_serving};
use crate::watcher::Watcher;
use detcd::pb::lease_client::LeaseClient;
use detcd::pb::range_request::{SortOrder, SortTarget};
use detcd::pb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, RangeRequest, RequestOp,
    TxnRequest, request_op,
};
use detcd_testkit::load::keys::Keys;
use detcd_testkit::{Cluster, Process, put};
use futures_util::future::join_all;
use std::cell::Cell;
use tonic::transport::Channel;
use tonic::{Code, Status};

const MIB: u64 = 1024 * 1024;
const READERS: usize = 12;
/// Outlasts every scenario.
const LEASE_TTL_SECS: i64 = 24 * 3_600;

#[derive(Clone, Copy)]
pub(crate) enum Load {
    /// A delete of all keys that returns them, with a `prev_kv` watcher on each member.
    WatchedDelete,
    /// Concurrent transactions that each read all keys, and then ranges that sort them by value.
    Reads,
    /// Concurrent puts of 1 MB, which are repeated if they are rejected.
    Writes,
    /// Keys until NOSPACE, and then their deletion: by revoking their lease, or else in parts.
    Keys { are_leased: bool },
    /// Leases until NOSPACE.
    Leases,
}

pub(crate) async fn run(server: &Server, dataset: &Dataset, load: Load, measurements: &mut Measurements) {
    // etcd has no budget.
    if server.kind == Kind::Etcd {
        return;
    }
    let budget_bytes =
        if matches!(load, Load::WatchedDelete | Load::Reads | Load::Writes) { 128 * MIB } else { 256 * MIB };
    let cluster = server.start_cluster_with(3, &[&format!("--memory-budget-bytes={budget_bytes}")]);
    let work = async {
        let leader = &cluster.members[cluster.leader().await];
        wait_until_serving(leader).await;
        let leases = LeaseClient::new(server::connect(leader));
        match load {
            Load::WatchedDelete => watched_delete(&cluster, leader, dataset).await,
            Load::Reads => read(leader, dataset).await,
            Load::Writes => write(leader, dataset).await,
            Load::Keys { are_leased } => {
                let lease = if are_leased { grant(&leases).await.unwrap() } else { 0 };
                let keys = fill(leader, dataset, lease).await;
                measurements.count("keys at NOSPACE", keys);
                let ((), full_bytes) = memory::peak_during(&cluster.members, memory::settle()).await;
                measurements.megabytes("anonymous memory at NOSPACE", full_bytes);
                if are_leased {
                    leases.clone().lease_revoke(LeaseRevokeRequest { id: lease }).await.unwrap();
                } else {
                    delete_in_parts(leader, dataset, keys).await;
                }
                assert!(delete(leader, false).await < keys as i64 / 10, "keys were not deleted");
            }
            Load::Leases => {
                let leases = until_full(64, async |_| grant(&leases).await.map(drop)).await;
                measurements.count("leases at NOSPACE", leases);
            }
        }
        memory::settle().await;
    };
    let ((), peak_bytes) = memory::peak_during(&cluster.members, work).await;
    measurements.megabytes("budget", budget_bytes);
    measurements.megabytes("peak anonymous memory of one member", peak_bytes);
}

async fn watched_delete(cluster: &Cluster, leader: &Process, dataset: &Dataset) {
    dataset.write(leader, 0).await;
    let mut watchers = Vec::new();
    for (number, member) in cluster.members.iter().enumerate() {
        wait_until_serving(member).await;
        watchers.push(Watcher::start(member, dataset, number == 0).await);
    }
    assert_eq!(delete(leader, true).await as u64, dataset.keys.count());
    for watcher in watchers {
        assert_eq!(watcher.finish().await.events, dataset.keys.count(), "a watcher missed events");
    }
}

async fn read(member: &Process, dataset: &Dataset) {
    dataset.write(member, 0).await;
    let _progress = Progress::wait("reading");
    let (key, range_end) = Keys::all();
    let all = RangeRequest { key, range_end, ..Default::default() };
    let by_value = RangeRequest {
        sort_order: SortOrder::Ascend.into(),
        sort_target: SortTarget::Value.into(),
        ..all.clone()
    };
    for range in [all, by_value] {
        let txn = TxnRequest {
            success: vec![RequestOp { request: Some(request_op::Request::RequestRange(range)) }],
            ..Default::default()
        };
        let read = async || {
            prost::Message::encoded_len(server::kv(member).txn(txn.clone()).await.unwrap().get_ref())
        };
        for size_bytes in join_all((0..READERS).map(|_| read())).await {
            assert!(
                size_bytes as u64 > dataset.keys.count() * dataset.value_bytes as u64,
                "values are missing"
            );
        }
    }
}

/// Writes all keys at once, each on its own connection.
async fn write(member: &Process, dataset: &Dataset) {
    let progress = Progress::start("writing", dataset.keys.count());
    let write = async |number| {
        server::kv(member).put(put(dataset.keys.key(number), dataset.latest_value(number))).await.unwrap();
        progress.advance(1);
    };
    join_all((0..dataset.keys.count()).map(write)).await;
}

/// Returns the number of keys.
async fn fill(member: &Process, dataset: &Dataset, lease: i64) -> u64 {
    let kv = server::kv(member);
    let write =
        async |number| kv.clone().txn(dataset.txn(number * PUTS_PER_TXN as u64, 1, lease)).await.map(drop);
    until_full(8, write).await * PUTS_PER_TXN as u64
}

/// Sends numbered requests from several clients until NOSPACE, and returns how many succeeded.
async fn until_full(clients: usize, send: impl AsyncFn(u64) -> Result<(), Status>) -> u64 {
    let _progress = Progress::wait("writing until NOSPACE");
    let (sent, succeeded) = (Cell::new(0), Cell::new(0));
    let client = async || loop {
        match send(sent.replace(sent.get() + 1)).await {
            Ok(()) => succeeded.set(succeeded.get() + 1),
            Err(status) if status.code() == Code::Unavailable => tokio::time::sleep(RETRY_INTERVAL).await,
            Err(status) => break assert_eq!(status.code(), Code::ResourceExhausted, "{status}"),
        }
    };
    join_all((0..clients).map(|_| client())).await;
    succeeded.get()
}

async fn grant(leases: &LeaseClient<Channel>) -> Result<i64, Status> {
    let granted = leases.clone().lease_grant(LeaseGrantRequest { ttl: LEASE_TTL_SECS, id: 0 }).await;
    Ok(granted?.into_inner().id)
}

/// Deletes and compacts the keys, halving each part until it is admitted.
async fn delete_in_parts(member: &Process, dataset: &Dataset, keys: u64) {
    let (mut kv, mut done, mut end) = (server::kv(member), 0, keys);
    let mut sorted = Vec::from_iter((0..=keys).map(|number| dataset.keys.key(number)));
    sorted.sort_unstable();
    while done < keys {
        let part = DeleteRangeRequest {
            key: Keys::all().0,
            range_end: sorted[end as usize].clone(),
            prev_kv: false,
        };
        match kv.delete_range(part).await {
            Err(status) if status.code() == Code::InvalidArgument => end = done.midpoint(end),
            deleted => {
                let revision = deleted.unwrap().into_inner().header.unwrap().revision;
                kv.compact(CompactionRequest { revision, physical: true }).await.unwrap();
                (done, end) = (end, keys);
            }
        }
    }
}

/// Deletes all keys, and returns how many.
async fn delete(member: &Process, prev_kv: bool) -> i64 {
    let _progress = Progress::wait("deleting");
    let (key, range_end) = Keys::all();
    let response = server::kv(member)
        .delete_range(DeleteRangeRequest { key, range_end, prev_kv })
        .await
        .unwrap()
        .into_inner();
    assert_eq!(response.prev_kvs.len() as i64, if prev_kv { response.deleted } else { 0 });
    response.deleted
}
