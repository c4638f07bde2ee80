//! A cursor over all retained versions of a view, in key order.

use super::key_index::Stored;
use super::record::RecordRef;
use super::version::Version;
use super::view::{View, kept};

/// A resumable cursor. Between calls it holds only the view and the next key.
#[derive(Clone, Debug)]
pub(crate) struct KeptVersions {
    view: View,
    /// The next key to visit, or `None` at the end.
    next_key: Option<Vec<u8>>,
}

impl View {
    pub(crate) fn kept_versions(&self) -> KeptVersions {
        KeptVersions { view: self.clone(), next_key: Some(Vec::new()) }
    }
}

impl KeptVersions {
    pub(crate) fn is_done(&self) -> bool {
        self.next_key.is_none()
    }

    /// Visits the versions of the next keys. Stops after `keys_max` keys or about `resident_bytes` bytes.
    pub(crate) fn visit(
        &mut self,
        keys_max: usize,
        resident_bytes: u64,
        mut visit: impl FnMut(&Version<'_>),
    ) {
        let Some(start) = &self.next_key else { return };
        let (mut keys, mut passed_bytes) = (self.view.index.iter_from(start), 0);
        for _ in 0..keys_max {
            let visited = keys.visit_next(|stored| match stored {
                Stored::Recent(versions) => {
                    kept(versions, self.view.compacted).for_each(|record| visit(&Version::of(record)));
                    passed_bytes += versions.iter().map(RecordRef::resident_bytes).sum::<u64>();
                }
                Stored::Packed(version) => {
                    visit(&version);
                    passed_bytes += version.resident_bytes();
                }
            });
            if visited.is_none() || passed_bytes >= resident_bytes {
                break;
            }
        }
        self.next_key = keys.next_key().map(<[u8]>::to_vec);
    }
}
