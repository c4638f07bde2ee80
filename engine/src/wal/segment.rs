//! The encoding of WAL records, and the decoded contents of a segment. `reader` reads segments.

use super::{Chain, HEADER_BYTES, SegmentHeader};
use crate::codec::{DecodeError, Decoder, Encode};
use crate::raft::{LogRecord, fields};
use bytes::Bytes;

/// The marker that precedes every record, so that records can be found after a corrupt region.
pub(super) const RECORD_MARKER: [u8; 4] = *b"dRec";
/// The marker, the body's length, the previous record's checksum, and this record's checksum.
pub(super) const RECORD_HEAD_BYTES: usize = 16;
/// The size of the smallest record body: `synced_bytes` and the kind.
pub(super) const BODY_BYTES_MIN: usize = 9;

/// The size of the prefix that a record's checksum covers before the body.
const CHECKSUM_PREFIX_BYTES: usize = 20;

/// The length of a closing record.
pub const CLOSING_BYTES: u64 = 30;

/// The decoded contents of a segment.
#[derive(Debug, PartialEq)]
pub struct SegmentContents {
    /// Its header.
    pub header: SegmentHeader,
    /// The records in order, except those already taken from the reader. A closing record appears as an
    /// append without entries.
    pub records: Vec<LogRecord>,
    /// The offset of the next record. Only zeros or a torn tail follow it.
    pub end_offset: u64,
    /// The length that is known to be durable, according to the last record. The bytes from here to
    /// `end_offset` may be only in the page cache, and a successful fsync after a failed one does not prove
    /// otherwise.
    pub synced_bytes: u64,
    /// The bytes from `synced_bytes` to `end_offset`.
    pub doubtful: Bytes,
    /// The chain for appending to this segment or starting the next one.
    pub chain: Chain,
    /// Describes the torn tail, if any. It must be durably zeroed before anything is written there.
    pub torn: Option<String>,
}

impl SegmentContents {
    /// Whether all records are known to be durable, except for the closing record that proves it.
    pub fn is_closed(&self) -> bool {
        let is_empty = self.end_offset == HEADER_BYTES as u64;
        is_empty || self.end_offset - self.synced_bytes == CLOSING_BYTES
    }
}

/// Encodes records into `out`, to be written at `chain.end_offset()`, and advances `chain`. `synced_bytes` is
/// the length of the segment's durable prefix.
pub fn encode_batch(chain: &mut Chain, records: &[LogRecord], synced_bytes: u64, out: &mut Vec<u8>) {
    assert!(synced_bytes <= chain.end_offset, "{synced_bytes} bytes durable of {} written", chain.end_offset);
    out.reserve(records.iter().map(size_hint).sum());
    for record in records {
        let start = out.len();
        out.extend_from_slice(&RECORD_MARKER);
        out.put_u32_field(0);
        out.put_u32_field(chain.checksum);
        out.put_u32_field(0);
        out.put_u64_field(synced_bytes);
        put_record(out, record);
        let body = start + RECORD_HEAD_BYTES;
        let length = u32::try_from(out.len() - body).expect("a record is far below 4 GiB");
        let checksum = record_checksum(chain.segment, chain.end_offset, length, chain.checksum, &out[body..]);
        out[start + 4..start + 8].copy_from_slice(&length.to_le_bytes());
        out[start + 12..start + 16].copy_from_slice(&checksum.to_le_bytes());
        chain.checksum = checksum;
        chain.end_offset += (out.len() - start) as u64;
    }
}

fn size_hint(record: &LogRecord) -> usize {
    let LogRecord::Append { entries, .. } = record else { return 0 };
    64 + entries.iter().map(fields::entry_bytes).sum::<usize>()
}

/// Like `encode_batch`, for a closing record, which states that everything before it is durable. It does not
/// change the log, but proves that the last batch was not torn. It needs no fsync, so nothing waits for it.
pub fn encode_closing(chain: &mut Chain, out: &mut Vec<u8>) {
    let (start, durable) = (chain.end_offset, chain.end_offset);
    encode_batch(chain, &[LogRecord::Append { hard_state: None, entries: Vec::new() }], durable, out);
    assert_eq!(chain.end_offset - start, CLOSING_BYTES, "a closing record has one length");
}

