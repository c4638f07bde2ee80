//! The hash of a store from all of its versions anew.
//!
//! The store adds and subtracts as versions come and go, and never looks at them again. A bit that has changed in memory
//! shows only here.

use super::hash;
use super::history::Total;
use super::kept_versions::KeptVersions;
use super::record::RecordRef;
use super::version::Version;
use super::view::View;
use crate::cow_tree::Summary;

/// Adds versions up for whoever goes through all of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recount(Total);

impl Recount {
    /// A version that is logically kept: each of them once, in any order.
    pub(crate) fn add(&mut self, record: &RecordRef) {
        self.add_version(&Version::of(record));
    }

    pub(crate) fn add_version(&mut self, version: &Version<'_>) {
        self.0.add(Total::of_version(version));
        self.0.hash = self.0.hash.wrapping_add(u128::from(!version.is_key_intact()));
    }

    /// What `Store::hash` should have been at this view, once all were added.
    pub(crate) fn hash(&self, view: &View) -> u128 {
        hash::of_state(self.0, view.revision(), view.compacted_revision())
    }
}

/// Works a piece at a time.
#[derive(Clone, Debug)]
pub struct Rehash {
    view: View,
    versions: KeptVersions,
    recount: Recount,
}

impl Rehash {
    /// Of the store as this view has it.
    pub fn begin(view: View) -> Rehash {
        Rehash { versions: view.kept_versions(), view, recount: Recount::default() }
    }

    /// Looks at so many keys. What `Store::hash` should have been, once all were looked at.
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
    fn pieces_of_any_size_come_to_the_same() {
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
