//! Detects corruption of the store in memory.
//!
//! The store's hash is maintained incrementally, without rereading any version. A task that writes out all
//! versions also recomputes the hash, which detects a bit flip before it spreads.

use super::StateView;
use crate::mvcc::Recount;

/// A key version in memory differs from the one that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "memory corruption detected: the hash at revision {revision} was {expected:032x} and is now {found:032x}"
)]
pub struct MemoryDamage {
    /// The state's revision.
    pub revision: i64,
    /// The incrementally maintained hash.
    pub expected: u128,
    /// The recomputed hash.
    pub found: u128,
}

impl StateView {
    /// Compares the store's hash with a `recount` of all its versions, and returns any mismatch.
    pub(crate) fn damage(&self, recount: &Recount) -> Option<MemoryDamage> {
        let (revision, expected, found) = (self.mvcc.revision(), self.store_hash, recount.hash(&self.mvcc));
        (found != expected).then_some(MemoryDamage { revision, expected, found })
    }
}
