//! Finds the versions of a key.
//!
//! Each key is in exactly one of two trees. A *recent* key has a record for each version, which the history
//! shares. Once a compaction has passed its last change, it is *packed*, which takes a third of the memory. A
//! write unpacks it again. Which keys are packed is local to a member, and affects no result.
//!
//! etcd's *generations* need no structure here: a tombstone is a version, and the version after it has number
//! 1.

use super::entries::shared_bytes;
use super::packed::{BlockWriter, Cursor, PackedKeys, is_packable};
use super::record::RecordRef;
use super::version::Version;
use crate::cow_tree::{Builder, CowTree, Item, Iter};
use crate::key_range::KeyRange;
use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;

/// A superseded version, ordered by position among the versions of its key.
#[derive(Clone)]
struct Older(RecordRef);

impl Item for Older {
    type Key<'a> = (i64, u32);
    type Separator = (i64, u32);
    type Summary = ();

    fn key(&self) -> (i64, u32) {
        self.0.position()
    }
    fn compare(&self, key: (i64, u32)) -> Ordering {
        self.0.position().cmp(&key)
    }
    fn separator(_left: &Older, right: &Older) -> (i64, u32) {
        right.0.position()
    }
    fn compare_separator(separator: &(i64, u32), key: (i64, u32)) -> Ordering {
        separator.cmp(&key)
    }
    fn summary(&self) {}
}

/// A key and its versions.
#[derive(Clone)]
pub(crate) struct Versions {
    /// The latest version, which may be a tombstone.
    newest: RecordRef,
    /// The earlier versions that are still in memory.
    older: CowTree<Older>,
}

impl Item for Versions {
    type Key<'a> = &'a [u8];
    type Separator = Arc<[u8]>;
    /// The number of live keys.
    type Summary = u64;

    const TOUCH: Option<fn(&Versions) -> usize> =
        Some(|versions| versions.key().last().map_or(0, |byte| usize::from(*byte)));
    const TOUCH_SEPARATOR: Option<fn(&Arc<[u8]>) -> usize> = Some(|separator| separator[0].into());

    fn key(&self) -> &[u8] {
        self.newest.key()
    }
    fn compare(&self, key: &[u8]) -> Ordering {
        self.newest.key().cmp(key)
    }
    fn separator(left: &Versions, right: &Versions) -> Arc<[u8]> {
        right.key()[..=shared_bytes(left.key(), right.key())].into()
    }
    fn compare_separator(separator: &Arc<[u8]>, key: &[u8]) -> Ordering {
        separator.as_ref().cmp(key)
    }
    fn summary(&self) -> u64 {
        u64::from(!self.newest.is_tombstone())
    }
}

impl Versions {
    fn single(newest: RecordRef) -> Versions {
        Versions { newest, older: CowTree::default() }
    }

    /// The key.
    pub(crate) fn key(&self) -> &[u8] {
        self.newest.key()
    }

    /// Adds the newest version, and returns the previous one.
    fn push(&mut self, record: RecordRef) -> RecordRef {
        let previous = std::mem::replace(&mut self.newest, record);
        let (before, after) = (previous.position(), self.newest.position());
        assert!(before < after, "version {after:?} of a key comes after {before:?}");
        self.older.insert(Older(previous.clone()));
        previous
    }

    /// The current version, or `None` if the key is deleted.
    pub(crate) fn live(&self) -> Option<&RecordRef> {
        Some(&self.newest).filter(|newest| !newest.is_tombstone())
    }

    /// The last version before position `end`, or `None` if the key did not exist then.
    pub(crate) fn live_before(&self, end: (i64, u32)) -> Option<&RecordRef> {
        let found = if self.newest.position() < end { &self.newest } else { &self.older.last_before(end)?.0 };
        Some(found).filter(|found| !found.is_tombstone())
    }

    /// Iterates over all versions still in memory, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &RecordRef> {
        self.older.iter().map(|older| &older.0).chain(std::iter::once(&self.newest))
    }
}

/// Builds an index from keys in ascending order.
#[derive(Default)]
pub(crate) struct IndexBuilder {
    keys: Builder<Versions>,
    pub(super) packed: BlockWriter,
    pub(super) packed_resident_bytes: u64,
}

