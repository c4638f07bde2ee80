//! The task that owns the WAL. It writes all pending records with one fsync (group commit).

use crate::clock::{Clock, Stopwatch};
use crate::disk::DiskError;
use crate::failure::MemberError;
use crate::metrics::TaskMetrics;
use crate::peer::Transport;
use crate::query::InstallOutcome;
use crate::storage::snapshot_file::{Named, SnapshotName, SnapshotTmp};
use crate::storage::value_store::ValueStore;
use crate::storage::wal::Wal;
use detcd_engine::effects::Persist;
use detcd_engine::ids::PersistId;
use detcd_engine::input::Input;
use detcd_engine::interface::Event;
use detcd_engine::interface::Retention;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::{LogRecord, RaftMessageKind};
use detcd_engine::time::Time;
use detcd_engine::{probe, tunable};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The maximum number of writes that share one fsync. The engine has few in flight at a time, so this only
/// bounds memory.
const JOBS_PER_SYNC_MAX: usize = 1024;

/// The interval at which a full disk is checked for free space.
const ROOM_CHECK_MS: u64 = 1000;

/// A job for the log task. Jobs are processed in order.
#[derive(Debug)]
pub(crate) enum LogJob {
    /// Append records and sync them.
    Persist(Persist),
    /// Rename a received snapshot into place. The engine has accepted it, and its `Installed` record follows.
    NameSnapshot(TakenSnapshot),
    /// A durable snapshot covers all entries up to this index.
    RemoveUpTo(u64),
    /// Retain this much of the log for other members.
    Retain(Retention),
}

/// A received snapshot that the engine has accepted.
#[derive(Debug)]
pub(crate) struct TakenSnapshot {
    pub(crate) file: SnapshotTmp,
    pub(crate) name: SnapshotName,
    /// Notified once the file has been renamed into place.
    pub(crate) receiver: oneshot::Sender<InstallOutcome>,
}

/// The task that owns and writes the WAL.
pub(crate) struct LogTask {
    pub(crate) wal: Wal,
    pub(crate) store: Arc<ValueStore>,
    pub(crate) jobs: mpsc::UnboundedReceiver<LogJob>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<TaskMetrics>,
    pub(crate) room: DiskSpace,
    /// A received snapshot that has been renamed into place, but whose installation the WAL does not record
    /// yet.
    pub(crate) named: Option<Named>,
}

/// Tracks whether the disk is full, and which segments can be removed.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    /// The time of the next check for free space. `None` unless the disk is full.
    check_at: Option<Time>,
    /// Jobs that arrived while an append was waiting for free space.
    deferred: Vec<LogJob>,
    /// A durable snapshot covers all entries up to this index.
    covered: u64,
    retention: Retention,
    /// The oldest segment may have become removable.
    may_remove: bool,
}

impl DiskSpace {
    pub(crate) fn covered_up_to(covered: u64) -> DiskSpace {
        DiskSpace { covered, ..DiskSpace::default() }
    }

    fn cover(&mut self, index: u64) {
        (self.covered, self.may_remove) = (self.covered.max(index), true);
    }

    fn retain(&mut self, retention: Retention) {
        (self.retention, self.may_remove) = (retention, true);
    }
}

/// Returns how long to pause after a write, which is always 0 outside a simulation. On real threads, votes
/// can reach a candidate before this task has reported that its term is durable. The single-threaded
/// simulator provokes that race by pausing the task after about half of the vote requests.
fn preemption_ms(sent: &[PeerMessage], persisted: Option<PersistId>) -> u64 {
    let pause_ms = tunable!(WalPreemptionMs, 0);
    let is_vote_request = |message: &PeerMessage| matches!(&message.body, PeerBody::Raft(raft) if raft.kind == RaftMessageKind::Vote);
    let is_due =
        pause_ms > 0 && persisted.is_some_and(|id| id.0 % 2 == 0) && sent.iter().any(is_vote_request);
    if is_due { pause_ms } else { 0 }
}

impl LogTask {
    /// Runs until the job channel is closed and drained, or the disk fails.
    pub(crate) async fn run(mut self, failed: mpsc::UnboundedSender<MemberError>) {
        let ended = match self.process_jobs().await {
            Ok(()) => self.wal.stop().await,
            failure => failure,
        };
        if let Err(error) = ended {
            // Do not retry or report `Persisted`, because the data may not be durable.
            drop(failed.send(error.into()));
        }
    }

    async fn process_jobs(&mut self) -> Result<(), DiskError> {
        let mut waiting = Vec::new();
        while self.wait(&mut waiting).await {
            self.work(&mut waiting).await?;
            self.check_room().await?;
        }
        Ok(())
    }

    /// Waits for jobs or for the next free space check. Returns `false` once the job channel is closed and
    /// drained.
    async fn wait(&mut self, waiting: &mut Vec<LogJob>) -> bool {
        waiting.append(&mut self.room.deferred);
        if !waiting.is_empty() {
            return true;
        }
        let check_at = self.room.check_at;
        tokio::select! {
            biased;
            received = self.jobs.recv_many(waiting, JOBS_PER_SYNC_MAX) => received > 0,
            () = self.clock.sleep_until(check_at.unwrap_or_default()), if check_at.is_some() => true,
        }
    }

