//! Replays WAL records to reconstruct the Raft log.

use crate::history::{EpochId, History, Relation};
use crate::ids::MemberId;
use crate::raft::{HardState, LogEntry, LogRecord, RecoveredLog, SnapshotMeta, Terms};
use std::collections::{BTreeMap, VecDeque};

/// The state of the log after its last record. The server tracks it for the next segment's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogTail {
    /// The current hard state.
    pub hard_state: HardState,
    /// The index of the last entry, or 0 if there is none.
    pub last_index: u64,
    /// The term of the last entry.
    pub last_term: u64,
}

impl LogTail {
    /// Updates the tail after a record is written.
    pub fn note(&mut self, record: &LogRecord) {
        match record {
            LogRecord::Append { hard_state, entries } => {
                self.hard_state = hard_state.unwrap_or(self.hard_state);
                if let Some(last) = entries.last() {
                    (self.last_index, self.last_term) = (last.index, last.term);
                }
            }
            LogRecord::Installed { hard_state, meta } => {
                *self = LogTail { hard_state: *hard_state, last_index: meta.index, last_term: meta.term };
            }
        }
    }
}

/// The records are intact but do not form a valid log. Either a buggy release wrote them, or files are
/// missing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// The entries are not consecutive.
    #[error("entries are not consecutive: entry {found} follows entry {last}")]
    Gap {
        /// The index before the gap.
        last: u64,
        /// The index after the gap.
        found: u64,
    },
    /// An entry replaces one that is committed.
    #[error("entry {found} overwrites a committed entry (commit index {commit})")]
    Overwrites {
        /// The index of the new entry.
        found: u64,
        /// The commit index of the preceding hard state.
        commit: u64,
    },
    /// A term decreased, in the log or in the hard state.
    #[error("{what} regressed from term {before} to {found}")]
    TermBack {
        /// Where it decreased: the log or the hard state.
        what: &'static str,
        /// The previous term.
        before: u64,
        /// The lower term that followed.
        found: u64,
    },
    /// The vote changed within a term, so this member would have voted twice.
    #[error("conflicting votes in term {term}: first for {before}, then for {found}")]
    Vote {
        /// The term.
        term: u64,
        /// The first vote.
        before: MemberId,
        /// The conflicting vote.
        found: MemberId,
    },
    /// The commit index is beyond the end of the log, or has decreased.
    #[error(
        "invalid commit index {commit}: the last index is {last} and the previous commit index is {before}"
    )]
    Commit {
        /// The commit index in the hard state.
        commit: u64,
        /// The previous commit index.
        before: u64,
        /// The index of the last entry.
        last: u64,
    },
    /// A segment does not continue the one before it.
    #[error("segment begins at {found:?}, but the previous segment ends at {expected:?}")]
    Segment {
        /// The tail computed from the preceding records.
        expected: LogTail,
        /// The tail in the segment's header.
        found: LogTail,
    },
    /// The newest snapshot is too old for the oldest segment: files are missing.
    #[error("the newest snapshot is at index {snapshot}, but the WAL begins after index {base}")]
    MissingEntries {
        /// The snapshot's index.
        snapshot: u64,
        /// The index that precedes the log.
        base: u64,
    },
    /// The snapshot is beyond the end of the log, and no record shows that it was installed.
    #[error(
        "the newest snapshot is at index {snapshot}, but the WAL ends at index {last} and does not record its \
         installation"
    )]
    NotInstalled {
        /// The snapshot's index.
        snapshot: u64,
        /// The log's last entry.
        last: u64,
    },
    /// The snapshot and the log disagree about an entry.
    #[error("entry {index} has term {log} in the WAL but term {snapshot} in the snapshot")]
    SnapshotDiffers {
        /// The entry's index.
        index: u64,
        /// Its term in the log.
        log: u64,
        /// Its term in the snapshot.
        snapshot: u64,
    },
}

/// Reconstructs a log from its records, oldest first.
#[derive(Clone, Debug, Default)]
pub struct LogReplay {
    has_begun: bool,
    tail: LogTail,
    /// The last index before the first segment read. The newest snapshot must cover it, or files are missing.
    removed: u64,
    /// The terms of the log. The base's term is 0 if that entry existed only in removed segments.
    terms: Terms,
    /// The ID of each term whose first entry is in the log, or `None` if that entry is empty.
    epoch_ids: BTreeMap<u64, Option<EpochId>>,
    /// The entries after `covered`.
    pub(super) entries: VecDeque<LogEntry>,
    /// The total size of the data in `entries`.
    entries_bytes: usize,
    /// The limit on `entries_bytes`. Above it, committed entries are dropped, oldest first.
    entries_bytes_max: Option<usize>,
    /// The entries up to this index are discarded, because a snapshot covers them or a second pass rereads
    /// them.
    covered: u64,
}