impl IndexBuilder {
    /// Adds the next key by draining `versions`, which must be sorted oldest first.
    pub(crate) fn push(&mut self, versions: &mut Vec<RecordRef>) {
        let newest = versions.pop().expect("a key has a version");
        let mut older = Builder::default();
        versions.drain(..).for_each(|version| older.push(Older(version)));
        self.keys.push(Versions { newest, older: older.finish() });
    }

    /// Returns the finished index.
    pub(crate) fn finish(self) -> KeyIndex {
        KeyIndex { recent: self.keys.finish(), packed: self.packed.finish(self.packed_resident_bytes) }
    }
}

/// A key, as the index stores it.
pub(super) enum Stored<'a, 'cursor> {
    Recent(&'a Versions),
    Packed(Version<'cursor>),
}

/// The keys of both trees, in order.
pub(crate) struct Keys<'a> {
    next_recent: Option<&'a Versions>,
    recent: Iter<'a, Versions>,
    packed: Cursor<'a>,
    is_live_only: bool,
}

impl<'a> Keys<'a> {
    fn new(index: &'a KeyIndex, from: &[u8], is_live_only: bool) -> Keys<'a> {
        let (recent, packed) = (index.recent.iter_from(from), index.packed.cursor_from(from));
        let mut keys = Keys { next_recent: None, recent, packed, is_live_only };
        keys.advance_recent();
        keys
    }

    fn advance_recent(&mut self) {
        self.next_recent =
            if self.is_live_only { self.recent.next_with(|live| live > 0) } else { self.recent.next() };
    }

    pub(super) fn next_key(&self) -> Option<&[u8]> {
        self.next_recent.map(Versions::key).into_iter().chain(self.packed.key()).min()
    }

    /// Like `next`, but does not unpack the key.
    #[inline]
    pub(super) fn visit_next<R>(&mut self, visit: impl FnOnce(Stored<'a, '_>) -> R) -> Option<R> {
        let packed = self.packed.key();
        if let Some(recent) = self.next_recent.filter(|recent| packed.is_none_or(|key| recent.key() < key)) {
            self.advance_recent();
            return Some(visit(Stored::Recent(recent)));
        }
        let result = packed.map(|_| visit(Stored::Packed(self.packed.version())))?;
        self.packed.advance();
        Some(result)
    }
}

impl<'a> Iterator for Keys<'a> {
    type Item = Cow<'a, Versions>;

    fn next(&mut self) -> Option<Cow<'a, Versions>> {
        self.visit_next(|stored| match stored {
            Stored::Recent(versions) => Cow::Borrowed(versions),
            Stored::Packed(version) => Cow::Owned(Versions::single(version.to_record())),
        })
    }
}

/// All keys, in order.
#[derive(Clone, Default)]
pub(crate) struct KeyIndex {
    pub(super) recent: CowTree<Versions>,
    pub(super) packed: PackedKeys,
}

impl KeyIndex {
    /// The versions of `key`.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Cow<'_, Versions>> {
        let packed = || self.packed.get(key).map(Versions::single).map(Cow::Owned);
        self.recent.get(key).map(Cow::Borrowed).or_else(packed)
    }

