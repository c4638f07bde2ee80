//! The writable store and its compaction. See `write` for puts and deletes.

use super::hash;
use super::history::{History, Total};
use super::key_index::KeyIndex;
use super::packed::PackedSize;
use super::range_request::{RangeRequest, RangeResponse, RevisionError};
use super::record::RecordRef;
use super::rehash::Rehash;
use super::values::Values;
use super::view::View;
use crate::cow_tree::Summary;
use std::fmt;
use std::sync::Arc;

/// Packing starts once the sweep has freed one change per this many recent keys. This amortizes its cost,
/// because packing examines all recent keys.
const KEYS_PER_SWEPT_CHANGE: u64 = 8;

/// Every version of every key since the last compaction.
#[derive(Clone)]
pub struct Store {
    pub(super) current: View,
    /// The total of all logically retained versions.
    pub(crate) kept: Total,
    /// The total size of the current versions of the live keys.
    pub(super) live_bytes: u64,
    /// The number of changes after the compacted revision.
    pub(crate) uncompacted_changes: u64,
    /// The compacted revision before the last compaction. Member-local, like `sweep`.
    compacted_before: i64,
    /// The position at which physical compaction continues. Member-local, so it affects no response, hash or
    /// snapshot.
    sweep: Option<(i64, u32)>,
    /// The number of versions that sweeps have freed. Member-local.
    swept: u64,
    /// The key at which packing continues after a sweep, and the value of `swept` when packing last started.
    /// Member-local.
    packing: Option<Arc<[u8]>>,
    swept_before_packing: u64,
    /// An upper bound on the compacted bytes that the sweep has not freed yet. Member-local.
    forgotten_bytes: u64,
}

impl Default for Store {
    fn default() -> Store {
        Store::new()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store(revision {}, compacted {})", self.revision(), self.compacted_revision())
    }
}

impl Store {
    /// Creates an empty store at revision 1, as in etcd.
    pub fn new() -> Store {
        let (index, history, values) = (KeyIndex::default(), History::default(), Values::default());
        let current = View { index, history, values, revision: 1, compacted: -1 };
        let (kept, compacted_before) = (Total::default(), current.compacted);
        Store {
            current,
            kept,
            live_bytes: 0,
            uncompacted_changes: 0,
            compacted_before,
            sweep: None,
            swept: 0,
            packing: None,
            swept_before_packing: 0,
            forgotten_bytes: 0,
        }
    }

    /// The main revision of the last change, or 1 if there was none.
    pub fn revision(&self) -> i64 {
        self.current.revision
    }

    /// The oldest readable revision, or -1 if the store was never compacted.
    pub fn compacted_revision(&self) -> i64 {
        self.current.compacted
    }

    /// Returns an immutable snapshot of the current state.
    pub fn view(&self) -> View {
        self.current.clone()
    }

    /// Borrows the current state for immediate reads (see `View`).
    pub fn current(&self) -> &View {
        &self.current
    }

