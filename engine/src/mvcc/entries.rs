//! Prefix-compressed versions in key order: the encoding of packed keys in memory and of index runs on disk.
//!
//! ```text
//!   entry   shared key bytes, suffix length, body length | key suffix | body
//!   body    mod revision, sub revision, version, age, lease, tagged value length
//!           | value, or address and digest
//! ```
//!
//! Numbers are varints. The body's length lets a search or a copy skip the body without decoding it.

use super::record::{Digest, External, Position, RecordHeader};
use super::varint::{put_varint, varint};
use super::version::Version;
use crate::ids::LeaseId;
use std::ops::Range;

/// The length of the common prefix.
pub(super) fn shared_bytes(left: &[u8], right: &[u8]) -> usize {
    let words = left.as_chunks::<8>().0.iter().zip(right.as_chunks::<8>().0);
    let whole = 8 * words.take_while(|(left, right)| left == right).count();
    whole + left[whole..].iter().zip(&right[whole..]).take_while(|(left, right)| left == right).count()
}

#[derive(Debug, Default)]
pub(crate) struct EntryWriter {
    bytes: Vec<u8>,
    count: usize,
    last_key: Vec<u8>,
    body: Vec<u8>,
}

impl EntryWriter {
    pub(super) fn with_capacity(capacity_bytes: usize) -> EntryWriter {
        EntryWriter { bytes: Vec::with_capacity(capacity_bytes), ..EntryWriter::default() }
    }

    pub(crate) fn push(&mut self, version: &Version<'_>) {
        let mut body = std::mem::take(&mut self.body);
        body.clear();
        put_body(&mut body, version);
        self.push_encoded(version.key, &body);
        self.body = body;
    }

    pub(super) fn push_encoded(&mut self, key: &[u8], body: &[u8]) {
        let shared = shared_bytes(&self.last_key, key);
        let suffix = &key[shared..];
        for length in [shared, suffix.len(), body.len()] {
            put_varint(&mut self.bytes, length as u64);
        }
        self.bytes.extend_from_slice(suffix);
        self.bytes.extend_from_slice(body);
        self.last_key.truncate(shared);
        self.last_key.extend_from_slice(suffix);
        self.count += 1;
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.last_key.clear();
        self.count = 0;
    }
}

pub(super) fn put_body(out: &mut Vec<u8>, version: &Version<'_>) {
    let RecordHeader { create_revision, mod_revision, sub, version: number, lease } = version.header;
    for field in [mod_revision, sub.into(), number, mod_revision.wrapping_sub(create_revision), lease.0] {
        put_varint(out, field.cast_unsigned());
    }
    match version.external {
        Some(External { address, value_bytes, digest }) => {
            put_varint(out, u64::from(value_bytes) << 1 | 1);
            put_varint(out, address);
            out.extend_from_slice(&digest.to_bytes());
        }
        None => {
            put_varint(out, (version.value.len() as u64) << 1);
            out.extend_from_slice(version.value);
        }
    }
}

/// Decodes an entry's body. Returns `None` if it is invalid.
#[inline(always)]
pub(super) fn decode<'a>(key: &'a [u8], mut body: &'a [u8]) -> Option<Version<'a>> {
    let from = &mut body;
    let (mod_revision, sub) = (varint(from)?.cast_signed(), u32::try_from(varint(from)?).ok()?);
    let version = varint(from)?.cast_signed();
    let create_revision = mod_revision.wrapping_sub(varint(from)?.cast_signed());
    let lease = LeaseId(varint(from)?.cast_signed());
    let header = RecordHeader { create_revision, mod_revision, sub, version, lease };
    let tagged_length = varint(from)?;
    let value_bytes = u32::try_from(tagged_length >> 1).ok()?;
    if tagged_length & 1 == 0 {
        let inline = Version { header, key, value: body, external: None, record: None };
        return (body.len() == value_bytes as usize).then_some(inline);
    }
    let address = varint(from)?;
    let external = Some(External { address, value_bytes, digest: Digest::from_bytes(body.try_into().ok()?) });
    (value_bytes > 0).then_some(Version { header, key, value: &[], external, record: None })
}

/// The position of a body's version, and whether it is a tombstone.
#[inline(always)]
pub(super) fn decode_head(mut body: &[u8]) -> Option<(Position, bool)> {
    let from = &mut body;
    Some(((varint(from)?.cast_signed(), u32::try_from(varint(from)?).ok()?), varint(from)? == 0))
}

/// The first key, which is stored in full.
pub(super) fn first_key(mut bytes: &[u8]) -> Option<&[u8]> {
    let [_, suffix_bytes, _] = lengths(&mut bytes)?;
    bytes.get(..suffix_bytes)
}

#[inline(always)]
fn lengths(from: &mut &[u8]) -> Option<[usize; 3]> {
    if let [shared @ ..0x80, suffix @ ..0x80, body @ ..0x80, ref rest @ ..] = **from {
        *from = rest;
        return Some([shared.into(), suffix.into(), body.into()]);
    }
    let mut length = || usize::try_from(varint(from)?).ok();
    Some([length()?, length()?, length()?])
}

/// Calls `visit` with each version and its encoded size.
pub(crate) fn for_each_entry(
    bytes: &[u8],
    mut visit: impl FnMut(&Version<'_>, u64),
) -> Result<(), &'static str> {
    let mut cursor = EntryCursor { bytes, ..EntryCursor::default() };
    while cursor.has_next() {
        let start = cursor.body.end;
        let version = cursor.advance().and_then(|()| cursor.version()).ok_or("invalid index entry")?;
        visit(&version, (cursor.body.end - start) as u64);
    }
    Ok(())
}

/// A cursor over encoded entries, initially positioned before the first.
#[derive(Debug, Default)]
pub(super) struct EntryCursor<B> {
    bytes: B,
    key: Vec<u8>,
    body: Range<usize>,
}

impl<B: AsRef<[u8]>> EntryCursor<B> {
    /// Moves the cursor to the start of `bytes`, before the first entry.
    pub(super) fn reset(&mut self, bytes: B) {
        (self.bytes, self.body) = (bytes, 0..0);
        self.key.clear();
    }

    pub(super) fn has_next(&self) -> bool {
        self.body.end < self.bytes.as_ref().len()
    }

    /// Moves to the next entry. Returns `None` if it is missing or invalid.
    #[inline(always)]
    pub(super) fn advance(&mut self) -> Option<()> {
        let bytes = self.bytes.as_ref();
        let mut from = &bytes[self.body.end..];
        let [shared, suffix_bytes, body_bytes] = lengths(&mut from)?;
        let suffix = from.split_off(..suffix_bytes)?;
        if shared > self.key.len() || body_bytes > from.len() {
            return None;
        }
        self.key.truncate(shared);
        self.key.extend_from_slice(suffix);
        let start = bytes.len() - from.len();
        self.body = start..start + body_bytes;
        Some(())
    }

    pub(super) fn key(&self) -> &[u8] {
        &self.key
    }

    pub(super) fn body(&self) -> &[u8] {
        &self.bytes.as_ref()[self.body.clone()]
    }

    #[inline]
    pub(super) fn version(&self) -> Option<Version<'_>> {
        decode(&self.key, self.body())
    }
}
