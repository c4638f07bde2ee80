//! Caches the pre-compaction hashes of the most recent compaction revisions. etcd computes these during
//! compaction and serves `HashKV` from them until it exits, and clients request them to compare the state
//! before and after a compaction.

use crate::readers::{KEYS_PER_STEP, Readers, run_on};
use detcd_engine::etcd_file::{Compaction, CompactionScan, KvHash};
use detcd_engine::mvcc::View;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// The number of hashes cached, as in etcd. Those of the highest revisions are kept.
const CACHED_HASHES_MAX: usize = 10;
/// The maximum number of concurrent scans, each of which pins in memory the versions that its compaction
/// removes. A compaction that starts while this many are running is not cached.
const CONCURRENT_SCANS_MAX: usize = 2;

/// Receives the result of a scan. The value is `None` while the scan is running.
type Scanned = watch::Receiver<Option<Arc<Compaction>>>;

/// The cache of pre-compaction hashes. Cheap to clone; clones share the cache.
#[derive(Clone, Debug)]
pub(crate) struct CompactionHashes {
    readers: Arc<dyn Readers>,
    by_revision: Arc<Mutex<BTreeMap<i64, Scanned>>>,
}

impl CompactionHashes {
    pub(crate) fn new(readers: Arc<dyn Readers>) -> CompactionHashes {
        CompactionHashes { readers, by_revision: Arc::default() }
    }

    /// Starts computing the hash of `revision` from `before`, the store as it was before the compaction.
    pub(crate) fn remember(&self, revision: i64, before: View) {
        // In a request, revision 0 means the latest.
        if revision <= 0 {
            return;
        }
        let mut by_revision = self.lock();
        if by_revision.values().filter(|hash| hash.borrow().is_none()).count() == CONCURRENT_SCANS_MAX {
            return;
        }
        let (done, hash) = watch::channel(None);
        by_revision.insert(revision, hash);
        if by_revision.len() > CACHED_HASHES_MAX {
            by_revision.pop_first();
        }
        drop(by_revision);
        let readers = Arc::clone(&self.readers);
        self.readers.run(Box::new(move || run_scan(CompactionScan::begin(before, revision), readers, done)));
    }