/// The committed entries after a snapshot that a bounded replay did not keep.
#[derive(Debug)]
pub(crate) struct DroppedEntries {
    /// The index of the last dropped entry, or the snapshot's index if none was dropped.
    pub(crate) last_index: u64,
    /// The terms of the log, which distinguish the dropped entries from the entries that they overwrote.
    pub(crate) terms: Terms,
}

impl LogReplay {
    /// Creates an empty replay. The first segment's header sets its starting position.
    pub fn new() -> LogReplay {
        LogReplay::default()
    }

    /// Like `new`, for a log that will be finished with a snapshot at or after `covered`.
    pub fn after(covered: u64) -> LogReplay {
        LogReplay { covered, ..LogReplay::default() }
    }

    /// Like `after`, but keeps at most `bytes_max` of entry data, unless the uncommitted entries alone are
    /// larger. Finish it with `engine::StateReplay`, which applies the dropped entries in a second pass.
    pub fn bounded(covered: u64, bytes_max: usize) -> LogReplay {
        LogReplay { entries_bytes_max: Some(bytes_max), ..LogReplay::after(covered) }
    }

    /// The current tail of the log, for the next segment's header.
    pub fn tail(&self) -> LogTail {
        self.tail
    }

    /// Starts the next segment.
    ///
    /// # Errors
    /// The segment does not continue the previous one.
    pub fn begin_segment(&mut self, header: &super::SegmentHeader) -> Result<(), ReplayError> {
        if self.has_begun && header.tail != self.tail {
            return Err(ReplayError::Segment { expected: self.tail, found: header.tail });
        }
        if !self.has_begun {
            self.has_begun = true;
            self.tail = header.tail;
            self.terms = Terms::after(header.tail.last_index, header.tail.last_term);
            self.removed = header.tail.last_index;
        }
        Ok(())
    }

    /// Replays one record.
    ///
    /// # Errors
    /// The record is inconsistent with the preceding ones.
    pub fn push(&mut self, record: LogRecord) -> Result<(), ReplayError> {
        self.has_begun = true;
        let before = self.tail.hard_state;
        match &record {
            LogRecord::Append { entries, .. } => self.check_entries(entries)?,
            // The snapshot replaces the whole log. Raft would have rejected it if a later entry were
            // committed.
            LogRecord::Installed { .. } => {}
        }
        self.tail.note(&record);
        self.check_hard_state(before)?;
        match record {
            LogRecord::Append { entries, .. } => entries.into_iter().for_each(|entry| self.append(entry)),
            LogRecord::Installed { meta, .. } => {
                self.entries.clear();
                self.entries_bytes = 0;
                self.terms = Terms::after(meta.index, meta.term);
                self.epoch_ids.clear();
            }
        }
        self.enforce_bound();
        Ok(())
    }

    fn append(&mut self, entry: LogEntry) {
        if entry.index <= self.terms.base_index() {
            probe!("replaced_entry_of_a_removed_segment");
            // A new leader overwrote uncommitted entries at the end of the removed segments.
            self.terms = Terms::after(entry.index - 1, 0);
        }
        probe!("replaced_entries_replayed", entry.index <= self.terms.last_index());
        let previous_term = self.terms.at(entry.index - 1);
        if previous_term != Some(entry.term) {
            // This entry replaces those of its own term and of later ones.
            drop(self.epoch_ids.split_off(&entry.term));
            let id = EpochId::in_entry(&entry);
            if id.is_some() || entry.data.is_empty() && previous_term > Some(0) {
                self.epoch_ids.insert(entry.term, id);
            }
        }
        self.terms.push(entry.index, entry.term);
        while let Some(replaced) = self.entries.pop_back_if(|last| last.index >= entry.index) {
            self.entries_bytes -= replaced.data.len();
        }
        if entry.index > self.covered {
            self.entries_bytes += entry.data.len();
            self.entries.push_back(entry);
        }
    }

    /// Drops the oldest entries until the size limit is met. Only committed entries are dropped, because a
    /// dropped entry is applied and can never be replaced.
    fn enforce_bound(&mut self) {
        let Some(bytes_max) = self.entries_bytes_max else { return };
        let commit = self.tail.hard_state.commit;
        while self.entries_bytes > bytes_max
            && let Some(dropped) = self.entries.pop_front_if(|oldest| oldest.index <= commit)
        {
            self.entries_bytes -= dropped.data.len();
            self.covered = dropped.index;
        }
    }

