//! The hash of a store from all of its versions anew.
//!
//! The store adds and subtracts as versions come and go, and never looks at them again. A bit that has changed in memory
//! shows only here.

use super::hash;
use super::history::Total;
use super::record::RecordRef;
use super::view::{View, kept};
use crate::cow_tree::Summary;

/// Adds versions up for whoever goes through all of a store.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recount(Total);

impl Recount {
    /// A version that is logically kept: each of them once, in any order.
    pub(crate) fn add(&mut self, record: &RecordRef) {
        self.0.add(Total::of(record));
        self.0.hash = self.0.hash.wrapping_add(u128::from(!record.is_key_intact()));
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
    /// To go on with.
    key: Vec<u8>,
    recount: Recount,
}

impl Rehash {
    /// Of the store as this view has it.
    pub fn begin(view: View) -> Rehash {
        Rehash { view, key: Vec::new(), recount: Recount::default() }
    }

    /// Looks at so many keys. What `Store::hash` should have been, once all were looked at.
    pub fn go_on(&mut self, keys_max: usize) -> Option<u128> {
        let compacted = self.view.compacted_revision();
        let (mut looked_at, mut last) = (0, None);
        for versions in self.view.index.iter_from(&self.key).take(keys_max) {
            kept(versions, compacted).for_each(|record| self.recount.add(record));
            looked_at += 1;
            last = Some(versions.key());
        }
        match last {
            Some(last) if looked_at == keys_max => {
                self.key = [last, &[0]].concat();
                None
            }
            _ => Some(self.recount.hash(&self.view)),
        }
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
