//! The `key` bucket: every version of every key, in revision order.
//!
//! A version's bucket key is its main revision (8 bytes, big-endian), `_`, its sub revision (8 bytes,
//! big-endian), and a trailing `t` for a tombstone. Its value is an `mvccpb.KeyValue`, in which a tombstone
//! sets only the key.

use super::crc::Checksum;
use super::protobuf::{self, KeyValue};
use crate::ids::LeaseId;
use crate::mvcc::{Position, RecordHeader, RecordRef, Version};
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len};

/// The bucket's name.
pub(super) const NAME: &[u8] = b"key";

/// `KeyValue.value`.
const VALUE_TAG: u32 = 5;

/// Main revision, `_`, sub revision.
const REVISION_BYTES: usize = 17;

/// Encodes a revision as etcd does, without a tombstone marker.
pub(super) fn revision(main: i64, sub: u32) -> [u8; REVISION_BYTES] {
    let mut bytes = [b'_'; REVISION_BYTES];
    bytes[..8].copy_from_slice(&main.to_be_bytes());
    bytes[9..].copy_from_slice(&u64::from(sub).to_be_bytes());
    bytes
}

/// Appends the bucket key of a version.
pub(super) fn put_key(out: &mut Vec<u8>, record: &RecordRef) {
    put_position(out, record.position(), record.is_tombstone());
}

fn put_position(out: &mut Vec<u8>, (main, sub): Position, is_tombstone: bool) {
    out.extend_from_slice(&revision(main, sub));
    if is_tombstone {
        out.push(b't');
    }
}

/// Calls `visit` with the tag, wire type, varint and payload of each field of the version's `KeyValue` that
/// is not at its default. Hashes and backups encode every version, and the derived encoder would need a copy
/// of each value. The payload of a stub's value is empty.
fn for_each_field(version: &Version<'_>, mut visit: impl FnMut(u32, WireType, u64, &[u8])) {
    let mut field = |tag, wire_type, varint: u64, payload: &[u8]| {
        if varint != 0 {
            visit(tag, wire_type, varint, payload);
        }
    };
    field(1, WireType::LengthDelimited, version.key.len() as u64, version.key);
    if !version.is_tombstone() {
        let header = version.header;
        for (tag, number) in [(2, header.create_revision), (3, header.mod_revision), (4, header.version)] {
            field(tag, WireType::Varint, number.cast_unsigned(), &[]);
        }
        field(
            VALUE_TAG,
            WireType::LengthDelimited,
            version.value.len() as u64 + version.external_bytes(),
            version.value,
        );
        field(6, WireType::Varint, header.lease.0.cast_unsigned(), &[]);
    }
}

/// Appends the bucket value of a version.
pub(super) fn put_value(out: &mut Vec<u8>, record: &RecordRef) {
    assert!(record.is_loaded(), "the value at revision {:?} was not loaded", record.position());
    for_each_field(&Version::of(record), |tag, wire_type, varint, payload| {
        encode_key(tag, wire_type, out);
        encode_varint(varint, out);
        out.extend_from_slice(payload);
    });
}

/// The checksum of the bytes that `put_key` and `put_value` append. It does not read the value of a stub.
pub(super) fn checksum(version: &Version<'_>, scratch: &mut Vec<u8>) -> Checksum {
    let mut checksum = Checksum::default();
    scratch.clear();
    put_position(scratch, version.position(), version.is_tombstone());
    for_each_field(version, |tag, wire_type, varint, payload| {
        encode_key(tag, wire_type, scratch);
        encode_varint(varint, scratch);
        scratch.extend_from_slice(payload);
        if let Some(external) = version.external.filter(|_| tag == VALUE_TAG) {
            checksum.push_bytes(scratch);
            checksum
                .push(Checksum { crc: external.digest.value_crc, size_bytes: external.value_bytes.into() });
            scratch.clear();
        }
    });
    checksum.push_bytes(scratch);
    checksum
}

