//! One version of one key, in one allocation.
//!
//! Keys and values arrive as slices of large buffers, which a record must not keep alive, so it copies them.
//! A record is either *loaded* and holds its value, or a *stub* that holds the value's address and checksums
//! (see `values`).
//!
//! ```text
//!   loaded   key | value | version, age, lease                                  | tail length
//!   stub     key |         version, age, lease, address, value length, digest   | tail length + STUB
//! ```
//!
//! The numbers in the tail are varints, because this layout determines the memory per key.

use super::varint::{self, put_varint};
use crate::ids::LeaseId;
use bytes::BufMut;
use std::fmt;
use triomphe::ThinArc;
use twox_hash::XxHash3_128;

/// The bytes charged per version in addition to its key and value. It is the same on every member.
pub const RECORD_OVERHEAD_BYTES: u64 = 96;

/// Set in the last byte of a stub.
const STUB: u8 = 0x80;
/// Set in `Stored::key_length` of a tombstone, so that counting live keys reads only the start of each
/// record.
const TOMBSTONE: u32 = 1 << 31;
/// The maximum size of a record's tail: five varints, the digest and the length byte.
const TAIL_BYTES_MAX: usize = 5 * 10 + Digest::BYTES + 1;

/// A main and a sub revision, which totally order all changes.
pub(crate) type Position = (i64, u32);

/// The fixed part of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    /// The main revision in which this generation of the key began; 0 for a tombstone.
    pub create_revision: i64,
    /// The main revision of this change.
    pub mod_revision: i64,
    /// The position of this change among those of its main revision, from 0.
    pub sub: u32,
    /// Changes since the key was created, this one included; 0 for a tombstone.
    pub version: i64,
    /// The lease the key is attached to, or 0.
    pub lease: LeaseId,
}

/// The address, length and checksums of a stub's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct External {
    pub(crate) address: u64,
    pub(crate) value_bytes: u32,
    pub(crate) digest: Digest,
}

/// Checksums that let the state hash and `HashKV` be computed without reading the value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Digest {
    /// XXH3-128 of the key followed by the value.
    pub(crate) content_hash: u128,
    /// CRC-32C of the value.
    pub(crate) value_crc: u32,
    /// Detects a flipped bit in the stub's copy of the key.
    pub(crate) key_parity: u8,
}

impl Digest {
    const BYTES: usize = 21;

    pub(crate) fn to_bytes(self) -> [u8; Digest::BYTES] {
        let mut bytes = [self.key_parity; Digest::BYTES];
        bytes[..16].copy_from_slice(&self.content_hash.to_le_bytes());
        bytes[16..20].copy_from_slice(&self.value_crc.to_le_bytes());
        bytes
    }

