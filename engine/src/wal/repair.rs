//! Rebuilds a corrupt WAL from its intact records and those of other members. Not a stable API.
//!
//! An index and a term identify an entry, and the whole log before it (Raft's Log Matching property). If the
//! records after the last corrupt one still show the last entry and the hard state, the log is therefore
//! known, and any member may supply its missing entries, whether or not that member can start and whether or
//! not they are committed.
//!
//! ```text
//!   this member   4 ◀─ 5    ?    7 ◀─ 8 ◀─ end        each arrow is the term of the previous entry
//!   a peer        ?    5 ◀─ 6 ◀─ 7    ?
//! ```

mod linked;
#[cfg(test)]
mod tests;

pub use linked::{LinkedEntry, Linker, decode_linked, encode_linked};

use super::reader::{IntactRecords, zeros_at_end};
use super::segment::{RECORD_MARKER, checksum_from_closing, record};
use super::{
    Chain, ExpectedSegment, HEADER_BYTES, LogTail, MAGIC, SegmentHeader, VERSION, decode_header, read_header,
};
use crate::history::{EpochId, History};
use crate::raft::{HardState, LogEntry, LogRecord, Terms};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The index and the term of an entry.
pub type LogPosition = (u64, u64);

/// The intact parts of a WAL, and the entries that peers have supplied.
#[derive(Debug, Default)]
pub struct Fragments {
    /// The positions of the snapshots, oldest first. Entries covered by the oldest one are discarded.
    snapshots: Vec<LogPosition>,
    entries: BTreeMap<LogPosition, LinkedEntry>,
    /// Whether to read segments with a corrupt header, whose owner and length cannot be verified. Only a
    /// salvage may set this.
    pub guesses_headers: bool,
    linker: Linker,
    /// The latest hard state. It and `last` are `None` while a corrupt record may have changed them.
    hard_state: Option<HardState>,
    last: Option<LogPosition>,
    /// The terms of the entries since the last gap. A lost record cannot have overwritten these entries.
    terms: Option<Terms>,
    /// The ID of each term whose first entry is intact.
    epoch_ids: BTreeMap<u64, EpochId>,
    committed: Option<LogPosition>,
    /// Where the last intact record of the latest segment ends.
    pub end_offset: u64,
}

/// A contiguous suffix of a log.
#[derive(Clone, Debug, PartialEq)]
pub struct Suffix {
    /// The position before `entries`.
    pub base: LogPosition,
    /// The entries, through the end of the log.
    pub entries: Vec<LogEntry>,
    /// The latest hard state.
    pub hard_state: HardState,
}

impl Fragments {
    /// Creates an empty set for a member with these snapshots, oldest first.
    pub fn new(snapshots: Vec<LogPosition>) -> Fragments {
        Fragments { snapshots, ..Fragments::default() }
    }

    /// The index of the oldest snapshot. The entries up to it are not needed.
    pub fn covered_index(&self) -> u64 {
        self.snapshots.first().map_or(0, |(index, _)| *index)
    }

    /// Reads the next existing segment. Do not substitute zeros for unreadable bytes.
    pub fn push_segment(&mut self, bytes: &[u8], expected: &ExpectedSegment) {
        let header = Bytes::copy_from_slice(&bytes[..bytes.len().min(HEADER_BYTES)]);
        let Ok((header, chain)) = read_header(&header, expected) else {
            self.skip_gap();
            if self.guesses_headers
                && let Some(checksum) = guess_checksum(bytes)
            {
                self.push_records(bytes, Chain::after_header(checksum, HEADER_BYTES), 0);
            }
            return;
        };
        let LogTail { hard_state, last_index, last_term } = header.tail;
        (self.hard_state, self.last) = (Some(hard_state), Some((last_index, last_term)));
        self.linker.continue_at((last_index, last_term));
        self.terms.get_or_insert(Terms::after(last_index, last_term));
        self.push_records(bytes, chain, header.segment_bytes);
    }

    fn push_records(&mut self, bytes: &[u8], mut chain: Chain, segment_bytes: u64) {
        let rest = &bytes[HEADER_BYTES..];
        for found in IntactRecords::new(rest, rest.len(), chain) {
            if std::mem::replace(&mut chain, found.end) != found.start {
                self.skip_gap();
            }
            match record(Bytes::copy_from_slice(&rest[found.body]), found.start.end_offset) {
                Ok(record) => self.push(record),
                Err(_) => self.skip_gap(),
            }
        }
        self.end_offset = chain.end_offset;
        // On a disk that is known to corrupt data, an invalid last record is not treated as a torn write.
        let used_bytes = (bytes.len() - zeros_at_end(bytes)) as u64;
        if used_bytes > chain.end_offset || (bytes.len() as u64) < segment_bytes {
            self.skip_gap();
        }
    }

    /// Notes that records are missing at this point. I24: they may have held a vote, or replaced entries.
    pub fn skip_gap(&mut self) {
        (self.hard_state, self.last, self.terms, self.linker) = (None, None, None, Linker::default());
    }

    fn push(&mut self, record: LogRecord) {
        let (hard_state, last) = match &record {
            LogRecord::Append { hard_state, entries } => {
                (*hard_state, entries.last().map(|entry| (entry.index, entry.term)))
            }
            LogRecord::Installed { hard_state, meta } => (Some(*hard_state), Some((meta.index, meta.term))),
        };
        (self.hard_state, self.last) = (hard_state.or(self.hard_state), last.or(self.last));
        self.note_commit(&record, hard_state);
        self.linker.link(record).into_iter().for_each(|linked| self.add(linked));
    }

