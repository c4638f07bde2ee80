//! Caches the pre-compaction hashes of the most recent compaction revisions. etcd computes these during compaction and
//! serves `HashKV` from them until it exits, and clients request them to compare the state before and after a
//! compaction.

use crate::readers::{LOOKS_AT_ONCE, Readers};
use detcd_engine::etcd_file::{HashKv, KvHash};
use detcd_engine::mvcc::View;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::watch;

/// Those of the highest revisions, as many as etcd's.
const REMEMBERED_MAX: usize = 10;
/// Each keeps in memory what its compaction forgets. One that comes while so many are computed is not remembered.
const COMPUTED_AT_ONCE_MAX: usize = 2;

/// `None` while it is computed.
type Hash = watch::Receiver<Option<KvHash>>;

/// See the module. Cheap to clone: all clones are one.
#[derive(Clone, Debug)]
pub(crate) struct CompactionHashes {
    readers: Arc<dyn Readers>,
    by_revision: Arc<Mutex<BTreeMap<i64, Hash>>>,
}

impl CompactionHashes {
    pub(crate) fn new(readers: Arc<dyn Readers>) -> CompactionHashes {
        CompactionHashes { readers, by_revision: Arc::default() }
    }

    /// Begins to compute the hash of a revision by the store as it was `before` the compaction to it.
    pub(crate) fn remember(&self, revision: i64, before: View) {
        // A request for 0 is one for the newest.
        if revision <= 0 {
            return;
        }
        let mut by_revision = self.lock();
        if by_revision.values().filter(|hash| hash.borrow().is_none()).count() == COMPUTED_AT_ONCE_MAX {
            return;
        }
        let (done, hash) = watch::channel(None);
        by_revision.insert(revision, hash);
        if by_revision.len() > REMEMBERED_MAX {
            by_revision.pop_first();
        }
        drop(by_revision);
        let readers = Arc::clone(&self.readers);
        self.readers.run(Box::new(move || {
            let hash = HashKv::begin(&before, revision).expect("it could be read before it was compacted to");
            drop(before);
            go_on(hash, readers, done);
        }));
    }

    /// That hash, where it is remembered; waits until it is computed.
    pub(crate) async fn of(&self, revision: i64) -> Option<KvHash> {
        let mut hash = self.lock().get(&revision)?.clone();
        // Whoever computes it may be ending.
        hash.wait_for(Option::is_some).await.ok().and_then(|hash| *hash)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<i64, Hash>> {
        self.by_revision.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A piece at a time: other long reads go on in between.
fn go_on(mut hash: HashKv, readers: Arc<dyn Readers>, done: watch::Sender<Option<KvHash>>) {
    match hash.go_on(LOOKS_AT_ONCE) {
        Some(computed) => drop(done.send_replace(Some(computed))),
        None => {
            let next = Arc::clone(&readers);
            readers.run(Box::new(move || go_on(hash, next, done)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::readers::{Job, OnTheSpot};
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
    async fn a_revision_keeps_its_hash_through_a_compaction() {
        let mut store = store();
        let hashes = CompactionHashes::new(Arc::new(OnTheSpot));
        assert_eq!(hashes.of(7).await, None);
        for revision in 7..20 {
            let before = HashKv::begin(store.current(), revision).expect("it is there").finish();
            store.compact(revision).expect("it is there");
            hashes.remember(revision, store.before_compaction());
            while store.compact_slice(100) {}
            assert_eq!(hashes.of(revision).await, Some(before));
        }
        assert_eq!(hashes.of(9).await, None, "the last ten are remembered");
        assert!(hashes.of(10).await.is_some());
    }

    /// Readers that come to nothing before the test does it.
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
    fn compactions_in_a_row_keep_little_in_memory() {
        let mut store = store();
        let busy = Arc::new(Busy::default());
        let hashes = CompactionHashes::new(Arc::<Busy>::clone(&busy));
        for revision in 2..20 {
            store.compact(revision).expect("it is there");
            hashes.remember(revision, store.before_compaction());
        }
        assert_eq!(busy.waiting(), COMPUTED_AT_ONCE_MAX);
    }

    #[tokio::test]
    async fn whoever_asks_early_waits_and_others_reads_go_on_meanwhile() {
        let mut store = store();
        for number in 0..2 * LOOKS_AT_ONCE as u64 {
            let mut write = store.write();
            write.put(&number.to_le_bytes(), b"value", LeaseId(0));
            write.finish();
        }
        let busy = Arc::new(Busy::default());
        let hashes = CompactionHashes::new(Arc::<Busy>::clone(&busy));
        let revision = store.current().revision();
        let before = HashKv::begin(store.current(), revision).expect("it is there").finish();
        hashes.remember(revision, store.current().clone());
        // Whoever asks for revision 0 means the newest.
        hashes.remember(0, store.current().clone());
        assert_eq!(hashes.of(0).now_or_never(), Some(None));
        let mut pieces = 0;
        loop {
            let job = busy.0.lock().unwrap().pop();
            let Some(job) = job else { break };
            assert_eq!(hashes.of(revision).now_or_never(), None);
            job();
            pieces += 1;
        }
        assert!(pieces > 2, "{pieces} pieces");
        assert_eq!(hashes.of(revision).now_or_never(), Some(Some(before)));
    }
}
