//! The layout of a value file: concatenated values, then a footer that maps addresses to offsets.
//!
//! Values have no checksums here. Each is verified against the hash in its stub when it is read.

use crate::codec::{DecodeError, Decoder, Encode};
use crate::mvcc::{Extent, FileId, RecordRef, ValueFile};
use bytes::Bytes;

const MAGIC: [u8; 8] = *b"DETCDVAL";
const VERSION: u32 = 1;
/// The exclusive upper bound on addresses and file sizes, so that their sums cannot overflow. No member
/// writes this many bytes.
const ADDRESS_LIMIT: u64 = 1 << 62;

/// Tracks the values that are appended to a file, and encodes its footer.
#[derive(Debug)]
pub struct ValueFileWriter(ValueFile);

impl ValueFileWriter {
    /// Creates a writer for an empty file.
    pub fn new(id: FileId) -> ValueFileWriter {
        ValueFileWriter(ValueFile { id, extents: Vec::new(), data_bytes: 0 })
    }

    /// The offset of the next value.
    pub fn data_bytes(&self) -> u64 {
        self.0.data_bytes
    }

    /// Notes that the value of a stub was appended. Addresses must ascend.
    pub fn push(&mut self, stub: &RecordRef) {
        let external = stub.external().expect("only stubs have values in files");
        let file = &mut self.0;
        let end = (!file.extents.is_empty()).then(|| file.span().end);
        assert!(end <= Some(external.address), "address {} follows {end:?}", external.address);
        if end != Some(external.address) {
            file.extents.push(Extent { address: external.address, offset: file.data_bytes });
        }
        file.data_bytes += u64::from(external.value_bytes);
    }

    /// The footer to append, and the finished file. Panics if it has no value.
    pub fn finish(self) -> (Vec<u8>, ValueFile) {
        let mut file = self.0;
        assert!(file.data_bytes > 0, "a value file is never empty");
        file.extents.shrink_to_fit();
        let mut footer = MAGIC.to_vec();
        footer.put_u32_field(VERSION);
        footer.put_u64_field(file.id.number());
        footer.put_u32_field(u32::try_from(file.extents.len()).expect("a file has fewer than 2^32 values"));
        for extent in &file.extents {
            footer.put_u64_field(extent.address);
            footer.put_u64_field(extent.offset);
        }
        footer.put_u32_field(crc32c::crc32c(&footer));
        (footer, file)
    }
}

impl ValueFile {
    /// Guesses the layout of a file whose footer is lost, assuming that its values follow those of the
    /// previous file. `relocate` later replaces the guess. A wrong guess only makes values unreadable,
    /// because each is verified against its hash.
    pub fn guess(id: FileId, data_bytes: u64, previous: Option<&ValueFile>) -> ValueFile {
        let address = previous.map_or(0, |previous| previous.span().end);
        ValueFile { id, extents: vec![Extent { address, offset: 0 }], data_bytes }
    }

    /// Decodes the footer that follows `data_bytes` bytes of values.
    ///
    /// # Errors
    /// The footer is corrupt or belongs to another file.
    pub fn decode(id: FileId, data_bytes: u64, footer: Bytes) -> Result<ValueFile, DecodeError> {
        let checksum = crc32c::crc32c(&footer[..footer.len().saturating_sub(4)]);
        let mut from = Decoder::new(footer);
        if (from.array("magic number")?, from.u32("version")?) != (MAGIC, VERSION) {
            return Err(from.error("value file footer", "unknown magic number or version"));
        }
        let number = from.u64("file number")?;
        let count = from.count("extents", 16)?;
        let extent = |_| Ok(Extent { address: from.u64("address")?, offset: from.u64("offset")? });
        let extents: Vec<Extent> = (0..count).map(extent).collect::<Result<_, DecodeError>>()?;
        if from.u32("checksum")? != checksum {
            return Err(from.error("value file footer", "checksum mismatch"));
        }
        if number != id.number() {
            return Err(from.error("file number", format!("expected {}, found {number}", id.number())));
        }
        if !are_valid(&extents, data_bytes) {
            return Err(from.error("extents", "out of order or out of range"));
        }
        from.finish("value file footer")?;
        Ok(ValueFile { id, extents, data_bytes })
    }
}

fn are_valid(extents: &[Extent], data_bytes: u64) -> bool {
    let is_in_range = |extent: &Extent| extent.address < ADDRESS_LIMIT && extent.offset < data_bytes;
    let ascends = |pair: &[Extent]| {
        pair[0].offset < pair[1].offset
            && pair[0].address + (pair[1].offset - pair[0].offset) < pair[1].address
    };
    data_bytes < ADDRESS_LIMIT
        && extents.first().is_some_and(|first| first.offset == 0)
        && extents.iter().all(is_in_range)
        && extents.windows(2).all(ascends)
}