/// Computes a record's checksum. It covers the position as well as the content, so that a record is valid
/// only where it was written.
fn record_checksum(segment: u32, offset: u64, length: u32, previous: u32, body: &[u8]) -> u32 {
    crc32c::crc32c_append(position_checksum(segment, offset, length, previous), body)
}

pub(super) fn position_checksum(segment: u32, offset: u64, length: u32, previous: u32) -> u32 {
    let mut head = [0; CHECKSUM_PREFIX_BYTES];
    head[..4].copy_from_slice(&segment.to_le_bytes());
    head[4..12].copy_from_slice(&offset.to_le_bytes());
    head[12..16].copy_from_slice(&length.to_le_bytes());
    head[16..].copy_from_slice(&previous.to_le_bytes());
    crc32c::crc32c(&head)
}

/// Derives the checksum of a segment's header from its last record, if that is a closing record.
///
/// The header's checksum is the only unknown input to that record's checksum, and a CRC is linear, so it can
/// be run backwards.
pub(super) fn checksum_from_closing(segment: &[u8]) -> Option<u32> {
    /// The reflected CRC-32C polynomial.
    const POLYNOMIAL: u32 = 0x82f6_3b78;
    let at = segment.windows(RECORD_MARKER.len()).rposition(|window| window == RECORD_MARKER)?;
    let found = segment.get(at..at + CLOSING_BYTES as usize)?;
    let field = |at: usize| found[at..].first_chunk().copied().map(u32::from_le_bytes);
    let (previous, stored) = (field(8)?, field(12)?);
    let encode = |segment| {
        let (mut chain, mut bytes) =
            (Chain { segment, checksum: previous, end_offset: at as u64 }, Vec::new());
        encode_closing(&mut chain, &mut bytes);
        (chain.checksum, bytes)
    };
    let input_bits = 8 * (CHECKSUM_PREFIX_BYTES + found.len() - RECORD_HEAD_BYTES);
    let step_back = |crc: u32, _| if crc >> 31 == 1 { ((crc ^ POLYNOMIAL) << 1) | 1 } else { crc << 1 };
    Some((0..input_bits).fold(stored ^ encode(0).0, step_back))
        .filter(|checksum| encode(*checksum).1 == found)
}

fn put_record(out: &mut Vec<u8>, record: &LogRecord) {
    match record {
        LogRecord::Append { hard_state, entries } => {
            out.put_u8_field(1);
            out.put_bool_field(hard_state.is_some());
            if let Some(hard_state) = hard_state {
                fields::put_hard_state(out, hard_state);
            }
            fields::put_entries(out, entries);
        }
        LogRecord::Installed { hard_state, meta } => {
            out.put_u8_field(2);
            fields::put_hard_state(out, hard_state);
            fields::put_snapshot_meta(out, meta);
        }
    }
}

/// Decodes the body of the record at `offset`. Its `synced_bytes` cannot exceed `offset`.
pub(super) fn record(body: Bytes, offset: u64) -> Result<LogRecord, DecodeError> {
    let mut decoder = Decoder::new(body);
    let synced_bytes = decoder.u64("record, synced bytes")?;
    if synced_bytes > offset {
        let problem = format!("expected at most {offset}, found {synced_bytes}");
        return Err(decoder.error("record, synced bytes", problem));
    }
    let record = match decoder.u8("record, kind")? {
        1 => {
            let hard_state = match decoder.bool("record, has hard state")? {
                true => Some(fields::hard_state(&mut decoder)?),
                false => None,
            };
            LogRecord::Append { hard_state, entries: fields::entries(&mut decoder)? }
        }
        2 => LogRecord::Installed {
            hard_state: fields::hard_state(&mut decoder)?,
            meta: fields::snapshot_meta(&mut decoder)?,
        },
        other => return Err(decoder.error("record, kind", format!("expected 1 or 2, found {other}"))),
    };
    decoder.finish("record")?;
    Ok(record)
}
