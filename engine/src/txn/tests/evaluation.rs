//! Tests of the leader's incremental evaluation of compares while the store changes.

use super::*;
use crate::random::Random;
use crate::txn::{COMPARE_LOOKS_MAX, Evaluation, is_costly, restore_results};

fn key(random: &mut Random) -> String {
    format!("k{}", random.below(10))
}

fn draw(random: &mut Random, depth: u32) -> Txn {
    let compare = |random: &mut Random| {
        let keys = [key(random), format!("{}..", key(random)), format!("{}..{}", key(random), key(random))];
        let (result, operand) = match random.below(5) {
            0 => (CompareResult::Equal, CompareOperand::Version(0)),
            1 => (CompareResult::Less, CompareOperand::Version(2 + random.below(3).cast_signed())),
            2 => (CompareResult::Greater, CompareOperand::Mod(0)),
            _ => (CompareResult::NotEqual, CompareOperand::Value(bytes("0"))),
        };
        holds(&keys[random.below(3) as usize], result, operand)
    };
    let compares = (0..random.below(3)).map(|_| compare(random)).collect();
    let [success, failure] = [(); 2].map(|()| {
        let count = if depth == 0 { 0 } else { random.below(3) };
        (0..count).map(|_| TxnOp::Txn(draw(random, depth - 1))).chain([get("k..")]).collect()
    });
    Txn { compares, success, failure }
}

fn change(world: &mut World, random: &mut Random) {
    let op = if random.below(3) == 0 {
        delete(&key(random))
    } else {
        put(&key(random), &random.below(6).to_string())
    };
    world.run(&txn(vec![op], vec![])).unwrap();
    if random.below(12) == 0 && world.store.compact(world.store.revision()).is_ok() {
        while world.store.compact_slice(100) {}
    }
}

#[test]
fn decided_transaction_matches_original_on_latest_state() {
    for seed in 0..3000 {
        let (mut random, mut world) = (Random::new(seed), World::new());
        crate::simulation::retune(crate::simulation::Tunable::CompareSliceLooks, Some(1 << random.below(8)));
        crate::simulation::retune(crate::simulation::Tunable::AppliedCompareLooks, Some(0));
        (0..random.below(30)).for_each(|_| change(&mut world, &mut random));
        let original = draw(&mut random, 2);
        let mut evaluation = Evaluation::new(original.clone(), world.store.view());
        for _ in 0..6 {
            while !evaluation.is_done() {
                assert!(evaluation.advance().is_none(), "a resident store misses no value");
            }
            (0..random.below(4)).for_each(|_| change(&mut world, &mut random));
            if let Some(decided) = evaluation.decide_at(world.store.current(), seed % 2 == 0) {
                let replay = format!("seed {seed}; replay: cargo test -p detcd-engine decided_transaction");
                let mut response = world.run(&decided).unwrap();
                restore_results(&original, &decided, &mut response);
                assert_eq!(Ok(response), world.run(&original), "{replay}");
            }
        }
    }
}

#[test]
fn compares_that_apply_could_reject_are_costly() {
    let mut world = World::new();
    let with =
        |compare: Compare, count: u64| Txn { compares: vec![compare; count as usize], ..txn(vec![], vec![]) };
    let single = |count| with(holds("a", CompareResult::Equal, CompareOperand::Version(1)), count);
    let fitting = COMPARE_LOOKS_MAX / 9;
    assert!(!is_costly(&single(fitting), None) && world.run(&single(fitting)).is_ok());
    assert!(is_costly(&single(fitting + 1), None) && world.run(&single(fitting + 1)).is_err());
    assert!(is_costly(&txn(vec![TxnOp::Txn(single(fitting))], vec![TxnOp::Txn(single(1))]), None));
    let ranges = |count| with(holds("a..", CompareResult::Less, CompareOperand::Version(9)), count);
    let view = Some(world.store.current());
    assert_eq!(
        [is_costly(&ranges(1), None), is_costly(&ranges(1), view), is_costly(&ranges(2000), view)],
        [true, false, true]
    );
}
