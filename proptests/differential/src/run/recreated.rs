//! Detects revisions that etcd 3.7.5 cannot compact or hash correctly.
//!
//! If a transaction deletes a key and puts it again, etcd's index sees only the tombstone at that revision. A compaction at
//! that revision removes the live key from the database, and the next read of it panics.

use super::Run;
use bytes::Bytes;
use detcd::pb;

impl Run {
    /// Whether `revision` deleted a key and created it again. Returns `false` if etcd cannot read the revision before it.
    pub(super) async fn recreates_key(&self, revision: i64) -> bool {
        if revision <= 1 {
            return false;
        }
        let keys_at = async |revision| {
            let all = Bytes::from_static(b"\0");
            let range = pb::RangeRequest { key: all.clone(), range_end: all, revision, ..Default::default() };
            let response = self.clients[1].ask::<pb::RangeResponse>("Range", &range).await;
            response.map(|response| response.kvs).unwrap_or_default()
        };
        let (before, after) = (keys_at(revision - 1).await, keys_at(revision).await);
        let mut created = after.iter().filter(|kv| kv.create_revision() == revision);
        created.any(|kv| before.iter().any(|old| old.key() == kv.key()))
    }
}
