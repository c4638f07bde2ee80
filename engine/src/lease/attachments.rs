//! The keys attached to each lease, in copy-on-write trees. The cost of cloning the table, counting a lease's
//! keys or detaching all of them does not depend on the number of keys.

use crate::cow_tree::{CowTree, Item};
use crate::ids::LeaseId;
use bytes::Bytes;
use std::cmp::Ordering;
use std::fmt;

/// The memory overhead per attached key, and per lease's tree.
const KEY_BYTES: u64 = 96;
const TREE_BYTES: u64 = 224;

#[derive(Clone)]
struct Key(Bytes);

impl Item for Key {
    type Key<'a> = &'a [u8];
    type Separator = Bytes;
    /// The number of keys.
    type Summary = u64;

    fn key(&self) -> &[u8] {
        &self.0
    }
    fn compare(&self, key: &[u8]) -> Ordering {
        self.0.as_ref().cmp(key)
    }
    fn separator(_left: &Key, right: &Key) -> Bytes {
        right.0.clone()
    }
    fn compare_separator(separator: &Bytes, key: &[u8]) -> Ordering {
        separator.as_ref().cmp(key)
    }
    fn summary(&self) -> u64 {
        1
    }
}

/// The keys of one lease.
#[derive(Clone, Default)]
pub(crate) struct LeaseKeys(CowTree<Key>);

impl LeaseKeys {
    pub(crate) fn len(&self) -> u64 {
        self.0.summary()
    }

    /// The keys from `start` on, in order.
    pub(crate) fn iter_from<'a>(&'a self, start: &[u8]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        self.0.iter_from(start).map(|key| &key.0)
    }

    /// The smallest and the largest key.
    pub(crate) fn bounds(&self) -> Option<(&Bytes, &Bytes)> {
        Some((&self.0.first()?.0, &self.0.last()?.0))
    }
}

impl fmt::Debug for LeaseKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} keys", self.len())
    }
}

/// A lease that has at least one key.
#[derive(Clone)]
struct Entry {
    id: LeaseId,
    keys: LeaseKeys,
    /// The total length of the keys.
    key_bytes: u64,
}

impl Item for Entry {
    type Key<'a> = LeaseId;
    type Separator = LeaseId;
    /// The memory usage in bytes.
    type Summary = u64;

    fn key(&self) -> LeaseId {
        self.id
    }
    fn compare(&self, id: LeaseId) -> Ordering {
        self.id.cmp(&id)
    }
    fn separator(_left: &Entry, right: &Entry) -> LeaseId {
        right.id
    }
    fn compare_separator(separator: &LeaseId, id: LeaseId) -> Ordering {
        separator.cmp(&id)
    }
    fn summary(&self) -> u64 {
        TREE_BYTES + self.keys.len() * KEY_BYTES + self.key_bytes
    }
}

/// The keys of all leases.
#[derive(Clone, Default)]
pub(super) struct Attachments(CowTree<Entry>);

impl Attachments {
    /// The keys attached to a lease, or `None` if it has none.
    pub(super) fn get(&self, id: LeaseId) -> Option<&LeaseKeys> {
        self.0.get(id).map(|entry| &entry.keys)
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.0.summary()
    }

    pub(super) fn attach(&mut self, id: LeaseId, key: Bytes) {
        if self.0.get(id).is_none() {
            self.0.insert(Entry { id, keys: LeaseKeys::default(), key_bytes: 0 });
        }
        self.0.modify(id, |entry| {
            let (before, key_bytes) = (entry.keys.len(), key.len() as u64);
            entry.keys.0.insert(Key(key));
            entry.key_bytes += (entry.keys.len() - before) * key_bytes;
        });
    }

    pub(super) fn detach(&mut self, id: LeaseId, key: &[u8]) {
        let is_empty = self.0.modify(id, |entry| {
            entry.key_bytes -= entry.keys.0.remove(key).map_or(0, |removed| removed.0.len() as u64);
            entry.keys.0.is_empty()
        });
        if is_empty == Some(true) {
            self.0.remove(id);
        }
    }

    /// Detaches and returns all keys of a lease.
    pub(super) fn take(&mut self, id: LeaseId) -> LeaseKeys {
        self.0.remove(id).map(|entry| entry.keys).unwrap_or_default()
    }
}

impl fmt::Debug for Attachments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.0.iter().map(|entry| (entry.id, &entry.keys))).finish()
    }
}
