//! Estimates the memory of everything in a state that grows with the number of keys and leases.
//!
//! The constants are measured sizes, including the unused parts of tree nodes and of the allocator's size classes.

use crate::mvcc::Total;
use crate::state::State;

/// What a version takes in addition to `RecordRef::resident_bytes`.
const VERSION_BYTES: u64 = 56;
/// A lease with its deadline. Only the leader has deadlines, but any member may become the leader.
const LEASE_BYTES: u64 = 320;

/// The memory of a paged state's index and leases, which `Limits::index_bytes` limits.
pub fn index_bytes(state: &State) -> u64 {
    with_versions(state, &state.mvcc.charged())
}

/// Whether `index_bytes` is above the limit.
pub(crate) fn index_exceeds(state: &State, limit_bytes: u64) -> bool {
    // The first comparison is implied by the second. It saves two tree lookups in every turn and for every write.
    with_versions(state, &state.mvcc.kept) > limit_bytes && index_bytes(state) > limit_bytes
}

fn with_versions(state: &State, total: &Total) -> u64 {
    let leases_bytes = state.leases.len() as u64 * LEASE_BYTES + state.leases.attachments_bytes();
    total.resident_bytes() + total.versions * VERSION_BYTES + leases_bytes
}
