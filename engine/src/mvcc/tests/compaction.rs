//! Tests of compacted versions that have not been swept yet.

use super::super::Store;
use crate::ids::LeaseId;

#[test]
fn compacted_versions_remain_until_swept() {
    let mut store = Store::new();
    for value in ["one", "two", "three"] {
        let mut write = store.write();
        write.put(b"a", value.as_bytes(), LeaseId(0));
        write.finish();
    }
    assert_eq!((store.forgotten_bytes(), store.swept()), (0, 0));
    let kept_bytes = store.state_bytes();
    store.compact(3).expect("the revision exists");
    assert_eq!(store.forgotten_bytes(), kept_bytes - store.state_bytes());
    assert!(store.forgotten_bytes() > 1, "one version of three");
    store.compact(4).expect("the revision exists");
    assert_eq!(store.forgotten_bytes(), kept_bytes - store.state_bytes(), "two versions");

    // `HashKV` uses this view to compare members at the revision of the compaction.
    let before = store.before_compaction();
    assert_eq!((before.compacted_revision(), store.compacted_revision()), (3, 4));
    while store.compact_slice(1) {}
    assert_eq!((store.forgotten_bytes(), store.swept()), (0, 2));
}
