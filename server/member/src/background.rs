//! Background work that the engine requests and no put waits for: saving a snapshot and sending one to a peer.

use crate::clock::{Clock, Stopwatch};
use crate::disk::snapshot_file::{self, SnapshotName, SnapshotWriter};
use crate::disk::{Disk, DiskError};
use crate::failure::MemberError;
use crate::log_task::LogJob;
use crate::metrics::Metrics;
use crate::peer::{Transport, snapshot};
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::input::Input;
use detcd_engine::probe;
use detcd_engine::snapshot::{Checkpoint, OutgoingSnapshot, Writer};
use detcd_engine::state::MemoryDamage;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

/// What a snapshot of this member's own is written for.
const CHECKPOINT: &str = "checkpoint";

/// Starts the tasks, each with what it needs of the member.
#[derive(Debug)]
pub(crate) struct Background {
    pub(crate) cluster: ClusterId,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) snap_dir: PathBuf,
    pub(crate) log: mpsc::UnboundedSender<LogJob>,
    pub(crate) inputs: mpsc::UnboundedSender<Input>,
    pub(crate) failed: mpsc::UnboundedSender<MemberError>,
    pub(crate) metrics: Metrics,
    pub(crate) tasks: Vec<JoinHandle<()>>,
    /// Of the snapshot that is on its way to each member: dropped where another takes its place.
    pub(crate) sending: BTreeMap<MemberId, oneshot::Sender<()>>,
}

impl Background {
    /// Writes the state to a snapshot file; then the log before it may go.
    pub(crate) fn write_checkpoint(&mut self, checkpoint: Checkpoint) {
        let (disk, dir) = (Arc::clone(&self.disk), self.snap_dir.clone());
        let (log, inputs, failed) = (self.log.clone(), self.inputs.clone(), self.failed.clone());
        let (metrics, held) = (Arc::clone(&self.metrics.tasks), self.metrics.views.hold());
        self.spawn(async move {
            let index = checkpoint.meta.index;
            let began = Stopwatch::start();
            let written = async {
                if let Some(damage) = write_if_whole(&disk, &dir, checkpoint).await? {
                    return Ok(Err(damage));
                }
                drop(held);
                snapshot_file::keep_two(&*disk, &dir, index).await.map(Ok)
            };
            match written.await {
                Ok(Err(damage)) => drop(failed.send(damage.into())),
                Ok(Ok(oldest_kept)) => {
                    metrics.checkpointed(began.elapsed());
                    tracing::info!(snapshot_index = index, "saved snapshot to disk");
                    drop(inputs.send(Input::CheckpointWritten { index }));
                    drop(log.send(LogJob::RemoveUpTo(oldest_kept)));
                }
                // It has no name yet, and the log before it stays.
                Err(error) if error.is_no_room() => {
                    tracing::error!(
                        %error,
                        snapshot_index = index,
                        "failed to save a snapshot because the disk is full; will retry later"
                    );
                    match SnapshotWriter::remove(&*disk, &dir, CHECKPOINT).await {
                        Ok(()) => drop(inputs.send(Input::CheckpointAbandoned)),
                        Err(error) => drop(failed.send(error.into())),
                    }
                }
                Err(error) => drop(failed.send(error.into())),
            }
        });
    }

    /// Sends the state to a member in pieces, then tells the engine whether it arrived. Of one that was begun in an earlier term
    /// it is told nothing: it would take that for the end of this one and send a third, which would take the place of this one at
    /// the member, and so on for ever.
    pub(crate) fn send_snapshot(&mut self, outgoing: OutgoingSnapshot) {
        let (to, snapshot_index) = (outgoing.message.to, outgoing.meta.index);
        let (sending, replaced) = oneshot::channel();
        self.sending.insert(to, sending);
        let (inputs, failed) = (self.inputs.clone(), self.failed.clone());
        let (cluster, transport, clock) =
            (self.cluster, Arc::clone(&self.transport), Arc::clone(&self.clock));
        let (metrics, held) = (Arc::clone(&self.metrics.peers), self.metrics.views.hold());
        self.spawn(async move {
            metrics.sending.begin(to);
            let (began, remote_peer_id) = (Stopwatch::start(), to.to_string());
            tracing::info!(snapshot_index, remote_peer_id, "sending database snapshot");
            let sent = tokio::select! {
                biased;
                _ = replaced => {
                    metrics.sending.end(to, false, began.elapsed());
                    return tracing::info!(
                        snapshot_index,
                        remote_peer_id,
                        "canceled a snapshot transfer because a newer snapshot is being sent"
                    );
                }
                sent = snapshot::send(outgoing, cluster, transport, clock, &metrics) => sent,
            };
            drop(held);
            let delivered = sent.unwrap_or_else(|damage| {
                drop(failed.send(damage.into()));
                false
            });
            metrics.sending.end(to, delivered, began.elapsed());
            // In etcd's words, which scripts look for. Why it failed is told where it did.
            if delivered {
                tracing::info!(snapshot_index, remote_peer_id, "sent database snapshot");
            } else {
                tracing::warn!(snapshot_index, remote_peer_id, "failed to send database snapshot");
            }
            drop(inputs.send(Input::SnapshotSent { to, delivered }));
        });
    }

    fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.retain(|task| !task.is_finished());
        self.tasks.push(tokio::spawn(work));
    }
}

impl Drop for Background {
    /// The member stops: an unfinished file is a stray that the next start removes. What was asked of the disk for it
    /// is still done, up to the end of the disk's use.
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

/// Writes the snapshot file of a state that was made just now.
pub(crate) async fn write(disk: &Arc<dyn Disk>, dir: &Path, checkpoint: Checkpoint) -> Result<(), DiskError> {
    let damage = write_if_whole(disk, dir, checkpoint).await?;
    assert!(damage.is_none(), "memory corruption detected while writing a snapshot: {damage:?}");
    Ok(())
}

/// Writes a snapshot file, unless memory is found damaged on the way: then there is none.
async fn write_if_whole(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    checkpoint: Checkpoint,
) -> Result<Option<MemoryDamage>, DiskError> {
    let Checkpoint { meta, state } = checkpoint;
    let name = SnapshotName::of(&meta);
    let mut file = SnapshotWriter::create(disk, dir, CHECKPOINT).await?;
    let mut pieces = Writer::new(meta, state);
    while let Some(piece) = pieces.next_piece() {
        file.push(piece).await?;
        // Encoding a piece takes tens of microseconds; the tasks on this thread get their turn in between.
        tokio::task::yield_now().await;
    }
    // Before it takes the place of an older one, which may be the last that is right.
    let damage = pieces.damage();
    probe!("memory_corruption_found_writing_snapshot", damage.is_some());
    if damage.is_none() {
        file.finish(name).await?;
    }
    Ok(damage)
}

#[cfg(test)]
#[path = "background_tests.rs"]
mod tests;
