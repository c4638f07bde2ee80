//! Tests requests that wait for memory or for their compares, and checks memory estimates against a counting
//! allocator.

use super::cluster::Cluster;
use super::parse::{key_range, parse_txn, put_request};
use crate::input::Input;
use crate::interface::StorageEvent;
use crate::request::{
    CompactRequest, PutRequest, PutValue, RangeRequest, Request, SortOrder, SortTarget, Txn, TxnOp,
};
use crate::storage::{Limits, budget_for, used_index_bytes};

const MIB: u64 = 1024 * 1024;

pub(super) fn cluster(members: u64) -> Cluster {
    let mut cluster = Cluster::default();
    cluster
        .create(members, |config| (config.snapshot_commands_min, config.reports_hashes) = (u64::MAX, true));
    cluster.pass(3000, None).unwrap();
    cluster
}

pub(super) fn leader(cluster: &mut Cluster) -> u64 {
    cluster.engine(1).status().leader.unwrap().0
}

fn resize(cluster: &mut Cluster, id: u64, memory_bytes: u64) {
    let now = cluster.now;
    cluster.node(id).member.handle(now, StorageEvent::Resized(Limits::of_budget(memory_bytes)).into());
}

pub(super) fn run(cluster: &mut Cluster, id: u64, request: Request) -> String {
    cluster.out.clear();
    cluster.ask(id, false, request);
    cluster.pass(50, None).unwrap();
    std::mem::take(&mut cluster.out)
}

/// Writes 40-byte keys with short common prefixes, and values large enough to be stored in files.
fn fill(cluster: &mut Cluster, id: u64, keys: u64) {
    for first in (0..keys).step_by(5000) {
        let key = |number: u64| {
            format!("k{:039x}", u128::from(number).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835))
        };
        let puts = (first..first + 5000)
            .map(|number| TxnOp::Put(put_request(&key(number), &"v".repeat(40), 0, false)));
        run(
            cluster,
            id,
            Request::Txn(Txn { compares: Vec::new(), success: puts.collect(), failure: Vec::new() }),
        );
    }
    cluster.step(id, Input::CheckpointsWanted(1));
    run(cluster, id, Request::Put(put_request("last", "", 0, false)));
}

#[test]
fn costly_compares_see_state_at_apply() {
    let _probe = crate::simulation::require_probe("compares_decided_by_leader");
    let mut cluster = cluster(3);
    let leader = leader(&mut cluster);
    let follower = leader % 3 + 1;
    fill(&mut cluster, leader, 25_000);
    let costly = || {
        Request::Txn(
            parse_txn(&format!("if value(k..l)={} then put a 1 else put a 2", "v".repeat(40))).unwrap(),
        )
    };
    assert!(run(&mut cluster, follower, costly()).contains("then: put"));

    cluster.node(leader).boot.holds_loads = true;
    assert!(!run(&mut cluster, follower, costly()).contains("put"));
    let overtaking = run(&mut cluster, leader, Request::Put(put_request("k0", "other", 0, false)));
    assert!(overtaking.contains("put"), "other writes do not wait for the evaluation");
    cluster.node(leader).boot.holds_loads = false;
    cluster.pass(50, None).unwrap();
    assert!(cluster.out.contains("else: put"), "{}", cluster.out);
}

/// A transaction with more failing nested transactions than apply may evaluate.
fn failing_nested_txns() -> Request {
    let nested = |number: u32| {
        let version = u32::from(number >= 100);
        TxnOp::Txn(
            parse_txn(&format!("if version(absent)={version} then put a{number} 1 else put b{number} 2"))
                .unwrap(),
        )
    };
    Request::Txn(Txn { compares: Vec::new(), success: (0..3000).map(nested).collect(), failure: Vec::new() })
}

#[track_caller]
fn assert_nested_results(response: &str) {
    let counts = ["then: put", "else: put"].map(|branch| response.matches(branch).count());
    assert_eq!(counts, [100, 2900], "{response}");
}