    async fn work(&mut self, waiting: &mut Vec<LogJob>) -> Result<(), DiskError> {
        let mut batches = Vec::with_capacity(waiting.len());
        let mut then_send = Vec::new();
        let mut newest = None;
        for job in waiting.drain(..) {
            match job {
                LogJob::Persist(Persist { id, records, then_send: messages }) => {
                    assert!(newest < Some(id), "{id:?} to be persisted after {newest:?}");
                    newest = Some(id);
                    batches.push(records);
                    then_send.extend(messages);
                }
                // I18: rename before writing any record of this round, because the `Installed` record is in
                // this round or a later one.
                LogJob::NameSnapshot(TakenSnapshot { file, name, receiver }) => {
                    file.mark_pending(name).await?;
                    self.named = Some(file.name(name).await?);
                    // The requester may have stopped waiting.
                    drop(receiver.send(InstallOutcome::Installed));
                }
                LogJob::RemoveUpTo(index) => self.room.cover(index),
                LogJob::Retain(retention) => self.room.retain(retention),
            }
        }
        self.append(&batches).await?;
        self.wal.record_extent(self.room.covered).await?;
        probe!("batches_shared_a_sync", batches.len() >= 3);
        let preemption_ms = preemption_ms(&then_send, newest);
        // I4: send these messages only after the records are durable.
        for message in then_send {
            self.transport.send(message);
        }
        if preemption_ms > 0 {
            self.clock.sleep_until(self.clock.now().plus_ms(preemption_ms)).await;
        }
        if let Some(id) = newest {
            // This fails only if the main loop has already stopped.
            drop(self.events.send(Input::Persisted(id).into()));
        }
        // Clean up last, because no request waits for it.
        self.remove_replaced(&batches).await?;
        self.remove_covered().await?;
        self.wal.record_extent(self.room.covered).await
    }

    /// Removes old snapshots once the WAL records the installation of a received one. Otherwise a member that
    /// receives many snapshots without writing its own would fill its disk.
    async fn remove_replaced(&mut self, appended: &[Vec<LogRecord>]) -> Result<(), DiskError> {
        let is_installed = |record: &LogRecord| matches!(record, LogRecord::Installed { .. });
        if let Some(named) = self.named.take_if(|_| appended.iter().flatten().any(is_installed)) {
            named.unmark_pending().await?;
            named.keep_two().await?;
        }
        Ok(())
    }

    /// Removes obsolete segments. Gigabytes can become obsolete at once, so this yields to queued jobs after
    /// each segment.
    async fn remove_covered(&mut self) -> Result<(), DiskError> {
        while self.room.may_remove {
            self.room.may_remove =
                self.wal.remove_if_unneeded(self.room.covered, self.room.retention).await?;
            if !self.jobs.is_empty() {
                break;
            }
        }
        Ok(())
    }

    /// Appends the batches, waiting for free space if the disk is full. In the meantime this member
    /// acknowledges nothing, and the cluster continues without it.
    async fn append(&mut self, batches: &[Vec<LogRecord>]) -> Result<(), DiskError> {
        let began = Stopwatch::start();
        let mut left = batches;
        loop {
            left = &left[self.wal.append_and_close(left).await?..];
            if left.is_empty() {
                break;
            }
            self.set_has_room(false);
            if self.jobs.is_closed() {
                return Err(self.wal.no_room());
            }
            self.clock.sleep_until(self.clock.now().plus_ms(ROOM_CHECK_MS)).await;
            while let Ok(job) = self.jobs.try_recv() {
                match job {
                    LogJob::RemoveUpTo(index) => self.room.cover(index),
                    LogJob::Retain(retention) => self.room.retain(retention),
                    job => self.room.deferred.push(job),
                }
            }
            // Removing obsolete segments may be the only way to free space.
            self.remove_covered().await?;
        }
        if !batches.is_empty() {
            self.metrics.persisted(batches.len(), began.elapsed());
        }
        Ok(())
    }

    /// Checks that there is space for the reserve and the next segment, so that the engine is notified before
    /// the current segment is full.
    async fn check_room(&mut self) -> Result<(), DiskError> {
        if self.room.check_at.is_none_or(|check_at| check_at <= self.clock.now()) {
            let has_room = self.store.reserve.restore().await? && self.wal.make_room().await?;
            self.set_has_room(has_room);
        }
        Ok(())
    }

    fn set_has_room(&mut self, has_room: bool) {
        if has_room != self.room.check_at.is_none() {
            if has_room {
                tracing::info!("disk space is available for the WAL again");
            } else {
                tracing::error!(
                    "no disk space left for the WAL: this member rejects requests that grow the state until \
                     space is freed"
                );
            }
            self.store.reserve.set_disk_full(!has_room);
            drop(self.events.send(Input::LogRoom(has_room).into()));
        }
        self.room.check_at = (!has_room).then(|| self.clock.now().plus_ms(ROOM_CHECK_MS));
    }
}

#[cfg(test)]
#[path = "log_task_tests.rs"]
pub(crate) mod tests;
