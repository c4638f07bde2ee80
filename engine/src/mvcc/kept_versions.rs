//! A cursor over all kept versions of a view, in key order.

use super::record::RecordRef;
use super::view::{View, kept};

/// Between two calls it holds only the view and a key.
#[derive(Clone, Debug)]
pub struct KeptVersions {
    view: View,
    /// `None` at the end.
    next_key: Option<Vec<u8>>,
}

impl View {
    #[doc(hidden)]
    pub fn kept_versions(&self) -> KeptVersions {
        KeptVersions { view: self.clone(), next_key: Some(Vec::new()) }
    }
}

impl KeptVersions {
    /// The versions of the next keys, about `resident_bytes` of them. They may be none before the end, which is `None`.
    pub fn next_versions(&mut self, resident_bytes: u64) -> Option<Vec<RecordRef>> {
        let start = self.next_key.take()?;
        let (mut found, mut bytes) = (Vec::new(), 0);
        for versions in self.view.index.iter_from(&start) {
            if bytes >= resident_bytes {
                self.next_key = Some(versions.key().to_vec());
                break;
            }
            bytes += versions.iter().map(RecordRef::resident_bytes).sum::<u64>();
            found.extend(kept(versions, self.view.compacted).cloned());
        }
        Some(found)
    }
}
