//! etcd's `HashKV`: the CRC-32C of the `key` bucket's name, followed by its versions up to a revision.
//!
//! The hash depends on that revision and the compacted revision, but not on the progress of physical
//! compaction. `View::hashed` selects the older versions that are included.

use super::crc::Checksum;
use super::key_bucket;
use crate::mvcc::{ByRevision, InOrder, Position, RevisionError, View};

/// A hash that is computed in steps.
#[derive(Debug)]
pub struct HashKv {
    versions: InOrder<Checksum>,
    /// Versions that the store no longer has, in descending order.
    removed: Vec<(Position, Checksum)>,
    hash: KvHash,
}

/// etcd's `KeyValueHash`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// The checksum.
    pub crc: u32,
    /// The compacted revision at the time of the hash, or −1 if the store was never compacted.
    pub compacted_revision: i64,
    /// The revision that was hashed.
    pub revision: i64,
}

impl HashKv {
    /// Starts hashing at a revision; 0 means the current one.
    ///
    /// # Errors
    /// The revision is compacted or in the future.
    pub fn begin(view: &View, revision: i64) -> Result<HashKv, RevisionError> {
        let (revision, records) = view.hashed(revision)?;
        Ok(HashKv::of(records, Vec::new(), view.compacted_revision(), revision))
    }

    pub(super) fn of(
        records: ByRevision,
        removed: Vec<(Position, Checksum)>,
        compacted_revision: i64,
        revision: i64,
    ) -> HashKv {
        let hash = KvHash { crc: crc32c::crc32c(key_bucket::NAME), compacted_revision, revision };
        HashKv { versions: records.summarized(key_bucket::checksum), removed, hash }
    }

    /// Examines at most `looks_max` keys or changes. Returns the hash once it is complete.
    pub fn go_on(&mut self, looks_max: usize) -> Option<KvHash> {
        for (position, checksum) in self.versions.next_items(looks_max) {
            self.add_removed_up_to(position);
            self.hash.crc = checksum.appended_to(self.hash.crc);
        }
        self.versions.is_done().then(|| {
            self.add_removed_up_to((i64::MAX, 0));
            self.hash
        })
    }

    fn add_removed_up_to(&mut self, end: Position) {
        while let Some((_, checksum)) = self.removed.pop_if(|(position, _)| *position <= end) {
            self.hash.crc = checksum.appended_to(self.hash.crc);
        }
    }

    /// Runs to completion and returns the hash.
    pub fn finish(mut self) -> KvHash {
        loop {
            if let Some(hash) = self.go_on(usize::MAX) {
                return hash;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaseId;
    use crate::mvcc::Store;

    /// The `differential` and `alike` tests compare the hashes with those of a real etcd 3.7.5.
    #[test]
    fn hash_depends_on_revision_and_compacted_revision() {
        let mut store = Store::new();
        let empty = HashKv::begin(store.current(), 0).expect("the current revision").finish();
        assert_eq!(empty, KvHash { crc: crc32c::crc32c(b"key"), compacted_revision: -1, revision: 1 });
        for key in [b"a", b"b", b"a"] {
            let mut write = store.write();
            write.put(key, b"value", LeaseId(0));
            write.finish();
        }
        let at = |store: &Store, revision| HashKv::begin(store.current(), revision).map(HashKv::finish);
        assert_eq!(at(&store, 5), Err(RevisionError::Future));
        assert_eq!(at(&store, 0), at(&store, 4));
        assert_eq!(at(&store, -3).map(|hash| (hash.crc, hash.revision)), Ok((empty.crc, -3)));
        let (before, at_three) =
            (at(&store, 4).expect("a readable revision"), at(&store, 3).expect("a readable revision"));
        store.compact(3).expect("an existing revision");
        assert_eq!(at(&store, 2), Err(RevisionError::Compacted));
        assert_eq!(at(&store, -3).map(|hash| hash.crc), Ok(empty.crc), "also after a compaction");
        // Both versions that are visible at revision 3 are hashed as before.
        assert_eq!(at(&store, 3), Ok(KvHash { compacted_revision: 3, ..at_three }));
        let after = at(&store, 4).expect("a readable revision");
        assert_ne!(after.crc, before.crc, "the first a is visible at 3 but not at 4");
        while store.compact_slice(1) {
            assert_eq!(at(&store, 4), Ok(after));
        }
    }
}
