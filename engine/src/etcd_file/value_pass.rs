//! The second pass over a file that is too large for memory. The first pass, `Contents::read_paged`, builds
//! the index.

use super::{ImportError, key_bucket};
use crate::bbolt::{Reader, Source};
use crate::mvcc::{Pager, RecordRef};
use crate::storage::{FlushChunk, chunk_bytes};

/// Assigns addresses to the values of a file, which are the same in both passes.
#[derive(Debug, Default)]
pub(super) struct FilePager {
    pub(super) pager: Pager,
    checksum: u128,
}

impl FilePager {
    pub(super) fn page(&mut self, version: &RecordRef) -> RecordRef {
        let indexed = self.pager.page(version);
        self.checksum = self.checksum.wrapping_add(indexed.hash());
        indexed
    }

    pub(super) fn second_pass(&self) -> ValuePass {
        ValuePass { checksum: self.checksum }
    }

    fn take_chunk(&mut self) -> FlushChunk {
        let (records, values) = self.pager.take_values();
        FlushChunk { records, values }
    }
}

/// Reads the values that the stubs of a first pass refer to.
#[derive(Debug)]
pub struct ValuePass {
    checksum: u128,
}

impl ValuePass {
    /// Passes the values to `emit` in address order. They are valid only if this returns `Ok`.
    ///
    /// # Errors
    /// The file cannot be read or has changed since the first pass, or `emit` failed.
    pub fn read<S: Source>(
        self,
        file: &mut Reader<S>,
        mut emit: impl FnMut(FlushChunk) -> Result<(), String>,
    ) -> Result<(), ImportError<S::Error>> {
        let (mut pager, mut pending_bytes) = (FilePager::default(), 0);
        for (_, bucket) in file.buckets()?.iter().filter(|(name, _)| name == key_bucket::NAME) {
            file.walk(bucket, &mut |key, value| {
                let version = key_bucket::decode(key, value)?;
                if !version.key().is_empty() {
                    pending_bytes += pager.page(&version).size_bytes();
                }
                if pending_bytes >= chunk_bytes() {
                    pending_bytes = 0;
                    emit(pager.take_chunk())?;
                }
                Ok(())
            })?;
        }
        if pager.checksum != self.checksum {
            return Err(ImportError::Content("the file changed while it was being restored".to_owned()));
        }
        emit(pager.take_chunk()).map_err(ImportError::Content)
    }
}
