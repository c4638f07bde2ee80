//! The store's part of the state hash, which is equal on all members with the same logical state.
//!
//! It is the wrapping sum of the hashes of all logically retained versions, plus a hash of the revision and
//! the compacted revision. A sum is order-independent and reversible, so a put costs one hash, and a
//! compaction subtracts the difference of two prefix sums from the history. The progress of physical
//! compaction does not affect it.

use super::history::Total;
use super::record::RecordRef;
use twox_hash::XxHash3_128;

/// The hash of a store at `revision`, compacted at `compacted`, whose retained versions add up to `total`.
pub(crate) fn of_state(total: Total, revision: i64, compacted: i64) -> u128 {
    let mut position = [0_u8; 16];
    position[..8].copy_from_slice(&revision.to_le_bytes());
    position[8..].copy_from_slice(&compacted.to_le_bytes());
    total.hash.wrapping_add(XxHash3_128::oneshot(&position))
}

/// Whether a version is logically retained, that is, written at or after the `compacted` revision or visible
/// at it. `next` is the main revision of the key's next version.
pub(crate) fn is_kept(record: &RecordRef, next: Option<i64>, compacted: i64) -> bool {
    let superseded = next.is_some_and(|next| next <= compacted);
    record.mod_revision() >= compacted || (!record.is_tombstone() && !superseded)
}
