//! Background work that the engine requests: WAL writes, checkpoints, loading values for apply, and sending
//! snapshots to peers.

pub(crate) mod log_task;

use crate::clock::{Clock, Stopwatch};
use crate::disk::{Disk, DiskError};
use crate::failure::MemberError;
use crate::metrics::Metrics;
use crate::peer::duplicate::Identity;
use crate::peer::{Transport, snapshot};
use crate::readers::{Readers, run_on};
use crate::storage::checkpoint::{CHECKPOINT, clean_up, frees_space, is_cleanup_due, write_manifest};
use crate::storage::markers::Marker;
use crate::storage::pending_reads::PendingReads;
use crate::storage::snapshot_file::{self, SnapshotWriter};
use crate::storage::value_store::{Caching, Unreadable, ValueStore, Verdict, WriteError};
use crate::storage::wal::WalReader;
use detcd_engine::cluster::start::Defect;
use detcd_engine::ids::{ClusterId, CommandId, MemberId};
use detcd_engine::input::Input;
use detcd_engine::interface::{Event, StorageEvent};
use detcd_engine::probe;
use detcd_engine::raft::LogRead;
use detcd_engine::snapshot::{Checkpoint, OutgoingSnapshot};
use detcd_engine::state::StateView;
use detcd_engine::storage::{CleanupPlan, Missing, Urgency};
use detcd_engine::txn::Evaluation;
use log_task::LogJob;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;

const LOAD_RETRY_MS: u64 = 200;
const RECORD_RETRY_MS: u64 = 1000;

/// Spawns the background tasks and holds the resources that they share.
#[derive(Debug)]
pub(crate) struct Background {
    pub(crate) cluster: ClusterId,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) snap_dir: PathBuf,
    pub(crate) store: Arc<ValueStore>,
    pub(crate) readers: Arc<dyn Readers>,
    pub(crate) log: mpsc::UnboundedSender<LogJob>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) failed: mpsc::UnboundedSender<MemberError>,
    pub(crate) metrics: Metrics,
    pub(crate) tasks: Vec<JoinHandle<()>>,
    /// Closed when the most recent task spawned by `record` finishes.
    pub(crate) recording: Option<oneshot::Receiver<()>>,
    /// Cancels the snapshot transfer in progress to each member. Dropped when a newer transfer replaces it.
    pub(crate) sending: BTreeMap<MemberId, oneshot::Sender<()>>,
}

/// The resources that a checkpoint task uses.
struct CheckpointTask {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    store: Arc<ValueStore>,
    readers: Arc<dyn Readers>,
    log: mpsc::UnboundedSender<LogJob>,
    events: mpsc::UnboundedSender<Event>,
    metrics: Metrics,
}