/// How many bytes `put_value` appends.
pub(super) fn value_bytes(record: &RecordRef) -> usize {
    let mut bytes = 0;
    for_each_field(&Version::of(record), |tag, wire_type, varint, _| {
        let payload_bytes = if wire_type == WireType::Varint { 0 } else { varint as usize };
        bytes += key_len(tag) + encoded_len_varint(varint) + payload_bytes;
    });
    bytes
}

/// Decodes a bucket entry. The entry with which etcd records a revision bump has an empty key.
pub(super) fn decode(key: &[u8], value: &[u8]) -> Result<RecordRef, String> {
    let (mod_revision, sub, is_tombstone) = decode_key(key)?;
    let kv: KeyValue = protobuf::decode(value)?;
    if is_tombstone || kv.key.is_empty() {
        return Ok(RecordRef::tombstone(mod_revision, sub, &kv.key));
    }
    let KeyValue { create_revision, version, lease, .. } = kv;
    let header =
        RecordHeader { create_revision, mod_revision: kv.mod_revision, sub, version, lease: LeaseId(lease) };
    if header.mod_revision != mod_revision {
        return Err(format!(
            "key-value with mod revision {} is stored under revision {mod_revision}",
            header.mod_revision
        ));
    }
    if header.version < 1 {
        return Err(format!("invalid key version {} at revision {mod_revision}", header.version));
    }
    Ok(RecordRef::new(header, &kv.key, &kv.value))
}

/// Returns the main revision, the sub revision, and whether the entry is a tombstone.
fn decode_key(key: &[u8]) -> Result<(i64, u32, bool), String> {
    let problem = || format!("{:?} is not a revision", key.escape_ascii().to_string());
    let is_tombstone = match &key.get(REVISION_BYTES..).ok_or_else(problem)? {
        [] => false,
        [b't'] => true,
        _ => return Err(problem()),
    };
    let (main, sub) = decode_revision(key).ok_or_else(problem)?;
    Ok((main, sub, is_tombstone))
}

/// Decodes the main and sub revision at the start of `bytes`.
pub(super) fn decode_revision(bytes: &[u8]) -> Option<(i64, u32)> {
    let number = |bytes: &[u8]| bytes.try_into().ok().map(u64::from_be_bytes);
    let (main, rest) = bytes.split_at_checked(8)?;
    let (separator, sub) = rest.get(..9)?.split_first()?;
    let main = i64::try_from(number(main)?).ok()?;
    let sub = u32::try_from(number(sub)?).ok()?;
    (*separator == b'_').then_some((main, sub))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_and_tombstone_round_trip() {
        let (create_revision, mod_revision, sub, version) = (2, 300, 1, 5);
        let header = RecordHeader { create_revision, mod_revision, sub, version, lease: LeaseId(-1) };
        let record = RecordRef::new(header, b"k", b"val");
        let (mut key, mut value) = (Vec::new(), Vec::new());
        put_key(&mut key, &record);
        put_value(&mut value, &record);
        assert_eq!(key, b"\0\0\0\0\0\0\x01\x2c_\0\0\0\0\0\0\0\x01");
        let lease = b"\x30\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01";
        assert_eq!(value, [&b"\x0a\x01k\x10\x02\x18\xac\x02\x20\x05\x2a\x03val"[..], lease].concat());
        assert_eq!(value.len(), value_bytes(&record));
        assert_eq!(decode(&key, &value), Ok(record));
        let tombstone = RecordRef::tombstone(3, 0, b"k");
        let (mut key, mut value) = (Vec::new(), Vec::new());
        put_key(&mut key, &tombstone);
        put_value(&mut value, &tombstone);
        assert_eq!(key, b"\0\0\0\0\0\0\0\x03_\0\0\0\0\0\0\0\0t");
        assert_eq!(value, b"\x0a\x01k");
        assert_eq!(value.len(), value_bytes(&tombstone));
        assert_eq!(decode(&key, &value), Ok(tombstone));
    }
}