#[test]
fn failing_nested_transactions_may_exceed_compare_limit() {
    let mut cluster = cluster(3);
    for member in 1..=3 {
        assert_nested_results(&run(&mut cluster, member, failing_nested_txns()));
    }
}

#[test]
fn failing_nested_transactions_apply_right_after_an_election() {
    let mut cluster = cluster(3);
    let old = leader(&mut cluster);
    cluster.crash(old);
    let survivors = [old % 3 + 1, (old + 1) % 3 + 1];
    while survivors.iter().any(|id| cluster.engine(*id).status().leader.is_none_or(|it| it.0 == old)) {
        cluster.pass(1, None).unwrap();
    }
    let follower = survivors.into_iter().find(|id| cluster.engine(*id).status().leader.unwrap().0 != *id);
    cluster.out.clear();
    cluster.ask(follower.unwrap(), false, failing_nested_txns());
    cluster.pass(300, None).unwrap();
    assert_nested_results(&cluster.out);
}

/// Restarts a follower, and makes it forward `failing_nested_txns` before the leader has probed it. Returns
/// the IDs of the leader and the follower.
fn forward_after_restart(cluster: &mut Cluster) -> (u64, u64) {
    let leader = leader(cluster);
    let follower = leader % 3 + 1;
    cluster.crash(follower);
    cluster.start(follower);
    while cluster.engine(follower).status().leader.is_none() {
        cluster.pass(1, None).unwrap();
    }
    cluster.out.clear();
    cluster.ask(follower, false, failing_nested_txns());
    cluster.run().unwrap();
    (leader, follower)
}

#[test]
fn failing_nested_transactions_apply_right_after_a_restart() {
    let _probe = crate::simulation::require_probe("swap_awaited_report");
    let mut cluster = cluster(3);
    forward_after_restart(&mut cluster);
    cluster.pass(300, None).unwrap();
    assert_nested_results(&cluster.out);
}

#[test]
fn failing_nested_transactions_are_rejected_if_their_member_never_reports() {
    let mut cluster = cluster(3);
    let (leader, follower) = forward_after_restart(&mut cluster);
    cluster.cut.insert((follower, leader));
    let overtaking = run(&mut cluster, leader, Request::Put(put_request("k", "v", 0, false)));
    assert!(overtaking.contains("put"), "other writes do not wait for the report");
    cluster.pass(2500, None).unwrap();
    assert!(cluster.out.contains("too many keys compared"), "{}", cluster.out);
}

#[test]
fn writes_that_copy_stored_values_wait_for_each_other() {
    let mut cluster = cluster(1);
    run(&mut cluster, 1, Request::Put(put_request("a", &"v".repeat(MIB as usize), 0, false)));
    resize(&mut cluster, 1, 64 * MIB);
    for _ in 0..12 {
        cluster.ask(
            1,
            false,
            Request::Put(PutRequest { value: PutValue::Keep, ..put_request("a", "", 0, false) }),
        );
    }
    assert_eq!(cluster.engine(1).pending.commands_waiting(), 4, "a sixteenth of the budget");
    cluster.pass(50, None).unwrap();
    assert_eq!(cluster.out.matches(": put (").count(), 12, "{}", cluster.out);
}

#[test]
fn entries_stay_in_memory_only_while_a_member_needs_them() {
    let mut cluster = cluster(3);
    (1..=3).for_each(|id| cluster.engine(id).raft.read_from_wal(None));
    let leader = leader(&mut cluster);
    let (absent, follower) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    cluster.cut.insert((leader, absent));
    for _ in 0..10 {
        run(&mut cluster, leader, Request::Put(put_request("a", &"v".repeat(200_000), 0, false)));
    }
    for expected_bytes in [2_000_000..2_100_000, 0..300_000] {
        cluster.pass(3000, None).unwrap();
        run(&mut cluster, leader, Request::Put(put_request("a", "", 0, false)));
        for id in [leader, follower] {
            let log_bytes = cluster.engine(id).raft.log_bytes();
            assert!(expected_bytes.contains(&log_bytes), "member {id} holds {log_bytes} bytes");
        }
        cluster.cut.clear();
    }
}

