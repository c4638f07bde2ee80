//! A listing of a whole archive.

use crate::archive::{Archive, Kind, Manifests};
use crate::error::Error;
use crate::format::{Manifest, Position};
use crate::storage::Object;
use std::collections::BTreeMap;

pub(crate) struct Inventory {
    pub(crate) manifests: Manifests,
    pub(crate) snapshots: BTreeMap<Position, Object>,
    pub(crate) segments: BTreeMap<Position, Object>,
}

impl Inventory {
    /// Manifests are listed first, so the other listings have all that they need, unless it has been deleted.
    pub(crate) async fn take(archive: &Archive) -> Result<Inventory, Error> {
        Ok(Inventory {
            manifests: archive.manifests().await?,
            snapshots: archive.list_all(Kind::Snapshot).await?,
            segments: archive.list_all(Kind::Segment).await?,
        })
    }

    /// Without the manifests, which are small.
    pub(crate) fn size_bytes(&self) -> u64 {
        self.snapshots.values().chain(self.segments.values()).map(|object| object.size_bytes).sum()
    }

    pub(crate) fn has_snapshot(&self, manifest: &Manifest) -> bool {
        self.snapshots
            .get(&manifest.position)
            .is_some_and(|object| object.size_bytes == manifest.snapshot_bytes)
    }

    /// The manifests whose snapshots are present, oldest first.
    pub(crate) fn usable(&self) -> Vec<&Manifest> {
        self.manifests.values().flatten().filter(|manifest| self.has_snapshot(manifest)).collect()
    }
}
