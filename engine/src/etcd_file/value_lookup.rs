//! Finds single values in a snapshot file by their revision.

use super::{ImportError, key_bucket};
use crate::bbolt::{Bucket, Reader, Source};
use crate::mvcc::RecordRef;

/// Looks up versions in a file's `key` bucket.
#[derive(Debug)]
pub struct ValueLookup<S> {
    file: Reader<S>,
    versions: Bucket,
}

impl<S: Source> ValueLookup<S> {
    /// # Errors
    /// The file is damaged, or is not etcd's.
    pub fn open(mut file: Reader<S>) -> Result<ValueLookup<S>, ImportError<S::Error>> {
        let found = file.buckets()?.into_iter().find(|(name, _)| name == key_bucket::NAME);
        let (_, versions) =
            found.ok_or_else(|| ImportError::Content("bucket \"key\" is missing".to_owned()))?;
        Ok(ValueLookup { file, versions })
    }

    /// Loads the value of a stub. `None` unless the file has a value with the stub's revision and hash.
    ///
    /// # Errors
    /// The file is damaged.
    pub fn load(&mut self, stub: &RecordRef) -> Result<Option<RecordRef>, ImportError<S::Error>> {
        let key = key_bucket::revision(stub.mod_revision(), stub.sub());
        let Some(encoded) = self.file.get(&self.versions, &key)? else { return Ok(None) };
        Ok(stub.with_value(key_bucket::decode(&key, &encoded).map_err(ImportError::Content)?.value()))
    }
}
