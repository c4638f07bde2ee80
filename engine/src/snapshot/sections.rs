//! Splits a snapshot's byte stream into checksummed sections.

use super::{MAGIC, MANIFEST_MAGIC, RUN_MAGIC, RUN_VERSION, SnapshotError, section};
use crate::codec::{DecodeError, Decoder, Encode};
use crate::command::UNIT_BYTES_MAX;
use crate::release::simulated::newest_release;
use bytes::{Buf, Bytes, BytesMut};

/// The magic number and the format version.
const PREAMBLE_BYTES: usize = 12;
/// The kind and length before a payload, and the checksum after it.
const SECTION_FRAME_BYTES: usize = 9;

/// The exclusive upper bound on decoded counters. No real counter reaches it.
const COUNTER_LIMIT: u64 = 1 << 62;

/// Reads a counter, and rejects values so large that incrementing could overflow.
pub(super) fn read_counter(from: &mut Decoder, what: &'static str) -> Result<u64, DecodeError> {
    let count = from.u64(what)?;
    if count >= COUNTER_LIMIT {
        return Err(from.error(what, format!("expected a value below {COUNTER_LIMIT}, found {count}")));
    }
    Ok(count)
}

/// Splits input that is pushed in chunks of any size into sections.
#[derive(Debug)]
pub(crate) struct Sections {
    accepted: &'static [[u8; 8]],
    /// The magic number that was found.
    pub(super) magic: [u8; 8],
    buffer: BytesMut,
    /// Offset of `buffer` in the whole snapshot.
    at: u64,
    crc: u32,
    is_finished: bool,
}

/// Appends a section: its kind, length and payload, and a running checksum over it and all earlier sections.
pub(crate) fn put_section(out: &mut Vec<u8>, crc: &mut u32, kind: u8, payload: &[u8]) {
    put_section_with(out, crc, kind, |out| out.extend_from_slice(payload));
}

/// Like `put_section`, for a payload that is encoded in place.
pub(super) fn put_section_with(
    out: &mut Vec<u8>,
    crc: &mut u32,
    kind: u8,
    put_payload: impl FnOnce(&mut Vec<u8>),
) {
    let start = out.len();
    out.put_u8_field(kind);
    out.put_u32_field(0);
    put_payload(out);
    let payload_bytes = u32::try_from(out.len() - start - 5).expect("a section is below 4 GiB");
    out[start + 1..start + 5].copy_from_slice(&payload_bytes.to_le_bytes());
    *crc = crc32c::crc32c_append(*crc, &out[start..]);
    out.put_u32_field(*crc);
}

impl Default for Sections {
    fn default() -> Sections {
        Sections::accepting(&[MAGIC])
    }
}

impl Sections {
    /// Creates a parser for a file that begins with one of these magic numbers.
    pub(crate) fn accepting(accepted: &'static [[u8; 8]]) -> Sections {
        Sections { accepted, magic: [0; 8], buffer: BytesMut::new(), at: 0, crc: 0, is_finished: false }
    }

    /// Processes the next bytes, and calls `take` with the kind and payload of each complete section.
    pub(crate) fn push(
        &mut self,
        bytes: &[u8],
        mut take: impl FnMut(u8, Bytes) -> Result<(), String>,
    ) -> Result<(), SnapshotError> {
        self.buffer.extend_from_slice(bytes);
        if self.at == 0 && !self.take_preamble()? {
            return Ok(());
        }
        while let Some(section_bytes) = self.complete_section_bytes()? {
            let section = self.buffer.split_to(section_bytes).freeze();
            self.check(&section)?;
            let payload = section.slice(5..section.len() - 4);
            take(section[0], payload).map_err(|problem| self.error(problem))?;
            self.at += section_bytes as u64;
        }
        Ok(())
    }

    /// Checks that the input is complete. Returns the end offset, for errors that concern the whole snapshot.
    pub(crate) fn finish(self) -> Result<u64, SnapshotError> {
        if !self.is_finished {
            return Err(self.error("truncated before the last section".to_owned()));
        }
        if !self.buffer.is_empty() {
            return Err(self.error(format!("{} trailing bytes after the last section", self.buffer.len())));
        }
        Ok(self.at)
    }

    /// Validates and consumes the preamble. Returns false if more bytes are needed.
    fn take_preamble(&mut self) -> Result<bool, SnapshotError> {
        if self.buffer.len() < PREAMBLE_BYTES {
            return Ok(false);
        }
        self.magic.copy_from_slice(&self.buffer[..8]);
        if !self.accepted.contains(&self.magic) {
            return Err(self.error("not a detcd snapshot: the magic number is missing".to_owned()));
        }
        let version: [u8; 4] = self.buffer[8..12].try_into().expect("four bytes");
        let version = u32::from_le_bytes(version);
        let format_max = if self.magic == RUN_MAGIC { RUN_VERSION } else { newest_release().format() };
        if !(1..=u32::from(format_max)).contains(&version) {
            return Err(self.error(format!("format version 1 to {format_max} expected, {version} found")));
        }
        self.buffer.advance(PREAMBLE_BYTES);
        self.at = PREAMBLE_BYTES as u64;
        Ok(true)
    }

    fn error(&self, problem: String) -> SnapshotError {
        SnapshotError { at: self.at, problem }
    }

    /// The size of the next section, frame included, if all of it is in the buffer.
    fn complete_section_bytes(&self) -> Result<Option<usize>, SnapshotError> {
        let rest = &self.buffer;
        let Some(length) = rest.get(1..5) else {
            return Ok(None);
        };
        let payload_bytes = u32::from_le_bytes(length.try_into().expect("four bytes")) as usize;
        if payload_bytes > UNIT_BYTES_MAX {
            return Err(self.error(format!("invalid section length of {payload_bytes} bytes")));
        }
        let section_bytes = payload_bytes + SECTION_FRAME_BYTES;
        Ok((rest.len() >= section_bytes).then_some(section_bytes))
    }

    fn check(&mut self, section: &[u8]) -> Result<(), SnapshotError> {
        let (body, stored) = section.split_at(section.len() - 4);
        let stored = u32::from_le_bytes(stored.try_into().expect("four bytes"));
        self.crc = crc32c::crc32c_append(self.crc, body);
        if self.crc != stored {
            return Err(
                self.error(format!("checksum mismatch: {stored:08x} stored, {:08x} computed", self.crc))
            );
        }
        if self.is_finished {
            return Err(self.error("unexpected section after the last one".to_owned()));
        }
        self.is_finished = body[0] == section::END;
        Ok(())
    }
}

/// Verifies a snapshot's checksums without building a state, so it buffers only one section at a time.
#[derive(Debug)]
pub struct SnapshotCheck(Sections);

impl Default for SnapshotCheck {
    fn default() -> SnapshotCheck {
        SnapshotCheck(Sections::accepting(&[MAGIC, MANIFEST_MAGIC, RUN_MAGIC]))
    }
}

impl SnapshotCheck {
    /// Processes the next bytes.
    ///
    /// # Errors
    /// The bytes are corrupt.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.0.push(bytes, |_, _| Ok(()))
    }

    /// Finishes the check, after all bytes have been pushed.
    ///
    /// # Errors
    /// The snapshot is truncated or has trailing bytes.
    pub fn finish(self) -> Result<(), SnapshotError> {
        self.0.finish().map(|_| ())
    }
}
