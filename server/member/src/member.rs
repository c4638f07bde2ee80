//! A running member: recovers the engine, starts the tasks and shuts them down in order.

mod open;
mod options;
mod survivor;

use crate::admission::Admission;
use crate::background::{Background, Maintenance};
use crate::callers::{Callers, Proof};
use crate::clock::Clock;
use crate::compaction_hashes::CompactionHashes;
use crate::disk::Disk;
pub use crate::failure::MemberError;
use crate::handle::MemberHandle;
use crate::line_limit::LineLimit;
use crate::log_task::{LogTask, Room};
use crate::logging::ElectionLog;
use crate::logging::HealthLog;
use crate::logging::MembershipLog;
use crate::logging::ReleaseLog;
pub use crate::main_loop::Observer;
use crate::main_loop::{Inboxes, MainLoop, Outlets};
use crate::metrics::Metrics;
use crate::peer::snapshot::receiver::{Receiver, ReceiverConfig};
use crate::peer::{Addresses, PeerInbox, Transport, WAITING_BYTES_MAX, WAITING_PIECES_BYTES_MAX};
use crate::readers::Readers;
pub use crate::released::member::*;
use crate::replies::Replies;
use crate::storage::at_rest::FilesAtRest;
use crate::storage::data_dir::DataDir;
use crate::storage::value_store::ValueChunks;
use bytes::Bytes;
use detcd_engine::config::Config;
use detcd_engine::engine::Engine;
use detcd_engine::ids::MemberId;
use detcd_engine::input::Input;
use detcd_engine::membership::{self, InitialCluster};
use detcd_engine::state::State;
use detcd_engine::storage::Limits;
use detcd_engine::watch::EventBatch;
pub use open::StartError;
use open::{Opening, Recovery};
pub use options::Options;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinHandle;

/// Requests that wait for the main loop; tasks of clients with more wait for room.
const REQUESTS_WAITING: usize = 4096;
/// Messages of peers that wait for the main loop; more are dropped.
const PEER_MESSAGES_WAITING: usize = 4096;
/// The receiver of snapshots asks one thing at a time.
const SNAPSHOT_QUESTIONS_WAITING: usize = 1;
/// The largest snapshot that is received, in times the quota: what a state at its quota takes as a snapshot is less
/// than that, and other members' quotas may differ. And what a member with a small quota receives all the same.
const SNAPSHOT_QUOTAS_MAX: u64 = 2;
const SNAPSHOT_BYTES_MAX_MIN: u64 = 8 * 1024 * 1024 * 1024;
/// Calls of `Inspect`, and of whoever asks for metrics or for a view of the state, that wait for the main loop.
const INSPECTIONS_WAITING: usize = 16;

/// What a member is told when it starts.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// Who it is on a first start, and its limits. `incarnation` and `boot` are taken from the data directory; so are
    /// `member` and `cluster` once it is begun.
    pub engine: Config,
    /// Its data directory.
    pub data_dir: PathBuf,
    /// The cluster's members, this one among them: looked at by a first start alone.
    pub initial_cluster: InitialCluster,
    /// Size of a segment of the log: `disk::wal::SEGMENT_BYTES`, less in tests.
    pub wal_segment_bytes: u64,
}

/// The world around a member: the real one, or a simulated one.
#[derive(Clone, Debug)]
pub struct Deps {
    /// Its disk.
    pub disk: Arc<dyn Disk>,
    /// Its clock.
    pub clock: Arc<dyn Clock>,
    /// Sends to the other members.
    pub transport: Arc<dyn Transport>,
    /// How events become bytes: `wire::encode_batch`.
    pub encode_events: fn(&EventBatch) -> Arc<[Bytes]>,
    /// Where long reads are evaluated.
    pub readers: Arc<dyn Readers>,
    /// What it measures as it works.
    pub metrics: Metrics,
    /// Who asks, by what clients show.
    pub callers: Arc<Callers>,
    /// Called with every turn's effects, in the simulator.
    pub observer: Option<Arc<dyn Observer>>,
}

