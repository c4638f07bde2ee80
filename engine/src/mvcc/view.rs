//! An immutable snapshot of the store, on which reads are evaluated.
//!
//! A view shares its trees with the store, and costs a few reference counts. While views exist, the store
//! copies the nodes that it changes, so a long-lived view keeps old data in memory.

use super::hash::{is_kept, of_state};
use super::history::History;
use super::key_index::{KeyIndex, Versions};
use super::range_request::{RangeRequest, RangeResponse, RevisionError};
use super::record::{Position, RecordRef};
use super::values::{Need, Provided, Values};
use crate::cow_tree::Summary;
use crate::key_range::KeyRange;
use bytes::Bytes;
use itertools::Itertools;
use std::fmt;

/// A read sees the changes before this position, or all changes if `None`.
pub(super) type End = Option<(i64, u32)>;

/// The end position of a requested revision. Zero and negative revisions mean the newest state.
pub(super) fn end_of(revision: i64) -> End {
    (revision > 0).then(|| (revision.saturating_add(1), 0))
}

/// A read between a transaction's writes that is deferred until the transaction has finished. It sees the
/// changes up to a position within the transaction's revision.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LaterRange {
    pub(super) request: RangeRequest,
    pub(super) end: End,
}

/// The store at a revision.
#[derive(Clone)]
pub struct View {
    pub(super) index: KeyIndex,
    /// The changes from the compacted revision on, and older ones that have not been swept yet.
    pub(super) history: History,
    pub(crate) values: Values,
    pub(super) revision: i64,
    pub(super) compacted: i64,
}

impl fmt::Debug for View {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "View({})", self.revision)
    }
}

impl View {
    /// The main revision of the last change, or 1 if there was none.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The oldest readable revision, or -1 if the store was never compacted.
    pub fn compacted_revision(&self) -> i64 {
        self.compacted
    }

    /// Returns the store hash as of an earlier `revision`, and the hash if the store were also compacted at
    /// that revision. `kept` is the store's current total. Takes time proportional to the number of later
    /// changes. Returns `None` if the revision is not readable.
    pub(crate) fn hashes_at(&self, mut kept: super::Total, revision: i64) -> Option<(u128, u128)> {
        if !(self.compacted.max(1)..=self.revision).contains(&revision) {
            return None;
        }
        self.history_from(revision + 1).for_each(|record| kept.subtract(super::Total::of(record)));
        let whole = of_state(kept, revision, self.compacted);
        kept.subtract(self.history.forgotten(self.compacted, revision));
        Some((whole, of_state(kept, revision, revision)))
    }

    /// The total of the versions that are kept only for watchers that start at the compacted revision.
    pub(crate) fn transient(&self) -> super::Total {
        self.history.transient_at(self.compacted)
    }

    #[doc(hidden)]
    pub fn values(&self) -> &Values {
        &self.values
    }

    #[doc(hidden)]
    pub fn provide(&mut self, provided: Provided) {
        self.values.provide(provided);
    }

    /// The values that `range` would have to sort and that are not in memory.
    pub(crate) fn missing_for_range(&self, request: &RangeRequest) -> Vec<Need> {
        self.readable(request.revision).map_or(Vec::new(), |end| self.missing_for_sort(request, end))
    }

    /// Like `missing_for_range`, for `later_range`.
    pub(crate) fn missing_for_later_range(&self, later: &LaterRange) -> Vec<Need> {
        self.missing_for_sort(&later.request, later.end)
    }

    /// The number of live keys.
    pub fn keys(&self) -> u64 {
        self.live_count(&KeyRange::From(Bytes::new()))
    }

    /// The number of keys in `range`, in O(log n).
    pub(crate) fn live_count(&self, range: &KeyRange) -> u64 {
        self.index.live_count(range)
    }

