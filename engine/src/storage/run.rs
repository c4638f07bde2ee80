//! The layout of an index run: index entries in any order, in the checksummed sections that snapshots use.

use crate::codec::Encode;
use crate::ids::LeaseId;
use crate::mvcc::{Digest, External, FileId, IndexRun, RecordHeader, RecordRef};
use crate::snapshot::{RUN_MAGIC, Sections, SnapshotError, put_section, section};
use bytes::Buf;
use prost::encoding::{decode_varint, encode_varint};

const VERSION: u32 = 1;

/// Encodes a run, one section at a time.
#[derive(Debug, Default)]
pub struct RunWriter {
    is_begun: bool,
    crc: u32,
    weight_bytes: u64,
}

impl RunWriter {
    /// The next bytes of the file.
    pub fn push<'a>(&mut self, records: impl IntoIterator<Item = &'a RecordRef>) -> Vec<u8> {
        let mut payload = Vec::new();
        for record in records {
            self.weight_bytes += record.resident_bytes();
            put_entry(&mut payload, record);
        }
        self.section(section::ENTRIES, &payload)
    }

    /// The last bytes of the file, and the finished run.
    pub fn finish(mut self, id: FileId) -> (Vec<u8>, IndexRun) {
        (
            self.section(section::END, &id.number().to_le_bytes()),
            IndexRun { id, weight_bytes: self.weight_bytes },
        )
    }

    fn section(&mut self, kind: u8, payload: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(payload.len() + 32);
        if !std::mem::replace(&mut self.is_begun, true) {
            out.extend_from_slice(&RUN_MAGIC);
            out.put_u32_field(VERSION);
        }
        put_section(&mut out, &mut self.crc, kind, payload);
        out
    }
}

fn put_entry(out: &mut Vec<u8>, record: &RecordRef) {
    let RecordHeader { create_revision, mod_revision, sub, version, lease } = record.header();
    let age = mod_revision.wrapping_sub(create_revision);
    for number in [mod_revision, sub.into(), version, age, lease.0] {
        encode_varint(number.cast_unsigned(), out);
    }
    encode_varint(record.key().len() as u64, out);
    out.extend_from_slice(record.key());
    encode_varint((record.value_bytes() as u64) << 1 | u64::from(!record.is_loaded()), out);
    match record.external() {
        Some(External { address, digest, .. }) => {
            encode_varint(address, out);
            out.extend_from_slice(&digest.content_hash.to_le_bytes());
            out.put_u32_field(digest.value_crc);
        }
        None => out.extend_from_slice(record.value()),
    }
}

fn read_entry(from: &mut &[u8]) -> Option<RecordRef> {
    let number = |from: &mut &[u8]| decode_varint(from).ok();
    let (mod_revision, sub) = (number(from)?.cast_signed(), u32::try_from(number(from)?).ok()?);
    let (version, age, lease) = (number(from)?.cast_signed(), number(from)?.cast_signed(), number(from)?);
    let create_revision = mod_revision.wrapping_sub(age);
    let header =
        RecordHeader { create_revision, mod_revision, sub, version, lease: LeaseId(lease.cast_signed()) };
    let key_bytes = usize::try_from(number(from)?).ok()?;
    let key = from.split_off(..key_bytes)?;
    let tagged_length = number(from)?;
    let value_bytes = u32::try_from(tagged_length >> 1).ok()?;
    if tagged_length & 1 == 0 {
        return Some(RecordRef::new(header, key, from.split_off(..value_bytes as usize)?));
    }
    let address = number(from)?;
    let digest =
        Digest { content_hash: from.try_get_u128_le().ok()?, value_crc: from.try_get_u32_le().ok()? };
    (value_bytes > 0).then(|| RecordRef::stub(header, key, External { address, value_bytes, digest }))
}

/// Decodes a run that is pushed in chunks of any size.
#[derive(Debug)]
pub struct RunReader {
    id: FileId,
    sections: Sections,
    weight_bytes: u64,
}

impl RunReader {
    /// For the file of this ID.
    pub fn new(id: FileId) -> RunReader {
        RunReader { id, sections: Sections::accepting(&[RUN_MAGIC]), weight_bytes: 0 }
    }

    /// Returns the entries that these bytes complete.
    ///
    /// # Errors
    /// The run is corrupt, or is another file's.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Vec<RecordRef>, SnapshotError> {
        let mut records = Vec::new();
        self.sections.push(bytes, |kind, payload| match kind {
            section::ENTRIES => {
                let mut from = payload.as_ref();
                while !from.is_empty() {
                    let record = read_entry(&mut from).ok_or("invalid index entry")?;
                    self.weight_bytes += record.resident_bytes();
                    records.push(record);
                }
                Ok(())
            }
            section::END if *payload == self.id.number().to_le_bytes() => Ok(()),
            section::END => Err("the index run belongs to another file".to_owned()),
            other => Err(format!("unknown section kind {other}")),
        })?;
        Ok(records)
    }

    /// # Errors
    /// The run is truncated.
    pub fn finish(self) -> Result<IndexRun, SnapshotError> {
        self.sections.finish()?;
        Ok(IndexRun { id: self.id, weight_bytes: self.weight_bytes })
    }
}