/// A running member.
#[derive(Debug)]
pub struct Member {
    handle: MemberHandle,
    files: FilesAtRest,
    membership: BTreeMap<MemberId, membership::Member>,
    inbox: PeerInbox,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
    election_timeout_ms: u64,
    inputs: mpsc::UnboundedSender<Input>,
    may_stop: watch::Receiver<bool>,
    failed: mpsc::UnboundedReceiver<MemberError>,
    stop: oneshot::Sender<()>,
    main_loop: JoinHandle<()>,
    log_task: JoinHandle<()>,
    /// `failed` said so.
    was_removed: bool,
    /// Last: dropped, it ends the use of the disk.
    data_dir: DataDir,
}

/// Makes the data directory of a member that is to start with this state: the first one of its cluster, the same for all
/// its members.
///
/// # Errors
/// `StartError::IsBegun` where a member has started in the directory, of which nothing is changed then.
pub async fn found(
    config: MemberConfig,
    state: State,
    disk: Arc<dyn Disk>,
    seed: u64,
) -> Result<(), StartError> {
    open::found(&Opening::with(config, state, Limits::default()), None, &disk, seed).await
}

/// Like [`found`], for a state that `Contents::read_paged` built.
///
/// # Errors
/// As `found`, and the first error among `values`.
#[doc(hidden)]
pub async fn found_paged(
    config: MemberConfig,
    (state, values): (State, ValueChunks<'_>),
    disk: Arc<dyn Disk>,
    seed: u64,
) -> Result<(), StartError> {
    open::found(&Opening::with(config, state, Limits::default()), Some(values), &disk, seed).await
}

#[expect(
    clippy::too_many_lines,
    reason = "channels laid from one task to the next: a straight line, no decisions"
)]
async fn open_and_start(
    opening: Opening,
    options: Options,
    deps: Deps,
    seed: u64,
) -> Result<Member, StartError> {
    // Boxed, because every caller would copy this large future on its stack, whose pages stay resident.
    let Recovery {
        data_dir,
        config: engine_config,
        recovered,
        replayed,
        wal,
        covered,
        store,
        checkpoints_wanted,
    } = Box::pin(open::open(&opening, &deps.disk, &*deps.clock, seed)).await?;
    let (me, cluster, boot) = (engine_config.member, engine_config.cluster, engine_config.boot);
    let election_timeout_ms = engine_config.election_timeout_ms;
    let admission = Arc::new(Admission::new(Arc::clone(&deps.clock), engine_config.request_timeout_ms));
    let (quota_bytes, incarnation) = (engine_config.quota_bytes, engine_config.incarnation);
    let mut engine = match replayed {
        Some(replayed) => {
            Engine::recover_replayed(engine_config, recovered, replayed, seed, deps.clock.now())
        }
        None => Engine::recover(engine_config, recovered, seed, deps.clock.now()),
    };
    engine.set_limits(opening.limits);
    engine.read_from_wal(options.catch_up_entries);
    if options.is_on_standby {
        engine.begin_standby();
    }
    engine.step(deps.clock.now(), Input::CheckpointsWanted(checkpoints_wanted));
    // What the log says is committed is applied now, and with it who the members are.
    let first_effects = engine.take_effects();
    let membership = engine.state().members().clone();
    let members: Vec<membership::Member> = membership.values().cloned().collect();
    let addresses = Arc::new(Addresses::new(me, &members));
    let (inputs, input_queue) = mpsc::unbounded_channel();
    let (storage_events, storage_queue) = mpsc::unbounded_channel();
    let (peer_messages, peer_queue) = mpsc::channel(PEER_MESSAGES_WAITING);
    let (inspections, inspection_queue) = mpsc::channel(INSPECTIONS_WAITING);
    let (measurements, measurement_queue) = mpsc::channel(INSPECTIONS_WAITING);
    let (lag_queries, lag_queue) = mpsc::channel(INSPECTIONS_WAITING);
    let (views, view_queue) = mpsc::channel(INSPECTIONS_WAITING);
    let (watches, watch_queue) = mpsc::unbounded_channel();
    let (requests, request_queue) = mpsc::channel(REQUESTS_WAITING);
    let (log, jobs) = mpsc::unbounded_channel();
    let (failures, failed) = mpsc::unbounded_channel();
    let is_learner = Arc::new(AtomicBool::new(engine.status().is_learner));
    let is_on_standby = Arc::new(AtomicBool::new(engine.is_on_standby()));
    let (status, status_seen) = watch::channel(engine.status());
    let (may_stop_told, may_stop) = watch::channel(false);
    let (stop, stopped) = oneshot::channel();
    let abandoned = Arc::new(AtomicBool::new(false));
    let (questions, question_queue) = mpsc::channel(SNAPSHOT_QUESTIONS_WAITING);
    let receiver = Receiver::new(ReceiverConfig {
        disk: Arc::clone(&deps.disk),
        clock: Arc::clone(&deps.clock),
        dir: data_dir.snap(),
        store: Arc::clone(&store),
        bytes_max: snapshot_bytes_max(quota_bytes),
        questions,
        failed: failures.clone(),
        metrics: Arc::clone(&deps.metrics.peers),
    });
    let inbox = PeerInbox {
        cluster,
        me,
        incarnation,
        views: views.clone(),
        addresses: Arc::clone(&addresses),
        messages: peer_messages,
        waiting_bytes: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
        waiting_piece_bytes: Arc::new(Semaphore::new(WAITING_PIECES_BYTES_MAX)),
        inputs: inputs.clone(),
        inspections,
        clock: Arc::clone(&deps.clock),
        readers: Arc::clone(&deps.readers),
        receiver: Arc::new(tokio::sync::Mutex::new(receiver)),
        refusals: Arc::default(),
        metrics: Arc::clone(&deps.metrics.peers),
    };
    deps.transport.attach(inbox.clone());
    deps.transport.set_members(&members);
    let background = Background {
        cluster,
        disk: Arc::clone(&deps.disk),
        clock: Arc::clone(&deps.clock),
        transport: Arc::clone(&deps.transport),
        snap_dir: data_dir.snap(),
        store: Arc::clone(&store),
        readers: Arc::clone(&deps.readers),
        events: storage_events.clone(),
        maintenance: Maintenance::default(),
        log: log.clone(),
        inputs: inputs.clone(),
        failed: failures.clone(),
        metrics: deps.metrics.clone(),
        tasks: Vec::new(),
        sending: BTreeMap::new(),
    };
    let inboxes = Inboxes {
        inputs: input_queue,
        storage: storage_queue,
        peers: peer_queue,
        watches: watch_queue,
        inspections: inspection_queue,
        measurements: measurement_queue,
        lag_queries: lag_queue,
        views: view_queue,
        snapshots: question_queue,
        requests: request_queue,
        abandoned: Arc::clone(&abandoned),
        stop: stopped,
    };
    let (encode_events, observer) = (deps.encode_events, deps.observer);
    let callers = Arc::clone(&deps.callers);
    let compaction_hashes = CompactionHashes::new(Arc::clone(&deps.readers));
    let outlets = Outlets {
        transport: Arc::clone(&deps.transport),
        addresses,
        log,
        wal: wal.reader(),
        background,
        encode_events,
        observer,
        callers,
        status,
        is_learner: Arc::clone(&is_learner),
        is_on_standby: Arc::clone(&is_on_standby),
        may_stop: may_stop_told,
        refusals: LineLimit::new(),
        membership: MembershipLog::new(cluster, me, membership.clone()),
        elections: ElectionLog::new(me),
        health: HealthLog::new(&data_dir.wal()),
        releases: ReleaseLog::new(cluster, me, engine.state().cluster_version()),
        compaction_hashes: compaction_hashes.clone(),
        readers: Arc::clone(&deps.readers),
        store: Arc::clone(&store),
        metrics: deps.metrics.clone(),
        failed: failures.clone(),
    };
    let files = FilesAtRest {
        disk: Arc::clone(&deps.disk),
        clock: Arc::clone(&deps.clock),
        snap: data_dir.snap(),
        wal: wal.config().clone(),
    };
    let log_task = LogTask {
        wal,
        jobs,
        transport: Arc::clone(&deps.transport),
        inputs: inputs.clone(),
        clock: Arc::clone(&deps.clock),
        metrics: Arc::clone(&deps.metrics.tasks),
        room: Room::covered_up_to(covered),
        named: None,
    };
    let log_task = tokio::spawn(log_task.run(failures));
    let main_loop = MainLoop::new(
        engine,
        first_effects,
        Arc::clone(&deps.clock),
        inboxes,
        outlets,
        Replies::new(me, boot),
    );
    let main_loop = tokio::spawn(main_loop.run());
    let streams = Arc::new(AtomicU64::new(1));
    let (status, readers) = (status_seen, deps.readers);
    let (clock, metrics) = (Arc::clone(&deps.clock), deps.metrics);
    let (callers, proof) = (deps.callers, Proof::None);
    let handle = MemberHandle {
        cluster,
        me,
        admission,
        requests,
        watches,
        inputs: inputs.clone(),
        status,
        is_learner,
        is_on_standby,
        abandoned,
        streams,
        readers,
        store,
        storage_events,
        clock,
        metrics,
        measurements,
        lag_queries,
        views,
        callers,
        compaction_hashes,
        proof,
        is_application: true,
    };
    Ok(Member {
        handle,
        files,
        membership,
        inbox,
        transport: deps.transport,
        clock: deps.clock,
        election_timeout_ms,
        inputs,
        may_stop,
        failed,
        stop,
        main_loop,
        log_task,
        was_removed: false,
        data_dir,
    })
}