    /// Returns the pre-compaction hash of `revision`, if it is cached. `view` is the current store.
    pub(crate) async fn of(&self, revision: i64, view: View) -> Option<KvHash> {
        let scanned = async |mut scan: Scanned| scan.wait_for(Option::is_some).await.ok()?.clone();
        let scan = self.lock().get(&revision)?.clone();
        let compaction = scanned(scan).await?;
        if let Some(hash) = compaction.hash() {
            return Some(hash);
        }
        let scans: Vec<Scanned> = self.lock().range(revision + 1..).map(|(_, scan)| scan.clone()).collect();
        let mut later = Vec::new();
        for scan in scans {
            later.push(scanned(scan).await?);
        }
        let begin = move || compaction.begin_hash(&view, later.iter().map(Arc::as_ref));
        let mut hash = run_on(&*self.readers, begin).await.ok()??;
        loop {
            match run_on(&*self.readers, move || (hash.go_on(KEYS_PER_STEP), hash)).await.ok()? {
                (None, rest) => hash = rest,
                (computed, _) => return computed,
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<i64, Scanned>> {
        self.by_revision.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs the scan on the reader threads, one step per job, so that long reads can run in between.
fn run_scan(
    mut scan: CompactionScan,
    readers: Arc<dyn Readers>,
    done: watch::Sender<Option<Arc<Compaction>>>,
) {
    if scan.step(KEYS_PER_STEP) {
        Arc::clone(&readers).run(Box::new(move || run_scan(scan, readers, done)));
    } else {
        done.send_replace(Some(Arc::new(scan.finish())));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readers::{Job, OnTheSpot};
    use detcd_engine::etcd_file::HashKv;
    use detcd_engine::ids::LeaseId;
    use detcd_engine::mvcc::Store;
    use futures_util::FutureExt;

    fn store() -> Store {
        let mut store = Store::new();
        for number in 0..20 {
            let mut write = store.write();
            write.put(&[number % 3], b"value", LeaseId(0));
            write.finish();
        }
        store
    }

    #[tokio::test]
    async fn revision_hash_survives_compaction() {
        let mut store = store();
        let hashes = CompactionHashes::new(Arc::new(OnTheSpot));
        assert_eq!(hashes.of(7, store.view()).await, None);
        for revision in 7..20 {
            let before = HashKv::begin(store.current(), revision).expect("the revision exists").finish();
            store.compact(revision).expect("the revision exists");
            hashes.remember(revision, store.before_compaction());
            while store.compact_slice(100) {}
            assert_eq!(hashes.of(revision, store.view()).await, Some(before));
        }
        assert_eq!(hashes.of(9, store.view()).await, None, "the last ten are remembered");
        assert!(hashes.of(10, store.view()).await.is_some());
    }

    #[tokio::test]
    async fn large_store_hashes_small_compactions_on_demand() {
        let (mut store, hashes) = (store(), CompactionHashes::new(Arc::new(OnTheSpot)));
        let mut expected = Vec::new();
        for keys in [0..2 * KEYS_PER_STEP, 5..8, 7..12, 100..101] {
            keys.for_each(|key| drop(store.write().put(&key.to_le_bytes(), b"value", LeaseId(0))));
            expected.push(HashKv::begin(store.current(), 0).unwrap().finish());
            store.compact(store.revision()).unwrap();
            hashes.remember(store.revision(), store.before_compaction());
            store.compact_slice(usize::MAX);
        }
        for hash in expected {
            assert_eq!(hashes.of(hash.revision, store.view()).await, Some(hash));
        }
    }

    /// Readers that only queue their jobs, for the test to run.
    #[derive(Default)]
    struct Busy(Mutex<Vec<Job>>);

    impl std::fmt::Debug for Busy {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("Busy")
        }
    }

    impl Readers for Busy {
        fn run(&self, job: Job) {
            self.0.lock().unwrap().push(job);
        }

        fn waiting(&self) -> usize {
            self.0.lock().unwrap().len()
        }
    }

    #[test]
    fn concurrent_scans_are_limited() {
        let mut store = store();
        let busy = Arc::new(Busy::default());
        let hashes = CompactionHashes::new(Arc::<Busy>::clone(&busy));
        for revision in 2..20 {
            store.compact(revision).expect("the revision exists");
            hashes.remember(revision, store.before_compaction());
        }
        assert_eq!(busy.waiting(), CONCURRENT_SCANS_MAX);
    }

    #[tokio::test]
    async fn early_request_waits_while_scan_runs_in_steps() {
        let mut store = store();
        for number in 0..2 * KEYS_PER_STEP as u64 {
            let mut write = store.write();
            write.put(&(number % 1000).to_le_bytes(), b"value", LeaseId(0));
            write.finish();
        }
        let busy = Arc::new(Busy::default());
        let hashes = CompactionHashes::new(Arc::<Busy>::clone(&busy));
        let revision = store.current().revision();
        let before = HashKv::begin(store.current(), revision).expect("the revision exists").finish();
        hashes.remember(revision, store.current().clone());
        // In a request, revision 0 means the latest.
        hashes.remember(0, store.current().clone());
        assert_eq!(hashes.of(0, store.view()).now_or_never(), Some(None));
        let mut pieces = 0;
        loop {
            let job = busy.0.lock().unwrap().pop();
            let Some(job) = job else { break };
            assert_eq!(hashes.of(revision, store.view()).now_or_never(), None);
            job();
            pieces += 1;
        }
        assert!(pieces > 2, "{pieces} pieces");
        assert_eq!(hashes.of(revision, store.view()).now_or_never(), Some(Some(before)));
    }
}
