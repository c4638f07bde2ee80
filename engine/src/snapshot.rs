//! The replicated state as bytes, written in pieces from a view and read back in pieces.
//!
//! `Writer::new` writes a function of the logical state alone: two members at the same index write the same file, however
//! far the physical work of a compaction has come on each. The layout (docs/data-format.md) is a magic number, a
//! format version, and sections, each with a checksum chained to the section before; the last one carries the state
//! hash, which the reader compares with the hash of what it built. A file that ends early is not a snapshot.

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

/// Where a state stands in the log, and who votes there. A member that joins knows of no voters yet, itself included:
/// with those that it was told of, two that join at once could elect each other, and neither has what was committed.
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

/// How every snapshot begins.
pub const MAGIC: [u8; 8] = *b"DETCDSNP";
/// How a manifest begins: a snapshot that names the files of a paged store in place of its records.
#[doc(hidden)]
pub const MANIFEST_MAGIC: [u8; 8] = *b"DETCDMAN";
/// How an index run begins.
pub(crate) const RUN_MAGIC: [u8; 8] = *b"DETCDRUN";
pub(crate) const RUN_VERSION: u8 = 2;
/// About how large a section grows before the next one begins; a single large record makes a larger one.
fn section_bytes() -> usize {
    tunable!(SnapshotSectionBytes, 64 * 1024)
}

/// What a section holds, as its first byte says.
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

/// Why some bytes are not a snapshot. Nothing of it is used then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("snapshot, byte {at}: {problem}")]
pub struct SnapshotError {
    /// Offset of the section at fault.
    pub at: u64,
    /// What was expected and what was found.
    pub problem: String,
}

pub use crate::released::snapshot::*;
