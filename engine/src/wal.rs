//! The format of the write-ahead log: segments of records, linked by a single chain of checksums.
//!
//! ```text
//!   segment 7                                            segment 8
//!   ┌────────┬────────┬────────┬─────┬────────┬──────┐   ┌────────┬────────┬──
//!   │ header │ record │ record │ ... │ record │ 0000 │   │ header │ record │ ...
//!   └───┬────┴─┬──▲───┴─┬──▲───┴─────┴────┬───┴──────┘   └──▲──┬──┴──▲─────┴──
//!       └──────┘  └─────┘  └── ...        └─────────────────┘  └─────┘     previous checksum, part of the next
//! ```
//!
//! This module only encodes and decodes. The server performs the I/O, and must guarantee the following:
//! - A segment gets its final name only once its header and every record of the previous segment are durable.
//!   Segments are deleted oldest first, once a durable snapshot covers all their entries.
//! - Records are written in order, at `Chain::end_offset`, and the rest of the file is zeros. A torn tail is
//!   zeroed and synced before anything is written over it.
//! - Each batch records how much of its segment was durable when it was written (`synced_bytes`). Once a
//!   batch is durable and no other write is pending, a *closing record* is appended (`encode_closing`), which
//!   needs no sync.
//! - A file is created with the length in its header (`segment_bytes`), and is never truncated.
//!
//! **Torn tail or corruption?** An invalid record may be a write that a crash interrupted. Such a write was
//! never acknowledged, and is discarded. Or the record was durable and the disk lost it, in which case an
//! acknowledged write or a vote is gone, and continuing would violate Raft's durability guarantee. A later
//! record whose `synced_bytes` covers the invalid one proves the second case. Every record can be verified
//! without its predecessors (its checksum covers its segment, its offset and the previous checksum, which it
//! stores), so that later record can be found after any corruption. For the last batch, it is the closing
//! record. The only ambiguous case is corruption of a last batch whose closing record never reached the disk.
//! On an idle log, that window lasts until the operating system writes back unsynced data (30 s on Linux). On
//! a busy log, it lasts until the next batch.
//!
//! See docs/data-format.md for the byte layout.

mod checksums;
mod reader;
#[doc(hidden)]
pub mod repair;
mod replay;
mod segment;

#[doc(hidden)]
pub use reader::read_records;
pub use reader::{SegmentReader, read_segment};
pub(crate) use replay::DroppedEntries;
pub use replay::{LogReplay, LogTail, ReplayError};
pub use segment::{CLOSING_BYTES, SegmentContents, encode_batch, encode_closing};

use crate::codec::{DecodeError, Decoder, Encode};
use crate::ids::{ClusterId, Incarnation, MemberId};
use crate::raft::fields;
use bytes::Bytes;

/// The first eight bytes of every segment.
pub const MAGIC: [u8; 8] = *b"detcdwal";
/// The format this release writes. The server migrates format 1 at startup.
pub const VERSION: u32 = 2;
/// The size of a segment header, as written by `encode_header`.
pub const HEADER_BYTES: usize = 100;

/// A segment's header. It has enough information to read the log if all older segments are deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    /// The cluster that owns the log.
    pub cluster: ClusterId,
    /// The member that owns the log.
    pub member: MemberId,
    /// The incarnation of that member's data directory.
    pub incarnation: Incarnation,
    /// The segment's sequence number, which increases by one.
    pub number: u64,
    /// The last checksum of the previous segment; 0 for the first segment of a log.
    pub previous: u32,
    /// The state of the log at the start of this segment, so that older segments are not needed.
    pub tail: LogTail,
    /// The length of the file in bytes. A shorter file has been truncated.
    pub segment_bytes: u64,
}

/// The expected identity of a segment that is being read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExpectedSegment {
    /// This member's cluster.
    pub cluster: ClusterId,
    /// This member.
    pub member: MemberId,
    /// The incarnation of this data directory.
    pub incarnation: Incarnation,
    /// The sequence number in the file name.
    pub number: u64,
    /// The last checksum of the previous segment (`Chain::checksum`); `None` for the oldest retained segment.
    pub previous: Option<u32>,
}

/// The offset of the next record, and the checksum that it chains from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Chain {
    /// The header's checksum. It is included in every record's checksum, so that a record from another
    /// segment is never valid here.
    segment: u32,
    checksum: u32,
    end_offset: u64,
}

impl Chain {
    pub(crate) fn after_header(checksum: u32, header_bytes: usize) -> Chain {
        Chain { segment: checksum, checksum, end_offset: header_bytes as u64 }
    }

    /// The offset in the segment at which the next record starts.
    pub fn end_offset(&self) -> u64 {
        self.end_offset
    }

    /// The checksum of the last record, or of the header if there is none. The next segment's header stores
    /// it.
    pub fn checksum(&self) -> u32 {
        self.checksum
    }
}

