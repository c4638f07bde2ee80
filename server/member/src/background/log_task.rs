//! The task that owns the WAL. It writes all pending records with one fsync (group commit).

use crate::clock::{Clock, Stopwatch};
use crate::disk::DiskError;
use crate::failure::MemberError;
use crate::metrics::TaskMetrics;
use crate::peer::Transport;
use crate::query::Fate;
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

/// Writes that share a sync, at most. The engine has few in flight at a time; this bounds memory.
const SHARED_MAX: usize = 1024;

/// Between two looks whether a full disk has room again.
const LOOKS_FOR_ROOM_MS: u64 = 1000;

/// Work on the log, done in order.
#[derive(Debug)]
pub(crate) enum LogJob {
    /// Make durable.
    Persist(Persist),
    /// Give the file of a received snapshot its name: the engine has taken it, and the record of that comes next.
    NameSnapshot(TakenSnapshot),
    /// A durable snapshot covers everything up to here.
    RemoveUpTo(u64),
    /// Other members need this much of the log.
    Retain(Retention),
}

/// A received snapshot that the engine has taken.
#[derive(Debug)]
pub(crate) struct TakenSnapshot {
    pub(crate) file: SnapshotTmp,
    pub(crate) name: SnapshotName,
    /// Told once it has its name.
    pub(crate) receiver: oneshot::Sender<Fate>,
}

/// The log, and what is done with it.
pub(crate) struct LogTask {
    pub(crate) wal: Wal,
    pub(crate) store: Arc<ValueStore>,
    pub(crate) jobs: mpsc::UnboundedReceiver<LogJob>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) metrics: Arc<TaskMetrics>,
    pub(crate) room: Room,
    /// A received snapshot that has its name, and the log does not say yet that it was installed.
    pub(crate) named: Option<Named>,
}

/// What the log knows of the disk's room.
#[derive(Debug, Default)]
pub(crate) struct Room {
    /// When it is looked whether there is some again; `None` while there is.
    looks_at: Option<Time>,
    /// What came while an append waited for it.
    deferred: Vec<LogJob>,
    /// A durable snapshot covers everything up to here.
    covered: u64,
    retention: Retention,
    /// The oldest segment may have become removable.
    may_remove: bool,
}

impl Room {
    pub(crate) fn covered_up_to(covered: u64) -> Room {
        Room { covered, ..Room::default() }
    }

    fn cover(&mut self, index: u64) {
        (self.covered, self.may_remove) = (self.covered.max(index), true);
    }

    fn retain(&mut self, retention: Retention) {
        (self.retention, self.may_remove) = (retention, true);
    }
}

/// Always 0 outside a simulation. On real threads, votes can reach a candidate before this task has told it that its term
/// is durable. The simulator has one thread, so it provokes that race by pausing the task after every other vote request.
fn preemption_ms(sent: &[PeerMessage], persisted: Option<PersistId>) -> u64 {
    let pause_ms = tunable!(WalPreemptionMs, 0);
    let is_vote_request = |message: &PeerMessage| matches!(&message.body, PeerBody::Raft(raft) if raft.kind == RaftMessageKind::Vote);
    let is_due =
        pause_ms > 0 && persisted.is_some_and(|id| id.0 % 2 == 0) && sent.iter().any(is_vote_request);
    if is_due { pause_ms } else { 0 }
}

impl LogTask {
    /// Until nobody can send more work; what was sent is done first.
    pub(crate) async fn run(mut self, failed: mpsc::UnboundedSender<MemberError>) {
        let ended = match self.work_on().await {
            Ok(()) => self.wal.stop().await,
            failure => failure,
        };
        if let Err(error) = ended {
            // Nothing is retried, and no `Persisted` follows: nobody is told of what may not be there.
            drop(failed.send(error.into()));
        }
    }

    async fn work_on(&mut self) -> Result<(), DiskError> {
        let mut waiting = Vec::new();
        while self.wait(&mut waiting).await {
            self.work(&mut waiting).await?;
            self.look_for_room().await?;
        }
        Ok(())
    }

