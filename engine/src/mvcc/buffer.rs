//! A write buffer: versions that are in the WAL but not yet in a value file and an index run.

use super::record::{Position, RecordRef};
use crate::cow_tree::{CowTree, Item};
use std::cmp::Ordering;

#[derive(Clone)]
pub(crate) struct Buffered {
    /// The record as stored in the index.
    pub(crate) indexed: RecordRef,
    /// The record with its value. `None` unless `indexed` is a stub.
    pub(crate) loaded: Option<RecordRef>,
}

impl Item for Buffered {
    type Key<'a> = Position;
    type Separator = Position;
    type Summary = ();

    fn key(&self) -> Position {
        self.indexed.position()
    }
    fn compare(&self, key: Position) -> Ordering {
        self.key().cmp(&key)
    }
    fn separator(_left: &Buffered, right: &Buffered) -> Position {
        right.key()
    }
    fn compare_separator(separator: &Position, key: Position) -> Ordering {
        separator.cmp(&key)
    }
    fn summary(&self) {}
}

/// A write buffer, ordered by position. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Buffer {
    versions: CowTree<Buffered>,
    /// The position of the oldest buffered version. Most reads are for older versions, and use this to skip
    /// the search.
    first: Option<Position>,
    pub(crate) size_bytes: u64,
    /// The sum of the versions' hashes, which a flush checks.
    pub(crate) hash: u128,
}

impl Buffer {
    pub(crate) fn push(&mut self, version: Buffered, hash: u128) {
        self.hash = self.hash.wrapping_add(hash);
        self.size_bytes += version.indexed.size_bytes();
        self.first.get_or_insert(version.key());
        self.versions.insert(version);
    }

    pub(crate) fn loaded(&self, position: Position) -> Option<&RecordRef> {
        self.first.filter(|first| *first <= position)?;
        self.versions.get(position)?.loaded.as_ref()
    }

    /// Replaces the index entry at the same position, if there is one.
    #[cfg(feature = "simulation")]
    pub(super) fn replace(&mut self, record: &RecordRef) {
        self.versions.modify(record.position(), |version| version.indexed = record.clone());
    }

    pub(crate) fn iter_from(&self, position: Position) -> impl Iterator<Item = &Buffered> {
        self.versions.iter_from(position)
    }
}
