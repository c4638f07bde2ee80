//! Reads a segment incrementally, up to its last record or the first corrupt one.
//!
//! Besides the decoded records, the reader holds only the current chunk, a partial record, and the last
//! batch, which may have to be rewritten. Trailing zeros are only counted. A torn tail is buffered up to
//! those zeros, because a record that proves it to be corruption may be anywhere in it.

use super::checksums::Checksums;
use super::segment::{BODY_BYTES_MIN, RECORD_HEAD_BYTES, RECORD_MARKER, position_checksum, record};
use super::{Chain, ExpectedSegment, HEADER_BYTES, SegmentContents, SegmentHeader, WalError, read_header};
use crate::raft::LogRecord;
use bytes::Bytes;
use std::ops::Range;

/// Zeros are detected in blocks of this size.
const ZEROS: [u8; 4096] = [0; 4096];

/// Reads one segment.
#[derive(Debug)]
pub struct SegmentReader {
    expected: ExpectedSegment,
    /// Whether this is the newest segment. Only that one can have a torn tail.
    is_last: bool,
    /// The length of the segment.
    length: usize,
    /// The segment's header and the current end of the record chain. `None` until the header is read.
    read: Option<(SegmentHeader, Chain)>,
    records: Vec<LogRecord>,
    synced_bytes: usize,
    /// The buffered bytes, starting at offset `from`. Once `problem` is set, trailing zeros are omitted.
    bytes: Vec<u8>,
    from: usize,
    /// The number of omitted trailing zeros.
    zeros: usize,
    /// Why no valid record starts at the end of the chain. Ignored if only zeros follow.
    problem: Option<String>,
}

impl SegmentReader {
    /// Creates a reader for a segment of `length` bytes. `is_last` means that no newer segment exists.
    pub fn new(expected: ExpectedSegment, is_last: bool, length: usize) -> SegmentReader {
        SegmentReader {
            expected,
            is_last,
            length,
            read: None,
            records: Vec::new(),
            synced_bytes: 0,
            bytes: Vec::new(),
            from: 0,
            zeros: 0,
            problem: None,
        }
    }

    /// Uses a header of another format version, which the caller has decoded. The first `push` must contain
    /// the whole header.
    pub(crate) fn with_header(self, header: SegmentHeader, chain: Chain) -> SegmentReader {
        SegmentReader { synced_bytes: place(chain.end_offset), read: Some((header, chain)), ..self }
    }

    /// Processes the next bytes of the segment.
    ///
    /// # Errors
    /// The header is invalid, belongs to another segment or member, or has another format; or a record with a
    /// valid checksum cannot be decoded. No data is ever skipped.
    pub fn push(&mut self, piece: &[u8]) -> Result<(), WalError> {
        if self.problem.is_some() {
            self.push_tail(piece);
            return Ok(());
        }
        self.bytes.extend_from_slice(piece);
        let is_whole = self.from + self.bytes.len() >= self.length;
        if self.read.is_none() {
            if self.bytes.len() < HEADER_BYTES && !is_whole {
                return Ok(());
            }
            let header = self.bytes.get(..HEADER_BYTES).unwrap_or(&self.bytes);
            let (header, chain) = read_header(&Bytes::copy_from_slice(header), &self.expected)?;
            // The header is durable, because a segment gets its final name only after the header is synced.
            self.synced_bytes = place(chain.end_offset);
            self.read = Some((header, chain));
        }
        self.read_records(is_whole)
    }

    /// The segment's header, once it has been read.
    pub fn header(&self) -> Option<&SegmentHeader> {
        self.read.as_ref().map(|(header, _)| header)
    }

    /// The end of the last record that was read.
    #[doc(hidden)]
    pub fn chain(&self) -> Option<Chain> {
        self.read.as_ref().map(|(_, chain)| *chain)
    }

    /// Returns the records read since the last call.
    pub fn take_records(&mut self) -> Vec<LogRecord> {
        std::mem::take(&mut self.records)
    }

    /// Finishes reading, after all bytes have been pushed.
    ///
    /// # Errors
    /// Same as `push`, or the segment is truncated or has lost durable data.
    pub fn finish(mut self) -> Result<SegmentContents, WalError> {
        // Process any bytes that were still waiting for more input.
        self.length = self.from + self.bytes.len() + self.zeros;
        self.push(&[])?;
        let (header, chain) = self.read.expect("the final push reads the header or fails");
        // This is an error even if the remaining records are intact, because later ones may have been lost.
        if (self.length as u64) < header.segment_bytes {
            return Err(WalError::Short { expected: header.segment_bytes, found: self.length as u64 });
        }
        let (synced_bytes, end) = (self.synced_bytes, place(chain.end_offset));
        let doubtful = Bytes::copy_from_slice(&self.bytes[synced_bytes - self.from..end - self.from]);
        // The tail can be a whole segment, so it is not copied.
        let mut tail = self.bytes;
        tail.drain(..end - self.from);
        let torn = match self.problem {
            Some(problem) if !tail.is_empty() => {
                let proof = proof_of_durability(tail, self.zeros, &chain, self.is_last);
                if let Some(proof) = proof {
                    return Err(WalError::Corrupt { offset: end as u64, problem, proof });
                }
                Some(problem)
            }
            _ => None,
        };
        let (synced_bytes, end_offset) = (synced_bytes as u64, chain.end_offset);
        Ok(SegmentContents { header, records: self.records, end_offset, synced_bytes, doubtful, chain, torn })
    }