impl CheckpointTask {
    /// Writes the checkpoint and runs the cleanup, if any. Abandons the checkpoint if the disk is full. Any
    /// other error stops the member.
    async fn run(self, mut checkpoint: Checkpoint, cleanup: Option<CleanupPlan>) -> Result<(), WriteError> {
        let (index, _held) = (checkpoint.meta.index, self.metrics.views.hold());
        let (mut is_disk_full, mut released) = (self.store.reserve.is_disk_full(), None);
        if is_disk_full {
            // Delete unused files first. Otherwise they would count as reclaimable space, and every
            // checkpoint would release the disk reserve because of them.
            self.store.collect(&self.store.unused()).await?;
        }
        let (state, input) = loop {
            if is_disk_full && frees_space(&self.store, &checkpoint.state).await {
                released = Some(self.store.reserve.release().await?);
            } else if is_disk_full {
                // The last checkpoint may have released the reserve, and the WAL task checks it only once a
                // second.
                self.store.reserve.restore().await?;
            }
            let error = match self.write(&mut checkpoint).await {
                Ok(()) => break (Some(checkpoint.state), Input::CheckpointWritten { index }),
                Err(WriteError::Disk(error)) if error.is_no_room() => error,
                Err(error) => return Err(error),
            };
            // The manifest has not been renamed into place, so the log before it is retained.
            SnapshotWriter::remove(&*self.disk, &self.dir, CHECKPOINT).await?;
            self.store.collect(&self.store.unused()).await?;
            if std::mem::replace(&mut is_disk_full, true)
                || !frees_space(&self.store, &checkpoint.state).await
            {
                tracing::error!(
                    %error,
                    snapshot_index = index,
                    "failed to save a snapshot because the disk is full; will retry later"
                );
                drop(checkpoint);
                break (None, Input::CheckpointAbandoned);
            }
        };
        let Some(plan) = cleanup else {
            self.report(input);
            return Ok(());
        };
        let rewrites_index = plan == CleanupPlan::SparseFilesAndIndex;
        let urgency = Urgency { is_disk_full, corrupt_files: self.store.damage.files() };
        let is_due = |state: &StateView| rewrites_index || is_cleanup_due(&self.store, state, &urgency);
        let Some(state) = state.filter(is_due) else {
            // Report the end of the cleanup before the checkpoint's result, so that the next checkpoint may
            // run a cleanup.
            self.report(StorageEvent::CleanupEnded);
            self.report(input);
            return Ok(());
        };
        self.report(input);
        let publish = |update| self.report(StorageEvent::Rewritten(update));
        match clean_up(&self.store, &*self.readers, state, rewrites_index, urgency, publish).await {
            Err(WriteError::Disk(error)) if error.is_no_room() => {
                tracing::error!(%error, "failed to reclaim space because the disk is full; will retry later");
            }
            cleaned => cleaned?,
        }
        drop(released);
        self.report(StorageEvent::CleanupEnded);
        Ok(())
    }

    fn report(&self, event: impl Into<Event>) {
        drop(self.events.send(event.into()));
    }

    /// Writes the checkpoint, and updates its state to refer to the flushed files.
    async fn write(&self, checkpoint: &mut Checkpoint) -> Result<(), WriteError> {
        let (index, began) = (checkpoint.meta.index, Stopwatch::start());
        let flushed = self.store.flush(&checkpoint.state).await;
        probe!("memory_corruption_found_writing_snapshot", matches!(flushed, Err(WriteError::Memory(_))));
        if let Some(update) = flushed? {
            checkpoint.state.update_files(update.clone());
            self.report(StorageEvent::Flushed(update));
        }
        let (meta, state) = (checkpoint.meta.clone(), checkpoint.state.clone());
        write_manifest(&self.disk, &self.dir, Checkpoint { meta, state }).await?;
        self.store.checkpointed(&checkpoint.state).await?;
        let oldest_kept = snapshot_file::keep_two(&*self.disk, &self.dir, index).await?;
        self.metrics.tasks.checkpointed(began.elapsed());
        tracing::info!(snapshot_index = index, "saved snapshot to disk");
        drop(self.log.send(LogJob::RemoveUpTo(oldest_kept)));
        Ok(())
    }
}

impl Background {
    /// Writes a checkpoint, which makes the state durable so that the log before it can be deleted.
    pub(crate) fn write_checkpoint(&mut self, checkpoint: Checkpoint, cleanup: Option<CleanupPlan>) {
        let task = CheckpointTask {
            disk: Arc::clone(&self.disk),
            dir: self.snap_dir.clone(),
            store: Arc::clone(&self.store),
            readers: Arc::clone(&self.readers),
            log: self.log.clone(),
            events: self.events.clone(),
            metrics: self.metrics.clone(),
        };
        self.spawn_fallible(task.run(checkpoint, cleanup));
    }