fn snapshot_bytes_max(quota_bytes: u64) -> u64 {
    quota_bytes.saturating_mul(SNAPSHOT_QUOTAS_MAX).max(SNAPSHOT_BYTES_MAX_MIN)
}

impl Member {
    /// For the services.
    pub fn handle(&self) -> MemberHandle {
        self.handle.clone()
    }

    /// For whoever looks whether they still hold what was written.
    pub fn files_at_rest(&self) -> FilesAtRest {
        self.files.clone()
    }

    /// The members of its cluster, itself among them, as it knew them when it started.
    pub fn membership(&self) -> &BTreeMap<MemberId, membership::Member> {
        &self.membership
    }

    /// For what arrives from other members.
    pub fn peer_inbox(&self) -> PeerInbox {
        self.inbox.clone()
    }

    /// Waits until the member can go on no longer. The process must end then, not zero, unless the member was removed.
    pub async fn failed(&mut self) -> MemberError {
        let main_loop = &mut self.main_loop;
        let error = tokio::select! {
            biased;
            Some(error) = self.failed.recv() => error,
            _ = main_loop => MemberError::MainLoop,
        };
        self.was_removed |= matches!(error, MemberError::Removed);
        error
    }

    /// Transfers leadership if need be, waits for that no longer than an election timeout, then ends the tasks: no
    /// more answers, then no more messages, then the log is written to its end, then whatever else was asked of the
    /// disk is done and the data directory given back. Nothing of this member changes a file after that.
    pub async fn stop(mut self) {
        let too_late = self.clock.sleep_until(self.clock.now().plus_ms(self.election_timeout_ms));
        drop(self.inputs.send(Input::TransferLeadership));
        tokio::select! {
            biased;
            _ = self.may_stop.wait_for(|may_stop| *may_stop) => {}
            () = too_late => tracing::warn!("stopping before the leadership transfer completed"),
        }
        // A main loop that ended before has nobody to be told.
        let _ = self.stop.send(());
        let ended = self.main_loop.await;
        self.transport.detach();
        // The main loop held the log's queue and, with its background work, is gone: the log task ends.
        if ended.is_err() || self.log_task.await.is_err() {
            tracing::error!("a member task panicked");
        }
        if self.was_removed
            && let Err(error) = self.data_dir.retire().await
        {
            // The others will tell it again.
            tracing::warn!(%error, "failed to record this member's removal in the data directory");
        }
        self.data_dir.release().await;
    }
}

#[cfg(test)]
mod tests {
    use super::snapshot_bytes_max;

    /// The others' quotas may be larger, and a snapshot takes more than the state.
    #[test]
    fn a_snapshot_may_be_twice_the_quota_and_always_eight_gigabytes() {
        let gigabytes = |count: u64| count << 30;
        for (quota, most) in [(0, 8), (2, 8), (5, 10), (100, 200)] {
            assert_eq!(snapshot_bytes_max(gigabytes(quota)), gigabytes(most));
        }
        assert_eq!(snapshot_bytes_max(u64::MAX), u64::MAX);
    }
}