    fn read_records(&mut self, is_whole: bool) -> Result<(), WalError> {
        let (_, chain) = self.read.as_mut().expect("the header comes first");
        loop {
            let offset = place(chain.end_offset);
            let rest = &self.bytes[offset - self.from..];
            let is_cut = rest.len() < RECORD_HEAD_BYTES + BODY_BYTES_MIN;
            if rest.is_empty() || is_cut && !is_whole {
                break;
            }
            let framed = framed(rest, self.length - offset, self.length);
            if let Ok(framed) = &framed
                && framed.end > rest.len()
                && !is_whole
            {
                break;
            }
            match framed.and_then(|framed| next_record(rest, &framed, chain)) {
                Ok((content, next)) => {
                    let read = record(content.clone(), offset as u64);
                    let read = read.map_err(|problem| WalError::Record { offset: offset as u64, problem })?;
                    self.records.push(read);
                    // Take the maximum: bytes stay durable even if a later record has a smaller
                    // `synced_bytes`.
                    self.synced_bytes = self.synced_bytes.max(place(synced_bytes_of(&content)));
                    *chain = next;
                }
                Err(problem) => {
                    self.problem = Some(problem);
                    break;
                }
            }
        }
        self.bytes.drain(..self.synced_bytes - self.from);
        self.from = self.synced_bytes;
        if self.problem.is_some() {
            let end = place(chain.end_offset) - self.from;
            let tail = self.bytes.split_off(end);
            self.push_tail(&tail);
        }
        Ok(())
    }

    fn push_tail(&mut self, piece: &[u8]) {
        let zeros = zeros_at_end(piece);
        if zeros < piece.len() {
            self.bytes.resize(self.bytes.len() + self.zeros, 0);
            self.bytes.extend_from_slice(&piece[..piece.len() - zeros]);
            self.zeros = 0;
        }
        self.zeros += zeros;
    }
}

/// Reads a segment that is entirely in memory.
///
/// # Errors
/// Same as `SegmentReader`.
pub fn read_segment(
    bytes: Bytes,
    expected: &ExpectedSegment,
    is_last: bool,
) -> Result<SegmentContents, WalError> {
    let mut reader = SegmentReader::new(*expected, is_last, bytes.len());
    reader.push(&bytes)?;
    reader.finish()
}

/// Decodes complete, durable records that begin at the end of `chain`.
#[doc(hidden)]
pub fn read_records(mut bytes: &[u8], mut chain: Chain) -> Result<Vec<LogRecord>, WalError> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let offset = chain.end_offset;
        let corrupt = |problem| WalError::Corrupt { offset, problem, proof: "it had been synced".to_owned() };
        let framed = framed(bytes, bytes.len(), place(offset) + bytes.len()).map_err(corrupt)?;
        let (body, next) = next_record(bytes, &framed, &chain).map_err(corrupt)?;
        records.push(record(body, offset).map_err(|problem| WalError::Record { offset, problem })?);
        (bytes, chain) = (&bytes[framed.end..], next);
    }
    Ok(records)
}

fn place(offset: u64) -> usize {
    usize::try_from(offset).expect("a segment offset fits in a usize")
}

pub(super) fn zeros_at_end(bytes: &[u8]) -> usize {
    let mut left = bytes;
    while let Some((before, last)) = left.split_last_chunk::<{ ZEROS.len() }>()
        && *last == ZEROS
    {
        left = before;
    }
    let end = left.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1);
    bytes.len() - end
}

/// A record's unverified header fields, and the end of its body.
struct Framed {
    length: u32,
    previous: u32,
    checksum: u32,
    end: usize,
}

fn synced_bytes_of(body: &[u8]) -> u64 {
    u64::from_le_bytes(body[..8].try_into().expect("a body has at least 9 bytes"))
}