    /// Until there is work, or it is time to look for room. False once there will be no more work.
    async fn wait(&mut self, waiting: &mut Vec<LogJob>) -> bool {
        waiting.append(&mut self.room.deferred);
        if !waiting.is_empty() {
            return true;
        }
        let looks_at = self.room.looks_at;
        tokio::select! {
            biased;
            received = self.jobs.recv_many(waiting, SHARED_MAX) => received > 0,
            () = self.clock.sleep_until(looks_at.unwrap_or_default()), if looks_at.is_some() => true,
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
                // I18. Before any record of this round: the one that says that it was installed is among them, or follows.
                LogJob::NameSnapshot(TakenSnapshot { file, name, receiver }) => {
                    self.named = Some(file.name(name).await?);
                    // Whoever sent it may have stopped waiting.
                    drop(receiver.send(Fate::Installed));
                }
                LogJob::RemoveUpTo(index) => self.room.cover(index),
                LogJob::Retain(retention) => self.room.retain(retention),
            }
        }
        self.append(&batches).await?;
        self.wal.mark_newest_segment().await?;
        probe!("batches_shared_a_sync", batches.len() >= 3);
        let preemption_ms = preemption_ms(&then_send, newest);
        // I4
        for message in then_send {
            self.transport.send(message);
        }
        if preemption_ms > 0 {
            self.clock.sleep_until(self.clock.now().plus_ms(preemption_ms)).await;
        }
        if let Some(id) = newest {
            // A main loop that is gone has stopped in order: nobody waits for this any more.
            drop(self.events.send(Input::Persisted(id).into()));
        }
        // Nobody waits for either.
        self.remove_replaced(&batches).await?;
        self.remove_covered().await
    }

    /// Once the log says that a received snapshot was installed: a member that is sent one after the other, and comes to write none
    /// of its own, would fill its disk with them.
    async fn remove_replaced(&mut self, appended: &[Vec<LogRecord>]) -> Result<(), DiskError> {
        let is_installed = |record: &LogRecord| matches!(record, LogRecord::Installed { .. });
        match self.named.take_if(|_| appended.iter().flatten().any(is_installed)) {
            Some(named) => named.keep_two().await.map(drop),
            None => Ok(()),
        }
    }

    /// Gigabytes can become obsolete at once, so waiting writes go first after each segment.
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

    /// Waits for room where there is none. Meanwhile this member acknowledges nothing, and the others go on without it.
    async fn append(&mut self, batches: &[Vec<LogRecord>]) -> Result<(), DiskError> {
        let began = Stopwatch::start();
        let mut left = batches;
        loop {
            left = &left[self.wal.append_and_close(left).await?..];
            if left.is_empty() {
                break;
            }
            self.room_is(false);
            if self.jobs.is_closed() {
                return Err(self.wal.no_room());
            }
            self.clock.sleep_until(self.clock.now().plus_ms(LOOKS_FOR_ROOM_MS)).await;
            while let Ok(job) = self.jobs.try_recv() {
                match job {
                    LogJob::RemoveUpTo(index) => self.room.cover(index),
                    LogJob::Retain(retention) => self.room.retain(retention),
                    job => self.room.deferred.push(job),
                }
            }
            // Nothing else may give room back.
            self.remove_covered().await?;
        }
        if !batches.is_empty() {
            self.metrics.persisted(batches.len(), began.elapsed());
        }
        Ok(())
    }

    /// Checks that there is room for the reserve and the next segment, so that the engine knows before this one is full.
    async fn look_for_room(&mut self) -> Result<(), DiskError> {
        if self.room.looks_at.is_none_or(|looks_at| looks_at <= self.clock.now()) {
            let has_room = self.store.reserve.restore().await? && self.wal.make_room().await?;
            self.room_is(has_room);
        }
        Ok(())
    }

    fn room_is(&mut self, has_room: bool) {
        if has_room != self.room.looks_at.is_none() {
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
        self.room.looks_at = (!has_room).then(|| self.clock.now().plus_ms(LOOKS_FOR_ROOM_MS));
    }
}

#[cfg(test)]
#[path = "log_task_tests.rs"]
pub(crate) mod tests;
