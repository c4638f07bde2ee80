//! Locates a store's values, which are in their records, in a write buffer or in a file. See
//! [`crate::storage`] for the design.

use super::buffer::{Buffer, Buffered};
use super::files::{FileChanges, Files};
use super::record::{Position, RecordRef};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A value up to this size takes no more memory than a stub's address and checksums.
const INLINE_BYTES_MAX: usize = 28;

/// The values of one view. Cheap to clone. It keeps the view's files on disk, but not its index in memory.
#[derive(Clone, Default)]
pub struct Values {
    /// The store's files. `None` if the store keeps all values in memory.
    pub(crate) files: Option<Arc<Files>>,
    pub(crate) active: Buffer,
    pub(crate) next_address: u64,
    provided: Option<Arc<Provided>>,
}

/// The location of a value on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Location {
    /// The number of a value file.
    pub file: u64,
    /// The byte offset in that file.
    pub offset: u64,
}

/// Values, or their first bytes, that were loaded for a command or a read.
#[derive(Clone, Default)]
pub struct Provided {
    prefixes: BTreeMap<Position, Bytes>,
    size_bytes: usize,
}

impl Provided {
    fn insert(&mut self, position: Position, prefix: Bytes) {
        if self.prefixes.get(&position).is_none_or(|known| known.len() < prefix.len()) {
            self.size_bytes += prefix.len();
            self.prefixes.insert(position, prefix);
        }
    }
}

/// A stub, and how many bytes of its value are needed.
pub(crate) type Need = (RecordRef, usize);

/// Values that must be loaded before a command or a read can run.
#[derive(Debug)]
pub struct Missing {
    values: Values,
    /// The records from index `done` on are stubs.
    records: Vec<RecordRef>,
    lengths: Vec<usize>,
    done: usize,
    provided: Provided,
}

impl Missing {
    /// The `Values` in which to locate the missing values.
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// The memory that the values will take once loaded.
    pub fn size_bytes(&self) -> usize {
        self.lengths.iter().sum()
    }

    /// The remaining records. The caller loads the first few, and calls again until there are none.
    pub fn pending(&mut self) -> &mut [RecordRef] {
        while let Some(record) = self.records.get_mut(self.done).filter(|record| record.is_loaded()) {
            let prefix = Bytes::copy_from_slice(&record.value()[..self.lengths[self.done]]);
            self.provided.insert(record.position(), prefix);
            *record = record.without_value();
            self.done += 1;
        }
        &mut self.records[self.done..]
    }

    /// Returns the values loaded before the first pending one, or `None` if there are none.
    pub fn finish_early(mut self) -> Option<Provided> {
        self.pending();
        (self.done > 0).then_some(self.provided)
    }

    /// Returns the loaded values. Panics if any record is pending.
    pub fn finish(mut self) -> Provided {
        assert!(self.pending().is_empty(), "not all missing values were loaded");
        self.provided
    }
}

impl Values {
    pub(crate) fn paged(files: Files, next_address: u64) -> Values {
        Values { files: Some(Arc::new(files)), next_address, ..Values::default() }
    }

    pub(crate) fn is_paged(&self) -> bool {
        self.files.is_some()
    }

    /// Returns the record to put in the index. If that is a stub, it is assigned the next address.
    pub(crate) fn indexed(&mut self, record: &RecordRef) -> RecordRef {
        if !self.is_paged() || record.value().len() <= tunable!(InlineValueBytes, INLINE_BYTES_MAX) {
            return record.clone();
        }
        let stub = record.to_stub(self.next_address);
        self.next_address += record.value().len() as u64;
        stub
    }

    /// Adds a new version to the write buffer.
    pub(crate) fn buffer(&mut self, indexed: &RecordRef, loaded: &RecordRef, hash: u128) {
        if self.is_paged() {
            let loaded = (!indexed.is_loaded()).then(|| loaded.clone());
            self.active.push(Buffered { indexed: indexed.clone(), loaded }, hash);
        }
    }

    fn sealed(&self) -> &[Buffer] {
        self.files.as_ref().map_or(&[], |files| &files.sealed)
    }

