//! Builds the values of a paged store from records that arrive with theirs, as in a snapshot or a backup.

use super::files::{Files, IndexRun, ValueFile};
use super::record::RecordRef;
use super::values::Values;
use std::fmt;
use std::sync::Arc;

pub(crate) struct Pager {
    values: Values,
    stubs: Vec<RecordRef>,
    bytes: Vec<u8>,
}

impl Default for Pager {
    fn default() -> Pager {
        Pager { values: Values::paged(Files::default(), 0), stubs: Vec::new(), bytes: Vec::new() }
    }
}

impl Pager {
    /// The record to index. If it is a stub, the value waits for `take_values`.
    pub(crate) fn page(&mut self, record: &RecordRef) -> RecordRef {
        let indexed = self.values.indexed(record);
        if !indexed.is_loaded() {
            self.stubs.push(indexed.clone());
            self.bytes.extend_from_slice(record.value());
        }
        indexed
    }

    /// The stubs since the last call, and their values back to back.
    pub(crate) fn take_values(&mut self) -> (Vec<RecordRef>, Vec<u8>) {
        (std::mem::take(&mut self.stubs), std::mem::take(&mut self.bytes))
    }

    /// `next_address` is a manifest's, if the files are those that it names.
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