/// Parses the record header at the start of `rest`. `left` bytes remain of a segment of `length` bytes.
/// `rest` may be a prefix of them, as long as it covers the smallest possible record.
fn framed(rest: &[u8], left: usize, length: usize) -> Result<Framed, String> {
    if left < RECORD_HEAD_BYTES + BODY_BYTES_MIN {
        return Err(format!("{left} bytes are too few for a record"));
    }
    if rest[..4] != RECORD_MARKER {
        return Err(format!("marker {RECORD_MARKER:?} expected, {:?} found", &rest[..4]));
    }
    let field = |at: usize| u32::from_le_bytes(rest[at..at + 4].try_into().expect("4 bytes"));
    let (body_length, previous, checksum) = (field(4), field(8), field(12));
    let body_bytes = body_length as usize;
    if body_bytes < BODY_BYTES_MIN || body_bytes > left - RECORD_HEAD_BYTES {
        return Err(format!("invalid record length {body_bytes} in a segment of {length} bytes"));
    }
    Ok(Framed { length: body_length, previous, checksum, end: RECORD_HEAD_BYTES + body_bytes })
}

/// Verifies the record at the end of the chain. Returns a copy of its body, which does not keep the buffer
/// alive.
fn next_record(rest: &[u8], framed: &Framed, chain: &Chain) -> Result<(Bytes, Chain), String> {
    let Framed { length, previous, checksum, end } = *framed;
    let body = &rest[RECORD_HEAD_BYTES..end];
    let place = position_checksum(chain.segment, chain.end_offset, length, previous);
    let found = crc32c::crc32c_append(place, body);
    if found != checksum {
        return Err(format!("checksum {checksum:#010x} expected, {found:#010x} found"));
    }
    if previous != chain.checksum {
        return Err(format!(
            "broken checksum chain: the record follows checksum {previous:#010x}, but the previous checksum is {:#010x}",
            chain.checksum
        ));
    }
    let end_offset = chain.end_offset + end as u64;
    Ok((Bytes::copy_from_slice(body), Chain { checksum, end_offset, ..*chain }))
}

/// Describes the evidence that the bytes at the end of the chain were once durable, or returns `None` if
/// there is none. Those bytes are `tail` followed by `zeros` zero bytes.
fn proof_of_durability(mut tail: Vec<u8>, zeros: usize, chain: &Chain, is_last: bool) -> Option<String> {
    if !is_last {
        return Some("a newer segment exists, so this segment was fully synced".to_owned());
    }
    let length = tail.len() + zeros;
    // A record may begin just before the trailing zeros and extend into them.
    tail.resize(length.min(tail.len() + RECORD_HEAD_BYTES + BODY_BYTES_MIN), 0);
    let later =
        IntactRecords::new(&tail, length, *chain).find(|later| later.synced_bytes > chain.end_offset)?;
    let (at, synced) = (later.start.end_offset, later.synced_bytes);
    probe!("last_batch_proved_by_closing_record", later.end.end_offset - at == super::CLOSING_BYTES);
    Some(format!("the record at offset {at} shows that {synced} bytes had been synced"))
}

/// A record with a valid checksum.
pub(super) struct IntactRecord {
    /// The chain that it claims to continue.
    pub(super) start: Chain,
    pub(super) end: Chain,
    /// The range of the record's body, relative to the start of the search.
    pub(super) body: Range<usize>,
    synced_bytes: u64,
}

/// Searches a corrupt segment for records, in linear time.
pub(super) struct IntactRecords<'a> {
    bytes: &'a [u8],
    length: usize,
    origin: Chain,
    at: usize,
    checksums: Option<Checksums<'a>>,
}

impl<'a> IntactRecords<'a> {
    /// Creates a search over the `length` bytes of the segment that follow `origin`. `bytes` may omit
    /// trailing zeros, except those of a record's header.
    pub(super) fn new(bytes: &'a [u8], length: usize, origin: Chain) -> IntactRecords<'a> {
        IntactRecords { bytes, length, origin, at: 0, checksums: None }
    }
}

impl Iterator for IntactRecords<'_> {
    type Item = IntactRecord;

    fn next(&mut self) -> Option<IntactRecord> {
        let Chain { segment, end_offset: origin, .. } = self.origin;
        loop {
            let at =
                self.at + self.bytes.get(self.at..)?.windows(4).position(|window| window == RECORD_MARKER)?;
            self.at = at + 1;
            let Ok(found) = framed(&self.bytes[at..], self.length - at, self.length) else { continue };
            let (offset, body) = (origin + at as u64, at + RECORD_HEAD_BYTES..at + found.end);
            let place = position_checksum(segment, offset, found.length, found.previous);
            let checksums = self.checksums.get_or_insert_with(|| Checksums::new(self.bytes));
            if checksums.append(place, body.start, body.end) == found.checksum {
                self.at = body.end;
                return Some(IntactRecord {
                    start: Chain { segment, checksum: found.previous, end_offset: offset },
                    end: Chain { segment, checksum: found.checksum, end_offset: origin + body.end as u64 },
                    synced_bytes: synced_bytes_of(&self.bytes[body.start..]),
                    body,
                });
            }
        }
    }
}
