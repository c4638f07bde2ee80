//! Whether memory still holds what was written to it.
//!
//! The store's hash is kept as versions come and go, and no version is looked at again for it. Whoever goes through all of them
//! anyway, to write them down, adds them up: a bit that has changed in memory shows there, before it is anywhere else.

use super::StateView;
use crate::mvcc::Recount;

/// A version of a key is not what came with the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "memory corruption detected: the hash at revision {revision} was {expected:032x} and is now {found:032x}"
)]
pub struct MemoryDamage {
    /// The state's.
    pub revision: i64,
    /// The hash that was kept as versions came and went.
    pub expected: u128,
    /// That of what is there.
    pub found: u128,
}

impl StateView {
    /// What is wrong with the versions of this state, all of which were added up.
    pub(crate) fn damage(&self, recount: &Recount) -> Option<MemoryDamage> {
        let (revision, expected, found) = (self.mvcc.revision(), self.store_hash, recount.hash(&self.mvcc));
        (found != expected).then_some(MemoryDamage { revision, expected, found })
    }
}
