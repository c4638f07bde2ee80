//! Receives snapshots: one at a time, and only from the leader of the current term.
//!
//! ```text
//!   first chunk ─▶ engine: admit it? ─no─▶ rejected, nothing stored
//!                         │ yes
//!   chunks ──────▶ the decoder, and new value files ─corrupt, too large─▶ removed
//!                         │                       └─interrupted─▶ kept for the next transfer
//!                         │ complete: index run and received.snap.tmp written, all synced
//!                 engine: accept it? ─no─▶ removed
//!                         │ yes
//!                 log task: rename, sync the directory ─▶ then record the installation in the WAL
//! ```
//!
//! The file is renamed only after the engine accepts it, and is valid at startup only if the WAL records it.
//! After a crash before that record, the next start removes the file. A deposed leader may keep sending
//! alongside the new leader, so the higher term wins, and within a term the higher index. If each sender's
//! chunks restarted the transfer, neither snapshot would complete.
//!
//! A snapshot builds a second index. If the two do not fit in memory, the member restarts and fetches the
//! state without loading its own index.

use super::restarts::Restarts;
use crate::clock::Clock;
use crate::disk::{Disk, DiskError};
use crate::failure::{MemberError, NoRoomForIndex};
use crate::line_limit::LineLimit;
use crate::metrics::{IncomingSnapshot, PeerMetrics};
use crate::peer::pb::{SnapshotAck, SnapshotChunk};
use crate::query::{InstallOutcome, Query};
use crate::storage::markers::Marker;
use crate::storage::snapshot_file::{SnapshotName, SnapshotWriter};
use crate::storage::value_store::{Import, StateError, ValueStore};
use detcd_engine::cluster::start::Defect;
use detcd_engine::ids::MemberId;
use detcd_engine::input::Input;
use detcd_engine::interface::Event;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::{RaftMessage, RaftMessageKind, SnapshotMeta};
use detcd_engine::snapshot::{Checkpoint, ReceivedSnapshot};
use detcd_engine::time::Time;
use detcd_engine::{probe, tunable};
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use tokio::sync::{Mutex, mpsc, oneshot};

/// A transfer is aborted after this long without a chunk. The sender gives up after ten attempts of at most 5
/// s.
pub(super) const IDLE_TIMEOUT_MS: u64 = 60_000;

/// After this long without a chunk, any other snapshot that the engine admits may replace the transfer. A
/// live sender retries after 5 s.
pub(super) const PREEMPTIBLE_AFTER_MS: u64 = 10_000;

/// The offset of an empty chunk that asks which values the receiver has. The acknowledgement's offset is this
/// plus the resume revision. Earlier releases respond with their usual offset, which is smaller.
pub(super) const RESUME_OFFSET: u64 = 1 << 63;

/// The minimum size of a chunk that is acknowledged before it is decoded. A smaller one decodes in less than
/// a round trip.
const PIPELINED_BYTES_MIN: usize = 128 * 1024;

/// The temporary name of the manifest.
const RECEIVED: &str = "received";

/// The configuration and dependencies of a `Receiver`.
#[derive(Debug)]
pub(crate) struct ReceiverConfig {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) clock: Arc<dyn Clock>,
    /// The snapshot directory.
    pub(crate) dir: PathBuf,
    pub(crate) store: Arc<ValueStore>,
    /// The size limit for a snapshot.
    pub(crate) bytes_max: u64,
    /// The policy for restarting to free memory. `None` if nothing would restart the member after it exits.
    pub(crate) restarts: Option<Restarts>,
    /// Queries to the main loop.
    pub(crate) queries: mpsc::Sender<Query>,
    pub(crate) events: mpsc::UnboundedSender<Event>,
    /// Receives disk errors, which stop the member just as a failed WAL write does.
    pub(crate) failed: mpsc::UnboundedSender<MemberError>,
    pub(crate) metrics: Arc<PeerMetrics>,
}

