//! Builds the values of a paged store from loaded records, such as those of a snapshot or a backup.

use super::files::{Files, IndexRun, ValueFile};
use super::record::{External, Position, RecordRef};
use super::values::Values;
use std::fmt;
use std::sync::Arc;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ReceivedValue {
    pub(crate) position: Position,
    /// The low half of the version's hash.
    pub(crate) hash: u64,
    pub(crate) address: u64,
}

/// The values that interrupted snapshot transfers have left on disk.
#[derive(Debug, Default)]
pub struct Received {
    pub(crate) values: Vec<ReceivedValue>,
    pub(crate) next_address: u64,
}

impl Received {
    /// The revision from which a new transfer must send values. This assumes that values arrived in revision
    /// order, which is nearly always true. If an earlier value is missing, the snapshot is rejected.
    pub fn resume_revision(&self) -> i64 {
        self.values.iter().map(|value| value.position.0).fold(0, i64::max)
    }

    /// The total size of the received values.
    pub fn size_bytes(&self) -> u64 {
        self.next_address
    }
}

pub(crate) struct Pager {
    /// The values from interrupted transfers, sorted by position.
    received: Vec<ReceivedValue>,
    values: Values,
    stubs: Vec<RecordRef>,
    bytes: Vec<u8>,
}

impl Default for Pager {
    fn default() -> Pager {
        Pager::resume(Received::default())
    }
}

impl Pager {
    pub(crate) fn resume(Received { values: mut received, next_address }: Received) -> Pager {
        received.sort_by_key(|value| value.position);
        Pager {
            received,
            values: Values::paged(Files::default(), next_address),
            stubs: Vec::new(),
            bytes: Vec::new(),
        }
    }

    /// Returns a copy of `stub` with the local address of its value, if that value has been received.
    pub(crate) fn find(&self, stub: &RecordRef) -> Option<RecordRef> {
        let at = self.received.binary_search_by_key(&stub.position(), |value| value.position).ok()?;
        let ReceivedValue { hash, address, .. } = self.received[at];
        let external = External { address, ..stub.external()? };
        (hash == stub.hash() as u64).then(|| RecordRef::stub(stub.header(), stub.key(), external))
    }

    /// Returns the record to index. If it is a stub, the value is buffered until `take_values`.
    pub(crate) fn page(&mut self, record: &RecordRef) -> RecordRef {
        let indexed = self.values.indexed(record);
        if !indexed.is_loaded() {
            self.stubs.push(indexed.clone());
            self.bytes.extend_from_slice(record.value());
        }
        indexed
    }

    /// Takes the stubs created since the last call, and their concatenated values.
    pub(crate) fn take_values(&mut self) -> (Vec<RecordRef>, Vec<u8>) {
        (std::mem::take(&mut self.stubs), std::mem::take(&mut self.bytes))
    }

    /// Builds the store's `Values` from these files. Pass the manifest's `next_address` if the files come
    /// from a manifest.
    pub(crate) fn finish(
        self,
        values: Vec<ValueFile>,
        runs: Vec<IndexRun>,
        next_address: Option<u64>,
    ) -> Result<Values, String> {
        let next_address = next_address.unwrap_or(self.values.next_address);
        let files = Files { values: values.into_iter().map(Arc::new).collect(), runs, ..Files::default() };
        if !files.are_disjoint() || files.values.last().is_some_and(|last| last.span().end > next_address) {
            return Err("the addresses of the value files overlap or are out of range".to_owned());
        }
        Ok(Values::paged(files, next_address))
    }
}

impl fmt::Debug for Pager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.values.fmt(f)
    }
}
