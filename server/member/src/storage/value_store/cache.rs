//! The cache of values that were read from files.

use super::{ValueStore, lock};
use detcd_engine::mvcc::{RecordRef, View};
use quick_cache::Weighter;
use quick_cache::unsync::Cache;

/// The minimum growth of the cache that triggers a sweep.
const SWEEP_BYTES_MIN: u64 = 256 * 1024;

#[derive(Clone, Copy)]
pub(super) struct BySize;

impl Weighter<(i64, u32), RecordRef> for BySize {
    fn weight(&self, _position: &(i64, u32), record: &RecordRef) -> u64 {
        record.size_bytes()
    }
}

pub(super) struct ValueCache {
    /// The cached records, keyed by revision and sub-revision, which identify a record on every member and
    /// across snapshots.
    pub(super) records: Cache<(i64, u32), RecordRef, BySize>,
    /// The store's revision and the cache size after the last sweep.
    swept: (i64, u64),
}

impl ValueCache {
    pub(super) fn new(size_bytes: u64) -> ValueCache {
        ValueCache { records: Cache::with_weighter(size_bytes, BySize), swept: (0, 0) }
    }
}

impl ValueStore {
    /// Whether the caller must run `sweep_cache`. A sweep is due after 25% growth, so its amortized cost per
    /// insertion is constant.
    pub(crate) fn begin_cache_sweep(&self, revision: i64) -> bool {
        let mut cache = lock(&self.cache);
        let ((swept_revision, swept_bytes), size_bytes) = (cache.swept, cache.records.weight());
        let is_due =
            revision > swept_revision && size_bytes >= swept_bytes + (swept_bytes / 4).max(SWEEP_BYTES_MIN);
        if is_due {
            cache.swept = (revision, size_bytes);
        }
        is_due
    }

    /// Evicts the versions that were replaced or deleted. Otherwise even a few frequently updated keys would
    /// fill the cache.
    pub(crate) fn sweep_cache(&self, view: &View) {
        let cached = Vec::from_iter(lock(&self.cache).records.iter().map(|(_, record)| record.clone()));
        for record in cached.into_iter().filter(|record| record.mod_revision() <= view.revision()) {
            if view.get(record.key()).is_none_or(|current| current.position() != record.position()) {
                lock(&self.cache).records.remove(&record.position());
            }
        }
        let mut cache = lock(&self.cache);
        cache.swept = (view.revision(), cache.records.weight());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_engine::mvcc::Store;
    use detcd_engine::request::LeaseId;

    #[test]
    fn sweep_evicts_only_replaced_versions() {
        let (values, mut store) = (ValueStore::unused_by_test(), Store::new());
        lock(&values.cache).records.set_capacity(1 << 30);
        for key in ["constant", "changing", "changing", "changing"] {
            let mut write = store.write();
            write.put(key.as_bytes(), &[7; 100_000], LeaseId(0));
            write.finish();
            let record = store.get(key.as_bytes()).unwrap();
            lock(&values.cache).records.insert(record.position(), record);
        }
        assert!(!values.begin_cache_sweep(0));
        assert!(values.begin_cache_sweep(4) && !values.begin_cache_sweep(5));
        values.sweep_cache(&store.view());
        let mut kept = Vec::from_iter(lock(&values.cache).records.iter().map(|((revision, _), _)| *revision));
        kept.sort_unstable();
        assert_eq!(kept, [2, 5]);
    }
}
