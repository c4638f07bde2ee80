//! Corrupts the store for the simulator (`simulation::memory`).

use super::record::RecordRef;
use super::store::Store;

impl Store {
    /// Flips a bit in a superseded value, or in its stub, without updating the store's hash. Returns whether
    /// there was such a value. The store must not have been compacted.
    pub(crate) fn flip_bit(&mut self, at_per_million: u32) -> bool {
        let superseded =
            self.history_from(2).filter_map(|next| self.get_at(next.key(), next.mod_revision() - 1));
        let superseded: Vec<RecordRef> = superseded.filter(|record| record.value_bytes() > 0).collect();
        let Some(record) = superseded.get(superseded.len() * at_per_million as usize / 1_000_000) else {
            return false;
        };
        // Records are immutable, so replace the original with a corrupt copy.
        let corrupt = match record.external() {
            Some(mut external) => {
                external.digest.content_hash ^= 1;
                RecordRef::stub(record.header(), record.key(), external)
            }
            None => {
                let mut value = record.value().to_vec();
                value[0] ^= 1;
                RecordRef::new(record.header(), record.key(), &value)
            }
        };
        self.current.index.replace_older(&corrupt);
        self.current.history.replace(&corrupt);
        self.current.values.active.replace(&corrupt);
        true
    }
}
