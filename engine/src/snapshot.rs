//! The snapshot format of the replicated state, written incrementally from a view and read back
//! incrementally.
//!
//! The output of `Writer::new` depends only on the logical state: two members at the same index write the
//! same file, regardless of the progress of physical compaction. The layout (docs/data-format.md) is a magic
//! number, a format version, and a sequence of sections, each with a checksum chained to the previous one.
//! The last section holds the state hash, which the reader compares with the hash of the state it built. A
//! truncated file is rejected.

mod manifest;
pub(crate) mod reader;
mod sections;
#[cfg(test)]
mod tests;
mod transfer;
mod writer;

use crate::ids::MemberId;
use crate::membership::Member;
use crate::raft::SnapshotMeta;
use crate::state::State;
use std::collections::BTreeMap;

#[doc(hidden)]
pub use manifest::{FileList, named_files};
pub use reader::Reader;
pub(crate) use reader::{Layout, attach_keys, read_leases};
pub use sections::SnapshotCheck;
pub(crate) use sections::{Sections, put_section};
pub use transfer::{Checkpoint, OutgoingSnapshot, ReceivedSnapshot};
pub use writer::Writer;
pub(crate) use writer::{LEASE_BYTES, lease_payload};

/// The log position and the voters of a state. A joining member's state has no voters, not even itself. If it
/// used its initial member list, two members that join at once could elect each other without having the
/// committed entries.
pub fn meta_of(state: &State) -> SnapshotMeta {
    meta_at(state.applied(), state.members())
}

pub(crate) fn meta_at((index, term): (u64, u64), members: &BTreeMap<MemberId, Member>) -> SnapshotMeta {
    if index == 0 {
        return SnapshotMeta::default();
    }
    let ids = |is_learner| {
        let members = members.values().filter(move |member| member.is_learner == is_learner);
        members.map(|member| member.id).collect()
    };
    SnapshotMeta { index, term, voters: ids(false), learners: ids(true) }
}

/// The magic number of a snapshot.
pub const MAGIC: [u8; 8] = *b"DETCDSNP";
/// The magic number of a manifest: a snapshot that lists the files of a paged store instead of its records.
#[doc(hidden)]
pub const MANIFEST_MAGIC: [u8; 8] = *b"DETCDMAN";
/// The magic number of an index run.
pub(crate) const RUN_MAGIC: [u8; 8] = *b"DETCDRUN";
pub(crate) const RUN_VERSION: u8 = 2;
/// The target size of a section. A single large record can exceed it.
fn section_bytes() -> usize {
    tunable!(SnapshotSectionBytes, 64 * 1024)
}

/// The section types, stored in a section's first byte.
pub(crate) mod section {
    pub(super) const HEADER: u8 = 1;
    pub(crate) const LEASES: u8 = 2;
    pub(super) const RECORDS: u8 = 3;
    pub(crate) const END: u8 = 4;
    pub(super) const AUTH: u8 = 5;
    pub(super) const FILES: u8 = 6;
    pub(crate) const ENTRIES: u8 = 7;
    pub(crate) const SORTED_ENTRIES: u8 = 8;
    pub(super) const STUBS: u8 = 9;
    pub(super) const HISTORY: u8 = 10;
    pub(super) const OWN_ALARMS: u8 = 11;
}

/// Why a snapshot is invalid. No part of an invalid snapshot is used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("snapshot, byte {at}: {problem}")]
pub struct SnapshotError {
    /// The offset of the invalid section.
    pub at: u64,
    /// What was expected and what was found.
    pub problem: String,
}

pub use crate::released::snapshot::*;