/// Receives at most one snapshot at a time.
#[derive(Debug)]
pub(crate) struct Receiver {
    config: ReceiverConfig,
    current: Option<Incoming>,
    /// The number of transfers started so far.
    begun: u64,
    /// The last completed snapshot and its length, kept in case its final acknowledgement was lost.
    finished: Option<(MemberId, SnapshotMeta, u64)>,
    /// The announcement of a chunk that was acknowledged early and then failed.
    pending_rejection: Option<PeerMessage>,
    refusals: LineLimit,
}

#[derive(Debug)]
struct Incoming {
    /// A sequence number that identifies this transfer.
    number: u64,
    from: MemberId,
    /// The sender's term when it announced the snapshot.
    term: u64,
    meta: SnapshotMeta,
    /// The writer of the manifest file.
    file: SnapshotWriter,
    import: Import,
    resume_revision: i64,
    /// Whether the sender has requested `resume_revision`.
    is_resuming: bool,
    received_bytes: u64,
    /// When the last chunk arrived.
    heard_at: Time,
    measured: IncomingSnapshot,
}

impl Incoming {
    fn is(&self, from: MemberId, term: u64, meta: &SnapshotMeta) -> bool {
        (self.from, self.term, &self.meta) == (from, term, meta)
    }

    fn supersedes(&self, term: u64, meta: &SnapshotMeta, now: Time) -> bool {
        let is_alive = now.ms_since(self.heard_at) < PREEMPTIBLE_AFTER_MS;
        is_alive && (self.term, self.meta.index) > (term, meta.index)
    }
}

const REJECTION: SnapshotAck = SnapshotAck { offset: 0, refused: true };

/// Why a chunk was not accepted.
enum ChunkError {
    Refused(String),
    /// The engine rejected the snapshot, and has already reported why.
    RefusedByEngine,
    Disk(DiskError),
}

impl From<String> for ChunkError {
    fn from(reason: String) -> ChunkError {
        ChunkError::Refused(reason)
    }
}

impl From<&str> for ChunkError {
    fn from(reason: &str) -> ChunkError {
        ChunkError::Refused(reason.to_owned())
    }
}

impl From<DiskError> for ChunkError {
    fn from(error: DiskError) -> ChunkError {
        ChunkError::Disk(error)
    }
}

impl Receiver {
    pub(crate) fn new(config: ReceiverConfig) -> Receiver {
        Receiver {
            config,
            current: None,
            begun: 0,
            finished: None,
            pending_rejection: None,
            refusals: LineLimit::new(),
        }
    }

    /// The sequence number of the transfer in progress.
    pub(crate) fn arriving(&self) -> Option<u64> {
        self.current.as_ref().map(|incoming| incoming.number)
    }

    /// Like `take`, but acknowledges a large chunk before it is decoded, so that the next one can arrive
    /// meanwhile. Only the final acknowledgement guarantees durability.
    pub(crate) async fn take_pipelined(
        &mut self,
        message: PeerMessage,
        chunk: SnapshotChunk,
        acknowledge: impl FnOnce(SnapshotAck),
    ) {
        if self.pending_rejection.take_if(|owed| *owed == message).is_some() {
            return acknowledge(REJECTION);
        }
        let is_next = matches!((&self.current, &message.body), (Some(incoming), PeerBody::Raft(raft))
            if chunk.offset == incoming.received_bytes
                && raft.snapshot.as_ref().is_some_and(|meta| incoming.is(message.from, raft.term, meta)));
        if !is_next || chunk.last || chunk.piece.len() < tunable!(SnapshotSectionBytes, PIPELINED_BYTES_MIN) {
            return acknowledge(self.take(message, chunk).await);
        }
        acknowledge(SnapshotAck { offset: chunk.offset + chunk.piece.len() as u64, refused: false });
        self.pending_rejection = self.take(message.clone(), chunk).await.refused.then_some(message);
    }

