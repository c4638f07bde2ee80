//! Iterates over the retained versions in revision order, in batches and in bounded memory.
//!
//! The history is in that order from the compacted revision on. Older versions are only in the key index, so
//! they are collected from it and sorted, in several passes if there are many.

use super::key_index::Versions;
use super::lowest::Lowest;
use super::range_request::RevisionError;
use super::record::{Position, RecordRef};
use super::version::Version;
use super::view::View;
use crate::key_range::KeyRange;
use bytes::Bytes;
use std::collections::VecDeque;

/// The number of samples per pass, which is enough to predict the size of a pass within a few percent.
const SAMPLES_PER_PASS: usize = 1024;

/// Yields the retained versions of a view in revision order.
#[derive(Clone, Debug)]
pub struct ByRevision(InOrder<RecordRef>);

/// Yields an item for each version, in revision order.
#[derive(Clone, Debug)]
pub(crate) struct InOrder<T> {
    view: View,
    wanted: Wanted,
    item_of: ItemOf<T>,
    gathered_max: usize,
    /// The end position of each pass, in ascending order.
    pass_ends: Vec<Position>,
    stage: Stage<T>,
}

/// Builds the item for a version. The second argument is scratch space.
type ItemOf<T> = fn(&Version<'_>, &mut Vec<u8>) -> T;

/// Selects the versions to yield.
#[derive(Clone, Copy, Debug)]
struct Wanted {
    /// Versions before this position are read from the key index, and later ones from the history.
    history: Position,
    /// A version before `history` is included only if it is visible just before this position.
    seen_before: Position,
    /// The exclusive upper bound.
    end: Position,
}

impl Wanted {
    /// The exclusive end of the versions that are read from the key index.
    fn index_end(self) -> Position {
        self.history.min(self.seen_before)
    }
}

#[derive(Clone, Debug)]
enum Stage<T> {
    Start,
    /// Scanning the recent keys. Holds the pass and the next key to scan.
    GatherRecent(Lowest<Position, T>, Vec<u8>),
    /// Scanning the packed keys. Holds the pass and the next key to scan.
    GatherPacked(Lowest<Position, T>, Vec<u8>),
    /// Yielding the items of a finished pass. Also holds the start of the next pass, if any.
    Emit(VecDeque<(Position, T)>, Option<Position>),
    /// Yielding changes from the history, starting at this position.
    History(Position),
    Done,
}

impl View {
    /// Iterates over the same versions as `records`, in revision order.
    pub fn by_revision(&self) -> ByRevision {
        let compacted = self.compacted;
        let wanted = Wanted {
            history: (compacted, 0),
            seen_before: (compacted.saturating_add(1), 0),
            end: (i64::MAX, 0),
        };
        ByRevision::new(self, wanted)
    }

    /// Resolves `revision` (0 means the current one), and returns it with the versions that etcd's hash at
    /// that revision covers. Of the changes up to the compacted revision, the hash covers the versions
    /// visible at `revision`, or those visible at the compacted revision if no key is visible at `revision`.
    /// It covers none of their tombstones (docs/etcd-notes.md#hashkv).
    ///
    /// # Errors
    /// Fails if the revision is compacted or in the future.
    pub fn hashed(&self, revision: i64) -> Result<(i64, ByRevision), RevisionError> {
        self.readable(revision)?;
        let revision = if revision == 0 { self.revision } else { revision };
        let (end, compacted_end) = ((revision.saturating_add(1), 0), (self.compacted.saturating_add(1), 0));
        let is_any_seen = revision > 0 && self.keys_at(revision) > 0;
        let seen_before = if revision < 0 || is_any_seen { end } else { compacted_end };
        Ok((revision, ByRevision::new(self, Wanted { history: compacted_end, seen_before, end })))
    }

    /// The number of live keys at a readable revision.
    pub(crate) fn keys_at(&self, revision: i64) -> u64 {
        self.count(&KeyRange::From(Bytes::new()), Some((revision.saturating_add(1), 0)))
    }

    /// The versions up to `revision` that are live at the compacted revision.
    pub(crate) fn survivors_up_to(&self, revision: i64) -> ByRevision {
        ByRevision::new(
            self,
            Wanted { history: (revision + 1, 0), seen_before: (self.compacted + 1, 0), end: (0, 0) },
        )
    }
}

impl ByRevision {
    fn new(view: &View, wanted: Wanted) -> ByRevision {
        let oldest = view.compacted_revision();
        let is_available = wanted.history.0 >= oldest || wanted.end <= wanted.history;
        assert!(is_available, "the changes from {:?} on are compacted up to {oldest}", wanted.history);
        ByRevision(InOrder::new(view.clone(), wanted, |version, _| version.to_record(), view.unpacked_max()))
    }

    /// Examines at most `looks_max` keys or changes, and returns the next versions. The result can be empty
    /// before the end.
    pub fn next_records(&mut self, looks_max: usize) -> Vec<RecordRef> {
        self.0.next_items(looks_max).into_iter().map(|(_, record)| record).collect()
    }

    /// Whether all versions have been returned.
    pub fn is_done(&self) -> bool {
        self.0.is_done()
    }

    /// Restarts the iteration, yielding a small summary instead of each record. Summaries need fewer passes
    /// in the same memory.
    pub(crate) fn summarized<T>(self, summary_of: ItemOf<T>) -> InOrder<T> {
        const SUMMARIES_PER_RECORD: usize = 4;
        const { assert!(size_of::<(Position, T)>() <= 32) };
        let InOrder { view, wanted, gathered_max, .. } = self.0;
        InOrder::new(view, wanted, summary_of, SUMMARIES_PER_RECORD * gathered_max)
    }
}

impl<T> InOrder<T> {
    fn new(view: View, wanted: Wanted, item_of: ItemOf<T>, gathered_max: usize) -> InOrder<T> {
        // The first change has revision 2, so skip the key index if the history starts before that.
        let stage = if wanted.history.0 > 1 { Stage::Start } else { Stage::History(wanted.history) };
        InOrder { view, wanted, item_of, gathered_max, pass_ends: Vec::new(), stage }
    }

    /// Like `ByRevision::next_records`.
    pub(crate) fn next_items(&mut self, looks_max: usize) -> Vec<(Position, T)> {
        assert!(looks_max > 0, "a step must examine something");
        let mut found = Vec::new();
        self.stage = match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Start => {
                self.pass_ends = self.plan_passes();
                self.begin_pass((0, 0), Vec::new())
            }
            Stage::GatherRecent(lowest, key) => self.gather_recent(lowest, &key, looks_max),
            Stage::GatherPacked(lowest, key) => self.gather_packed(lowest, &key, looks_max),
            Stage::Emit(mut gathered, then) => {
                found.extend(gathered.drain(..looks_max.min(gathered.len())));
                match then {
                    _ if !gathered.is_empty() => Stage::Emit(gathered, then),
                    Some(from) => self.begin_pass(from, gathered.into()),
                    None => Stage::History(self.wanted.history),
                }
            }
            Stage::History(from) => {
                found = self.changes(from, looks_max);
                let last = found.last().filter(|_| found.len() == looks_max);
                last.map_or(Stage::Done, |((main, sub), _)| Stage::History((*main, sub + 1)))
            }
            Stage::Done => Stage::Done,
        };
        found
    }

    pub(crate) fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    /// Samples the index to choose pass boundaries that make each pass nearly full. A wrong estimate only
    /// costs another pass.
    fn plan_passes(&self) -> Vec<Position> {
        let (index, capacity) = (&self.view.index, 2 * self.gathered_max);
        if index.packed.count() < capacity as u64 {
            return Vec::new();
        }
        let stride = capacity.div_ceil(SAMPLES_PER_PASS);
        let recent = index.recent.iter().step_by(stride).filter_map(|versions| self.old_version(versions));
        let mut sample: Vec<(Position, usize)> = recent.map(|record| (record.position(), stride)).collect();
        sample
            .extend(index.packed.sample(stride).filter(|(position, _)| *position < self.wanted.index_end()));
        sample.sort_unstable();
        let (mut ends, mut versions) = (Vec::new(), 0);
        for (position, weight) in sample {
            versions += weight;
            if versions > capacity - capacity / 8 {
                ends.push(position);
                versions = weight;
            }
        }
        ends
    }

    fn begin_pass(&self, from: Position, buffer: Vec<(Position, T)>) -> Stage<T> {
        let until = self.pass_ends.iter().copied().find(|end| *end > from);
        Stage::GatherRecent(Lowest::new(from, until, self.gathered_max).reusing(buffer), Vec::new())
    }

    /// Returns the version of a recent key that must be read from the index rather than the history.
    fn old_version<'a>(&self, versions: &'a Versions) -> Option<&'a RecordRef> {
        versions
            .live_before(self.wanted.seen_before)
            .filter(|record| record.position() < self.wanted.index_end())
    }

    fn gather_recent(&self, mut lowest: Lowest<Position, T>, key: &[u8], looks_max: usize) -> Stage<T> {
        let (mut keys, mut scratch) = (self.view.index.recent.iter_from(key), Vec::new());
        for record in keys.by_ref().take(looks_max).filter_map(|versions| self.old_version(versions)) {
            if lowest.wants(record.position()) {
                let version = Version::of(record);
                lowest.add(record.position(), &version, (self.item_of)(&version, &mut scratch));
            }
        }
        match keys.next() {
            Some(versions) => Stage::GatherRecent(lowest, versions.key().to_vec()),
            None => Stage::GatherPacked(lowest, Vec::new()),
        }
    }

    fn gather_packed(&self, mut lowest: Lowest<Position, T>, key: &[u8], mut looks_max: usize) -> Stage<T> {
        let (mut cursor, mut scratch, end) =
            (self.view.index.packed.cursor_from(key), Vec::new(), self.wanted.index_end());
        while let Some(key) = cursor.key() {
            if looks_max == 0 {
                return Stage::GatherPacked(lowest, key.to_vec());
            }
            let position = cursor.position();
            if lowest.wants(position) && position < end {
                let version = cursor.version();
                lowest.add(position, &version, (self.item_of)(&version, &mut scratch));
            }
            cursor.advance();
            looks_max -= 1;
        }
        let (items, rest) = lowest.finish();
        Stage::Emit(items.into(), rest)
    }

    fn changes(&self, from: Position, looks_max: usize) -> Vec<(Position, T)> {
        let (records, mut scratch) =
            (self.view.history.iter_from(from).map(|change| &change.record), Vec::new());
        let records = records.take_while(|record| record.position() < self.wanted.end).take(looks_max);
        records
            .map(|record| (record.position(), (self.item_of)(&Version::of(record), &mut scratch)))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaseId;
    use crate::mvcc::Store;
    use std::cell::Cell;

    /// Builds a store by writing and deleting thirty keys out of key order, with a compaction partway
    /// through.
    fn store() -> Store {
        let mut store = Store::new();
        for round in 0_u32..100 {
            let key = [(round * 7 % 30) as u8];
            let mut write = store.write();
            if round % 5 == 4 {
                write.delete_range(&KeyRange::One(Bytes::copy_from_slice(&key)));
            } else {
                write.put(&key, b"v", LeaseId(0));
                write.put(&[200, key[0]], b"w", LeaseId(0));
            }
            write.finish();
            if round == 60 {
                store.compact(store.revision() - 3).expect("a revision that was written");
                store.compact_slice(1000);
            }
        }
        store
    }

    fn all(mut found: ByRevision, looks_max: usize) -> Vec<RecordRef> {
        let mut records = Vec::new();
        while !found.is_done() {
            records.extend(found.next_records(looks_max));
        }
        records
    }

    #[test]
    fn yields_revision_order_for_any_batch_size() {
        let view = store().view();
        let mut expected: Vec<RecordRef> = view.records().cloned().collect();
        expected.sort_by_key(RecordRef::position);
        assert!(
            expected.iter().filter(|record| record.mod_revision() < view.compacted_revision()).count() > 20
        );
        for (looks_max, gathered_max) in [(1, 1), (3, 2), (1000, 1), (7, 1000), (1000, 1000)] {
            let found = ByRevision(InOrder { gathered_max, ..view.by_revision().0 });
            assert_eq!(all(found, looks_max), expected, "{looks_max} looks, {gathered_max} gathered");
        }
    }

    /// Checks the number of passes and of items built. Building an item is the main cost, and each pass scans
    /// the whole index.
    #[test]
    fn passes_are_nearly_full_and_make_each_item_once() {
        thread_local!(static MADE: Cell<usize> = const { Cell::new(0) });
        const KEYS: usize = 100_000;
        let count = |_: &Version<'_>, _: &mut Vec<u8>| MADE.set(MADE.get() + 1);
        let keys_of: [fn(u64) -> u64; 3] = [|n| n, |n| !n, |n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)];
        for (order, key_of) in ["ascending", "descending", "scattered"].into_iter().zip(keys_of) {
            let mut store = Store::new();
            (0..=KEYS as u64)
                .for_each(|n| drop(store.write().put(&key_of(n).to_be_bytes(), b"v", LeaseId(0))));
            store.compact(store.revision()).unwrap();
            store.compact_slice(usize::MAX);
            let mut items =
                InOrder { gathered_max: KEYS / 5, ..store.view().by_revision().summarized(count) };
            let (mut passes, mut found) = (0, Vec::new());
            MADE.set(0);
            while !items.is_done() {
                passes += usize::from(matches!(items.stage, Stage::GatherPacked(..)));
                found.extend(items.next_items(usize::MAX).into_iter().map(|((main, _), ())| main));
            }
            assert!(found.into_iter().eq(2..=store.revision()), "{order} keys");
            assert_eq!((passes, MADE.get()), (3, KEYS + 1), "{order} keys");
        }
    }

    #[test]
    fn empty_store_yields_nothing() {
        assert_eq!(all(Store::new().view().by_revision(), 5), []);
    }
}
