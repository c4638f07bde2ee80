//! Entries with the term of their predecessor, and their encoding between members
//! (docs/data-format.md#repair-calls).

use super::LogPosition;
use crate::codec::{DecodeError, Decoder, Encode};
use crate::raft::{LogEntry, LogRecord, Terms, fields};
use bytes::Bytes;

/// An entry that some member has written to its WAL.
#[derive(Clone, Debug, PartialEq)]
pub struct LinkedEntry {
    /// The entry, which may have been overwritten since.
    pub entry: LogEntry,
    /// The term of the previous entry, or `None` if that entry's record was not read.
    pub previous_term: Option<u64>,
}

/// Links the entries of consecutive records. Use a new `Linker` after a gap.
#[derive(Debug, Default)]
pub struct Linker(Terms);

impl Linker {
    /// Notes that the log is known to end at this position.
    pub(super) fn continue_at(&mut self, (index, term): LogPosition) {
        if self.0.at(index) != Some(term) {
            self.0 = Terms::after(index, term);
        }
    }

    /// Returns the linked entries of the next record.
    pub fn link(&mut self, record: LogRecord) -> Vec<LinkedEntry> {
        match record {
            LogRecord::Append { entries, .. } => entries.into_iter().map(|entry| self.push(entry)).collect(),
            LogRecord::Installed { meta, .. } => {
                self.continue_at((meta.index, meta.term));
                Vec::new()
            }
        }
    }

    fn push(&mut self, entry: LogEntry) -> LinkedEntry {
        let previous_term = entry.index.checked_sub(1).and_then(|index| self.0.at(index));
        match previous_term {
            Some(_) => self.0.push(entry.index, entry.term),
            None => self.0 = Terms::after(entry.index, entry.term),
        }
        LinkedEntry { entry, previous_term }
    }
}

/// Encodes entries as one checksummed message.
pub fn encode_linked(linked: &[LinkedEntry]) -> Vec<u8> {
    let mut out = Vec::new();
    fields::put_entries(&mut out, &linked.iter().map(|linked| linked.entry.clone()).collect::<Vec<_>>());
    linked.iter().for_each(|linked| out.put_u64_field(linked.previous_term.unwrap_or(0)));
    out.put_u32_field(crc32c::crc32c(&out));
    out
}

/// The inverse of `encode_linked`.
///
/// # Errors
/// The message is corrupt.
pub fn decode_linked(bytes: Bytes) -> Result<Vec<LinkedEntry>, DecodeError> {
    let checksum = crc32c::crc32c(&bytes[..bytes.len().saturating_sub(4)]);
    let (mut from, mut linked) = (Decoder::new(bytes), Vec::new());
    for entry in fields::entries(&mut from)? {
        let term = from.u64("previous term")?;
        if term > entry.term {
            return Err(from.error("previous term", format!("{term} is above the entry's, {}", entry.term)));
        }
        linked.push(LinkedEntry { entry, previous_term: (term > 0).then_some(term) });
    }
    if from.u32("checksum")? != checksum {
        return Err(from.error("checksum", "mismatch"));
    }
    from.finish("entries").map(|()| linked)
}
