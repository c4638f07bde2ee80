//! Records enough about a compaction to later return the `HashKV` that etcd computes during it.
//!
//! That hash covers the changes between the previous compacted revision and this one, preceded by the older
//! versions that are still live. In a large store, a compaction hashes only the changes. The older versions
//! are hashed on request: each is still in the store, or a later compaction has kept its checksum.

use super::crc::Checksum;
use super::hash_kv::{HashKv, KvHash};
use super::key_bucket::checksum;
use crate::mvcc::{Position, Version, View};
use std::cmp::Reverse;

/// The whole hash is computed eagerly if the store has at most this many keys.
const EAGER_KEYS: u64 = 4096;
/// The hash is also computed eagerly if the compaction removes more than about one in this many keys, which
/// amortizes the cost.
const KEYS_PER_REMOVAL: u64 = 16;

/// The result of a `CompactionScan`.
#[derive(Debug)]
pub struct Compaction {
    previous: i64,
    revision: i64,
    /// The hash, or `None` if it is computed on request.
    hash: Option<KvHash>,
    changes: Checksum,
    /// The versions up to `previous` that the changes superseded. `None` if there were too many to keep.
    removed: Option<Vec<(Position, Checksum)>>,
}

impl Compaction {
    /// The hash, if it was computed eagerly.
    pub fn hash(&self) -> Option<KvHash> {
        self.hash
    }

    /// Starts computing the hash. Returns `None` unless `later` contains, in order, every compaction after
    /// this one up to the view's compacted revision.
    pub fn begin_hash<'a>(
        &self,
        view: &View,
        later: impl IntoIterator<Item = &'a Compaction>,
    ) -> Option<HashKv> {
        assert!(self.hash.is_none(), "the hash of revision {} is already known", self.revision);
        let (mut compacted, mut removed) = (self.revision, Vec::new());
        for next in later.into_iter().take_while(|next| next.revision <= view.compacted_revision()) {
            let superseded = next.removed.as_ref().filter(|_| next.previous == compacted)?;
            removed.extend(superseded.iter().copied().filter(|((main, _), _)| *main <= self.previous));
            compacted = next.revision;
        }
        removed.push(((i64::MAX, 0), self.changes));
        removed.sort_unstable_by_key(|(position, _)| Reverse(*position));
        (compacted == view.compacted_revision())
            .then(|| HashKv::of(view.survivors_up_to(self.previous), removed, self.previous, self.revision))
    }
}

/// Incrementally scans the changes that a compaction covers.
#[derive(Debug)]
pub struct CompactionScan {
    before: View,
    is_small: bool,
    eager: Option<HashKv>,
    next: Position,
    removed_max: usize,
    found: Compaction,
}

impl CompactionScan {
    /// Starts a scan. `before` is the store before its compaction to `revision`, which must be positive.
    pub fn begin(before: View, revision: i64) -> CompactionScan {
        let (previous, keys) = (before.compacted_revision(), before.keys_at(revision));
        let found = Compaction {
            previous,
            revision,
            hash: None,
            changes: Checksum::default(),
            removed: Some(Vec::new()),
        };
        let removed_max = (EAGER_KEYS + keys / KEYS_PER_REMOVAL) as usize;
        // An empty store, which etcd treats as a special case, also counts as small.
        let is_small = keys <= EAGER_KEYS;
        CompactionScan { before, is_small, eager: None, next: (previous + 1, 0), removed_max, found }
    }

    /// Examines at most `versions_max` versions. Returns false once the scan is complete.
    pub fn step(&mut self, versions_max: usize) -> bool {
        let (found, mut scratch) = (&mut self.found, Vec::new());
        if let Some(eager) = self.eager.as_mut() {
            found.hash = eager.go_on(versions_max);
            return found.hash.is_none();
        }
        let (start, last) = (self.next, found.revision);
        let changes =
            self.before.superseded_from(start).take_while(|(record, _)| record.mod_revision() <= last);
        for (record, superseded) in changes.take(versions_max) {
            found.changes.push(checksum(&Version::of(record), &mut scratch));
            if let Some(removed) = &mut found.removed
                && let Some(old) = superseded.filter(|old| old.mod_revision() <= found.previous)
            {
                removed.push((old.position(), checksum(&Version::of(old), &mut scratch)));
            }
            self.next = (record.mod_revision(), record.sub() + 1);
        }
        found.removed.take_if(|removed| removed.len() > self.removed_max);
        let is_at_end = self.next == start;
        if found.removed.is_none() || is_at_end && self.is_small {
            self.eager = Some(HashKv::begin(&self.before, last).expect("the revision was not yet compacted"));
        }
        !is_at_end || self.eager.is_some()
    }

    /// Returns the result. Call it once `step` has returned false.
    pub fn finish(self) -> Compaction {
        self.found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaseId;
    use crate::key_range::KeyRange;
    use crate::mvcc::Store;
    use crate::random::Random;

    fn write_randomly(store: &mut Store, random: &mut Random) {
        let mut write = store.write();
        write.put(&[random.below(30) as u8], &random.below(99).to_le_bytes(), LeaseId(0));
        let start = vec![random.below(30) as u8];
        match random.below(20) {
            0 => drop(write.delete_range(&KeyRange::From(start.into()))),
            1..5 => drop(write.delete_range(&KeyRange::One(start.into()))),
            _ => drop(write.put(&start, b"second", LeaseId(0))),
        }
    }

    #[test]
    fn deferred_hash_equals_hash_before_compaction() {
        let mut deferred = 0;
        for seed in 0..200 {
            let (mut random, mut store) = (Random::new(seed), Store::new());
            let (mut expected, mut compactions) = (Vec::new(), Vec::new());
            for _ in 0..8 {
                (0..3 + random.below(10)).for_each(|_| write_randomly(&mut store, &mut random));
                let revision = store.revision() - random.below(3).cast_signed();
                expected.push(HashKv::begin(store.current(), revision).unwrap().finish());
                let mut scan = CompactionScan::begin(store.view(), revision);
                scan.is_small = store.current().keys_at(revision) <= random.below(12);
                while scan.step(3) {}
                compactions.push(scan.finish());
                store.compact(revision).unwrap();
                store.compact_slice(random.below(40) as usize);
                for (at, compaction) in compactions.iter().enumerate() {
                    let hash = compaction.hash().or_else(|| {
                        deferred += 1;
                        if let Some(with_gap) = compactions.get(at + 2..) {
                            assert!(compaction.begin_hash(store.current(), with_gap).is_none());
                        }
                        compaction.begin_hash(store.current(), &compactions[at + 1..]).map(HashKv::finish)
                    });
                    assert_eq!(
                        hash,
                        Some(expected[at]),
                        "seed {seed}; replay: cargo test deferred_hash_equals"
                    );
                }
            }
        }
        assert!(deferred > 1000, "{deferred}");
    }

    #[test]
    fn small_compaction_of_large_store_scans_only_changes() {
        let mut store = Store::new();
        for key in (0..2 * EAGER_KEYS).chain([0]) {
            store.write().put(&key.to_le_bytes(), b"v", LeaseId(0));
        }
        store.compact(store.revision() - 1).unwrap();
        let mut scan = CompactionScan::begin(store.view(), store.revision());
        assert_eq!([scan.step(1), scan.step(1)], [true, false]);
    }
}
