//! Tests of the work limits on write transactions: large ranges are deferred, and large compares are
//! rejected.

use super::*;
use crate::request::{SortOrder, SortTarget};
use crate::txn::later::TxnRange;
use crate::txn::{COMPARE_LOOKS_MAX, RANGE_LOOKS_MAX};

/// More keys than a transaction's ranges may visit during apply.
const KEYS: u64 = RANGE_LOOKS_MAX + 100;

/// Builds a store with keys `k000000`, `k000001` and so on, each with the value `v`.
fn large(keys: u64) -> World {
    let mut world = World::new();
    for first in (0..keys).step_by(100) {
        let puts = (first..keys.min(first + 100)).map(|number| put(&format!("k{number:06}"), "v"));
        world.run(&txn(puts.collect(), vec![])).expect("a valid transaction");
    }
    world
}

/// Evaluates a range directly on the store, without a work limit.
fn read_directly(world: &World, request: &RangeRequest) -> crate::request::RangeResponse {
    world.store.range(request).expect("a readable revision")
}

fn sorted(text: &str) -> RangeRequest {
    let order = SortOrder::Descend;
    RangeRequest { order, target: SortTarget::Mod, limit: 3, ..RangeRequest::of(range(text)) }
}

/// Compares each deferred range with a direct read at the same point in the transaction.
#[test]
fn deferred_range_sees_only_earlier_writes() {
    let historic = RangeRequest { revision: 10, ..sorted("a..") };
    for request in [sorted("a.."), RangeRequest::of(range("k..")), historic] {
        let steps = || {
            [
                put("b", "1"),
                delete("k0000..k0001"),
                nested(vec![put("d", "2"), delete("c")], vec![]),
                put("k1", "3"),
            ]
        };
        // For the expected results, run each prefix of the steps as one transaction on a fresh store.
        let expected: Vec<_> = (0..=steps().len())
            .map(|done| {
                let mut world = large(KEYS);
                world.run(&txn(steps().into_iter().take(done).collect(), vec![])).unwrap();
                read_directly(&world, &request)
            })
            .collect();

        let mut world = large(KEYS);
        let base = world.store.revision();
        let ask = || nested(vec![TxnOp::Range(request.clone())], vec![]);
        let between = steps().into_iter().flat_map(|step| [ask(), step]).chain([ask()]).collect();
        let mut write = world.store.write();
        let unfinished = run(&mut write, &mut world.leases, &txn(between, vec![])).unwrap().unwrap_err();
        write.finish();
        let view = world.store.view();
        // Later writes and compactions must not affect the deferred ranges.
        world.run(&txn(vec![delete("a..")], vec![])).unwrap();
        world.store.compact(world.store.revision()).unwrap();
        while world.store.compact_slice(100) {}

        let answers = unfinished.finish(&view).responses.into_iter().step_by(2).map(|answer| match answer {
            TxnOpResponse::Txn(TxnResponse { mut responses, .. }) => responses.remove(0),
            other => panic!("a nested transaction was answered with {other:?}"),
        });
        let revisions = [base].into_iter().chain([base + 1; 4]);
        let expected = revisions.zip(expected);
        let expected = expected.map(|(revision, response)| TxnOpResponse::Range { revision, response });
        assert_eq!(answers.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "{request:?}");
    }
}

#[test]
fn ranges_beyond_shared_budget_are_deferred() {
    let mut world = large(KEYS);
    let is_later = |world: &mut World, ranges: Vec<TxnOp>| {
        let mut write = world.store.write();
        let done = run(&mut write, &mut world.leases, &txn(ranges, vec![])).unwrap();
        write.finish();
        let Err(crate::txn::Unfinished(response)) = done else { return Vec::new() };
        let later = response.responses.iter().map(|op| match op {
            TxnOpResponse::Range { response, .. } => matches!(response, TxnRange::Later(_)),
            other => panic!("a range was answered with {other:?}"),
        });
        later.collect()
    };
    let count = || TxnOp::Range(RangeRequest { count_only: true, ..RangeRequest::of(range("k..")) });
    let first = |limit| TxnOp::Range(RangeRequest { limit, ..RangeRequest::of(range("k..")) });
    assert_eq!(is_later(&mut world, vec![get("k.."), get("a")]), [true, true]);
    assert_eq!(
        is_later(&mut world, vec![count(), get("a"), get("k.."), count()]),
        [false, false, true, true]
    );
    // A range has a fixed cost of one key visit, plus `limit + 1` for its keys.
    assert_eq!(is_later(&mut world, vec![first(RANGE_LOOKS_MAX - 2)]), [false; 0]);
    assert_eq!(is_later(&mut world, vec![first(RANGE_LOOKS_MAX - 1)]), [true]);
    assert_eq!(is_later(&mut world, vec![first(998), first(998)]), [false; 0]);
    assert_eq!(is_later(&mut world, vec![first(998), first(999), first(1)]), [false, true, true]);
}

#[test]
fn compares_of_too_many_keys_are_rejected() {
    // Each compare has a fixed cost of eight key visits, plus one per key.
    const KEYS: u64 = COMPARE_LOOKS_MAX / 10 - 8;
    let mut world = large(KEYS);
    let all = || holds("k..", CompareResult::Equal, CompareOperand::Version(1));
    let with = |compares: usize, success: Vec<TxnOp>| Txn {
        compares: (0..compares).map(|_| all()).collect(),
        success,
        failure: vec![],
    };
    let put_one = || vec![put("a", "x")];
    assert!(world.run(&with(10, put_one())).unwrap().succeeded);
    world.assert_refused(&with(11, put_one()), RequestError::TooManyKeysCompared);
    // Nested compares count too, if they are on the path.
    let inner = |compares| TxnOp::Txn(with(compares, put_one()));
    assert!(world.run(&with(5, vec![inner(5)])).unwrap().succeeded);
    world.assert_refused(&with(5, vec![put("b", "x"), inner(6)]), RequestError::TooManyKeysCompared);
    let mut fails = with(5, vec![inner(6)]);
    fails.compares[0].result = CompareResult::NotEqual;
    assert!(!world.run(&fails).unwrap().succeeded);
    // Evaluation stops at the first compare that fails.
    let mut fails = with(100, put_one());
    fails.compares[0].result = CompareResult::Greater;
    assert!(!world.run(&fails).unwrap().succeeded);
    // Deleted keys cost nothing, because a compaction may or may not have swept them.
    world.run(&txn(vec![delete("k..")], vec![])).unwrap();
    let gone = Txn {
        compares: vec![holds("k..", CompareResult::Equal, CompareOperand::Version(0)); 128],
        ..with(0, put_one())
    };
    assert!(world.run(&gone).unwrap().succeeded);
}

#[test]
fn value_compare_cost_grows_with_value_size() {
    let mut world = World::new();
    let value = "v".repeat(1 << 20);
    world.run(&txn(vec![put("a", &value)], vec![])).unwrap();
    let same = holds("a", CompareResult::Equal, CompareOperand::Value(bytes(&value)));
    let with = |compares| Txn { compares: vec![same.clone(); compares], ..txn(vec![put("b", "x")], vec![]) };
    // Each compare has a fixed cost of eight key visits, plus one for its key and one per KiB.
    let fitting = usize::try_from(COMPARE_LOOKS_MAX / (8 + 1 + 1024)).unwrap();
    assert!(world.run(&with(fitting)).unwrap().succeeded);
    world.assert_refused(&with(fitting + 1), RequestError::TooManyKeysCompared);
}
