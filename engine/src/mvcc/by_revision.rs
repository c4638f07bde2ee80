//! The kept versions in the order of their changes, a few at a time and in bounded memory.
//!
//! The history has that order from the compacted revision on. Older versions are only in the key index, so they are
//! collected from it and sorted, in several passes if there are many.

use super::key_index::Stored;
use super::lowest::Lowest;
use super::range_request::RevisionError;
use super::record::{Position, RecordRef};
use super::version::Version;
use super::view::View;
use crate::key_range::KeyRange;
use bytes::Bytes;
use std::vec::IntoIter;

/// See the module.
#[derive(Clone, Debug)]
pub struct ByRevision {
    view: View,
    wanted: Wanted,
    gathered_max: usize,
    stage: Stage,
}

/// Which versions.
#[derive(Clone, Copy, Debug)]
struct Wanted {
    /// Those before this position come from the index of keys, others from the history.
    history: Position,
    /// Of those before `history` the ones that could be seen just before this position.
    seen_before: Position,
    /// None from here on.
    end: Position,
}

#[derive(Clone, Debug)]
enum Stage {
    /// A pass over the keys, and the key at which it continues.
    Gather(Lowest<Position>, Vec<u8>),
    /// What was gathered is handed out; then comes what lies from this position on, unless that was all.
    HandOut(IntoIter<RecordRef>, Option<Position>),
    /// The changes from this position on.
    History(Position),
    Done,
}

impl View {
    /// Every version that is kept, as `records` has them, in the order of their changes.
    pub fn by_revision(&self) -> ByRevision {
        let compacted = self.compacted;
        let wanted = Wanted {
            history: (compacted, 0),
            seen_before: (compacted.saturating_add(1), 0),
            end: (i64::MAX, 0),
        };
        ByRevision::new(self, wanted)
    }

    /// What etcd's hash of a revision is made of (0: the current one), and that revision. Of the changes up to the
    /// compacted revision, that is what can be seen at the revision that is asked for; but where no key at all can be seen
    /// there, what could be seen at the compacted one, and never a tombstone
    /// (docs/etcd-notes.md#hashkv).
    ///
    /// # Errors
    /// A revision that is compacted or in the future.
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
        // The first change has revision 2.
        let stage = Stage::HandOut(IntoIter::default(), (wanted.history.0 > 1).then_some((0, 0)));
        ByRevision { view: view.clone(), wanted, gathered_max: view.unpacked_max(), stage }
    }

    /// Looks at this many keys or changes at most, and answers what is found. Nothing found does not mean that there is
    /// no more.
    pub fn next_records(&mut self, looks_max: usize) -> Vec<RecordRef> {
        assert!(looks_max > 0, "looking at nothing never comes to an end");
        let (found, stage) = match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Gather(lowest, key) => (Vec::new(), self.gather(lowest, &key, looks_max)),
            Stage::HandOut(mut gathered, then) => {
                let found = gathered.by_ref().take(looks_max).collect();
                let stage = match then {
                    _ if gathered.len() > 0 => Stage::HandOut(gathered, then),
                    Some(from) => Stage::Gather(Lowest::new(from, self.gathered_max), Vec::new()),
                    None => Stage::History(self.wanted.history),
                };
                (found, stage)
            }
            Stage::History(from) => self.changes(from, looks_max),
            Stage::Done => (Vec::new(), Stage::Done),
        };
        self.stage = stage;
        found
    }

    /// Whether all were handed out.
    pub fn is_done(&self) -> bool {
        matches!(self.stage, Stage::Done)
    }

    fn gather(&self, mut lowest: Lowest<Position>, key: &[u8], looks_max: usize) -> Stage {
        let mut keys = self.view.index.iter_from(key);
        let mut add = |stored: Stored<'_, '_>| {
            let version = match stored {
                Stored::Recent(versions) => versions.live_before(self.wanted.seen_before).map(Version::of),
                Stored::Packed(version) => Some(version),
            };
            let end = self.wanted.history.min(self.wanted.seen_before);
            if let Some(version) = version.filter(|version| version.position() < end) {
                lowest.add(version.position(), &version);
            }
        };
        (0..looks_max).try_for_each(|_| keys.visit_next(&mut add));
        if let Some(key) = keys.next_key() {
            return Stage::Gather(lowest, key.to_vec());
        }
        let (records, rest) = lowest.finish();
        Stage::HandOut(records.into_iter(), rest)
    }

    fn changes(&self, from: Position, looks_max: usize) -> (Vec<RecordRef>, Stage) {
        let changes = self.view.history.iter_from(from).map(|change| change.record.clone());
        let found: Vec<RecordRef> =
            changes.take_while(|record| record.position() < self.wanted.end).take(looks_max).collect();
        let stage = match found.last() {
            Some(last) if found.len() == looks_max => Stage::History((last.mod_revision(), last.sub() + 1)),
            _ => Stage::Done,
        };
        (found, stage)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::LeaseId;
    use crate::mvcc::Store;

    /// Thirty keys, some of them deleted, in an order that is not that of the keys, compacted on the way.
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
    fn what_is_kept_comes_in_the_order_of_its_changes_however_it_is_asked_for() {
        let view = store().view();
        let mut expected: Vec<RecordRef> = view.records().cloned().collect();
        expected.sort_by_key(RecordRef::position);
        assert!(
            expected.iter().filter(|record| record.mod_revision() < view.compacted_revision()).count() > 20
        );
        for (looks_max, gathered_max) in [(1, 1), (3, 2), (1000, 1), (7, 1000), (1000, 1000)] {
            let found = ByRevision { gathered_max, ..view.by_revision() };
            assert_eq!(all(found, looks_max), expected, "{looks_max} looks, {gathered_max} gathered");
        }
    }

    #[test]
    fn an_empty_store_has_none() {
        assert_eq!(all(Store::new().view().by_revision(), 5), []);
    }
}
