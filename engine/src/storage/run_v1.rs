//! The entries of version 1 index runs, used by directory format 2. They are unsorted and hold whole keys.

use crate::codec::Encode;
use crate::ids::LeaseId;
use crate::mvcc::{Digest, External, RecordHeader, RecordRef, key_parity};
use bytes::Buf;
use prost::encoding::{decode_varint, encode_varint};

pub(super) fn put_entry(out: &mut Vec<u8>, record: &RecordRef) {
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

pub(super) fn read_entry(from: &mut &[u8]) -> Option<RecordRef> {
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
    let digest = Digest {
        content_hash: from.try_get_u128_le().ok()?,
        value_crc: from.try_get_u32_le().ok()?,
        key_parity: key_parity(key),
    };
    (value_bytes > 0).then(|| RecordRef::stub(header, key, External { address, value_bytes, digest }))
}