    /// Accepts a chunk if it is the next one, and acknowledges with the offset received so far.
    pub(crate) async fn take(&mut self, message: PeerMessage, chunk: SnapshotChunk) -> SnapshotAck {
        let from = message.from;
        let untaken = match self.try_take(message, chunk).await {
            Ok(offset) => return SnapshotAck { offset, refused: false },
            // A full disk is not fatal. The sender retries later.
            Err(ChunkError::Disk(error)) if error.is_no_room() => match self.discard().await {
                Ok(()) => ChunkError::Refused(error.to_string()),
                Err(error) => ChunkError::Disk(error),
            },
            Err(untaken) => untaken,
        };
        match untaken {
            ChunkError::Refused(reason) => {
                if let Some(left_out) = self.refusals.due(self.config.clock.now()) {
                    tracing::warn!(member = %from, reason, left_out, "rejected a snapshot chunk");
                }
            }
            ChunkError::RefusedByEngine => {}
            // The send fails only if the member is already stopping.
            ChunkError::Disk(error) => drop(self.config.failed.send(error.into())),
        }
        REJECTION
    }

    async fn try_take(&mut self, message: PeerMessage, chunk: SnapshotChunk) -> Result<u64, ChunkError> {
        let PeerBody::Raft(raft) = &message.body else {
            return Err("snapshot announcement is not a Raft message".into());
        };
        let meta = raft.snapshot.clone().ok_or("snapshot announcement has no snapshot metadata")?;
        let (from, term) = (message.from, raft.term);
        // A completed snapshot may be sent again from the start, if Raft ignored it because its term was
        // stale.
        let arrives = self.current.as_ref().is_some_and(|now| now.is(from, term, &meta));
        if let Some((sender, finished, length)) = &self.finished
            && (*sender, finished) == (from, &meta)
            && chunk.offset > 0
            && !arrives
        {
            probe!("snapshot_answer_repeated");
            return Ok(*length);
        }
        let now = self.config.clock.now();
        if let Some(other) = self.current.as_ref().filter(|other| other.supersedes(term, &meta, now)) {
            probe!("snapshot_superseded");
            probe!("snapshot_of_deposed_leader_superseded", term < other.term);
            return Err(format!(
                "another snapshot, at index {} and term {}, is being received",
                other.meta.index, other.term
            )
            .into());
        }
        // I18: the engine must admit a new snapshot before any of it is stored.
        if !arrives {
            self.request_admission(&message).await?;
            if self.config.restarts.as_mut().is_some_and(|restarts| restarts.declines_snapshot(now)) {
                self.report_commit_index(&message, term, &meta);
                return Err("this member has just fetched the state, and asks for the log instead".into());
            }
            self.abort().await?;
            self.begin(from, term, meta).await?;
        }
        let incoming = self.current.as_mut().expect("a transfer is in progress");
        incoming.heard_at = self.config.clock.now();
        if chunk.offset == RESUME_OFFSET {
            incoming.is_resuming = true;
            return Ok(RESUME_OFFSET + incoming.resume_revision.cast_unsigned());
        }
        if chunk.offset != incoming.received_bytes {
            return Ok(incoming.received_bytes);
        }
        if incoming.resume_revision > 0 && !incoming.is_resuming {
            // A sender on an earlier release resends all values. Discard the saved ones, because the disk may
            // not fit two copies.
            self.config.store.forget_received();
            (incoming.import, incoming.resume_revision) = self.config.store.resume_import().await;
        }
        let offset = chunk.offset + chunk.piece.len() as u64;
        let is_last = chunk.last;
        // From here on, an error in a chunk aborts the whole transfer.
        if let Err(reason) = self.push(chunk).await? {
            self.discard().await?;
            return Err(reason.into());
        }
        self.check_memory().await?;
        if is_last {
            self.hand_over(message, offset).await?;
        }
        Ok(offset)
    }

