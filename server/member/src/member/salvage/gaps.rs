//! Continues a salvage past lost WAL entries.
//!
//! The later entries are then applied to a different state, at different revisions, so their compares can
//! have different results. The operator must therefore request this explicitly.

use crate::disk::{Disk, DiskError};
use crate::storage::wal::{self, WalConfig};
use detcd_engine::command::{Command, decode_entry};
use detcd_engine::mvcc::View;
use detcd_engine::raft::LogEntry;
use detcd_engine::storage::may_have_made;
use detcd_engine::wal::repair::{Fragments, LogPosition};
use std::collections::BTreeMap;

/// How a salvage handles a lost WAL entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OnLostEntry {
    /// Stop at the lost entry. The result is a state that the member once had.
    Stop,
    /// Skip the lost entry, and apply the intact entries that follow.
    Skip,
}

/// Returns the intact entries with commands after a position, in order.
pub(super) async fn later_entries(
    disk: &dyn Disk,
    wal: &WalConfig,
    after: LogPosition,
) -> Result<Vec<LogEntry>, DiskError> {
    let mut fragments = Fragments::new(vec![after]);
    fragments.guesses_headers = true;
    let fragments = wal::read_fragments(disk, wal, fragments).await?;
    // An entry with a higher term replaces the entry at its index and all later ones.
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

/// Returns how many of `entries` the backup already contains: those up to the first entry that may have
/// produced the backup's last revision.
pub(super) fn archived_entries(entries: &[LogEntry], backup: &View) -> usize {
    let last_change = backup.history_from(backup.revision()).next();
    let first = last_change.and_then(|change| entries.iter().position(|entry| may_have_made(entry, change)));
    // If the entry that produced the backup's last change is lost, `first` is a later entry that repeats the
    // change. Reject that match, because the backup lacks the writes in between.
    let first = first.filter(|at| has_last_put(backup, &entries[..*at]));
    // The backup may end between the commands of an entry.
    let is_single =
        |at: usize| decode_entry(entries[at].data.clone()).is_ok_and(|commands| commands.len() == 1);
    first.map_or(0, |at| at + usize::from(is_single(at)))
}

/// Whether a backup has the last unconditional put of these entries, if they have one.
fn has_last_put(backup: &View, entries: &[LogEntry]) -> bool {
    let last_put = entries.iter().rev().find_map(|entry| {
        decode_entry(entry.data.clone()).ok()?.into_iter().find_map(|proposal| match proposal.command {
            Command::Put(put) => Some((entry, put.key)),
            _ => None,
        })
    });
    last_put.is_none_or(|(entry, key)| {
        backup.get(&key).is_some_and(|live| may_have_made(entry, &live))
            || backup.history_from(0).any(|change| change.key() == key && may_have_made(entry, change))
    })
}
