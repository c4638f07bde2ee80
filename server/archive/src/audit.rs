//! Checks that the newest state can still be restored: that the newest snapshot and the segments after it are still there.
//!
//! An audit lists those objects, and reads the segments that are new or have changed since the previous audit.

use crate::archive::{Archive, CONCURRENT_READS, Kind};
use crate::error::Error;
use crate::format::{Manifest, Position};
use crate::storage::Object;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::BTreeMap;

/// A listing of what a restore from one snapshot needs.
pub(crate) struct Needed {
    snapshot: Object,
    segments: BTreeMap<Position, Object>,
}

impl Needed {
    /// Fails if the snapshot or a segment before `head` is missing.
    pub(crate) async fn list(archive: &Archive, base: &Manifest, head: Position) -> Result<Needed, Error> {
        let snapshot = archive.list(Kind::Snapshot, base.position).await?.remove(&base.position);
        let Some(snapshot) = snapshot.filter(|object| object.size_bytes == base.snapshot_bytes) else {
            return Err(archive.damaged(Kind::Snapshot, base.position, "is missing or has the wrong size"));
        };
        let segments = archive.list(Kind::Segment, base.position).await?;
        let mut positions = (base.position.number..head.number).map(|number| Position { number, ..head });
        match positions.find(|position| !segments.contains_key(position)) {
            Some(position) => Err(archive.damaged(Kind::Segment, position, "is missing")),
            None => Ok(Needed { snapshot, segments }),
        }
    }
}

#[derive(Default)]
pub(crate) struct Auditor {
    /// The objects as they were listed when they were last read.
    snapshot: Option<Object>,
    segments: BTreeMap<Position, Object>,
}

impl Auditor {
    /// `head` is the position after the last written segment. Returns whether the snapshot is new or has changed, and so must
    /// be read, which can take long.
    pub(crate) async fn audit(
        &mut self,
        archive: &Archive,
        base: &Manifest,
        head: Position,
    ) -> Result<bool, Error> {
        let Needed { snapshot, mut segments } = Needed::list(archive, base, head).await?;
        let (manifest, _) = archive.read::<Manifest>(Kind::Manifest, base.position).await?;
        archive.check_identity(Kind::Manifest, base.position, manifest.identity, base.identity)?;
        segments.split_off(&head);
        let changed =
            segments.iter().filter(|(position, object)| self.segments.get(position) != Some(object));
        let changed: Vec<Position> = changed.map(|(position, _)| *position).collect();
        let reads = stream::iter(changed).map(|position| async move {
            let (segment, _) = archive.segment(position).await?;
            archive.check_identity(Kind::Segment, position, segment.identity, base.identity)
        });
        reads.buffered(CONCURRENT_READS).try_collect::<()>().await?;
        self.segments = segments;
        Ok(self.snapshot.replace(snapshot.clone()) != Some(snapshot))
    }
}
