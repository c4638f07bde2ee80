//! Recomputes the hash of a store from all its versions.
//!
//! The store updates its hash incrementally and never rereads a version, so only a recomputation detects a
//! bit flip in memory.

use super::hash;
use super::history::Total;
use super::kept_versions::KeptVersions;
use super::record::RecordRef;
use super::version::Version;
use super::view::View;
use crate::cow_tree::Summary;

/// Accumulates the hash during a full traversal of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recount(Total);

impl Recount {
    /// Adds a logically retained version. Each must be added exactly once, in any order.
    pub(crate) fn add(&mut self, record: &RecordRef) {
        self.add_version(&Version::of(record));
    }

    pub(crate) fn add_version(&mut self, version: &Version<'_>) {
        self.0.add(Total::of_version(version));
        self.0.hash = self.0.hash.wrapping_add(u128::from(!version.is_key_intact()));
    }

    /// The expected `Store::hash` at this view, once all versions have been added.
    pub(crate) fn hash(&self, view: &View) -> u128 {
        hash::of_state(self.0, view.revision(), view.compacted_revision())
    }
}

/// Recomputes a store's hash in steps.
#[derive(Clone, Debug)]
pub struct Rehash {
    view: View,
    versions: KeptVersions,
    recount: Recount,
}

impl Rehash {
    /// Starts hashing the store as of `view`.
    pub fn begin(view: View) -> Rehash {
        Rehash { versions: view.kept_versions(), view, recount: Recount::default() }
    }

    /// Hashes up to `keys_max` more keys. Returns the expected `Store::hash` once all keys are done.
    pub fn go_on(&mut self, keys_max: usize) -> Option<u128> {
        self.versions.visit(keys_max, u64::MAX, |version| self.recount.add_version(version));
        self.versions.is_done().then(|| self.recount.hash(&self.view))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaseId;
    use crate::mvcc::Store;

    #[test]
    fn hash_is_independent_of_step_size() {
        let mut store = Store::new();
        for number in 0_u8..100 {
            let mut write = store.write();
            write.put(&[number % 30], &[number], LeaseId(0));
            write.finish();
        }
        store.compact(70).expect("a revision that was written");
        for keys_max in [1, 7, 30, 31, usize::MAX] {
            let mut rehash = Rehash::begin(store.view());
            let found = std::iter::repeat_with(|| rehash.go_on(keys_max)).find_map(|found| found);
            assert_eq!(found, Some(store.hash()), "{keys_max} keys at once");
        }
    }
}
