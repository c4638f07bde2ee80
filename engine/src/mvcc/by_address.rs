//! All kept versions of a view, in the order in which their values lie on disk.
//!
//! Reading values in key order is random I/O, which takes hours for a store that exceeds the page cache.

use super::kept_versions::KeptVersions;
use super::record::RecordRef;
use super::view::View;
use std::collections::BTreeMap;
use std::vec::IntoIter;

/// The addresses that are sorted at once. It bounds the duration of a sort.
const BUCKET_BYTES: u64 = 4 * 1024 * 1024;
/// The part of the index that one step scans.
const STEP_BYTES: usize = 512 * 1024;

/// Yields the versions that hold their value, in key order, and then the stubs by address. It takes a pointer of memory
/// per version.
#[derive(Debug)]
pub struct ByAddress {
    /// `None` after the scan, so that the view is not held any longer.
    unscanned: Option<KeptVersions>,
    buckets: BTreeMap<Option<u64>, Vec<RecordRef>>,
    sorted: IntoIter<RecordRef>,
}

fn address(record: &RecordRef) -> Option<u64> {
    record.external().map(|external| external.address)
}

impl ByAddress {
    /// Scans nothing yet.
    pub fn new(view: &View) -> ByAddress {
        ByAddress {
            unscanned: Some(view.kept_versions()),
            buckets: BTreeMap::new(),
            sorted: IntoIter::default(),
        }
    }

    /// Scans a part of the index. Returns false once there is nothing left to scan.
    pub fn scan_step(&mut self) -> bool {
        let step_bytes = tunable!(StorageChunkBytes, STEP_BYTES) as u64;
        let Some(records) = self.unscanned.as_mut().and_then(|rest| rest.next_versions(step_bytes)) else {
            self.unscanned = None;
            return false;
        };
        for record in records {
            let bucket = address(&record).map(|address| address / BUCKET_BYTES);
            self.buckets.entry(bucket).or_default().push(record);
        }
        true
    }
}

impl Iterator for ByAddress {
    type Item = RecordRef;

    fn next(&mut self) -> Option<RecordRef> {
        if self.sorted.len() == 0 {
            while self.scan_step() {}
            let (bucket, mut records) = self.buckets.pop_first()?;
            if bucket.is_some() {
                records.sort_by_cached_key(address);
            }
            self.sorted = records.into_iter();
        }
        self.sorted.next()
    }
}
