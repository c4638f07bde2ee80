//! Continues a salvage behind WAL entries that are lost.
//!
//! The later entries then meet another state and other revisions than they did, so their compares can have other results. That is
//! why the operator must ask for it.

use crate::disk::{Disk, DiskError};
use crate::storage::wal::{self, WalConfig};
use detcd_engine::command::decode_entry;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::raft::LogEntry;
use detcd_engine::storage::may_have_made;
use detcd_engine::wal::repair::{Fragments, LogPosition};
use std::collections::BTreeMap;

/// What a salvage does at a lost WAL entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnLostEntry {
    /// The result is a state that the member has had.
    Stop,
    /// It also applies the intact entries that follow.
    Skip,
}

/// The intact entries after a position that have commands, in order.
pub(super) async fn later_entries(
    disk: &dyn Disk,
    wal: &WalConfig,
    after: LogPosition,
) -> Result<Vec<LogEntry>, DiskError> {
    let mut fragments = Fragments::new(vec![after]);
    fragments.guesses_headers = true;
    let fragments = wal::read_fragments(disk, wal, fragments).await?;
    // A higher term replaces an entry, and all that followed it.
    let by_index = BTreeMap::from_iter(fragments.entries().map(|linked| (linked.entry.index, &linked.entry)));
    let (mut term, mut entries) = (after.1, Vec::new());
    for entry in by_index.into_values() {
        term = term.max(entry.term);
        if entry.term == term && !entry.data.is_empty() {
            entries.push(entry.clone());
        }
    }
    Ok(entries)
}

/// How many of the entries a backup holds: those up to the first that may have made its last change.
pub(super) fn archived_entries(entries: &[LogEntry], last_change: Option<&RecordRef>) -> usize {
    let first = last_change.and_then(|change| entries.iter().position(|entry| may_have_made(entry, change)));
    // The backup may end between the commands of an entry.
    let is_single =
        |at: usize| decode_entry(entries[at].data.clone()).is_ok_and(|commands| commands.len() == 1);
    first.map_or(0, |at| at + usize::from(is_single(at)))
}
