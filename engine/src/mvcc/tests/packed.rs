//! A store that packs its keys must behave like one that never runs its physical compaction.

use super::super::{RangeRequest, SortOrder, Store};
use crate::cow_tree::random::Random;
use crate::ids::LeaseId;
use crate::key_range::KeyRange;
use bytes::Bytes;

/// Builds a test key. Some keys are prefixes of others, and a few are larger than a block.
fn key(number: u64) -> Bytes {
    let padding = if number.is_multiple_of(97) { 3000 } else { number % 3 * 20 };
    format!("/registry/{:04}{}", number / 3, "\0".repeat(padding as usize)).into()
}

fn range(random: &mut Random) -> KeyRange {
    let start = random.below(3000);
    match random.below(10) {
        0 => KeyRange::From(key(2900 + start % 200)),
        1..4 => KeyRange::One(key(start)),
        _ => KeyRange::Span { start: key(start), end: key(start + random.below(200)) },
    }
}

fn compare_stores(seed: u64) {
    let (mut random, mut packed, mut plain) = (Random(seed), Store::new(), Store::new());
    let mut packed_max = 0;
    for round in 0..60 {
        let old_views = (packed.view(), plain.view());
        for _ in 0..100 {
            let (key, value) = (key(random.below(3000)), vec![7; random.below(70) as usize]);
            let lease = LeaseId(random.below(3).cast_signed() - 1);
            assert_eq!(packed.write().put(&key, &value, lease), plain.write().put(&key, &value, lease));
        }
        let deleted = range(&mut random);
        assert_eq!(packed.write().delete_range(&deleted), plain.write().delete_range(&deleted));
        let compacted = packed.revision() - random.below(50).cast_signed();
        assert_eq!((packed.compact(compacted), plain.compact(compacted)), (Ok(()), Ok(())));
        packed.compact_slice(random.below(600) as usize);
        packed_max = packed_max.max(packed.current().index.packed.count());
        for _ in 0..10 {
            let request = RangeRequest {
                revision: [0, compacted][random.below(2) as usize],
                order: [SortOrder::Ascend, SortOrder::Descend][random.below(2) as usize],
                limit: random.below(3) * 30,
                ..RangeRequest::of(range(&mut random))
            };
            assert_eq!(packed.range(&request), plain.range(&request), "{request:?}");
            assert_eq!(old_views.0.range(&request), old_views.1.range(&request), "{request:?}");
        }
        let from = key(random.below(3000));
        assert!(packed.current().records_from(&from).eq(plain.current().records_from(&from)));
        assert_eq!(packed.hash_from_scratch(), plain.hash());
        if round % 25 == 24 {
            let versions = packed.current().versions_from(&[]).collect();
            packed = Store::from_records(packed.revision(), compacted, versions).unwrap();
            assert!(packed.current().index.packed.count() > packed.current().keys() / 2);
        }
    }
    assert!(packed_max > 500 && plain.current().index.packed.count() == 0, "{packed_max} keys were packed");
}

#[test]
fn packing_keys_changes_no_result() {
    for seed in 1..=20 {
        let outcome = std::panic::catch_unwind(|| compare_stores(seed));
        assert!(outcome.is_ok(), "seed {seed} failed; replay: cargo test -p detcd-engine packing_keys");
    }
}