    /// Loads the values that apply is waiting for. After a failure the engine retries, unless a snapshot has
    /// replaced the entry.
    pub(crate) fn provide(&mut self, mut missing: Missing) {
        let (store, events, clock) = (Arc::clone(&self.store), self.events.clone(), Arc::clone(&self.clock));
        let (disk, member_dir) = (Arc::clone(&self.disk), self.snap_dir.with_file_name(""));
        self.spawn_fallible(async move {
            let (filled, provided) = (store.fill_for_apply(&mut missing).await, missing.finish_early());
            let error = filled.err().filter(|_| provided.is_none());
            let unreadable = error.as_ref().and_then(Unreadable::of);
            let lost = unreadable.filter(|value| value.verdict == Verdict::Lost);
            store.damage.set_blocking_value(lost.map(|value| value.stub.clone()));
            let verdict = unreadable.map(|value| value.verdict);
            match error {
                Some(error) if verdict == Some(Verdict::CompactedByPeer) => {
                    probe!("state_requested_for_compacted_value");
                    Marker::Defect(Defect::NeedsState).create(&*disk, &member_dir).await?;
                    let cause =
                        io::Error::other(format!("{}; the next start fetches their state", error.cause));
                    return Err(DiskError { cause, ..error }.into());
                }
                Some(_) => clock.sleep_until(clock.now().plus_ms(LOAD_RETRY_MS)).await,
                None => {}
            }
            drop(events.send(StorageEvent::Loaded(provided.unwrap_or_default()).into()));
            Ok(())
        });
    }

    /// Evaluates one slice of a transaction's expensive compares, and loads the values for the next slice.
    /// After a failure the engine retries.
    pub(crate) fn compare(&mut self, id: CommandId, mut evaluation: Box<Evaluation>) {
        let (store, events, clock) = (Arc::clone(&self.store), self.events.clone(), Arc::clone(&self.clock));
        let readers = Arc::clone(&self.readers);
        self.spawn(async move {
            let slice = run_on(&*readers, move || (evaluation.advance(), evaluation));
            let Ok((missing, mut evaluation)) = slice.await else { return };
            if let Some(missing) = missing {
                match store.provide(missing).await {
                    Ok(provided) => evaluation.provide(provided),
                    Err(_) => clock.sleep_until(clock.now().plus_ms(LOAD_RETRY_MS)).await,
                }
            }
            drop(events.send(StorageEvent::Compared(id, evaluation).into()));
        });
    }

    /// Reads entries that a follower needs. After a failure, the follower gets a snapshot instead.
    pub(crate) fn read_log(&mut self, wal: WalReader, mut read: LogRead) {
        let events = self.events.clone();
        self.spawn(async move {
            if let Err(error) = wal.fill(&mut read).await {
                let remote_peer_id = read.follower().to_string();
                tracing::warn!(%error, remote_peer_id, "failed to read the WAL for a follower; sending a snapshot");
            }
            drop(events.send(StorageEvent::LogRead(read).into()));
        });
    }

    /// Deletes the unused files that no manifest references.
    pub(crate) fn collect(&mut self, unused: Vec<u64>) {
        let (store, events) = (Arc::clone(&self.store), self.events.clone());
        self.spawn_fallible(async move {
            drop(
                events
                    .send(StorageEvent::Collected(store.collect(&unused).await?.unwrap_or_default()).into()),
            );
            Ok(())
        });
    }

    /// I28, I33: creates or removes each marker file, and then stops the member with `failure`, if any.
    /// Successive calls take effect in order.
    pub(crate) fn record(&mut self, markers: Vec<(Marker, bool)>, failure: Option<MemberError>) {
        let (disk, member_dir, failed) =
            (Arc::clone(&self.disk), self.snap_dir.with_file_name(""), self.failed.clone());
        let (store, clock) = (Arc::clone(&self.store), Arc::clone(&self.clock));
        let (running, ended) = oneshot::channel::<()>();
        let previous = self.recording.replace(ended);
        self.spawn_fallible(async move {
            let (_running, mut released) = (running, None);
            if let Some(previous) = previous {
                _ = previous.await;
            }
            for (marker, exists) in markers {
                if !exists {
                    marker.remove(&*disk, &member_dir).await?;
                    continue;
                }
                // Retry on a full disk. Exiting would lose the detected fault, which so far is recorded only
                // in memory.
                while let Err(error) = marker.create(&*disk, &member_dir).await {
                    if !error.is_no_room() {
                        return Err(error.into());
                    } else if released.is_none() {
                        released = Some(store.reserve.release().await?);
                    } else {
                        tracing::error!(%error, "cannot record what this member has found; free some space, and do not restart it");
                        clock.sleep_until(clock.now().plus_ms(RECORD_RETRY_MS)).await;
                    }
                }
            }
            failure.into_iter().for_each(|failure| drop(failed.send(failure)));
            Ok(())
        });
    }

