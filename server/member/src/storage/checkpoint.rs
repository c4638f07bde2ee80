//! Checkpointing: flushes the write buffers, writes the manifest, and then rewrites the files that
//! compactions made sparse.

use crate::disk::{Disk, DiskError};
use crate::readers::{Readers, job_with_result};
use crate::storage::snapshot_file::{SnapshotName, SnapshotTmp, SnapshotWriter};
use crate::storage::value_store::{ValueStore, WriteError};
use detcd_engine::probe;
use detcd_engine::snapshot::Checkpoint;
use detcd_engine::state::StateView;
use detcd_engine::storage::{
    Cleanup, FilesUpdate, NewIndex, Rewrite, Urgency, reclaimable_bytes, sparse_bytes,
};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The temporary file name for manifests that this member writes itself.
pub(crate) const CHECKPOINT: &str = "checkpoint";

/// Writes the manifest of a flushed state and renames it into place.
pub(crate) async fn write_manifest(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    checkpoint: Checkpoint,
) -> Result<(), DiskError> {
    let name = SnapshotName::of(&checkpoint.meta);
    let file: SnapshotTmp = SnapshotWriter::create(disk, dir, CHECKPOINT).await?.manifest(checkpoint).await?;
    file.name(name).await.map(drop)
}

/// Whether a checkpoint of this state frees at least as much space as the state has grown by. A member with a
/// full disk still applies the puts that other members accept, and must not use up its disk reserve to flush
/// them.
pub(crate) async fn frees_space(store: &ValueStore, state: &StateView) -> bool {
    let unused_bytes = store.unused_bytes().await;
    let has_garbage = reclaimable_bytes(state) >= store.limits().buffer_bytes / 2 || unused_bytes > 0;
    let is_gain = store.growth_bytes(state) <= unused_bytes + sparse_bytes(state);
    probe!("reserve_kept_from_growing_state", has_garbage && !is_gain);
    has_garbage && is_gain
}

/// Whether `clean_up` has anything to do for a flushed state.
pub(crate) fn is_cleanup_due(store: &ValueStore, state: &StateView, urgency: &Urgency) -> bool {
    let file_bytes = store.limits().buffer_bytes;
    NewIndex::is_due(state, file_bytes)
        || Cleanup::begin(state.clone(), file_bytes, urgency.clone()).is_some()
}

/// Rewrites files of a flushed state, and publishes each update as soon as it is durable.
pub(crate) async fn clean_up(
    store: &Arc<ValueStore>,
    readers: &dyn Readers,
    state: StateView,
    rewrites_index: bool,
    urgency: Urgency,
    mut publish: impl FnMut(FilesUpdate),
) -> Result<(), WriteError> {
    let (file_bytes, is_disk_full) = (store.limits().buffer_bytes, urgency.is_disk_full);
    let mut rewrites = match Cleanup::begin(state.clone(), file_bytes, urgency) {
        Some(cleanup) => plan(cleanup, readers).await,
        None => Vec::new(),
    };
    // Handle files without retained values first, because dropping them needs no free space.
    rewrites.sort_by_key(|rewrite| !rewrite.stubs.is_empty());
    for rewrite in rewrites {
        let takes_space = !rewrite.stubs.is_empty();
        match store.rewrite(rewrite).await {
            Ok(update) => {
                if is_disk_full && takes_space {
                    store.reserve.require_room_for_manifests().await?;
                }
                publish(update);
            }
            // Skip the corrupt file and continue with the others.
            Err(error) if error.cause.kind() == io::ErrorKind::InvalidData => {
                tracing::error!(%error, "failed to rewrite a value file");
            }
            Err(error) => return Err(error.into()),
        }
    }
    if rewrites_index || NewIndex::is_due(&state, file_bytes) {
        probe!("index_rewritten");
        let update = store.write_index(state).await?;
        if is_disk_full {
            store.reserve.require_room_for_manifests().await?;
        }
        publish(update);
    }
    Ok(())
}

/// Plans the rewrites by scanning the index incrementally on the reader threads.
async fn plan(mut cleanup: Cleanup, readers: &dyn Readers) -> Vec<Rewrite> {
    loop {
        let (job, done) = job_with_result(move || (cleanup.step(), cleanup));
        readers.run(job);
        match done.await {
            Ok((None, rest)) => cleanup = rest,
            Ok((Some(rewrites), _)) => return rewrites,
            // The member is stopping.
            Err(_) => return Vec::new(),
        }
    }
}