/// Why a segment could not be read. The messages are for operators, and the server adds the file name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WalError {
    /// The file is not a WAL segment.
    #[error("not a write-ahead log: magic {MAGIC:?} expected, {found:?} found")]
    Magic {
        /// The bytes found in place of the magic number.
        found: Vec<u8>,
    },
    /// Written by a release with another format.
    #[error("unsupported WAL format {found}: this release reads format {VERSION}")]
    Version {
        /// The segment's format version.
        found: u32,
    },
    /// The header is corrupt.
    #[error("header checksum mismatch: {expected:#010x} stored, {found:#010x} computed")]
    HeaderChecksum {
        /// The checksum stored in the header.
        expected: u32,
        /// The computed checksum.
        found: u32,
    },
    /// The segment belongs to another cluster, member or data directory, or its file was renamed.
    #[error("{what} {expected} expected, {found} found")]
    Identity {
        /// The field that differs.
        what: &'static str,
        /// The value expected from the data directory.
        expected: String,
        /// The value in the segment.
        found: String,
    },
    /// The file ends before the segment does.
    #[error("segment is truncated: {found} bytes long, expected {expected}; records may be lost")]
    Short {
        /// The length recorded in the header.
        expected: u64,
        /// The length of the file.
        found: u64,
    },
    /// A record that was durable is corrupt or missing.
    #[error("corrupt record at offset {offset}: {problem}; {proof}")]
    Corrupt {
        /// Where the record starts.
        offset: u64,
        /// A description of the problem.
        problem: String,
        /// The evidence that the record was durable.
        proof: String,
    },
    /// The record has a valid checksum, but this release cannot decode it.
    #[error("record at offset {offset}: {problem}")]
    Record {
        /// Where the record starts.
        offset: u64,
        /// The decoding error.
        problem: DecodeError,
    },
    /// The header is truncated or malformed.
    #[error("header: {0}")]
    Header(#[from] DecodeError),
}

/// Encodes a segment header, and returns it with the checksum chain for the segment's records.
pub fn encode_header(header: &SegmentHeader) -> (Vec<u8>, Chain) {
    let mut out = MAGIC.to_vec();
    out.put_u32_field(VERSION);
    out.put_u64_field(header.cluster.0);
    out.put_u64_field(header.member.0);
    out.put_u64_field(header.incarnation.0);
    out.put_u64_field(header.number);
    out.put_u32_field(header.previous);
    fields::put_hard_state(&mut out, &header.tail.hard_state);
    out.put_u64_field(header.tail.last_index);
    out.put_u64_field(header.tail.last_term);
    out.put_u64_field(header.segment_bytes);
    let checksum = crc32c::crc32c(&out);
    out.put_u32_field(checksum);
    assert_eq!(out.len(), HEADER_BYTES, "a header has one length");
    (out, Chain::after_header(checksum, HEADER_BYTES))
}

/// Decodes a header written by `encode_header`, and checks that it belongs to the expected segment.
pub(crate) fn read_header(
    bytes: &Bytes,
    expected: &ExpectedSegment,
) -> Result<(SegmentHeader, Chain), WalError> {
    let (header, chain) = decode_header(bytes)?;
    check_identity(&header, expected).map(|()| (header, chain))
}

fn decode_header(bytes: &Bytes) -> Result<(SegmentHeader, Chain), WalError> {
    let magic = &bytes[..bytes.len().min(MAGIC.len())];
    if magic != MAGIC {
        return Err(WalError::Magic { found: magic.to_vec() });
    }
    let mut decoder = Decoder::new(bytes.slice(MAGIC.len()..));
    let version = decoder.u32("format version")?;
    if version != VERSION {
        return Err(WalError::Version { found: version });
    }
    let header = SegmentHeader {
        cluster: ClusterId(decoder.u64("cluster")?),
        member: MemberId(decoder.u64("member")?),
        incarnation: Incarnation(decoder.u64("incarnation")?),
        number: decoder.u64("segment number")?,
        previous: decoder.u32("previous checksum")?,
        tail: LogTail {
            hard_state: fields::hard_state(&mut decoder)?,
            last_index: decoder.u64("last index")?,
            last_term: decoder.u64("last term")?,
        },
        segment_bytes: decoder.u64("segment bytes")?,
    };
    let length = bytes.len() - decoder.remaining();
    let written = decoder.u32("checksum")?;
    let found = crc32c::crc32c(&bytes[..length]);
    if written != found {
        return Err(WalError::HeaderChecksum { expected: written, found });
    }
    Ok((header, Chain::after_header(found, HEADER_BYTES)))
}

fn check_identity(header: &SegmentHeader, expected: &ExpectedSegment) -> Result<(), WalError> {
    let pairs = [
        ("cluster", expected.cluster.to_string(), header.cluster.to_string()),
        ("member", expected.member.to_string(), header.member.to_string()),
        ("incarnation", expected.incarnation.to_string(), header.incarnation.to_string()),
        ("segment number", expected.number.to_string(), header.number.to_string()),
    ];
    let differing = pairs.into_iter().find(|(_, expected, found)| expected != found);
    if let Some((what, expected, found)) = differing {
        return Err(WalError::Identity { what, expected, found });
    }
    match expected.previous {
        Some(previous) if previous != header.previous => Err(WalError::Identity {
            what: "previous segment checksum",
            expected: format!("{previous:#010x}"),
            found: format!("{:#010x}", header.previous),
        }),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
