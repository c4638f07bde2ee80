//! I34: the known history of a member that needs a repair, and whether a replacement continues it.

use crate::disk::Disk;
use crate::storage::snapshot_file::{self, SnapshotName};
use detcd_engine::engine::Recovered;
use detcd_engine::history::{History, Relation};
use detcd_engine::probe;
use detcd_engine::wal::repair::Fragments;
use std::path::Path;

#[derive(Debug, Default)]
pub(super) struct OwnHistory {
    /// What each file shows of the committed history, ordered by last index. Empty if every file is corrupt.
    parts: Vec<History>,
    /// The part from the intact records of the WAL.
    logged: Option<History>,
}

impl OwnHistory {
    pub(super) fn of(Recovered { state, log, .. }: &Recovered) -> OwnHistory {
        let committed = log.entries.iter().filter(|entry| entry.index <= log.hard_state.commit);
        OwnHistory { parts: vec![state.history().clone().followed_by(committed)], logged: None }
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
        let logged = log.committed(&parts);
        let mut parts = Vec::from_iter(identified.into_iter().chain(logged.clone()));
        parts.sort_by_key(History::last_index);
        OwnHistory { parts, logged }
    }

    pub(super) fn last_index(&self) -> u64 {
        self.parts.last().map_or(0, History::last_index)
    }

    /// I17: a manifest may be of another history than the WAL, so the WAL decides whether there is a fork. If
    /// it cannot, a fork counts unless another part matches `other` at that index.
    pub(super) fn compare(&self, other: &History) -> Relation {
        let relations = || self.parts.iter().map(|part| part.compare(other));
        let newest = relations().next_back().unwrap_or(Relation::Unknown);
        let Some(fork) = relations().find(|relation| relation.fork_index().is_some()) else { return newest };
        let matches_at = |index| {
            self.parts
                .iter()
                .any(|part| part.last_index() >= index && part.compare(other) == Relation::Prefix)
        };
        let is_stray = match self.logged.as_ref().map(|logged| logged.compare(other)) {
            Some(Relation::Unknown) | None => relations().filter_map(Relation::fork_index).all(matches_at),
            Some(relation) => relation == Relation::Prefix,
        };
        probe!("stray_manifest_met_in_repair", is_stray);
        if is_stray { Relation::Unknown } else { fork }
    }
}