    /// Reads outside a transaction. See `View::range`.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, RevisionError> {
        self.current.range(request)
    }

    /// The current version of `key`, if it exists.
    pub fn get(&self, key: &[u8]) -> Option<RecordRef> {
        self.current.get(key)
    }

    /// The version of `key` at main revision `revision`. See `View::get_at`.
    pub fn get_at(&self, key: &[u8], revision: i64) -> Option<RecordRef> {
        self.current.get_at(key, revision)
    }

    /// The changes of main revision `revision` and later. See `View::history_from`.
    pub fn history_from(&self, revision: i64) -> impl Iterator<Item = &RecordRef> + use<'_> {
        self.current.history_from(revision)
    }

    /// The size in bytes of all logically retained versions. It is the same on every member.
    pub fn state_bytes(&self) -> u64 {
        self.kept.bytes
    }

    /// Returns two totals: the versions that a compaction at `revision` would keep, and the subset that
    /// counts towards the quota and the memory budget.
    ///
    /// The tombstones of the compacted revision do not count. Only a later compaction removes them, and that
    /// needs a later revision, so they must not prevent writes.
    pub(crate) fn totals_at(&self, revision: i64) -> [Total; 2] {
        let (history, compacted, mut kept) = (&self.current.history, self.compacted_revision(), self.kept);
        if revision > compacted {
            kept.subtract(history.forgotten(compacted, revision));
        }
        let mut charged = kept;
        charged.subtract(history.transient_at(revision.max(compacted)));
        [kept, charged]
    }

    /// The total size of the keys that are packed on this member, and their `Total::resident_bytes`.
    pub(crate) fn packed(&self) -> (PackedSize, u64) {
        (self.current.index.packed.size(), self.current.index.packed.resident_bytes)
    }

    pub(crate) fn values_mut(&mut self) -> &mut Values {
        &mut self.current.values
    }

    /// The size in bytes of the current versions of the live keys. It is the same on every member.
    pub fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    /// An upper bound on the compacted bytes that have not been freed yet, or 0 once the sweep is done. It
    /// differs between members.
    pub fn forgotten_bytes(&self) -> u64 {
        self.forgotten_bytes
    }

    /// The number of versions that compactions have freed since this store was created.
    pub fn swept(&self) -> u64 {
        self.swept
    }

    /// The hash of the logical state.
    pub fn hash(&self) -> u128 {
        hash::of_state(self.kept, self.revision(), self.compacted_revision())
    }

    /// Recomputes `hash` from all versions. This is slow and meant for checks.
    pub fn hash_from_scratch(&self) -> u128 {
        Rehash::begin(self.view()).go_on(usize::MAX).expect("a store has fewer than usize::MAX keys")
    }

    /// Whether a compaction is still freeing memory.
    pub(crate) fn is_sweeping(&self) -> bool {
        self.sweep.is_some() || self.packing.is_some()
    }

    /// Makes `revision` the oldest readable one, effective immediately. `compact_slice` frees the memory.
    pub fn compact(&mut self, revision: i64) -> Result<(), RevisionError> {
        if revision <= self.compacted_revision() {
            probe!("compaction_refused");
            return Err(RevisionError::Compacted);
        }
        if revision > self.revision() {
            return Err(RevisionError::Future);
        }
        let forgotten = self.current.history.forgotten(self.compacted_revision(), revision);
        self.kept.subtract(forgotten);
        self.forgotten_bytes += forgotten.bytes;
        self.compacted_before = std::mem::replace(&mut self.current.compacted, revision);
        self.uncompacted_changes = self.current.changes_since(revision);
        probe!("compacted");
        probe!("compacted_during_a_sweep", self.sweep.is_some());
        probe!("compacted_at_the_current_revision", revision == self.revision());
        self.sweep = self.current.history.first().map(|change| change.record.position());
        Ok(())
    }

    /// A view of the store before the last compaction. It is complete only until `compact_slice` is called.
    pub fn before_compaction(&self) -> View {
        View { compacted: self.compacted_before, ..self.view() }
    }

    /// Frees the memory of compacted versions, and then packs the keys that have no history left. Examines up
    /// to `most` changes and as many keys. Returns whether there is more to do.
    pub fn compact_slice(&mut self, most: usize) -> bool {
        let was_sweeping = self.is_sweeping();
        self.sweep_slice(most) || was_sweeping && self.pack_slice(most)
    }

    /// Packs up to `keys_max` keys in key order. Packing each key as the sweep reaches it would cost a dozen
    /// cache misses per key.
    fn pack_slice(&mut self, keys_max: usize) -> bool {
        self.start_packing_if_due();
        if let Some(start) = &self.packing {
            self.packing = self.current.index.pack(start, self.current.compacted, keys_max);
        }
        self.start_packing_if_due();
        self.packing.is_some()
    }

    fn start_packing_if_due(&mut self) {
        let swept = self.swept - self.swept_before_packing;
        let recent = self.kept.versions - self.current.index.packed.count();
        if self.packing.is_none() && swept * KEYS_PER_SWEPT_CHANGE > recent {
            (self.packing, self.swept_before_packing) = (Some(Arc::default()), self.swept);
        }
    }

    fn sweep_slice(&mut self, most: usize) -> bool {
        let compacted = self.compacted_revision();
        let Some(mut position) = self.sweep else { return false };
        for _ in 0..most {
            let next = self.current.history.first_from(position).cloned();
            let Some(change) = next.filter(|change| change.record.mod_revision() <= compacted) else {
                self.sweep = None;
                self.forgotten_bytes = 0;
                return false;
            };
            position = change.record.position();
            let forgotten = |record: &&RecordRef| record.mod_revision() < compacted;
            if let Some(previous) = change.previous.as_ref().filter(forgotten) {
                self.current.index.forget(previous);
            }
            if Some(&change.record).filter(forgotten).is_some() {
                if change.record.is_tombstone() {
                    probe!("tombstone_swept");
                    self.current.index.forget(&change.record);
                }
                self.current.history.drop_change(position);
                self.swept += 1;
            } else if change.previous.as_ref().filter(forgotten).is_some() {
                // Drop the reference to the previous version. Otherwise, after a large delete, the changes of
                // the compacted revision would keep all deleted keys in memory.
                self.current.history.forget_previous(position);
            }
            position.1 += 1;
        }
        self.sweep = Some(position);
        true
    }
}
