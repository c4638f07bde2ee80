//! Tests entries that delete more keys than one loop iteration applies.

use super::cluster::Cluster;
use super::parse::{key_range, put_request};
use crate::ids::LeaseId;
use crate::input::Input;
use crate::request::{DeleteRangeRequest, LeaseGrantRequest, RangeRequest, Request, Txn, TxnOp};

/// Enough keys for four slices.
const KEYS: u64 = 13_000;
const LARGE: LeaseId = LeaseId(1);
const SMALL: LeaseId = LeaseId(2);

fn grant(id: LeaseId, ttl_secs: i64) -> Request {
    Request::LeaseGrant(LeaseGrantRequest { id, ttl_secs })
}

fn delete_all() -> DeleteRangeRequest {
    DeleteRangeRequest { range: key_range("k..l"), prev_kv: false }
}

fn txn(success: Vec<TxnOp>) -> Txn {
    Txn { compares: Vec::new(), success, failure: Vec::new() }
}

/// Creates one member with `KEYS` keys on lease `LARGE`, and a 3 s lease `SMALL` without keys.
fn cluster() -> Cluster {
    let mut cluster = Cluster::default();
    cluster.create(1, |config| config.snapshot_commands_min = u64::MAX);
    cluster.pass(300, None).unwrap();
    cluster.ask(1, false, grant(LARGE, 60));
    let puts = (0..KEYS).map(|number| TxnOp::Put(put_request(&format!("k{number:05}"), "v", LARGE.0, false)));
    cluster.ask(1, false, Request::Txn(txn(puts.collect())));
    cluster.ask(1, false, grant(SMALL, 3));
    cluster.run().unwrap();
    cluster.out.clear();
    cluster
}

/// Commits the requests as one entry and applies its first slice.
fn stage(cluster: &mut Cluster, requests: Vec<Request>) {
    cluster.node(1).boot.gathers = true;
    requests.into_iter().for_each(|request| cluster.ask(1, false, request));
    cluster.node(1).boot.gathers = false;
    cluster.handle(1);
    cluster.persist(1);
    assert_eq!(std::mem::take(&mut cluster.out), "", "nothing is published before the last slice");
}

/// Submits a request, and returns the response that it gets within one loop iteration, if any.
fn ask(cluster: &mut Cluster, request: Request) -> String {
    cluster.ask(1, false, request);
    std::mem::take(&mut cluster.out)
}

fn count() -> Request {
    Request::Range(RangeRequest {
        serializable: true,
        count_only: true,
        ..RangeRequest::of(key_range("k..l"))
    })
}

#[test]
fn simultaneous_lease_expiries_are_proposed_in_batches() {
    let mut cluster = cluster();
    cluster.node(1).boot.gathers = true;
    (100..5100).for_each(|id| cluster.ask(1, false, grant(LeaseId(id), 5)));
    cluster.node(1).boot.gathers = false;
    cluster.handle(1);
    cluster.run().unwrap();
    let now = cluster.engine(1).now.plus_ms(6000);
    let mut engine = cluster.node(1).member.engine.take().unwrap();
    for _ in 0..5 {
        engine.step(now, Input::Wake);
        engine.take_effects();
    }
    assert_eq!(engine.deadlines.ending(), 2048, "nothing was persisted, so nothing was applied");
    assert!(engine.next_timer() > now, "the engine must not spin");
}

#[test]
fn large_delete_is_published_atomically() {
    let nested = txn(vec![TxnOp::Txn(txn(vec![TxnOp::DeleteRange(delete_all())]))]);
    for request in [Request::DeleteRange(delete_all()), Request::LeaseRevoke(LARGE), Request::Txn(nested)] {
        let mut cluster = cluster();
        let before = cluster.engine(1).status();
        stage(&mut cluster, vec![request.clone()]);
        assert!(ask(&mut cluster, count()).contains(&format!("of {KEYS} ")), "{request:?}");
        assert_eq!(cluster.engine(1).status().applied, before.applied, "{request:?}");
        cluster.run().unwrap();
        let store = cluster.engine(1).state().store();
        assert_eq!((store.revision(), store.current().keys()), (before.revision + 1, 0), "{request:?}");
        let sliced = cluster.engine(1).state().store().hash();
        // The first loop iteration after a restart applies the whole WAL without slicing.
        cluster.ask(1, false, grant(LeaseId(9), 60));
        cluster.run().unwrap();
        cluster.crash(1);
        cluster.start(1);
        assert_eq!(cluster.engine(1).state().store().hash(), sliced, "{request:?}");
        cluster.agree();
    }
}

#[test]
fn each_command_of_a_staged_entry_gets_its_own_revision() {
    let mut cluster = cluster();
    let put = |key| Request::Put(put_request(key, "v", 0, false));
    stage(&mut cluster, vec![put("a"), Request::DeleteRange(delete_all()), put("b")]);
    cluster.run().unwrap();
    let revisions: Vec<&str> =
        cluster.out.lines().filter_map(|line| line.split("(revision ").nth(1)?.get(..1)).collect();
    assert_eq!(revisions, ["3", "4", "5"], "{}", cluster.out);
}

#[test]
fn keepalive_is_served_during_delete_unless_backlog_affects_lease() {
    let mut cluster = cluster();
    stage(&mut cluster, vec![Request::LeaseRevoke(LARGE)]);
    let response = ask(&mut cluster, Request::LeaseKeepAlive(SMALL));
    assert!(response.contains("alive for 3 s"), "{response}");
    assert_eq!(ask(&mut cluster, Request::LeaseKeepAlive(LARGE)), "");
    cluster.run().unwrap();
    assert!(cluster.out.contains("alive for 0 s"), "{}", cluster.out);
}

#[test]
fn lease_does_not_expire_while_keepalive_waits_for_apply() {
    let mut cluster = cluster();
    stage(&mut cluster, vec![Request::LeaseRevoke(LARGE), grant(SMALL, 3)]);
    assert_eq!(ask(&mut cluster, Request::LeaseKeepAlive(SMALL)), "");
    cluster.now = cluster.now.plus_ms(4000);
    cluster.step(1, Input::Wake);
    cluster.pass(500, None).unwrap();
    assert!(cluster.out.contains("alive for 3 s"), "{}", cluster.out);
    assert!(cluster.engine(1).state().leases.contains(SMALL));
    cluster.pass(3000, None).unwrap();
    assert!(!cluster.engine(1).state().leases.contains(SMALL), "it expires once the keepalives stop");
}