    /// I36: stops the member if a second process proves it a duplicate or outdated. Does not wait for disk space,
    /// because the member must stop voting.
    pub(crate) fn exit_if_duplicate(&mut self, identity: Arc<Identity>) {
        let (disk, member_dir) = (Arc::clone(&self.disk), self.snap_dir.with_file_name(""));
        self.spawn_fallible(async move {
            let defect = identity.defect().await;
            if let Err(error) = Marker::Defect(defect).create(&*disk, &member_dir).await {
                tracing::error!(%error, "failed to mark this data directory as a copy; do not start it again");
            } else if defect == Defect::LostEntries {
                return Err(crate::failure::Outdated.in_dir(&member_dir).into());
            }
            Err(crate::failure::duplicate(&member_dir).into())
        });
    }

    /// Creates the gate marker, which prevents converting a gated data directory for an earlier release. If
    /// the disk is full, the next start retries.
    pub(crate) fn record_gate(&mut self) {
        let (disk, member_dir) = (Arc::clone(&self.disk), self.snap_dir.with_file_name(""));
        self.spawn_fallible(async move {
            match Marker::Gate.create(&*disk, &member_dir).await {
                Err(error) if !error.is_no_room() => Err(error.into()),
                _ => Ok(()),
            }
        });
    }

    /// Spawns a task whose failure stops the member.
    fn spawn_fallible(&mut self, work: impl Future<Output = Result<(), WriteError>> + Send + 'static) {
        let failed = self.failed.clone();
        self.spawn(async move {
            match work.await {
                Ok(()) => {}
                Err(WriteError::Disk(error)) => drop(failed.send(error.into())),
                Err(WriteError::Memory(damage)) => drop(failed.send(damage.into())),
            }
        });
    }

    /// Sends the state to a member in chunks, then reports to the engine whether it was delivered.
    ///
    /// Cancels any transfer to that member from an earlier term without reporting it. The engine would
    /// mistake that report for the result of this transfer and start a third, which would replace this one,
    /// and so on indefinitely.
    pub(crate) fn send_snapshot(&mut self, outgoing: OutgoingSnapshot, pending: PendingReads) {
        let (to, snapshot_index) = (outgoing.message.to, outgoing.meta.index);
        let (sending, replaced) = oneshot::channel();
        self.sending.insert(to, sending);
        let (events, failed) = (self.events.clone(), self.failed.clone());
        let (cluster, transport, clock) =
            (self.cluster, Arc::clone(&self.transport), Arc::clone(&self.clock));
        let (metrics, held) = (Arc::clone(&self.metrics.peers), self.metrics.views.hold());
        let loader = self.store.loader(outgoing.state.store().values(), Caching::Bypass).tracked_in(pending);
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
                sent = snapshot::send(outgoing, loader, cluster, transport, clock, &metrics) => sent,
            };
            drop(held);
            let delivered = sent.unwrap_or_else(|error| {
                match error {
                    WriteError::Memory(damage) => drop(failed.send(damage.into())),
                    WriteError::Disk(error) => {
                        tracing::error!(%error, "failed to read a value for a snapshot")
                    }
                }
                false
            });
            metrics.sending.end(to, delivered, began.elapsed());
            // These messages match etcd's because scripts search for them. The cause of a failure is logged
            // where it occurs.
            if delivered {
                tracing::info!(snapshot_index, remote_peer_id, "sent database snapshot");
            } else {
                tracing::warn!(snapshot_index, remote_peer_id, "failed to send database snapshot");
            }
            drop(events.send(Input::SnapshotSent { to, delivered }.into()));
        });
    }

    pub(crate) fn spawn(&mut self, work: impl Future<Output = ()> + Send + 'static) {
        self.tasks.retain(|task| !task.is_finished());
        self.tasks.push(self.readers.spawn(Box::pin(work)));
    }
}

impl Drop for Background {
    /// Aborts all tasks. The next start removes any partial files. Disk operations that were already
    /// submitted still run until the disk is closed.
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

#[cfg(test)]
#[path = "background_tests.rs"]
mod tests;