    /// Declines a snapshot by passing the engine two empty appends on the leader's behalf. The first lets the
    /// engine detect a conflicting history (I29). Raft responds to the second with the commit index, from
    /// which the leader resumes replication.
    fn report_commit_index(&self, announcement: &PeerMessage, term: u64, meta: &SnapshotMeta) {
        probe!("snapshot_declined_after_fetch");
        for (index, log_term) in [(meta.index, meta.term), (0, 0)] {
            let append = RaftMessage {
                kind: RaftMessageKind::Append,
                term,
                index,
                log_term,
                ..RaftMessage::default()
            };
            let message = PeerMessage { body: PeerBody::Raft(append), ..*announcement };
            drop(self.config.events.send(Input::Peer(message).into()));
        }
    }

    /// Asks the engine to admit the snapshot, because only it knows the current leader and its incarnation.
    async fn request_admission(&mut self, announcement: &PeerMessage) -> Result<(), ChunkError> {
        let (answer, answered) = oneshot::channel();
        let query = Query::AdmitSnapshot { announcement: announcement.clone(), answer };
        let asked = self.config.queries.send(query).await;
        asked.map_err(|_| "the member is stopping")?;
        let admission = answered.await.map_err(|_| "the member is stopping")?;
        probe!("snapshot_not_admitted", admission.is_err());
        Ok(admission?)
    }

    async fn begin(&mut self, from: MemberId, term: u64, meta: SnapshotMeta) -> Result<(), DiskError> {
        let file = SnapshotWriter::create(&self.config.disk, &self.config.dir, RECEIVED).await?;
        tracing::info!(remote_snapshot_sender_id = %from, incoming_snapshot_index = meta.index, "receiving database snapshot");
        self.begun += 1;
        let (number, heard_at) = (self.begun, self.config.clock.now());
        let (import, resume_revision) = self.config.store.resume_import().await;
        let measured = self.config.metrics.receiving_snapshot(from);
        self.current = Some(Incoming {
            number,
            from,
            term,
            meta,
            file,
            import,
            resume_revision,
            is_resuming: false,
            received_bytes: 0,
            heard_at,
            measured,
        });
        Ok(())
    }

    /// Appends a chunk to the transfer. The inner error is the reason why the snapshot is invalid.
    async fn push(&mut self, chunk: SnapshotChunk) -> Result<Result<(), String>, DiskError> {
        let incoming = self.current.as_mut().expect("a transfer is in progress");
        let bytes_max = self.config.bytes_max;
        if incoming.received_bytes + chunk.piece.len() as u64 > bytes_max {
            return Ok(Err(format!("snapshot is larger than {bytes_max} bytes; see --quota-backend-bytes")));
        }
        match incoming.import.push(&chunk.piece).await {
            Ok(()) => {}
            Err(StateError::Disk(error)) => return Err(error),
            Err(corrupt) => return Ok(Err(corrupt.to_string())),
        }
        incoming.measured.piece(chunk.piece.len());
        incoming.received_bytes += chunk.piece.len() as u64;
        Ok(Ok(()))
    }

    /// Requests a restart if the new index does not fit in memory alongside the old one.
    async fn check_memory(&mut self) -> Result<(), ChunkError> {
        let ReceiverConfig { disk, dir, clock, restarts, .. } = &self.config;
        let may_restart = restarts.as_ref().is_some_and(|restarts| restarts.are_allowed(clock.now()));
        if !may_restart || !self.current.as_ref().is_some_and(|incoming| incoming.import.lacks_memory()) {
            return Ok(());
        }
        probe!("restart_for_second_index");
        Marker::Defect(Defect::NeedsState).create(&**disk, &dir.with_file_name("")).await?;
        let error = NoRoomForIndex.in_dir(dir);
        self.discard().await?;
        Err(error.into())
    }