    fn check_entries(&self, entries: &[LogEntry]) -> Result<(), ReplayError> {
        let Some(first) = entries.first() else { return Ok(()) };
        let commit = self.tail.hard_state.commit;
        if first.index <= commit {
            return Err(ReplayError::Overwrites { found: first.index, commit });
        }
        if first.index - 1 > self.tail.last_index {
            return Err(ReplayError::Gap { last: self.tail.last_index, found: first.index });
        }
        let mut last = (first.index - 1, self.terms.at(first.index - 1).unwrap_or(0));
        for entry in entries {
            if Some(entry.index) != last.0.checked_add(1) {
                return Err(ReplayError::Gap { last: last.0, found: entry.index });
            }
            if entry.term < last.1 {
                return Err(ReplayError::TermBack { what: "the log", before: last.1, found: entry.term });
            }
            last = (entry.index, entry.term);
        }
        Ok(())
    }

    fn check_hard_state(&self, before: HardState) -> Result<(), ReplayError> {
        let LogTail { hard_state, last_index, last_term } = self.tail;
        let HardState { term, vote, commit } = hard_state;
        if term < before.term {
            return Err(ReplayError::TermBack { what: "the hard state", before: before.term, found: term });
        }
        if term < last_term {
            return Err(ReplayError::TermBack { what: "the hard state", before: last_term, found: term });
        }
        // I11
        if term == before.term && vote != before.vote && before.vote != MemberId(0) {
            return Err(ReplayError::Vote { term, before: before.vote, found: vote });
        }
        if commit < before.commit || commit > last_index {
            return Err(ReplayError::Commit { commit, before: before.commit, last: last_index });
        }
        Ok(())
    }

    /// I17: whether the log confirms that a snapshot at this position is this member's. Either the log has
    /// that entry, which was persisted before it was applied and snapshotted, or it records that a snapshot
    /// was installed there. Any other snapshot file was received but never installed, or came from elsewhere.
    pub fn vouches_for(&self, index: u64, term: u64) -> bool {
        self.terms.at(index) == Some(term)
    }

    /// I17: compares the log with `history` at that history's last index. Unlike `vouches_for`, this tells two
    /// leaders of one term apart.
    #[doc(hidden)]
    pub fn compare(&self, history: &History) -> Relation {
        let index = history.last_index();
        let Some(term) = self.terms.at(index).filter(|term| *term > 0) else { return Relation::Unknown };
        match self.epoch_ids.get(&term) {
            // A release before 0.1.2 began the log's epoch, and a later one the history's.
            Some(None) if history.id_of(term).is_some() => Relation::Fork(index),
            id => History::ending_in((index, term), id.copied().flatten()).compare(history),
        }
    }

    /// Returns the log after `snapshot`, which should be the newest one that passes `vouches_for`.
    ///
    /// # Errors
    /// The snapshot predates the start of the log, or does not pass `vouches_for`.
    pub fn finish(mut self, snapshot: &SnapshotMeta) -> Result<RecoveredLog, ReplayError> {
        let (index, covered) = (snapshot.index, self.covered);
        assert!(index >= covered, "a snapshot at {index}, where one at {covered} was to come");
        self.take_log(snapshot)
    }

    /// Like `finish`, but the log begins after the entries that were dropped.
    pub(crate) fn finish_bounded(
        mut self,
        snapshot: &SnapshotMeta,
    ) -> Result<(DroppedEntries, RecoveredLog), ReplayError> {
        let log = self.take_log(snapshot)?;
        let (last_index, commit) = (self.covered.max(snapshot.index), log.hard_state.commit);
        assert!(
            last_index <= commit,
            "entries up to {last_index} were dropped, but the commit index is {commit}"
        );
        Ok((DroppedEntries { last_index, terms: self.terms }, log))
    }

    fn take_log(&mut self, snapshot: &SnapshotMeta) -> Result<RecoveredLog, ReplayError> {
        let found = self.tail.hard_state;
        let base = self.terms.base_index().max(self.removed);
        if snapshot.index < base {
            return Err(ReplayError::MissingEntries { snapshot: snapshot.index, base });
        }
        let hard_state = HardState { commit: found.commit.max(snapshot.index), ..found };
        match self.terms.at(snapshot.index) {
            Some(term) if term == snapshot.term => {
                let entries = self.entries.drain(..).filter(|entry| entry.index > snapshot.index).collect();
                Ok(RecoveredLog { hard_state, entries })
            }
            Some(log) => {
                let (index, snapshot) = (snapshot.index, snapshot.term);
                Err(ReplayError::SnapshotDiffers { index, log, snapshot })
            }
            None => Err(ReplayError::NotInstalled { snapshot: snapshot.index, last: self.tail.last_index }),
        }
    }
}
