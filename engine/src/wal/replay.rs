//! From records to the log they add up to.

use crate::ids::MemberId;
use crate::raft::{HardState, LogEntry, LogRecord, RecoveredLog, SnapshotMeta, Terms};
use std::collections::VecDeque;

/// Where the log stands after its last record. The shell keeps one, to write it into the next segment's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogTail {
    /// In force.
    pub hard_state: HardState,
    /// The last entry, 0 for none.
    pub last_index: u64,
    /// Its term.
    pub last_term: u64,
}

impl LogTail {
    /// A record was written.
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

/// Records that are whole and yet do not add up to a log: written by a faulty release, or files are missing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayError {
    /// Entries are missing in between.
    #[error("entries are not consecutive: entry {found} follows entry {last}")]
    Gap {
        /// The last one before it.
        last: u64,
        /// The one found.
        found: u64,
    },
    /// An entry replaces one that is committed.
    #[error("entry {found} overwrites a committed entry (commit index {commit})")]
    Overwrites {
        /// The one found.
        found: u64,
        /// As the hard state before it says.
        commit: u64,
    },
    /// Terms only go up, in a log and in the hard state.
    #[error("{what} regressed from term {before} to {found}")]
    TermBack {
        /// Which one.
        what: &'static str,
        /// Before.
        before: u64,
        /// Found.
        found: u64,
    },
    /// A vote that was given is another within its term: this member would have voted twice.
    #[error("conflicting votes in term {term}: first for {before}, then for {found}")]
    Vote {
        /// The term.
        term: u64,
        /// Whom it was given first.
        before: MemberId,
        /// Whom it was given then.
        found: MemberId,
    },
    /// The hard state counts entries as committed that are not there, or forgets some that were.
    #[error(
        "invalid commit index {commit}: the last index is {last} and the previous commit index is {before}"
    )]
    Commit {
        /// As the hard state says.
        commit: u64,
        /// The commit before it.
        before: u64,
        /// The last entry.
        last: u64,
    },
    /// A segment does not continue the one before it.
    #[error("segment begins at {found:?}, but the previous segment ends at {expected:?}")]
    Segment {
        /// As the records add up.
        expected: LogTail,
        /// As the header says.
        found: LogTail,
    },
    /// The newest snapshot is too old for the oldest segment: files are missing.
    #[error("the newest snapshot is at index {snapshot}, but the WAL begins after index {base}")]
    MissingEntries {
        /// The snapshot's index.
        snapshot: u64,
        /// What the log follows.
        base: u64,
    },
    /// The snapshot stands after the log's end: no record says that it was installed.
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
        /// Where.
        index: u64,
        /// Its term in the log.
        log: u64,
        /// The snapshot's.
        snapshot: u64,
    },
}

/// Adds records up to a log, oldest first.
#[derive(Clone, Debug, Default)]
pub struct LogReplay {
    has_begun: bool,
    tail: LogTail,
    /// The last entry before the first segment read: the newest snapshot covers all up to it, or files are missing.
    removed: u64,
    /// The base's term is 0 where that entry was only in segments that are removed.
    terms: Terms,
    /// The entries after `covered`.
    pub(super) entries: VecDeque<LogEntry>,
    /// The data in `entries`.
    entries_bytes: usize,
    /// Above this, committed entries are dropped, oldest first.
    entries_bytes_max: Option<usize>,
    /// The entries up to here are not kept: a snapshot covers them, or a second pass reads them again.
    covered: u64,
}

/// The committed entries after a snapshot that a bounded replay did not keep.
#[derive(Debug)]
pub(crate) struct DroppedEntries {
    /// The snapshot's index if there are none.
    pub(crate) last_index: u64,
    /// Distinguishes them from the entries that they replaced.
    pub(crate) terms: Terms,
}

impl LogReplay {
    /// A log without a beginning: the first segment's header gives it one.
    pub fn new() -> LogReplay {
        LogReplay::default()
    }

    /// As `new`, of a log that is to be finished with a snapshot at this index or later.
    pub fn after(covered: u64) -> LogReplay {
        LogReplay { covered, ..LogReplay::default() }
    }

    /// Like `after`, but keeps at most `bytes_max` of entry data, unless the uncommitted entries alone are larger. Finish
    /// it with `engine::StateReplay`, which applies the dropped entries in a second pass.
    pub fn bounded(covered: u64, bytes_max: usize) -> LogReplay {
        LogReplay { entries_bytes_max: Some(bytes_max), ..LogReplay::after(covered) }
    }

    /// Where the log stands: what the next segment's header is to say.
    pub fn tail(&self) -> LogTail {
        self.tail
    }

    /// A segment begins.
    ///
    /// # Errors
    /// It does not continue what came before.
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

    /// One record.
    ///
    /// # Errors
    /// It does not continue what came before.
    pub fn push(&mut self, record: LogRecord) -> Result<(), ReplayError> {
        self.has_begun = true;
        let before = self.tail.hard_state;
        match &record {
            LogRecord::Append { entries, .. } => self.check_entries(entries)?,
            // The snapshot replaces whatever was here; a commit beyond it would have refused it.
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
            }
        }
        self.enforce_bound();
        Ok(())
    }

    fn append(&mut self, entry: LogEntry) {
        if entry.index <= self.terms.base_index() {
            probe!("replaced_entry_of_a_removed_segment");
            // A new leader replaced what the removed segments ended with and nobody had committed.
            self.terms = Terms::after(entry.index - 1, 0);
        }
        probe!("replaced_entries_replayed", entry.index <= self.terms.last_index());
        self.terms.push(entry.index, entry.term);
        while let Some(replaced) = self.entries.pop_back_if(|last| last.index >= entry.index) {
            self.entries_bytes -= replaced.data.len();
        }
        if entry.index > self.covered {
            self.entries_bytes += entry.data.len();
            self.entries.push_back(entry);
        }
    }

    /// Only committed entries are dropped, because a dropped entry is applied and can never be replaced.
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

    /// I17: whether the log says of a snapshot at this place that it is this member's: it holds the entry there, which was
    /// persisted before it was applied and long before a snapshot of it was written; or the record that a snapshot
    /// was installed there. A file that stands anywhere else was received and not installed, or never received.
    pub fn vouches_for(&self, index: u64, term: u64) -> bool {
        self.terms.at(index) == Some(term)
    }

    /// The log after the newest snapshot that it vouches for.
    ///
    /// # Errors
    /// The snapshot is older than the log's beginning, or not one that the log vouches for.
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
