//! Estimates the memory of everything in a state that grows with the number of keys and leases.
//!
//! The constants are measured sizes, including the unused parts of tree nodes and of the allocator's size classes.

use crate::mvcc::Total;
use crate::state::State;

/// What a version takes in addition to `RecordRef::resident_bytes`.
const VERSION_BYTES: u64 = 56;
/// A lease with its deadline. Only the leader has deadlines, but any member may become the leader.
const LEASE_BYTES: u64 = 320;

/// The memory of a paged state's index and leases, as it counts towards `Limits::index_bytes`.
///
/// The limit leaves room for the index to double. The tombstones of the compacted revision will not, so they count half.
/// Only a compaction after another write removes them, so they always leave a quarter of the limit.
pub fn index_bytes(state: &State, limit_bytes: u64) -> u64 {
    let (all_bytes, charged_bytes) = (full_index_bytes(state), with_versions(state, &state.mvcc.charged()));
    charged_bytes + ((all_bytes - charged_bytes) / 2).min(limit_bytes / 4 * 3)
}

/// The memory of a paged state's index and leases.
pub fn full_index_bytes(state: &State) -> u64 {
    with_versions(state, &state.mvcc.kept)
}

/// Whether `index_bytes` is above the limit.
pub(crate) fn index_exceeds(state: &State, limit_bytes: u64) -> bool {
    // The first comparison is implied by the second. It saves two tree lookups in every turn and for every write.
    full_index_bytes(state) > limit_bytes && index_bytes(state, limit_bytes) > limit_bytes
}

fn with_versions(state: &State, total: &Total) -> u64 {
    let leases_bytes = state.leases.len() as u64 * LEASE_BYTES + state.leases.attachments_bytes();
    total.resident_bytes() + total.versions * VERSION_BYTES + leases_bytes
}
