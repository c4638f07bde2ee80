//! Copies a snapshot file, appends later versions to it, and replaces its metadata. It holds no values in
//! memory.

use super::export::BUCKETS;
use super::metadata::{BucketKey, is_metadata};
use super::{ImportError, key_bucket};
use crate::bbolt::{Pages, Reader, Source, TreeWriter, meta_pages, write_root};
use crate::mvcc::RecordRef;
use std::collections::BTreeMap;

const COMPACTION_KEYS: [&[u8]; 2] = [b"scheduledCompactRev", b"finishedCompactRev"];

/// Produces the pages that follow the file's header, in order, and the header last.
#[derive(Debug)]
pub struct Rewrite {
    pages: Pages,
    versions: TreeWriter,
    /// The entries that are neither versions nor metadata.
    entries: BTreeMap<BucketKey, Vec<u8>>,
    revision: i64,
}

impl Rewrite {
    /// Copies the versions of `file`, and passes pages to `emit`.
    ///
    /// # Errors
    /// The file is corrupt, or `emit` failed.
    pub fn begin<S: Source>(
        file: &mut Reader<S>,
        mut emit: impl FnMut(&[u8]) -> Result<(), String>,
    ) -> Result<Rewrite, ImportError<S::Error>> {
        let (mut pages, mut versions) = (Pages::written(), TreeWriter::default());
        let (mut entries, mut revision) = (BTreeMap::new(), 1);
        for (name, bucket) in file.buckets()? {
            if BUCKETS.iter().any(|(known, content)| *known == name && is_metadata(*content)) {
                continue;
            }
            file.walk(&bucket, &mut |key, value| {
                let mut advance = |bytes| {
                    let (main, _) = key_bucket::decode_revision(bytes).ok_or("invalid revision")?;
                    revision = main.max(revision);
                    Ok::<(), String>(())
                };
                if name == key_bucket::NAME {
                    advance(key)?;
                    versions.put(&mut pages, key, value.len(), |out| out.extend_from_slice(value));
                    return emit(&pages.take());
                }
                if name == b"meta" && COMPACTION_KEYS.contains(&key) {
                    return advance(value);
                }
                entries.insert((name.clone(), key.to_vec()), value.to_vec());
                Ok(())
            })?;
        }
        Ok(Rewrite { pages, versions, entries, revision })
    }

    /// The newest revision in the new file.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Appends a version, which must be newer than all others. Returns the pages that this completes.
    pub fn push(&mut self, record: &RecordRef) -> Vec<u8> {
        let (mut key, value_bytes) = (Vec::new(), key_bucket::value_bytes(record));
        key_bucket::put_key(&mut key, record);
        self.versions.put(&mut self.pages, &key, value_bytes, |out| key_bucket::put_value(out, record));
        self.revision = record.mod_revision();
        self.pages.take()
    }

    /// Returns the header, which takes two pages, and the remaining pages.
    pub fn finish(
        self,
        metadata: BTreeMap<BucketKey, Vec<u8>>,
        compacted_revision: i64,
    ) -> (Vec<u8>, Vec<u8>) {
        let Rewrite { mut pages, versions, mut entries, .. } = self;
        entries.extend(metadata);
        for key in COMPACTION_KEYS.into_iter().filter(|_| compacted_revision >= 0) {
            entries.insert(
                (b"meta".to_vec(), key.to_vec()),
                key_bucket::revision(compacted_revision, 0).to_vec(),
            );
        }
        let mut roots = vec![(key_bucket::NAME, versions.finish(&mut pages))];
        for (name, _) in BUCKETS.into_iter().filter(|(name, _)| *name != key_bucket::NAME) {
            let mut tree = TreeWriter::default();
            for ((_, key), value) in entries.iter().filter(|((bucket, _), _)| bucket == name) {
                tree.put(&mut pages, key, value.len(), |out| out.extend_from_slice(value));
            }
            roots.push((name, tree.finish(&mut pages)));
        }
        roots.sort_unstable();
        let root = write_root(&mut pages, &roots);
        (meta_pages(root, pages.count()), pages.take())
    }
}