    pub(crate) fn from_bytes(bytes: [u8; Digest::BYTES]) -> Digest {
        let [hash @ .., a, b, c, d, key_parity] = bytes;
        Digest {
            content_hash: u128::from_le_bytes(hash),
            value_crc: u32::from_le_bytes([a, b, c, d]),
            key_parity,
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
struct Stored {
    mod_revision: i64,
    sub: u32,
    key_length: u32,
}

/// One version of one key, or a tombstone. It is immutable, reference-counted and pointer-sized.
#[derive(Clone)]
pub struct RecordRef(ThinArc<Stored, u8>);

pub(crate) fn key_parity(key: &[u8]) -> u8 {
    key.iter().fold(0, |parity, byte| parity ^ byte)
}

#[inline(always)]
fn varint(tail: &mut &[u8]) -> u64 {
    varint::varint(tail).expect("the tail was encoded by `build`")
}

impl RecordRef {
    /// Copies `key` and `value`. Panics if the key is 2 GiB or larger, which no request can be.
    pub fn new(header: RecordHeader, key: &[u8], value: &[u8]) -> RecordRef {
        RecordRef::build(header, key, value, None)
    }

    pub(crate) fn stub(header: RecordHeader, key: &[u8], external: External) -> RecordRef {
        RecordRef::build(header, key, &[], Some(external))
    }

    pub(super) fn build(
        header: RecordHeader,
        key: &[u8],
        value: &[u8],
        external: Option<External>,
    ) -> RecordRef {
        let RecordHeader { create_revision, mod_revision, sub, version, lease } = header;
        let key_length = u32::try_from(key.len()).ok().filter(|length| *length < TOMBSTONE);
        let key_length = key_length.expect("a key is below 2 GiB") | if version == 0 { TOMBSTONE } else { 0 };
        let mut tail = Vec::with_capacity(TAIL_BYTES_MAX);
        for number in [version, mod_revision.wrapping_sub(create_revision), lease.0] {
            put_varint(&mut tail, number.cast_unsigned());
        }
        if let Some(External { address, value_bytes, digest }) = external {
            put_varint(&mut tail, address);
            put_varint(&mut tail, value_bytes.into());
            tail.extend_from_slice(&digest.to_bytes());
        }
        let tail_bytes = u8::try_from(tail.len() + 1).expect("at most TAIL_BYTES_MAX");
        tail.push(tail_bytes | if external.is_some() { STUB } else { 0 });
        // Filled in place, so that a large value needs no temporary copy.
        let zeros = (0..key.len() + value.len() + tail.len()).map(|_| 0);
        let mut record = ThinArc::from_header_and_iter(Stored { mod_revision, sub, key_length }, zeros);
        record.with_arc_mut(|record| {
            let mut rest = triomphe::Arc::get_mut(record).expect("it is not shared yet").slice_mut();
            [key, value, &tail].into_iter().for_each(|part| rest.put_slice(part));
        });
        RecordRef(record)
    }

    /// Creates a tombstone, which ends a generation of `key`.
    pub fn tombstone(mod_revision: i64, sub: u32, key: &[u8]) -> RecordRef {
        let lease = LeaseId(0);
        RecordRef::new(RecordHeader { create_revision: 0, mod_revision, sub, version: 0, lease }, key, &[])
    }

    /// Returns a copy with an empty value.
    pub fn without_value(&self) -> RecordRef {
        RecordRef::new(self.header(), self.key(), &[])
    }

    /// The stub of a loaded record whose value is stored at `address`.
    pub(crate) fn to_stub(&self, address: u64) -> RecordRef {
        let value = self.value();
        let digest = Digest {
            content_hash: self.content_hash(),
            value_crc: crc32c::crc32c(value),
            key_parity: key_parity(self.key()),
        };
        let value_bytes = u32::try_from(value.len()).expect("a value is below 4 GiB");
        RecordRef::stub(self.header(), self.key(), External { address, value_bytes, digest })
    }

    /// The loaded form of a stub, or `None` if `value` does not match its hash.
    #[doc(hidden)]
    pub fn with_value(&self, value: &[u8]) -> Option<RecordRef> {
        let loaded = RecordRef::new(self.header(), self.key(), value);
        (loaded.content_hash() == self.content_hash()).then_some(loaded)
    }

    fn stored(&self) -> &Stored {
        &self.0.header.header
    }

    fn last_byte(&self) -> u8 {
        self.0.slice[self.0.slice.len() - 1]
    }

    /// Splits the record into its content (the key followed by the value, if any) and its tail.
    fn split(&self) -> (&[u8], &[u8]) {
        self.0.slice.split_at(self.0.slice.len() - usize::from(self.last_byte() & !STUB))
    }

    /// All fields except the key and the value.
    pub fn header(&self) -> RecordHeader {
        let (Stored { mod_revision, sub, .. }, mut tail) = (*self.stored(), self.split().1);
        let [version, age, lease] = [(); 3].map(|()| varint(&mut tail).cast_signed());
        let create_revision = mod_revision.wrapping_sub(age);
        RecordHeader { create_revision, mod_revision, sub, version, lease: LeaseId(lease) }
    }

    /// `None` if the record is loaded.
    pub(crate) fn external(&self) -> Option<External> {
        if self.is_loaded() {
            return None;
        }
        let mut tail = self.split().1;
        let [_, _, _, address, value_bytes] = [(); 5].map(|()| varint(&mut tail));
        let digest = Digest::from_bytes(*tail.first_chunk()?);
        Some(External { address, value_bytes: u32::try_from(value_bytes).ok()?, digest })
    }

    /// Whether `value` may be called. Only the server's own stores hold records that are not loaded.
    #[doc(hidden)]
    pub fn is_loaded(&self) -> bool {
        self.last_byte() & STUB == 0
    }

    /// The key.
    pub fn key(&self) -> &[u8] {
        &self.0.slice[..(self.stored().key_length & !TOMBSTONE) as usize]
    }

    /// The value; empty for a tombstone.
    pub fn value(&self) -> &[u8] {
        assert!(self.is_loaded(), "the value at revision {:?} was not loaded", self.position());
        &self.split().0[self.key().len()..]
    }

    /// The length of the value.
    pub fn value_bytes(&self) -> usize {
        self.external().map_or_else(|| self.value().len(), |external| external.value_bytes as usize)
    }

    /// The main revision in which this generation of the key began; 0 for a tombstone.
    pub fn create_revision(&self) -> i64 {
        self.header().create_revision
    }

    /// The main revision of this change.
    pub fn mod_revision(&self) -> i64 {
        self.stored().mod_revision
    }

    /// The position of this change among those of its main revision, from 0.
    pub fn sub(&self) -> u32 {
        self.stored().sub
    }

    /// The main and sub revision, which totally order all changes.
    pub fn position(&self) -> (i64, u32) {
        (self.mod_revision(), self.sub())
    }

    /// Changes since the key was created, this one included; 0 for a tombstone.
    pub fn version(&self) -> i64 {
        varint(&mut self.split().1).cast_signed()
    }

    /// The lease the key is attached to, or 0.
    pub fn lease(&self) -> LeaseId {
        self.header().lease
    }

    /// Whether this change deleted the key.
    pub fn is_tombstone(&self) -> bool {
        self.stored().key_length & TOMBSTONE != 0
    }

    /// This version's contribution to the size of the state, in bytes.
    pub fn size_bytes(&self) -> u64 {
        RECORD_OVERHEAD_BYTES + (self.key().len() + self.value_bytes()) as u64
    }

    /// Like `size_bytes`, but excludes the value if the record is a stub.
    pub(crate) fn resident_bytes(&self) -> u64 {
        RECORD_OVERHEAD_BYTES + self.split().0.len() as u64
    }

    pub(super) fn content_hash(&self) -> u128 {
        self.external().map_or_else(|| XxHash3_128::oneshot(self.split().0), |stub| stub.digest.content_hash)
    }

    /// The hash of this version. It covers the content hash of the key and value (`xxh3-128`) and all header
    /// fields, each encoded as fixed-width little-endian.
    pub fn hash(&self) -> u128 {
        version_hash(&self.header(), self.key(), self.content_hash())
    }
}

pub(super) fn version_hash(header: &RecordHeader, key: &[u8], content_hash: u128) -> u128 {
    let mut canonical = [0_u8; 56];
    canonical[..16].copy_from_slice(&content_hash.to_le_bytes());
    canonical[16..24].copy_from_slice(&header.create_revision.to_le_bytes());
    canonical[24..32].copy_from_slice(&header.mod_revision.to_le_bytes());
    canonical[32..40].copy_from_slice(&header.version.to_le_bytes());
    canonical[40..48].copy_from_slice(&header.lease.0.to_le_bytes());
    canonical[48..52].copy_from_slice(&header.sub.to_le_bytes());
    canonical[52..56].copy_from_slice(&(key.len() as u32).to_le_bytes());
    XxHash3_128::oneshot(&canonical)
}

impl PartialEq for RecordRef {
    fn eq(&self, other: &RecordRef) -> bool {
        self.stored() == other.stored() && self.0.slice == other.0.slice
    }
}

impl Eq for RecordRef {}

impl fmt::Debug for RecordRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (main, sub) = self.position();
        write!(f, "{}", self.key().escape_ascii())?;
        if self.is_tombstone() {
            return write!(f, " deleted@{main}.{sub}");
        }
        match self.external() {
            Some(external) => write!(f, "=({} bytes at {})", external.value_bytes, external.address)?,
            None => write!(f, "={}", self.value().escape_ascii())?,
        }
        write!(f, " @{main}.{sub}")?;
        write!(f, " create={} version={} lease={}", self.create_revision(), self.version(), self.lease().0)
    }
}
