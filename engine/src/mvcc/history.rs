//! Every change since the compacted revision, in revision order.
//!
//! Watchers catch up from the history, and a key count at an older revision is computed by correcting the
//! current count with it.
//!
//! It also determines which versions a compaction discards, without a scan. Each change references the
//! version that it superseded, and that version is discarded exactly when a compaction reaches the change. A
//! tombstone, which may never be superseded, is discarded when a compaction passes its own revision. The tree
//! keeps sums of these versions, so a compaction takes effect immediately, however many it discards.

use super::record::RecordRef;
use super::version::Version;
use crate::cow_tree::{Builder, CowTree, Item, Iter, Summary};
use std::cmp::Ordering;

/// Totals over a set of versions, from which the state's hash and size are computed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Total {
    /// The wrapping sum of their hashes, which is order-independent and reversible.
    pub(crate) hash: u128,
    /// The sum of their sizes.
    pub(crate) bytes: u64,
    /// The size of the values that stubs refer to. It is included in `bytes`.
    pub(crate) external_bytes: u64,
    pub(crate) versions: u64,
}

impl Total {
    /// The total of one version.
    pub(crate) fn of(record: &RecordRef) -> Total {
        let bytes = record.size_bytes();
        Total { hash: record.hash(), bytes, external_bytes: bytes - record.resident_bytes(), versions: 1 }
    }

    pub(crate) fn of_version(version: &Version<'_>) -> Total {
        let external_bytes = version.external_bytes();
        Total {
            hash: version.hash(),
            bytes: version.resident_bytes() + external_bytes,
            external_bytes,
            versions: 1,
        }
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        self.bytes - self.external_bytes
    }
}

impl Summary for Total {
    fn add(&mut self, other: Total) {
        self.hash = self.hash.wrapping_add(other.hash);
        self.bytes += other.bytes;
        self.external_bytes += other.external_bytes;
        self.versions += other.versions;
    }
    fn subtract(&mut self, other: Total) {
        self.hash = self.hash.wrapping_sub(other.hash);
        self.bytes -= other.bytes;
        self.external_bytes -= other.external_bytes;
        self.versions -= other.versions;
    }
}

/// The summary of a range of the history.
#[derive(Clone, Copy, Default)]
pub(crate) struct RangeSummary {
    /// The number of changes.
    changes: u64,
    /// Versions discarded once a compaction reaches these changes.
    at: Total,
    /// Versions discarded once a compaction passes these changes.
    past: Total,
}

impl Summary for RangeSummary {
    fn add(&mut self, other: RangeSummary) {
        self.changes += other.changes;
        self.at.add(other.at);
        self.past.add(other.past);
    }
    fn subtract(&mut self, other: RangeSummary) {
        self.changes -= other.changes;
        self.at.subtract(other.at);
        self.past.subtract(other.past);
    }
}

/// A change of one key.
#[derive(Clone)]
pub(crate) struct Change {
    /// The version that the change created.
    pub(crate) record: RecordRef,
    /// The previous version, which may be a tombstone. May be `None` if that version is compacted.
    pub(crate) previous: Option<RecordRef>,
}

impl Change {
    /// The change's effect on the number of live keys.
    pub(crate) fn live_delta(&self) -> i64 {
        let before = self.previous.as_ref().is_some_and(|previous| !previous.is_tombstone());
        i64::from(!self.record.is_tombstone()) - i64::from(before)
    }

    fn main(&self) -> i64 {
        self.record.mod_revision()
    }

    /// The live version that this change superseded, which is discarded once a compaction reaches the change.
    /// A previous tombstone is excluded, because its own change accounts for it.
    pub(super) fn superseded(&self) -> Option<&RecordRef> {
        self.previous.as_ref().filter(|previous| !previous.is_tombstone())
    }
}

impl Item for Change {
    type Key<'a> = (i64, u32);
    type Separator = (i64, u32);
    type Summary = RangeSummary;

    fn key(&self) -> (i64, u32) {
        self.record.position()
    }
    fn compare(&self, key: (i64, u32)) -> Ordering {
        self.record.position().cmp(&key)
    }
    fn separator(_left: &Change, right: &Change) -> (i64, u32) {
        right.record.position()
    }
    fn compare_separator(separator: &(i64, u32), key: (i64, u32)) -> Ordering {
        separator.cmp(&key)
    }
    fn summary(&self) -> RangeSummary {
        let mut stretch = RangeSummary { changes: 1, ..RangeSummary::default() };
        if let Some(superseded) = self.superseded() {
            // All changes of the compacted revision are retained, even two changes of one key.
            let same_revision = superseded.mod_revision() == self.main();
            let when = if same_revision { &mut stretch.past } else { &mut stretch.at };
            when.add(Total::of(superseded));
        }
        if self.record.is_tombstone() {
            stretch.past.add(Total::of(&self.record));
        }
        stretch
    }
}

/// The tree of changes. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct History {
    tree: CowTree<Change>,
}

impl History {
    /// Builds a history from changes sorted oldest first.
    pub(crate) fn from_ordered(changes: impl Iterator<Item = Change>) -> History {
        let mut tree = Builder::default();
        changes.for_each(|change| tree.push(change));
        History { tree: tree.finish() }
    }

    /// Adds the newest change.
    pub(crate) fn push(&mut self, change: Change) {
        let position = change.key();
        if let Some(last) = self.tree.last() {
            let last = last.key();
            // Invariant I2.
            assert!(last < position, "change {position:?} comes after {last:?}");
        }
        self.tree.insert(change);
    }

    /// Iterates over the changes at or after `position`.
    pub(crate) fn iter_from(&self, position: (i64, u32)) -> Iter<'_, Change> {
        self.tree.iter_from(position)
    }

    /// The number of changes at or after `position`.
    pub(crate) fn count_from(&self, position: (i64, u32)) -> u64 {
        self.tree.summary().changes - self.tree.summary_before(position).changes
    }

    /// The oldest change still in memory.
    pub(crate) fn first(&self) -> Option<&Change> {
        self.tree.first()
    }

    /// The first change at or after `position`.
    pub(crate) fn first_from(&self, position: (i64, u32)) -> Option<&Change> {
        self.tree.iter_from(position).next()
    }

    /// The total of the versions discarded when the compacted revision moves from `from` to `to`.
    pub(crate) fn forgotten(&self, from: i64, to: i64) -> Total {
        let before = |revision: i64| self.tree.summary_before((revision, 0));
        let mut total = before(to.saturating_add(1)).at;
        total.subtract(before(from.saturating_add(1)).at);
        total.add(before(to).past);
        total.subtract(before(from).past);
        total
    }

    /// The versions of `revision` that a compaction at `revision` keeps and any later one removes.
    pub(crate) fn transient_at(&self, revision: i64) -> Total {
        let mut total = self.tree.summary_before((revision.saturating_add(1), 0)).past;
        total.subtract(self.tree.summary_before((revision, 0)).past);
        total
    }

    /// Replaces the record of the change at the same position.
    #[cfg(feature = "simulation")]
    pub(super) fn replace(&mut self, record: &RecordRef) {
        self.tree.modify(record.position(), |change| change.record = record.clone());
    }

    /// Drops a change's reference to its compacted previous version.
    pub(crate) fn forget_previous(&mut self, position: (i64, u32)) {
        self.tree.modify(position, |change| change.previous = None);
    }

    /// Removes a compacted change.
    pub(crate) fn drop_change(&mut self, position: (i64, u32)) {
        self.tree.remove(position);
    }
}
