//! Applies the start of a long WAL to the snapshot's state before the engine exists.
//!
//! The first pass over the WAL (`LogReplay::bounded`) verifies it and keeps only its newest entries. The
//! entries between the snapshot and those are read in a second pass and applied one at a time, so a restart
//! needs memory for the state and a bounded tail, however long the log is. The engine then starts as if it
//! had a snapshot at the last applied entry.

use super::Recovered;
use super::checkpoints::Checkpoints;
use super::releases::check_entries;
use crate::codec::DecodeError;
use crate::command::decode_entry;
use crate::history::EpochId;
use crate::ids::MemberId;
use crate::raft::{LogEntry, LogRecord, RecoveredLog, SnapshotMeta, Terms};
use crate::release::{Release, TooNew};
use crate::snapshot::meta_of;
use crate::state::State;
use crate::wal::{DroppedEntries, LogReplay, ReplayError};

/// Why a member cannot start from a snapshot and the WAL that follows it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum StateReplayError {
    /// The WAL does not continue the snapshot.
    #[error(transparent)]
    Log(#[from] ReplayError),
    /// A later release wrote the snapshot or an entry.
    #[error(transparent)]
    TooNew(#[from] TooNew),
    /// An entry has a known format but cannot be decoded.
    #[error("cannot decode entry {index}: {cause}; start the release of detcd that wrote it")]
    Entry {
        /// The entry's index.
        index: u64,
        /// The decoding error.
        cause: DecodeError,
    },
}

/// The second pass over a WAL. It applies the committed entries that the first pass did not keep.
#[derive(Debug)]
pub struct StateReplay {
    release: Release,
    state: State,
    dropped: DroppedEntries,
    tail: RecoveredLog,
    checkpoints: Checkpoints,
}

/// The data that the engine needs in addition to `Recovered` when the state is ahead of the snapshot on disk:
/// that snapshot's position and size, the amount of log since, and the terms of the WAL's entries.
#[derive(Debug)]
pub struct Replayed(pub(super) Checkpoints, pub(super) Terms);

impl StateReplay {
    /// Starts from the result of the first pass and a snapshot, for a member that runs `release`.
    ///
    /// # Errors
    /// The log does not continue the snapshot, or the snapshot requires a later release.
    pub fn new(
        log: LogReplay,
        snapshot: &SnapshotMeta,
        state: State,
        member: MemberId,
        release: Release,
    ) -> Result<StateReplay, StateReplayError> {
        assert_eq!(meta_of(&state), *snapshot, "the state is not the snapshot's");
        let (dropped, tail) = log.finish_bounded(snapshot)?;
        state.check_version(member, release)?;
        let checkpoints = Checkpoints::new(snapshot.index, &state);
        Ok(StateReplay { release, state, dropped, tail, checkpoints })
    }

    /// The index of the last entry in the state.
    pub fn applied_index(&self) -> u64 {
        self.state.applied().0
    }

    /// The replay is complete when `applied_index` reaches this index.
    pub fn target_index(&self) -> u64 {
        self.dropped.last_index
    }

    /// Takes the WAL's next record. Records that precede entry `applied_index() + 1` may be left out.
    ///
    /// # Errors
    /// This release cannot read an entry.
    pub fn push(&mut self, record: &LogRecord) -> Result<(), StateReplayError> {
        // The first pass verified that the snapshot is not older than the last `Installed` record.
        let LogRecord::Append { entries, .. } = record else { return Ok(()) };
        for entry in entries {
            if self.is_next(entry) {
                self.apply(entry)?;
            }
        }
        Ok(())
    }

    /// Whether `push` would apply this entry now.
    #[doc(hidden)]
    pub fn is_next(&self, entry: &LogEntry) -> bool {
        if entry.index > self.target_index() || entry.index != self.applied_index() + 1 {
            return false;
        }
        // Index and term identify an entry (Raft's log matching property). An entry with a different term was
        // overwritten by a later record.
        let is_replaced = self.dropped.terms.at(entry.index) != Some(entry.term);
        probe!("streamed_replay_skipped_replaced_entry", is_replaced);
        !is_replaced
    }

    /// The state being replayed, so that the caller can provide values to a paged store and flush it.
    #[doc(hidden)]
    pub fn state_mut(&mut self) -> &mut State {
        &mut self.state
    }

    fn apply(&mut self, entry: &LogEntry) -> Result<(), StateReplayError> {
        check_entries(std::slice::from_ref(entry), self.release)?;
        let commands = apply_offline(&mut self.state, entry)
            .map_err(|cause| StateReplayError::Entry { index: entry.index, cause })?;
        self.checkpoints.applied(entry.data.len());
        self.checkpoints.applied_commands(commands);
        self.checkpoints.set_version(self.state.cluster_version());
        probe!("streamed_replay_applied_entry");
        probe!("streamed_replay_swept_compaction", self.state.mvcc.is_sweeping());
        // Finish any compaction now, or the state would hold every version that the log contains.
        while self.state.mvcc.compact_slice(usize::MAX) {}
        Ok(())
    }

    /// Ends the replay, and returns the arguments for `Engine::recover_replayed`.
    ///
    /// # Errors
    /// The second pass did not find all entries, or this release cannot read an entry that remains to be
    /// applied.
    pub fn finish(self) -> Result<(Recovered, Replayed), StateReplayError> {
        let (last, target) = (self.applied_index(), self.target_index());
        if last < target {
            return Err(ReplayError::Gap { last, found: target.saturating_add(1) }.into());
        }
        check_entries(&self.tail.entries, self.release)?;
        let recovered = Recovered { meta: meta_of(&self.state), state: self.state, log: self.tail };
        Ok((recovered, Replayed(self.checkpoints, self.dropped.terms)))
    }
}

/// Applies an entry while no engine runs, and returns the number of its commands. Their outcomes are
/// discarded: no client, watcher or token outlives a restart.
#[doc(hidden)]
pub fn apply_offline(state: &mut State, entry: &LogEntry) -> Result<u64, DecodeError> {
    let decoded = if entry.data.is_empty() { Ok(Vec::new()) } else { decode_entry(entry.data.clone()) };
    let epoch = decoded.as_deref().ok().and_then(EpochId::in_proposals);
    state.begin_entry(entry.index, entry.term, epoch);
    let proposals = if epoch.is_some() { Vec::new() } else { decoded? };
    for proposal in &proposals {
        state.apply(proposal);
    }
    Ok(proposals.len() as u64)
}

#[cfg(test)]
mod tests;
