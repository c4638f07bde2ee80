//! Estimates the memory of everything in a state that grows with the number of keys and leases.
//!
//! The constants are measured sizes, including the unused parts of tree nodes and of the allocator's size
//! classes.

use super::Limits;
use crate::command::Command;
use crate::mvcc::Total;
use crate::snapshot::Reader;
use crate::state::State;

/// The memory of a version in addition to `RecordRef::resident_bytes`.
pub(super) const VERSION_BYTES: u64 = 56;
/// The memory of a lease and its deadline. Only the leader has deadlines, but any member may become the
/// leader.
pub(super) const LEASE_BYTES: u64 = 320;
/// The memory of a packed key, excluding the key bytes and any inline value.
const PACKED_KEY_BYTES: u64 = 45;
/// The minimum saving per packed key that is assumed when admitting a delete. Users of the released API rely
/// on it.
const PACKING_SAVES_BYTES_MIN: u64 = 100;
/// A delete of this many keys is always admitted, so that a full member can be emptied in parts.
const SMALL_DELETE_KEYS: u64 = 4096;

/// The size of a paged state's index and leases, as it counts towards `Limits::index_bytes`.
///
/// The tombstones of the compacted revision count at half their size, and for at most three quarters of the
/// limit, because only a compaction after another write removes them.
pub fn index_bytes(state: &State, limits: &Limits) -> u64 {
    index_bytes_at(state, limits, state.mvcc.compacted_revision())
}

/// The value of `index_bytes` after a compaction at `revision`, before the compaction has packed any keys.
pub(crate) fn index_bytes_at(state: &State, limits: &Limits, revision: i64) -> u64 {
    let [all_bytes, charged_bytes] =
        state.mvcc.totals_at(revision).map(|total| charge(state, &total, limits));
    charged_bytes + ((all_bytes - charged_bytes) / 2).min(limits.index_bytes / 4 * 3)
}

/// The memory of a paged state's index and leases, if no key were packed.
pub fn full_index_bytes(state: &State) -> u64 {
    with_versions(state, &state.mvcc.kept)
}

/// The memory that a paged state's index and leases take now.
pub fn used_index_bytes(state: &State) -> u64 {
    full_index_bytes(state).saturating_sub(packing_saves_bytes(state))
}

/// The estimated index memory for the part of a snapshot that has been read so far.
pub fn received_index_bytes(reader: &Reader) -> u64 {
    let read = &reader.footprint;
    let packed_bytes = read.packed_bytes + read.packed * PACKED_KEY_BYTES;
    packed_bytes + read.resident_bytes + read.versions * VERSION_BYTES + reader.lease_count() * LEASE_BYTES
}

/// The smallest memory budget, in whole MiB, within which a paged state accepts writes.
pub fn budget_for(state: &State) -> u64 {
    smallest_budget(|limits| !index_exceeds(state, limits, state.mvcc.compacted_revision()))
}

pub(super) fn smallest_budget(fits: impl Fn(&Limits) -> bool) -> u64 {
    let (mut low_mib, mut high_mib) = (0u64, 1 << 40);
    while high_mib - low_mib > 1 {
        let middle_mib = low_mib.midpoint(high_mib);
        *if fits(&Limits::of_budget(middle_mib << 20)) { &mut high_mib } else { &mut low_mib } = middle_mib;
    }
    high_mib << 20
}

/// Whether `index_bytes_at` is above the limit.
pub(crate) fn index_exceeds(state: &State, limits: &Limits, revision: i64) -> bool {
    !is_small(state, limits) && index_bytes_at(state, limits, revision) > limits.index_bytes
}

/// Whether the budget has room for the tombstones of a command, and for the keys that it unpacks.
pub(crate) fn deletion_fits(state: &State, command: &Command, limits: &Limits) -> bool {
    // `charge` already accounts for the deletes caused by a lease's expiry or revocation.
    !matches!(command, Command::DeleteRange(_) | Command::Txn(_))
        || is_small(state, limits)
        || state.deletions_max(command).min(state.mvcc.kept.versions) <= deletable_keys(state, limits)
}

/// The maximum number of keys that one command may delete. Assumes the worst case, in which the command
/// deletes the packed keys first.
pub(crate) fn deletable_keys(state: &State, limits: &Limits) -> u64 {
    let (kept, packed_keys) = (&state.mvcc.kept, state.mvcc.packed().0.keys);
    let tombstone_bytes = kept.resident_bytes() / kept.versions.max(1) + VERSION_BYTES;
    let unpacking_bytes = (packing_saves_bytes(state) / packed_keys.max(1)).max(PACKING_SAVES_BYTES_MIN);
    let unpacked_room_bytes = limits.index_peak_bytes.saturating_sub(full_index_bytes(state));
    let keys = if unpacked_room_bytes >= packed_keys * tombstone_bytes {
        unpacked_room_bytes / tombstone_bytes
    } else {
        let used_bytes = full_index_bytes(state).saturating_sub(packed_keys * unpacking_bytes);
        limits.index_peak_bytes.saturating_sub(used_bytes) / (tombstone_bytes + unpacking_bytes)
    };
    keys.max(SMALL_DELETE_KEYS)
}

fn packing_saves_bytes(state: &State) -> u64 {
    let (packed, resident_bytes) = state.mvcc.packed();
    (resident_bytes + packed.keys * VERSION_BYTES).saturating_sub(packed.memory_bytes)
}

/// Whether the index is at most half its limit. Neither `charge` nor a delete can more than double the full
/// size, so callers can then skip the tree lookups on every write and main loop iteration.
pub(crate) fn is_small(state: &State, limits: &Limits) -> bool {
    full_index_bytes(state) <= limits.index_bytes / 2
}

/// The size charged against the index limit: the larger of the memory in use, and the size of the records
/// scaled from `Limits::records_bytes` to that limit.
fn charge(state: &State, total: &Total, limits: &Limits) -> u64 {
    // An expiry cannot be rejected, so a leased key is charged up front for its unpacking and its tombstone.
    // Each is estimated as the size of the key's attachment.
    let leased_bytes = state.leases.attachments_bytes();
    let saved_bytes = packing_saves_bytes(state).saturating_sub(leased_bytes);
    let used_bytes = (with_versions(state, total) + leased_bytes).saturating_sub(saved_bytes);
    let (packed, packed_resident_bytes) = state.mvcc.packed();
    let records_saved_bytes = packed_resident_bytes.saturating_sub(packed.memory_bytes + leased_bytes);
    let records_bytes = total.resident_bytes().saturating_sub(records_saved_bytes);
    let scaled_bytes =
        u128::from(records_bytes) * u128::from(limits.index_bytes) / u128::from(limits.records_bytes.max(1));
    used_bytes.max(scaled_bytes as u64)
}

fn with_versions(state: &State, total: &Total) -> u64 {
    let leases_bytes = state.leases.len() as u64 * LEASE_BYTES + state.leases.attachments_bytes();
    total.resident_bytes() + total.versions * VERSION_BYTES + leases_bytes
}