    /// Offers the complete snapshot to the engine. If the engine accepts it, the log task renames the file.
    async fn hand_over(&mut self, message: PeerMessage, length: u64) -> Result<(), ChunkError> {
        let Incoming { meta, file, import, from, mut measured, .. } =
            self.current.take().expect("the last chunk has just arrived");
        let state = match import.finish().await {
            Ok((found, state)) if found == meta => Ok(state),
            Ok((found, _)) => Err(format!("snapshot was announced as {meta:?}, but contains {found:?}")),
            Err(StateError::Disk(error)) => return Err(error.into()),
            Err(corrupt) => Err(corrupt.to_string()),
        };
        let mut received = match state {
            Ok(state) => ReceivedSnapshot { message, state: Box::new(state) },
            Err(reason) => {
                file.discard().await?;
                return Err(reason.into());
            }
        };
        received.adopt_history();
        let state = &received.state;
        // Pin the value files until the manifest is renamed, even if the engine drops the state before that.
        let _files = state.values().clone();
        let file = file.manifest(Checkpoint { meta: meta.clone(), state: state.view() }).await?;
        let name = SnapshotName::of(&meta);
        measured.saved();
        tracing::info!(
            remote_snapshot_sender_id = %from,
            incoming_snapshot_index = meta.index,
            incoming_snapshot_size_bytes = length,
            "received and saved database snapshot"
        );
        if let Some(restarts) = &mut self.config.restarts {
            restarts.note_snapshot(meta.index);
        }
        let (answer, answered) = oneshot::channel();
        let asked = self.config.queries.send(Query::InstallSnapshot { received, file, name, answer }).await;
        asked.map_err(|_| "the member is stopping")?;
        match answered.await.map_err(|_| "the member is stopping")? {
            InstallOutcome::Installed => {}
            InstallOutcome::NotNeeded(file) => file.discard().await?,
            InstallOutcome::Refused(file) => {
                file.discard().await?;
                probe!("snapshot_refused_whole");
                return Err(ChunkError::RefusedByEngine);
            }
        }
        measured.received();
        self.finished = Some((from, meta, length));
        Ok(())
    }

    /// Ends the current transfer, and makes the next one start from the beginning.
    async fn discard(&mut self) -> Result<(), DiskError> {
        self.config.store.forget_received();
        self.abort().await
    }

    /// Ends the current transfer. The next one can use its finished value files.
    async fn abort(&mut self) -> Result<(), DiskError> {
        match self.current.take() {
            Some(incoming) => incoming.file.discard().await,
            // A disk that filled up during `hand_over` leaves the manifest's temporary file.
            None => SnapshotWriter::remove(&*self.config.disk, &self.config.dir, RECEIVED).await,
        }
    }

    /// Aborts transfer `number` if it has been idle for too long. Returns when to check again if it is still
    /// running.
    async fn abort_if_idle(&mut self, number: u64) -> Option<Time> {
        let incoming = self.current.as_ref().filter(|incoming| incoming.number == number)?;
        let (from, index) = (incoming.from, incoming.meta.index);
        let silent_until = incoming.heard_at.plus_ms(IDLE_TIMEOUT_MS);
        if self.config.queries.is_closed() {
            return None;
        }
        if self.config.clock.now() < silent_until {
            return Some(silent_until);
        }
        tracing::warn!(member = %from, index, "aborted an incoming snapshot: no chunk received for a minute");
        probe!("snapshot_given_up");
        if let Err(error) = self.abort().await {
            // The send fails only if the member is already stopping.
            drop(self.config.failed.send(error.into()));
        }
        None
    }
}

/// Aborts transfer `number` if no chunk arrives for too long. Returns once the transfer has ended.
pub(crate) async fn abort_when_idle(receiver: Weak<Mutex<Receiver>>, clock: Arc<dyn Clock>, number: u64) {
    let mut look_at = clock.now().plus_ms(IDLE_TIMEOUT_MS);
    loop {
        clock.sleep_until(look_at).await;
        let Some(receiver) = receiver.upgrade() else { return };
        match receiver.lock().await.abort_if_idle(number).await {
            Some(later) => look_at = later,
            None => return,
        }
    }
}

#[cfg(test)]
#[path = "receiver_tests.rs"]
mod tests;
