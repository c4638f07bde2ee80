//! Bytes, as they come, to the sections of a snapshot, each of which is under a checksum.

use super::{MAGIC, MANIFEST_MAGIC, RUN_MAGIC, RUN_VERSION, SnapshotError, section};
use crate::codec::{DecodeError, Decoder, Encode};
use crate::command::UNIT_BYTES_MAX;
use crate::release::simulated::newest_release;
use bytes::{Buf, Bytes, BytesMut};

/// The magic number and the format version.
const PREAMBLE_BYTES: usize = 12;
/// Kind and length before a payload, checksum after it.
const SECTION_FRAME_BYTES: usize = 9;

/// No cluster counts so far.
const COUNTER_LIMIT: u64 = 1 << 62;

/// What goes up by one: far from where that would overflow.
pub(super) fn read_counter(from: &mut Decoder, what: &'static str) -> Result<u64, DecodeError> {
    let count = from.u64(what)?;
    if count >= COUNTER_LIMIT {
        return Err(from.error(what, format!("expected a value below {COUNTER_LIMIT}, found {count}")));
    }
    Ok(count)
}

/// Cuts what is pushed, in pieces of any size.
#[derive(Debug)]
pub(crate) struct Sections {
    accepted: &'static [[u8; 8]],
    /// The magic number that was found.
    pub(super) magic: [u8; 8],
    buffer: BytesMut,
    /// Offset of `buffer` in the whole snapshot.
    at: u64,
    crc: u32,
    is_over: bool,
}

/// Appends kind, length, payload, and the checksum of all that and of every section before.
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
    /// For a file that begins with one of these magic numbers.
    pub(crate) fn accepting(accepted: &'static [[u8; 8]]) -> Sections {
        Sections { accepted, magic: [0; 8], buffer: BytesMut::new(), at: 0, crc: 0, is_over: false }
    }

    /// Takes the next bytes in; `take` gets the kind and the payload of each section that is whole.
    pub(crate) fn push(
        &mut self,
        bytes: &[u8],
        mut take: impl FnMut(u8, Bytes) -> Result<(), String>,
    ) -> Result<(), SnapshotError> {
        self.buffer.extend_from_slice(bytes);
        if self.at == 0 && !self.take_preamble()? {
            return Ok(());
        }
        while let Some(section_bytes) = self.whole_section()? {
            let section = self.buffer.split_to(section_bytes).freeze();
            self.check(&section)?;
            let payload = section.slice(5..section.len() - 4);
            take(section[0], payload).map_err(|problem| self.error(problem))?;
            self.at += section_bytes as u64;
        }
        Ok(())
    }

    /// All was pushed. Where it ended, for what is found wrong with the whole.
    pub(crate) fn finish(self) -> Result<u64, SnapshotError> {
        if !self.is_over {
            return Err(self.error("truncated before the last section".to_owned()));
        }
        if !self.buffer.is_empty() {
            return Err(self.error(format!("{} trailing bytes after the last section", self.buffer.len())));
        }
        Ok(self.at)
    }

    /// Whether the preamble is there and good; `false` where more bytes are needed to tell.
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
    fn whole_section(&self) -> Result<Option<usize>, SnapshotError> {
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
        if self.is_over {
            return Err(self.error("unexpected section after the last one".to_owned()));
        }
        self.is_over = body[0] == section::END;
        Ok(())
    }
}

/// Whether the bytes of a snapshot are those that its writer wrote. No state is made of them, so it takes no memory.
#[derive(Debug)]
pub struct SnapshotCheck(Sections);

impl Default for SnapshotCheck {
    fn default() -> SnapshotCheck {
        SnapshotCheck(Sections::accepting(&[MAGIC, MANIFEST_MAGIC, RUN_MAGIC]))
    }
}

impl SnapshotCheck {
    /// Takes the next bytes in.
    ///
    /// # Errors
    /// They are damaged.
    pub fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.0.push(bytes, |_, _| Ok(()))
    }

    /// All was pushed.
    ///
    /// # Errors
    /// Something is missing, or is there that does not belong to it.
    pub fn finish(self) -> Result<(), SnapshotError> {
        self.0.finish().map(|_| ())
    }
}
