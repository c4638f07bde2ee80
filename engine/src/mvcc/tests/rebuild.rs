//! Tests of rebuilding a store. Invalid snapshots must be rejected with a descriptive error.

use super::super::{Forgotten, RecordHeader, RecordRef, Store, rebuild};
use crate::cow_tree::random::Random;
use crate::ids::LeaseId;
use crate::key_range::KeyRange;

fn put(key: &str, mod_revision: i64, sub: u32, create_revision: i64, version: i64) -> RecordRef {
    let header = RecordHeader { create_revision, mod_revision, sub, version, lease: LeaseId(0) };
    RecordRef::new(header, key.as_bytes(), b"v")
}

#[test]
fn invalid_records_are_rejected() {
    let gone = |key: &str, main, sub| RecordRef::tombstone(main, sub, key.as_bytes());
    // A tombstone with a value or a lease.
    let bad_tombstone = |value: &[u8], lease| {
        let header =
            RecordHeader { create_revision: 0, mod_revision: 3, sub: 0, version: 0, lease: LeaseId(lease) };
        RecordRef::new(header, b"a", value)
    };
    let order = "found change";
    let follow = "inconsistent with the previous";
    let table: Vec<(i64, i64, Vec<RecordRef>, &str)> = vec![
        (0, -1, vec![], "invalid revision"),
        (3, 4, vec![], "invalid revision"),
        (3, -2, vec![], "invalid revision"),
        (i64::MAX, i64::MAX, vec![], "invalid revision"),
        (i64::MAX, i64::MAX, vec![put("a", i64::MAX, 0, i64::MAX, 1)], "invalid revision"),
        (2, -1, vec![], "the last change has revision 1"),
        (1, -1, vec![put("a", 2, 0, 2, 1)], "out of range"),
        (2, -1, vec![put("a", 1, 0, 1, 1)], "out of range"),
        (2, -1, vec![put("", 2, 0, 2, 1)], "empty"),
        (2, -1, vec![put("a", 2, 1, 2, 1)], order),
        (3, -1, vec![put("a", 3, 0, 3, 1)], order),
        (2, -1, vec![put("a", 2, 0, 2, 1), put("b", 2, 0, 2, 1)], order),
        (2, -1, vec![put("a", 2, 0, 2, 1), put("b", 2, 2, 2, 1)], order),
        (2, -1, vec![put("a", 2, 0, 2, 1), put("a", 2, 0, 2, 1)], "duplicate"),
        (3, 3, vec![gone("a", 3, 0), gone("b", 3, 0)], "duplicate change 3.0"),
        (2, -1, vec![put("a", 2, 0, 2, 2)], follow),
        (2, -1, vec![put("a", 2, 0, 1, 1)], follow),
        (2, -1, vec![put("a", 2, 0, 2, -1)], follow),
        (2, -1, vec![gone("a", 2, 0)], follow),
        (3, -1, vec![put("a", 2, 0, 2, 1), bad_tombstone(b"v", 0)], follow),
        (3, -1, vec![put("a", 2, 0, 2, 1), bad_tombstone(b"", 7)], follow),
        (3, -1, vec![put("a", 2, 0, 2, 1), put("a", 3, 0, 3, 1)], follow),
        (3, -1, vec![put("a", 2, 0, 2, 1), put("a", 3, 0, 2, 3)], follow),
        (3, 3, vec![put("a", 2, 0, 2, 1), put("a", 3, 0, 2, 2)], "should have been compacted"),
        (4, 4, vec![gone("a", 3, 0), put("b", 4, 0, 4, 1)], "should have been compacted"),
        (4, 4, vec![put("b", 4, 0, 5, 2)], follow),
        (4, 4, vec![put("b", 4, 0, 3, i64::MAX)], follow),
    ];
    for (revision, compacted, records, expected) in table {
        let shown = format!("{records:?}");
        let error = Store::from_records(revision, compacted, records).expect_err(&shown);
        assert!(error.contains(expected), "{shown}: {error}");
    }
    let overflow = vec![put("a", 2, 0, 2, i64::MAX), put("a", 4, 0, 2, 2)];
    assert!(Store::from_records(4, 3, overflow).is_err());
}

#[test]
fn compacted_store_rebuilds_without_first_versions() {
    let records = vec![put("b", 4, 0, 3, 2), put("a", 2, 0, 2, 1)];
    let store = Store::from_records(4, 4, records).expect("valid");
    assert_eq!(store.get(b"a").map(|a| a.version()), Some(1));
    assert_eq!(store.get(b"b").map(|b| b.version()), Some(2));
    assert_eq!(store.history_from(0).count(), 1);
    assert_eq!(Store::from_records(1, -1, vec![]).map(|store| store.hash()), Ok(Store::new().hash()));
}

/// Test keys, including prefixes of other keys, trailing zeros and long common prefixes.
const KEYS: [&str; 9] = [
    "a",
    "a\0",
    "a\0\0",
    "b",
    "bb",
    "pod-0123456789abcdef",
    "pod-0123456789abcdef0",
    "pod-0123456789abcdex",
    "z",
];

/// Builds an uncompacted store with several versions of each key.
fn store_of(prefix: &str, random: &mut Random) -> Store {
    let mut store = Store::new();
    for _ in 0..100 {
        let key = format!("{prefix}{}", KEYS[random.below(KEYS.len() as u64) as usize]);
        let mut write = store.write();
        if random.below(4) == 0 {
            write.delete_range(&KeyRange::One(key.into()));
        } else {
            write.put(key.as_bytes(), b"v", LeaseId(random.below(2) as i64));
        }
        write.finish();
    }
    store
}

#[test]
fn shuffled_versions_rebuild_the_same_store() {
    let mut random = Random(7);
    for prefix in ["", "/registry/pods/default/"] {
        let mut store = store_of(prefix, &mut random);
        let mut versions: Vec<RecordRef> = store.current().records().cloned().collect();
        for at in 1..versions.len() {
            versions.swap(at, random.below(at as u64 + 1) as usize);
        }
        let same = Store::from_records(store.revision(), -1, versions.clone()).expect("valid");
        assert!(same.current().records().eq(store.current().records()));
        assert!(versions.iter().all(|version| same.get(version.key()) == store.get(version.key())));
        // A file may still contain compacted versions.
        for compacted in (1..=store.revision()).step_by(7) {
            store.compact(compacted).expect("later than the last");
            while store.compact_slice(10) {}
            let rebuilt =
                rebuild(store.revision(), compacted, versions.iter().cloned().collect(), Forgotten::Skipped)
                    .expect("valid");
            assert_eq!(rebuilt.store.hash(), store.hash(), "{prefix:?} compacted at {compacted}");
            assert!(rebuilt.store.current().records().eq(store.current().records()));
            let is_leased = |record: &RecordRef| record.lease() != LeaseId(0);
            let all = KeyRange::From(bytes::Bytes::new());
            assert!(store.current().index.iter_live(&all).filter(is_leased).eq(rebuilt.leased));
        }
    }
}