    /// The keys from `key` on, including deleted ones.
    pub(crate) fn iter_from(&self, key: &[u8]) -> Keys<'_> {
        Keys::new(self, key, false)
    }

    /// The keys of `range`, including deleted ones.
    pub(crate) fn iter_range<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = Cow<'a, Versions>> {
        self.iter_from(range.start()).take_while(move |versions| range.contains(versions.key()))
    }

    /// The live keys of `range`. Subtrees of deleted keys are skipped, so each step takes bounded time.
    pub(crate) fn iter_live<'a>(&'a self, range: &'a KeyRange) -> impl Iterator<Item = RecordRef> {
        let live = Keys::new(self, range.start(), true).map(|versions| versions.newest.clone());
        live.take_while(|record| range.contains(record.key()))
    }

    /// The keys of `range` in reverse, including deleted ones. Each step searches from the root.
    pub(crate) fn iter_range_back<'a>(
        &'a self,
        range: &'a KeyRange,
    ) -> impl Iterator<Item = Cow<'a, Versions>> {
        let (mut recent, mut packed) = match range {
            KeyRange::One(key) => (self.recent.get(key), self.packed.get(key)),
            KeyRange::Span { end, .. } => (self.recent.last_before(end), self.packed.last_before(Some(end))),
            KeyRange::From(_) => (self.recent.last(), self.packed.last_before(None)),
        };
        let previous = move || {
            if let Some(record) = packed.take_if(|packed| Some(packed.key()) > recent.map(Versions::key)) {
                packed = self.packed.last_before(Some(record.key()));
                return Some(Cow::Owned(Versions::single(record)));
            }
            let versions = recent?;
            recent = self.recent.last_before(versions.key());
            Some(Cow::Borrowed(versions))
        };
        std::iter::from_fn(previous).take_while(|versions| range.contains(versions.key()))
    }

    /// The number of live keys in `range`.
    pub(crate) fn live_count(&self, range: &KeyRange) -> u64 {
        let before = |key: &[u8]| self.recent.summary_before(key) + self.packed.count_before(key);
        match range {
            KeyRange::One(key) => self.get(key).map_or(0, |versions| versions.summary()),
            KeyRange::Span { .. } if range.is_empty() => 0,
            KeyRange::Span { start, end } => before(end) - before(start),
            KeyRange::From(start) => self.recent.summary() + self.packed.count() - before(start),
        }
    }

    /// Examines up to `keys_max` recent keys from `start` on, and packs those whose only version precedes
    /// `revision`. Returns the key at which to continue.
    pub(crate) fn pack(&mut self, start: &[u8], revision: i64, keys_max: usize) -> Option<Arc<[u8]>> {
        let mut keys = self.recent.iter_from(start);
        let is_old =
            |versions: &&Versions| versions.older.is_empty() && versions.newest.mod_revision() < revision;
        let old: Vec<&Versions> = keys.by_ref().take(keys_max).filter(is_old).collect();
        // Filter in a second loop, so that the cache misses of the first overlap.
        let records = old.into_iter().map(|versions| &versions.newest);
        let records: Vec<RecordRef> =
            records.filter(|record| is_packable(&Version::of(record))).cloned().collect();
        let next = keys.next().map(|versions| versions.key().into());
        records.iter().for_each(|record| drop(self.recent.remove(record.key())));
        self.packed.insert_each(&records);
        next
    }

    /// Adds a version of `key`, which `make` builds from the previous one. Returns the new and the previous
    /// version.
    pub(crate) fn push(
        &mut self,
        key: &[u8],
        mut make: impl FnMut(Option<&RecordRef>) -> RecordRef,
    ) -> (RecordRef, Option<RecordRef>) {
        let mut push = |versions: &mut Versions| {
            let record = make(Some(&versions.newest));
            (record.clone(), Some(versions.push(record)))
        };
        if let Some(pushed) = self.recent.modify(key, &mut push) {
            return pushed;
        }
        let mut unpacked = None;
        self.packed.take_each(&[key], |record| unpacked = Some(Versions::single(record)));
        let pushed = unpacked.as_mut().map(push).unwrap_or_else(|| (make(None), None));
        self.recent.insert(unpacked.unwrap_or_else(|| Versions::single(pushed.0.clone())));
        pushed
    }

    /// Appends `records[i]` to the versions of `keys[i]`, and returns the previous versions. The keys must be
    /// sorted and must exist.
    pub(crate) fn push_each(&mut self, keys: &[&[u8]], records: &[RecordRef]) -> Vec<RecordRef> {
        self.packed.take_each(keys, |record| drop(self.recent.insert(Versions::single(record))));
        let mut previous = Vec::with_capacity(keys.len());
        self.recent
            .modify_each(keys, |versions| previous.push(versions.push(records[previous.len()].clone())));
        previous
    }

    /// Replaces the superseded version that has the same key and position.
    #[cfg(feature = "simulation")]
    pub(super) fn replace_older(&mut self, record: &RecordRef) {
        self.recent.modify(record.key(), |versions| versions.older.insert(Older(record.clone())));
    }

    /// Removes a version if it is still present. Removing a key's last version removes the key.
    pub(crate) fn forget(&mut self, record: &RecordRef) {
        let Some(versions) = self.recent.get(record.key()) else { return };
        if versions.newest.position() != record.position() {
            if versions.older.get(record.position()).is_some() {
                self.recent.modify(record.key(), |versions| versions.older.remove(record.position()));
            }
            return;
        }
        assert!(
            record.is_tombstone(),
            "the newest version of a key is forgotten only when it is a tombstone"
        );
        assert!(versions.older.is_empty(), "what a forgotten tombstone ended was forgotten before it");
        self.recent.remove(record.key());
    }
}
