//! What a member answers that only listens.

use super::changes::QUICK;
use super::{add_learner, watch};
use crate::mute::Mute;
use detcd::callers::Callers;
use detcd::clock::{Clock, RealClock};
use detcd::disk::real::RealDisk;
use detcd::grpc::{self, Service, ServiceConfig};
use detcd::member::{self, Deps, Member, MemberConfig};
use detcd::metrics::Metrics;
use detcd::pb;
use detcd::pb::cluster_client::ClusterClient;
use detcd::pb::cluster_server::Cluster as _;
use detcd::pb::kv_server::Kv;
use detcd::pb::lease_server::Lease;
use detcd::pb::maintenance_server::Maintenance;
use detcd::pb::request_op::Request::{RequestPut, RequestRange};
use detcd::pb::v3lockpb::LockRequest;
use detcd::pb::v3lockpb::lock_server::Lock;
use detcd::readers::OnTheSpot;
use detcd::wire;
use detcd_engine::config::Config;
use detcd_engine::membership::InitialCluster;
use detcd_testkit::{Cluster, eventually, local_range, put};
use std::path::Path;
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

/// The member that votes is not there, which changes nothing of what is refused.
async fn learner(dir: &Path) -> Member {
    let urls = ["http://127.0.0.1:1", "http://127.0.0.1:2"].map(|url| vec![url.to_owned()]);
    let mut initial_cluster = InitialCluster::new("test", urls);
    let mut me = initial_cluster.members.last_entry().unwrap();
    me.get_mut().is_learner = true;
    let engine = Config::new(*me.key(), initial_cluster.id);
    let (data_dir, wal_segment_bytes) = (dir.to_owned(), 16 * 1024);
    let metrics = Metrics::new();
    let clock: Arc<dyn Clock> = Arc::new(RealClock::start());
    let deps = Deps {
        disk: Arc::new(RealDisk::start(Arc::clone(&metrics.disk)).unwrap()),
        callers: Arc::new(Callers::plain(Arc::clone(&clock))),
        clock,
        transport: Arc::new(Mute),
        encode_events: wire::encode_batch,
        readers: Arc::new(OnTheSpot),
        metrics,
        observer: None,
    };
    member::start(MemberConfig { engine, data_dir, initial_cluster, wal_segment_bytes }, deps, 7)
        .await
        .unwrap()
}

fn outcome<T>(answer: Result<Response<T>, Status>) -> Result<(), (Code, String)> {
    answer.map(drop).map_err(|status| (status.code(), status.message().to_owned()))
}

fn range(serializable: bool) -> Request<pb::RangeRequest> {
    Request::new(pb::RangeRequest { key: "a".into(), serializable, ..Default::default() })
}

#[tokio::test]
async fn learner_serves_only_local_requests() {
    let dir = tempfile::tempdir().unwrap();
    let member = learner(dir.path()).await;
    let config = ServiceConfig { txn_ops_max: 128, learner_serves_reads: false };
    let learner: Service = grpc::service(member.handle(), config);
    for (name, found) in [
        ("a serializable range", outcome(Kv::range(&learner, range(true)).await)),
        ("status", outcome(learner.status(Request::new(pb::StatusRequest {})).await)),
        ("a backup", outcome(learner.snapshot(Request::new(pb::SnapshotRequest {})).await)),
        ("defragment", outcome(learner.defragment(Request::new(pb::DefragmentRequest {})).await)),
    ] {
        assert_eq!(found, Ok(()), "{name}");
    }
    let refusal = || Err((Code::FailedPrecondition, "etcdserver: rpc not supported for learner".to_owned()));
    for (name, found) in [
        ("a range", outcome(Kv::range(&learner, range(false)).await)),
        ("a stream of ranges", outcome(learner.range_stream(range(true)).await)),
        // Before anything else is wrong with it.
        ("a put without a key", outcome(Kv::put(&learner, Request::new(pb::PutRequest::default())).await)),
        ("leases", outcome(learner.lease_leases(Request::new(pb::LeaseLeasesRequest {})).await)),
        ("members", outcome(learner.member_list(Request::new(pb::MemberListRequest::default())).await)),
        ("alarms", outcome(learner.alarm(Request::new(pb::AlarmRequest::default())).await)),
        ("a hash", outcome(learner.hash_kv(Request::new(pb::HashKvRequest::default())).await)),
        ("a lock", outcome(learner.lock(Request::new(LockRequest::default())).await)),
    ] {
        assert_eq!(found, refusal(), "{name}");
    }
    member.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_serves_reads_when_enabled() {
    let cluster = Cluster::alone(&QUICK).await;
    let voter = &cluster.members[0];
    let mut learner = cluster.newcomer("m2", &["--learner-serves-reads"]);
    let id = add_learner(voter, &learner.peer_url).await.unwrap().member.unwrap().id;
    learner.start();
    learner.ready().await;
    voter.kv().put(put("key", "value")).await.unwrap();

    let mut told = watch(&learner, "key", 1).await;
    let events = loop {
        let answer = told.message().await.unwrap().unwrap();
        assert!(!answer.canceled, "{answer:?}");
        if !answer.events.is_empty() {
            break answer.events;
        }
    };
    assert_eq!(events[0].decoded().kv.unwrap().value(), b"value");

    let txn = |request| {
        let success = vec![pb::RequestOp { request: Some(request) }];
        pb::TxnRequest { success, ..Default::default() }
    };
    let mut kv = learner.kv();
    let found = kv.txn(txn(RequestRange(local_range("key")))).await.unwrap().into_inner();
    assert_eq!((found.succeeded, found.responses.len()), (true, 1));
    let mut chunks = kv.range_stream(local_range("key")).await.unwrap().into_inner();
    assert!(chunks.message().await.unwrap().is_some());
    let mut members = ClusterClient::new(learner.channel());
    let listed = members.member_list(pb::MemberListRequest { linearizable: false }).await.unwrap();
    assert_eq!(listed.get_ref().members.len(), 2);

    let latest = pb::RangeRequest { serializable: false, ..local_range("key") };
    for (name, refused) in [
        ("a txn that writes", outcome(kv.txn(txn(RequestPut(put("key", "x")))).await)),
        ("a txn that reads the latest", outcome(kv.txn(txn(RequestRange(latest.clone()))).await)),
        ("a stream of the latest", outcome(kv.range_stream(latest).await)),
        ("members", outcome(members.member_list(pb::MemberListRequest { linearizable: true }).await)),
    ] {
        let expected = (Code::FailedPrecondition, "etcdserver: rpc not supported for learner".to_owned());
        assert_eq!(refused, Err(expected), "{name}");
    }

    let promoted = eventually("it to be in sync", || async {
        ClusterClient::new(voter.channel()).member_promote(pb::MemberPromoteRequest { id }).await.ok()
    })
    .await
    .into_inner();
    assert_eq!((promoted.members.len(), promoted.header.unwrap().revision), (2, 0));
    assert!(promoted.members.iter().all(|member| !member.is_learner), "{promoted:?}");
    // It hears of it a moment after whoever leads.
    eventually("it to write", || async { learner.kv().put(put("key", "it votes")).await.ok() }).await;
    for member in [voter, &learner] {
        member.has_logged(&format!("\"promoted-member-id\":\"{id:x}\"")).await;
    }
}