    pub(crate) fn has_sealed_buffers(&self) -> bool {
        !self.sealed().is_empty()
    }

    /// The loaded form of a stub whose value is in a write buffer.
    pub fn buffered(&self, stub: &RecordRef) -> Option<&RecordRef> {
        let position = stub.position();
        self.active
            .loaded(position)
            .or_else(|| self.sealed().iter().find_map(|buffer| buffer.loaded(position)))
    }

    /// Locates a stub's value on disk. Returns `None` if no file of this view holds it.
    pub fn locate(&self, stub: &RecordRef) -> Option<Location> {
        let (files, external) = (self.files.as_ref()?, stub.external()?);
        let file = &files.values[files.file_index(external.address)?];
        Some(Location {
            file: file.id.number(),
            offset: file.offset_of(external.address, external.value_bytes)?,
        })
    }

    /// Iterates over this view's value files, yielding each file's number and the total size of its values.
    pub fn files(&self) -> impl Iterator<Item = (u64, u64)> {
        self.files.iter().flat_map(|files| &files.values).map(|file| (file.id.number(), file.data_bytes))
    }

    /// The numbers of this view's index runs.
    pub fn run_numbers(&self) -> impl Iterator<Item = u64> {
        self.files.iter().flat_map(|files| &files.runs).map(|run| run.id.number())
    }

    /// The first `bytes_max` bytes of a record's value, if they are in memory.
    pub(crate) fn prefix<'a>(&'a self, record: &'a RecordRef, bytes_max: usize) -> Option<&'a [u8]> {
        let length = bytes_max.min(record.value_bytes());
        let known = match Some(record).filter(|record| record.is_loaded()).or_else(|| self.buffered(record)) {
            Some(loaded) => loaded.value(),
            None if length == 0 => &[],
            None => self.provided.as_ref()?.prefixes.get(&record.position())?,
        };
        known.get(..length)
    }

    /// Returns `None` if `needs` is empty.
    pub(crate) fn missing(&self, needs: Vec<Need>) -> Option<Missing> {
        let needs =
            needs.into_iter().map(|(record, bytes_max)| (bytes_max.min(record.value_bytes()), record));
        let (lengths, records): (Vec<_>, Vec<_>) = needs.unzip();
        let provided = Provided::default();
        (!records.is_empty()).then(|| Missing { values: self.clone(), records, lengths, done: 0, provided })
    }

    pub(crate) fn provide(&mut self, more: Provided) {
        let provided = Arc::make_mut(self.provided.get_or_insert_default());
        more.prefixes.into_iter().for_each(|(position, prefix)| provided.insert(position, prefix));
    }

    /// Drops the provided values if they exceed `bytes_max`.
    pub(crate) fn trim_provided(&mut self, bytes_max: usize) {
        self.provided.take_if(|provided| provided.size_bytes > bytes_max);
    }

    /// Starts a new write buffer. The current one is flushed by the next checkpoint.
    pub(crate) fn seal(&mut self) {
        if let Some(files) = self.files.as_mut().filter(|_| self.active.size_bytes > 0) {
            Arc::make_mut(files).sealed.push(std::mem::take(&mut self.active));
        }
    }

    /// Applies an update to the file list. Returns false if the update does not apply to these files.
    pub(crate) fn update(&mut self, update: FileChanges) -> bool {
        let Some(files) = &mut self.files else { return false };
        let is_applied = Arc::make_mut(files).apply(update);
        let end = files.values.last().map_or(0, |last| last.span().end);
        assert!(end <= self.next_address, "a value file ends at address {end}, which was never assigned");
        is_applied
    }

    /// The size of all write buffers.
    pub fn buffered_bytes(&self) -> u64 {
        self.active.size_bytes + self.sealed().iter().map(|buffer| buffer.size_bytes).sum::<u64>()
    }
}

impl fmt::Debug for Values {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Values(up to address {})", self.next_address)
    }
}

/// Omits the values, which may be secret.
impl fmt::Debug for Provided {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Provided({} values)", self.prefixes.len())
    }
}
