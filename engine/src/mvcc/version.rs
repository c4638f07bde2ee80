//! A borrowed form of a version, which lets a scan examine packed keys without allocating records for them.

use super::record::{
    External, Position, RECORD_OVERHEAD_BYTES, RecordHeader, RecordRef, key_parity, version_hash,
};
use twox_hash::XxHash3_128;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Version<'a> {
    pub(crate) header: RecordHeader,
    pub(crate) key: &'a [u8],
    /// The value, which is empty for a stub.
    pub(crate) value: &'a [u8],
    pub(crate) external: Option<External>,
    /// The record that this version borrows from, or `None` if the version is packed.
    pub(crate) record: Option<&'a RecordRef>,
}

impl Version<'_> {
    pub(crate) fn of(record: &RecordRef) -> Version<'_> {
        let (header, external) = (record.header(), record.external());
        let value = if record.is_loaded() { record.value() } else { &[] };
        Version { header, key: record.key(), value, external, record: Some(record) }
    }

    pub(crate) fn to_record(self) -> RecordRef {
        let build = || RecordRef::build(self.header, self.key, self.value, self.external);
        self.record.cloned().unwrap_or_else(build)
    }

    pub(crate) fn position(&self) -> Position {
        (self.header.mod_revision, self.header.sub)
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        self.header.version == 0
    }

    pub(crate) fn external_bytes(&self) -> u64 {
        self.external.map_or(0, |external| external.value_bytes.into())
    }

    pub(crate) fn resident_bytes(&self) -> u64 {
        RECORD_OVERHEAD_BYTES + (self.key.len() + self.value.len()) as u64
    }

    /// Returns false if a bit of a stub's key has flipped, which `hash` does not detect.
    pub(crate) fn is_key_intact(&self) -> bool {
        self.external.is_none_or(|external| external.digest.key_parity == key_parity(self.key))
    }

    /// Equal to `RecordRef::hash`.
    pub(crate) fn hash(&self) -> u128 {
        let content_hash = match (self.external, self.record) {
            (Some(external), _) => external.digest.content_hash,
            (None, Some(record)) => record.content_hash(),
            (None, None) => XxHash3_128::oneshot(&[self.key, self.value].concat()),
        };
        version_hash(&self.header, self.key, content_hash)
    }
}
