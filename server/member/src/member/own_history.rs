//! I34: the known history of a member that needs a repair, and whether a replacement continues it.

use crate::disk::Disk;
use crate::storage::snapshot_file::{self, SnapshotName};
use detcd_engine::engine::Recovered;
use detcd_engine::history::{History, Relation};
use detcd_engine::probe;
use detcd_engine::wal::repair::Fragments;
use std::path::Path;

/// Parts of one committed history, ordered by last index. Empty if every file is corrupt.
#[derive(Debug, Default)]
pub(super) struct OwnHistory(Vec<History>);

impl OwnHistory {
    pub(super) fn of(Recovered { state, log, .. }: &Recovered) -> OwnHistory {
        let committed = log.entries.iter().filter(|entry| entry.index <= log.hard_state.commit);
        OwnHistory(vec![state.history().clone().followed_by(committed)])
    }

    /// Reconstructs the history from the intact parts of corrupt files.
    pub(super) async fn gather(
        disk: &dyn Disk,
        snap: &Path,
        names: &[SnapshotName],
        log: &Fragments,
    ) -> OwnHistory {
        let mut parts = Vec::new();
        for name in names {
            parts.extend(snapshot_file::history(disk, &name.path(snap)).await);
        }
        // If a manifest's history is corrupt, only its index and term are known. An older manifest may supply
        // the ID of that term.
        let identified = parts.iter().rev().map(|part| part.identified_by(&parts)).collect::<Vec<_>>();
        let mut parts = Vec::from_iter(identified.into_iter().chain(log.committed(&parts)));
        parts.sort_by_key(History::last_index);
        OwnHistory(parts)
    }

    pub(super) fn last_index(&self) -> u64 {
        self.0.last().map_or(0, History::last_index)
    }

    pub(super) fn compare(&self, other: &History) -> Relation {
        let relations = || self.0.iter().map(|part| part.compare(other));
        let fork = relations().find(|relation| relation.fork_index().is_some());
        match (relations().next_back(), fork) {
            // The last part covers the others and matches, so the mismatch comes from a stray manifest that
            // does not belong to this member's log.
            (Some(Relation::Prefix), Some(_)) if other.last_index() >= self.last_index() => {
                probe!("stray_manifest_met_in_repair");
                Relation::Unknown
            }
            (last, fork) => fork.or(last).unwrap_or(Relation::Unknown),
        }
    }
}