#[test]
fn slowly_filling_write_buffer_is_flushed_early() {
    let mut cluster = cluster(1);
    for (written_mib, pause_ms, buffered_mib) in [(3, 30_000, 3), (1, 0, 0), (8, 10_000, 8), (0, 10_000, 0)] {
        for _ in 0..written_mib {
            run(&mut cluster, 1, Request::Put(put_request("a", &"v".repeat(MIB as usize), 0, false)));
        }
        cluster.pass(pause_ms, None).unwrap();
        assert_eq!(cluster.engine(1).state().values().buffered_bytes() / MIB, buffered_mib);
    }
}

#[test]
fn follower_that_cannot_flush_stops_accepting_entries() {
    let mut cluster = cluster(3);
    let leader = leader(&mut cluster);
    let follower = leader % 3 + 1;
    resize(&mut cluster, follower, 8 * MIB);
    cluster.node(follower).boot.is_full = true;
    for _ in 0..60 {
        let put = Request::Put(put_request("a", &"v".repeat(200_000), 0, false));
        assert!(run(&mut cluster, leader, put).contains(": put ("));
    }
    let buffered_bytes = cluster.engine(follower).state().values().buffered_bytes();
    assert!((2 * MIB..4 * MIB).contains(&buffered_bytes), "{buffered_bytes}");
    cluster.node(follower).boot.is_full = false;
    cluster.pass(11_000, None).unwrap();
    assert_eq!(cluster.engine(follower).state().hash(), cluster.engine(leader).state().hash());
}

/// Asserts that the estimate exceeds the counted bytes by less than half. The allocator counts the requested
/// bytes, while the estimates include its rounding.
#[track_caller]
fn assert_covers(estimate_bytes: u64, counted_bytes: u64) {
    assert!(
        (counted_bytes..counted_bytes * 3 / 2).contains(&estimate_bytes),
        "{estimate_bytes} for {counted_bytes}"
    );
}

/// Returns the estimated size of the index, and the bytes that dropping it frees.
fn drop_index(mut cluster: Cluster) -> (u64, u64) {
    let state = cluster.engine(1).state().clone();
    drop(cluster);
    (used_index_bytes(&state), allocation_counter::measure(|| drop(state)).bytes_current.unsigned_abs())
}

#[test]
fn recent_key_estimate_matches_allocator() {
    let mut cluster = cluster(1);
    fill(&mut cluster, 1, 20_000);
    let (estimate_bytes, counted_bytes) = drop_index(cluster);
    assert_covers(estimate_bytes, counted_bytes);
}

#[test]
fn compacted_key_and_sort_estimates_match_allocator() {
    let mut cluster = cluster(1);
    fill(&mut cluster, 1, 20_000);
    let revision = cluster.engine(1).state().store().revision();
    run(&mut cluster, 1, Request::Compact(CompactRequest { revision, physical: true }));
    let view = cluster.engine(1).state().store().view();
    for (keys, limit) in [("k..", 0), ("k00000008..l", 0), ("k..", 2000)] {
        let (order, target) = (SortOrder::Descend, SortTarget::Mod);
        let request = RangeRequest { order, target, limit, ..RangeRequest::of(key_range(keys)) };
        let counted = allocation_counter::measure(|| drop(view.range(&request)));
        assert_covers(view.listing_bytes(&request, true).peak_bytes, counted.bytes_max);
    }
    drop(view);
    assert!(budget_for(cluster.engine(1).state()) < 6 * MIB);
    let (estimate_bytes, counted_bytes) = drop_index(cluster);
    assert_covers(estimate_bytes, counted_bytes);
    assert!(estimate_bytes * 500 < 1024 * MIB, "10 million such keys must fit in a budget of 2 GiB");
}