    fn note_commit(&mut self, record: &LogRecord, hard_state: Option<HardState>) {
        match record {
            LogRecord::Installed { meta, .. } => self.terms = Some(Terms::after(meta.index, meta.term)),
            LogRecord::Append { entries, .. } => entries.iter().for_each(|entry| self.note_entry(entry)),
        }
        let known = hard_state.zip(self.terms.as_ref());
        let committed = known.and_then(|(state, terms)| Some((state.commit, terms.at(state.commit)?)));
        self.committed = self.committed.max(committed.filter(|(_, term)| *term > 0));
    }

    fn note_entry(&mut self, entry: &LogEntry) {
        let Some(previous) = entry.index.checked_sub(1) else { return };
        // Term 0 stands for an unknown term.
        let mut terms = self
            .terms
            .take()
            .filter(|terms| terms.at(previous).is_some())
            .unwrap_or(Terms::after(previous, 0));
        if terms.at(previous) != Some(entry.term) {
            self.epoch_ids.extend(EpochId::in_entry(entry).map(|id| (entry.term, id)));
        }
        terms.push(entry.index, entry.term);
        self.terms = Some(terms);
    }

    /// Returns a history that ends at the newest entry that is committed according to the intact records. If
    /// that entry's epoch ID is lost, it is looked up in `manifests`.
    pub fn committed(&self, manifests: &[History]) -> Option<History> {
        let (index, term) = self.committed?;
        Some(History::ending_in((index, term), self.epoch_ids.get(&term).copied()).identified_by(manifests))
    }

    /// Adds an entry of any member's WAL. It is only used if it belongs to this member's log.
    pub fn add(&mut self, linked: LinkedEntry) {
        if linked.entry.index > self.covered_index() {
            let previous_term = linked.previous_term;
            let known = self.entries.entry((linked.entry.index, linked.entry.term)).or_insert(linked);
            known.previous_term = known.previous_term.or(previous_term);
        }
    }

    /// All known entries in index order, including those that were replaced.
    pub fn entries(&self) -> impl Iterator<Item = &LinkedEntry> {
        self.entries.values()
    }

    /// The latest hard state, or `None` if the member may have lost a vote.
    pub fn hard_state(&self) -> Option<HardState> {
        self.hard_state
    }

    /// The longest known suffix of the log. `None` if the end of the log or the hard state is lost.
    pub fn suffix(&self) -> Option<Suffix> {
        let (hard_state, mut base, mut entries) = (self.hard_state?, self.last?, Vec::new());
        while let Some(linked) = self.entries.get(&base)
            && let Some(previous) = self.previous(linked)
        {
            entries.push(linked.entry.clone());
            base = previous;
        }
        entries.reverse();
        Some(Suffix { base, entries, hard_state })
    }

    fn previous(&self, LinkedEntry { entry, previous_term }: &LinkedEntry) -> Option<LogPosition> {
        let position = (entry.index - 1, previous_term.unwrap_or(entry.term));
        // A leader only appends, so two adjacent entries of one term are always in the same log.
        let exists = || self.entries.contains_key(&position) || self.snapshots.contains(&position);
        (previous_term.is_some() || exists()).then_some(position)
    }

    /// Returns the suffix if it reaches back to a snapshot, which means that no entry is lost.
    pub fn whole_log(&self) -> Option<Suffix> {
        self.suffix().filter(|suffix| self.snapshots.iter().any(|snapshot| suffix.after(*snapshot).is_some()))
    }
}

impl Suffix {
    /// The entries after this position, if it is the base or one of the entries.
    pub fn after(&self, (index, term): LogPosition) -> Option<&[LogEntry]> {
        let count = usize::try_from(index.checked_sub(self.base.0)?).ok()?;
        let (before, after) = self.entries.split_at_checked(count)?;
        (before.last().map_or(self.base.1, |entry| entry.term) == term).then_some(after)
    }
}

/// Guesses the checksum of a corrupt header from the first record, which repeats it after its marker and
/// length. That record shares the header's sector, so if its marker is also lost, the closing record is used.
fn guess_checksum(segment: &[u8]) -> Option<u32> {
    let repeated = u32::from_le_bytes(*segment.get(HEADER_BYTES + 8..)?.first_chunk()?);
    let has_first = segment[HEADER_BYTES..].starts_with(&RECORD_MARKER);
    let checksum = || if has_first { repeated } else { checksum_from_closing(segment).unwrap_or(repeated) };
    intact_header(segment[..HEADER_BYTES].to_vec()).is_none().then(checksum)
}

/// Decodes a segment header without checking which member it belongs to.
pub fn intact_header(bytes: Vec<u8>) -> Option<SegmentHeader> {
    decode_header(&bytes.into()).ok().map(|(header, _)| header)
}

/// Whether a header that reports another format version would be valid with the current version in that
/// field.
pub fn has_corrupt_version(header: &[u8]) -> bool {
    let fields = header.get(MAGIC.len() + 4..).unwrap_or_default();
    let corrected = [&MAGIC[..], &VERSION.to_le_bytes(), fields].concat();
    corrected != header && intact_header(corrected).is_some()
}
