//! Estimates the memory of everything in a state that grows with the number of keys and leases.
//!
//! The constants are measured sizes, including the unused parts of tree nodes and of the allocator's size classes.

use super::Limits;
use crate::command::Command;
use crate::mvcc::Total;
use crate::state::State;

/// What a version takes in addition to `RecordRef::resident_bytes`.
const VERSION_BYTES: u64 = 56;
/// A lease with its deadline. Only the leader has deadlines, but any member may become the leader.
const LEASE_BYTES: u64 = 320;
/// The least that packing saves of a key's size.
const PACKING_SAVES_BYTES: u64 = 100;
/// A delete of this many keys is always admitted, so that a full member can be emptied in parts.
const SMALL_DELETE_KEYS: u64 = 4096;

/// The size of a paged state's index and leases, as it counts towards `Limits::index_bytes`.
///
/// The tombstones of the compacted revision count half, and always leave a quarter of the limit, because only a compaction
/// after another write removes them.
pub fn index_bytes(state: &State, limits: &Limits) -> u64 {
    let [all_bytes, charged_bytes] =
        [state.mvcc.kept, state.mvcc.charged()].map(|total| charge(state, &total, limits));
    charged_bytes + ((all_bytes - charged_bytes) / 2).min(limits.index_bytes / 4 * 3)
}

/// The memory of a paged state's index and leases, if no key were packed.
pub fn full_index_bytes(state: &State) -> u64 {
    with_versions(state, &state.mvcc.kept)
}

/// Whether `index_bytes` is above the limit.
pub(crate) fn index_exceeds(state: &State, limits: &Limits) -> bool {
    !is_small(state, limits) && index_bytes(state, limits) > limits.index_bytes
}

/// Whether the budget has room for the tombstones of a command, and for the keys that it unpacks.
pub(crate) fn deletion_fits(state: &State, command: &Command, limits: &Limits) -> bool {
    // `charge` has provided for the end of a lease.
    if !matches!(command, Command::DeleteRange(_) | Command::Txn(_)) || is_small(state, limits) {
        return true;
    }
    let kept = &state.mvcc.kept;
    let keys = state.deletions_max(command).min(kept.versions);
    if keys <= SMALL_DELETE_KEYS {
        return true;
    }
    let tombstones_bytes = keys * (kept.resident_bytes() / kept.versions + VERSION_BYTES);
    let saved_bytes = state.mvcc.packed_keys().saturating_sub(keys) * PACKING_SAVES_BYTES;
    (full_index_bytes(state) + tombstones_bytes).saturating_sub(saved_bytes) <= limits.index_peak_bytes
}

/// No charge and no delete can more than double the full size. This saves tree lookups in every turn and for every write.
fn is_small(state: &State, limits: &Limits) -> bool {
    full_index_bytes(state) <= limits.index_bytes / 2
}

/// The larger of two measures: the memory in use, and the unpacked records in proportion to their own limit.
fn charge(state: &State, total: &Total, limits: &Limits) -> u64 {
    // An expiry cannot be rejected, so a leased key pays for being unpacked and for its tombstone. Its attachment is about
    // as large as either.
    let leased_bytes = state.leases.attachments_bytes();
    let saved_bytes = (state.mvcc.packed_keys() * PACKING_SAVES_BYTES).saturating_sub(leased_bytes);
    let used_bytes = (with_versions(state, total) + leased_bytes).saturating_sub(saved_bytes);
    let scaled_bytes = u128::from(total.resident_bytes()) * u128::from(limits.index_bytes)
        / u128::from(limits.records_bytes.max(1));
    used_bytes.max(scaled_bytes as u64)
}

fn with_versions(state: &State, total: &Total) -> u64 {
    let leases_bytes = state.leases.len() as u64 * LEASE_BYTES + state.leases.attachments_bytes();
    total.resident_bytes() + total.versions * VERSION_BYTES + leases_bytes
}
