//! Tests which reads are small enough to run on a thread that is shared with other clients.

use crate::ids::LeaseId;
use crate::key_range::KeyRange;
use crate::mvcc::Store;
use crate::mvcc::range_request::{RangeRequest, SortOrder, SortTarget};
use bytes::Bytes;

fn is_small(keys: u32, value_bytes: usize, order: SortOrder, target: SortTarget) -> bool {
    let mut store = Store::new();
    let mut write = store.write();
    for key in 0..keys {
        write.put(&key.to_be_bytes(), &vec![0; value_bytes], LeaseId(0));
    }
    write.finish();
    let request = RangeRequest { order, target, ..RangeRequest::of(KeyRange::From(Bytes::new())) };
    store.current().small_range(&request, &mut 100).is_some()
}

#[test]
fn sort_by_value_is_charged_for_value_size() {
    assert!(is_small(10, 10_000, SortOrder::Ascend, SortTarget::Version));
    assert!(is_small(10, 10, SortOrder::Ascend, SortTarget::Value));
    assert!(!is_small(10, 10_000, SortOrder::Ascend, SortTarget::Value));
}

#[test]
fn reverse_scan_costs_more_per_key() {
    assert!(is_small(40, 0, SortOrder::Ascend, SortTarget::Key));
    assert!(is_small(40, 0, SortOrder::Descend, SortTarget::Version));
    assert!(!is_small(40, 0, SortOrder::Descend, SortTarget::Key));
}
