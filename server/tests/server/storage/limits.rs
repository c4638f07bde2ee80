//! The limits that the memory budget sets on the index and on writes.

use super::{BUDGET, MIB, filled, value};
use detcd::pb;
use detcd_testkit::{Cluster, Process, detcd, eventually, output, put};
use tonic::Code;

#[tokio::test]
async fn leases_and_attached_keys_count_towards_index_limit() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    let mut leases = pb::lease_client::LeaseClient::new(member.channel());
    let lease = leases.lease_grant(pb::LeaseGrantRequest { ttl: 600, id: 0 }).await.unwrap().into_inner().id;
    // A leased key is in memory twice, and also pays for its tombstone.
    let leased = |number| pb::PutRequest { lease, ..put(vec![number; MIB as usize], "") };
    for number in 0..8 {
        member.kv().put(leased(number)).await.unwrap();
    }
    assert_eq!(member.kv().put(leased(8)).await.unwrap_err().code(), Code::ResourceExhausted);
}

/// Puts keys of 1 MiB until NOSPACE is raised.
async fn fill_index(member: &Process, expected_mib: u8) {
    let mut written = 0;
    let error = loop {
        match member.kv().put(put(vec![written; MIB as usize], "")).await {
            Ok(_) => written += 1,
            Err(error) => break error,
        }
        assert!(written < expected_mib + 3, "the index grows without a limit");
    };
    assert_eq!(
        (error.code(), error.message()),
        (Code::ResourceExhausted, "etcdserver: mvcc: database space exceeded")
    );
    assert!(written >= expected_mib, "only {written} MiB were accepted");
}

#[tokio::test]
async fn full_index_raises_nospace_and_documented_remedy_clears_it() {
    let cluster = Cluster::alone(&[BUDGET]).await;
    let member = &cluster.members[0];
    fill_index(member, 24).await;
    member.has_logged("raise --memory-budget-bytes").await;
    let delete = pb::DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    let header = member.kv().delete_range(delete).await.unwrap().into_inner().header.unwrap();
    member.kv().compact(pb::CompactionRequest { revision: header.revision, physical: true }).await.unwrap();
    let disarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Deactivate.into(),
        member_id: header.member_id,
        alarm: pb::AlarmType::Nospace.into(),
    };
    pb::maintenance_client::MaintenanceClient::new(member.channel()).alarm(disarm).await.unwrap();
    // The tombstones of the compacted revision are still in memory, and count half.
    fill_index(member, 12).await;
}

/// Puts keys of 40 bytes, and returns the last revision.
pub(crate) async fn put_small_keys(
    member: &Process,
    numbers: std::ops::Range<usize>,
) -> Result<i64, tonic::Status> {
    let (mut kv, mut revision) = (member.kv(), 0);
    for numbers in Vec::from_iter(numbers).chunks(128) {
        let op = |number| pb::RequestOp {
            request: Some(pb::request_op::Request::RequestPut(put(format!("{number:040}"), ""))),
        };
        let txn = pb::TxnRequest { success: numbers.iter().map(op).collect(), ..Default::default() };
        revision = kv.txn(txn).await?.into_inner().header.unwrap().revision;
    }
    Ok(revision)
}

/// Release bfecb36e charges 136 bytes for each of these keys, against half of the budget. That is ten parts.
#[tokio::test]
async fn key_capacity_exceeds_bfecb36e_and_batched_deletes_succeed() {
    const PART: usize = 24_000;
    let cluster = Cluster::alone(&[BUDGET, "--unsafe-no-fsync"]).await;
    let member = &cluster.members[0];
    let compact = async |revision| {
        member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap()
    };
    for part in 0..13 {
        compact(put_small_keys(member, part * PART..(part + 1) * PART).await.unwrap()).await;
    }
    let delete_below = async |end: usize| {
        let range_end = format!("{end:040}").into();
        member.kv().delete_range(pb::DeleteRangeRequest { key: "0".into(), range_end, prev_kv: false }).await
    };
    assert_eq!(delete_below(13 * PART).await.unwrap_err().message(), "etcdserver: request is too large");
    member.has_logged("delete fewer keys at a time").await;
    for part in (2..=12).step_by(2).chain([13]) {
        compact(delete_below(part * PART).await.unwrap().into_inner().header.unwrap().revision).await;
    }
}

/// A put that reads the stored value when it is applied.
pub(super) fn touch(key: &str) -> pb::PutRequest {
    pb::PutRequest { ignore_value: true, ..put(key.to_owned(), "") }
}

/// Pending writes may read 4 MiB together, and one alone 8 MiB.
#[tokio::test]
async fn value_copying_writes_wait_for_memory_unless_oversized() {
    let cluster = filled(70).await;
    let mut kv = cluster.members[0].kv();
    let op = |number| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(touch(&format!("key/{number:03}")))),
    };
    let touches = |count| pb::TxnRequest { success: (0..count).map(op).collect(), ..Default::default() };
    let compare = pb::Compare {
        key: "k".into(),
        range_end: "l".into(),
        target: pb::compare::CompareTarget::Value.into(),
        target_union: Some(pb::compare::TargetUnion::Value(value(0).into())),
        ..Default::default()
    };
    assert_eq!(kv.txn(touches(70)).await.unwrap_err().message(), "etcdserver: request is too large");
    let compared =
        kv.txn(pb::TxnRequest { compare: vec![compare], ..touches(1) }).await.unwrap().into_inner();
    assert!(!compared.succeeded);
    let concurrent =
        [60, 20, 20, 20].map(async |count| cluster.members[0].kv().txn(touches(count)).await.unwrap());
    futures_util::future::join_all(concurrent).await;
    assert_eq!(cluster.members[0].revision().await, 75);
}

#[tokio::test]
async fn txn_with_maximum_compares_succeeds_on_any_member() {
    let mut cluster = Cluster::of(3, &["--max-txn-ops=16384"]);
    cluster.start_all();
    for member in &cluster.members {
        member.ready().await;
    }
    cluster.leader().await;
    let absent = |number| pb::Compare { key: format!("key/{number}").into(), ..Default::default() };
    let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestPut(put("key/16383", ""))) };
    let txn =
        pb::TxnRequest { compare: (0..16384).map(absent).collect(), success: vec![op], failure: Vec::new() };
    for (member, expected) in cluster.members.iter().zip([true, false, false]) {
        assert_eq!(member.kv().txn(txn.clone()).await.unwrap().into_inner().succeeded, expected);
    }
}

#[tokio::test]
async fn check_config_warns_when_keys_exceed_budget() {
    let cluster = Cluster::alone(&["--memory-budget-bytes=268435456"]).await;
    let member = &cluster.members[0];
    for number in 0..48 {
        member.kv().put(put(vec![number; MIB as usize], "")).await.unwrap();
    }
    let check = |budget: &str| {
        let checked = output(detcd().args(["--check-config", budget, "--data-dir"]).arg(&member.data_dir));
        String::from_utf8_lossy(&checked.stdout).contains("need a memory budget of about")
    };
    eventually("a checkpoint with enough keys", || async { check(BUDGET).then_some(()) }).await;
    assert!(!check("--memory-budget-bytes=268435456"));
}
