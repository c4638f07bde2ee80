//! Sorts versions by key and position by merging sorted sequences, such as index runs.
//!
//! Versions are buffered in their packed encoding, and each chunk is freed once it is merged. Building a
//! store therefore takes little more memory than the store itself.

use super::entries::{EntryCursor, EntryWriter, decode, decode_head};
use super::record::RecordRef;
use super::version::Version;
use bytes::Bytes;
use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::vec::IntoIter;

pub(super) const INVALID_ENTRY: &str = "invalid index entry";

/// Unsorted versions are sorted in batches of this size.
fn batch_bytes() -> u64 {
    128 * tunable!(PackedBlockBytes, 64 * 1024_usize) as u64
}

/// The size of a chunk. It matches a block of packed keys, so that the allocator can reuse a merged chunk for
/// a block. Larger chunks of one batch would share pages, which would be freed only at the end of the merge.
fn chunk_bytes() -> usize {
    tunable!(PackedBlockBytes, 1920)
}

pub(crate) fn sort_by_key(records: &mut [RecordRef]) {
    records.sort_by(|left, right| (left.key(), left.position()).cmp(&(right.key(), right.position())));
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Merge {
    /// The sorted sequences, each a list of chunks of encoded entries.
    sequences: Vec<Vec<Bytes>>,
    unsorted: Vec<RecordRef>,
    unsorted_bytes: u64,
}

impl Merge {
    pub(crate) fn push(&mut self, record: RecordRef) {
        self.unsorted_bytes += record.resident_bytes();
        self.unsorted.push(record);
        if self.unsorted_bytes >= batch_bytes() {
            self.sort_batch();
        }
    }

    pub(crate) fn push_sorted(&mut self, chunks: Vec<Bytes>) {
        self.sequences.push(chunks);
    }

    pub(crate) fn append(&mut self, mut other: Merge) {
        other.sort_batch();
        self.sequences.append(&mut other.sequences);
    }

    fn sort_batch(&mut self) {
        sort_by_key(&mut self.unsorted);
        let (mut chunks, mut entries) = (Vec::new(), EntryWriter::default());
        for record in self.unsorted.drain(..) {
            if entries.bytes().len() >= chunk_bytes() {
                chunks.push(Bytes::copy_from_slice(entries.bytes()));
                entries.clear();
            }
            entries.push(&Version::of(&record));
        }
        chunks.push(Bytes::copy_from_slice(entries.bytes()));
        self.sequences.push(chunks);
        self.unsorted_bytes = 0;
    }

    /// Like `for_each`, with decoded versions.
    pub(crate) fn for_each_version(self, mut visit: impl FnMut(&Version<'_>)) -> Result<(), String> {
        self.for_each(|key, body| {
            visit(&decode(key, body).ok_or(INVALID_ENTRY)?);
            Ok(())
        })
    }

    /// Calls `visit` with the key and the encoded body of each version. The output is sorted only if every
    /// input sequence is.
    pub(super) fn for_each(
        mut self,
        mut visit: impl FnMut(&[u8], &[u8]) -> Result<(), String>,
    ) -> Result<(), String> {
        self.sort_batch();
        let mut heap = BinaryHeap::new();
        for chunks in self.sequences {
            let mut sequence =
                Box::new(Sequence { cursor: EntryCursor::default(), chunks: chunks.into_iter() });
            if sequence.advance()? {
                heap.push(sequence);
            }
        }
        // Most versions are in the oldest run, so the sequence with the smallest version stays outside the
        // heap.
        while let Some(mut first) = heap.pop() {
            loop {
                visit(first.cursor.key(), first.cursor.body())?;
                if !first.advance()? {
                    break;
                }
                if let Some(mut second) = heap.peek_mut().filter(|second| **second > first) {
                    std::mem::swap(&mut first, &mut second);
                }
            }
        }
        Ok(())
    }
}

impl FromIterator<RecordRef> for Merge {
    fn from_iter<I: IntoIterator<Item = RecordRef>>(records: I) -> Merge {
        let mut merge = Merge::default();
        records.into_iter().for_each(|record| merge.push(record));
        merge
    }
}

struct Sequence {
    cursor: EntryCursor<Bytes>,
    chunks: IntoIter<Bytes>,
}

impl Sequence {
    /// Moves to the next entry. Returns false at the end.
    fn advance(&mut self) -> Result<bool, &'static str> {
        while !self.cursor.has_next() {
            let Some(chunk) = self.chunks.next() else { return Ok(false) };
            self.cursor.reset(chunk);
        }
        self.cursor.advance().map(|()| true).ok_or(INVALID_ENTRY)
    }
}

/// The order is reversed, so that the max-heap yields the smallest version.
impl Ord for Sequence {
    fn cmp(&self, other: &Sequence) -> Ordering {
        let position = |sequence: &Sequence| decode_head(sequence.cursor.body());
        other.cursor.key().cmp(self.cursor.key()).then_with(|| position(other).cmp(&position(self)))
    }
}

impl PartialOrd for Sequence {
    fn partial_cmp(&self, other: &Sequence) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Sequence {
    fn eq(&self, other: &Sequence) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Sequence {}