    /// Reads outside a transaction. A revision of 0 or less means the current one.
    ///
    /// # Errors
    /// Fails if the revision is compacted or in the future.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, RevisionError> {
        let end = self.readable(request.revision)?;
        Ok(self.evaluate(request, end))
    }

    /// Like `range`, but visits at most `keys_left` keys and deducts them from it. Returns `None` if the
    /// range needs more, in which case it should be evaluated on another thread or incrementally (`scan`).
    pub fn small_range(
        &self,
        request: &RangeRequest,
        keys_left: &mut u64,
    ) -> Option<Result<RangeResponse, RevisionError>> {
        match self.readable(request.revision) {
            Ok(end) => self.evaluate_within(request, end, keys_left).map(Ok),
            Err(refusal) => Some(Err(refusal)),
        }
    }

    /// Checks that a requested revision is readable, and returns its end position.
    pub(super) fn readable(&self, revision: i64) -> Result<End, RevisionError> {
        if revision > self.revision {
            return Err(RevisionError::Future);
        }
        if revision > 0 && revision < self.compacted {
            return Err(RevisionError::Compacted);
        }
        Ok(end_of(revision))
    }

    /// The current version of `key`, if it exists.
    pub fn get(&self, key: &[u8]) -> Option<RecordRef> {
        self.index.get(key)?.live().cloned()
    }

    /// Iterates over the live keys of `range` in order. Each step takes bounded time (see
    /// `KeyIndex::iter_live`).
    pub(crate) fn live<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = RecordRef> {
        let (one, several) = match range {
            KeyRange::One(key) => (self.get(key), None),
            KeyRange::Span { .. } | KeyRange::From(_) => (None, Some(self.index.iter_live(range))),
        };
        one.into_iter().chain(several.into_iter().flatten())
    }

    /// Evaluates a deferred range. This view must be the state right after the range's transaction.
    pub(crate) fn later_range(&self, later: &LaterRange) -> RangeResponse {
        self.evaluate(&later.request, later.end)
    }

    /// The version of `key` at main revision `revision`. Returns `None` if the key did not exist then or the
    /// revision is compacted.
    pub fn get_at(&self, key: &[u8], revision: i64) -> Option<RecordRef> {
        if revision < self.compacted {
            return None;
        }
        self.index.get(key)?.live_before((revision.saturating_add(1), 0)).cloned()
    }

    /// The put at this position, unless it is compacted or not applied yet.
    pub(crate) fn kept_put(&self, key: &[u8], (main, sub): Position) -> Option<RecordRef> {
        let end = if main < self.compacted { (self.compacted + 1, 0) } else { (main, sub.checked_add(1)?) };
        self.index.get(key)?.live_before(end).filter(|record| record.position() == (main, sub)).cloned()
    }

    /// Iterates over the changes of main revision `revision` and later, excluding those before the compacted
    /// revision.
    pub fn history_from(&self, revision: i64) -> impl Iterator<Item = &RecordRef> + use<'_> {
        self.history.iter_from((revision.max(self.compacted), 0)).map(|change| &change.record)
    }

    /// Each change from `position` on, with the live version that it superseded.
    pub(crate) fn superseded_from(
        &self,
        position: Position,
    ) -> impl Iterator<Item = (&RecordRef, Option<&RecordRef>)> + use<'_> {
        self.history.iter_from(position).map(|change| (&change.record, change.superseded()))
    }

    /// The number of changes after main revision `revision`, excluding those before the compacted revision.
    pub fn changes_since(&self, revision: i64) -> u64 {
        self.changes_from((revision.saturating_add(1), 0))
    }

    /// Like `changes_since`, but counts the changes at or after `position`.
    pub(super) fn changes_from(&self, position: (i64, u32)) -> u64 {
        self.history.count_from(position.max((self.compacted, 0)))
    }

    /// Every retained version, by key and then oldest first, regardless of the progress of physical
    /// compaction.
    ///
    /// Packed keys that the iterator passes take three times their usual memory until they change.
    /// [`View::scan`] has no such cost.
    pub fn records(&self) -> impl Iterator<Item = &RecordRef> + use<'_> {
        self.records_from(&[])
    }

    /// Like `records`, but starts at `key`. To resume an iteration, pass its last key with a zero byte
    /// appended.
    pub fn records_from(&self, key: &[u8]) -> impl Iterator<Item = &RecordRef> + use<'_> {
        let recent = self.index.recent.iter_from(key).flat_map(|versions| kept(versions, self.compacted));
        recent.merge_by(self.index.packed.records_from(key), |left, right| left.key() < right.key())
    }

    /// Like `records_from`, but keeps no unpacked records in memory.
    #[doc(hidden)]
    pub fn versions_from(&self, key: &[u8]) -> impl Iterator<Item = RecordRef> + use<'_> {
        let recent = self.index.recent.iter_from(key).flat_map(|versions| kept(versions, self.compacted));
        recent.cloned().merge_by(self.index.packed.cursor_from(key), |left, right| left.key() < right.key())
    }
}

/// The logically retained versions of one key, oldest first.
pub(super) fn kept(versions: &Versions, compacted: i64) -> impl Iterator<Item = &RecordRef> + use<'_> {
    let mut rest = versions.iter().peekable();
    std::iter::from_fn(move || {
        loop {
            let record = rest.next()?;
            let next = rest.peek().map(|next| next.mod_revision());
            if is_kept(record, next, compacted) {
                return Some(record);
            }
        }
    })
}

/// Compares revisions only, so it is meaningful only for views of the same history.
impl PartialEq for View {
    fn eq(&self, other: &View) -> bool {
        (self.revision, self.compacted) == (other.revision, other.compacted)
    }
}
