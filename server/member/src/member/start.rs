//! Starts the engine from a recovered data directory, and connects the member's tasks.

use super::initialize::Opening;
use super::open::{self, Recovery};
use super::start_error::StartError;
use super::{Deps, Member};
use crate::admission::Admission;
use crate::background::Background;
use crate::background::log_task::{DiskSpace, LogTask};
use crate::callers::Proof;
use crate::compaction_hashes::CompactionHashes;
use crate::handle::{Flags, MemberHandle, Origin};
use crate::logging::Logs;
use crate::main_loop::{Inboxes, MainLoop, Sinks};
use crate::peer::duplicate::Identity;
use crate::peer::snapshot::receiver::{Receiver, ReceiverConfig};
use crate::peer::snapshot::restarts::Restarts;
use crate::peer::{Addresses, PeerInbox, WAITING_BYTES_MAX, WAITING_CHUNK_BYTES_MAX};
use crate::published::Publisher;
use crate::repair::Repairer;
use crate::replies::Replies;
use crate::storage::at_rest::FilesAtRest;
use detcd_engine::config::Config;
use detcd_engine::engine::Engine;
use detcd_engine::interface::{Setup, StorageEvent};
use futures_util::future::BoxFuture;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};

/// The capacities of the main loop's bounded queues.
const REQUEST_QUEUE_CAPACITY: usize = 4096;
const PEER_QUEUE_CAPACITY: usize = 4096;
const QUERY_QUEUE_CAPACITY: usize = 64;
/// The size limit for a received snapshot is this multiple of the quota, but at least the lower bound below.
/// Peers may have larger quotas.
const SNAPSHOT_QUOTAS_MAX: u64 = 2;
const SNAPSHOT_LIMIT_BYTES_MIN: u64 = 8 * 1024 * 1024 * 1024;

/// Opens the data directory and starts the member. The future is boxed, because otherwise each caller would
/// compile it again and copy it onto its stack, whose pages stay resident.
pub(super) fn open_and_start(
    mut opening: Opening,
    setup: Setup,
    deps: Deps,
    seed: u64,
) -> BoxFuture<'static, Result<Member, StartError>> {
    let log_bytes_max = usize::try_from(opening.limits.log_bytes).unwrap_or(usize::MAX);
    opening.engine.log_bytes_max = opening.engine.log_bytes_max.min(log_bytes_max);
    Box::pin(async move {
        let recovery = open::open(&opening, &deps, seed).await?;
        Ok(start(recovery, setup, deps, seed))
    })
}

#[expect(clippy::too_many_lines, reason = "it only connects channels and tasks, without branches")]
fn start(recovery: Recovery, mut setup: Setup, deps: Deps, seed: u64) -> Member {
    let Recovery {
        data_dir,
        config,
        recovered,
        replayed,
        wal,
        covered,
        store,
        checkpoints_wanted,
        peers,
        evidence,
        restarts_from,
    } = recovery;
    let Deps { disk, clock, transport, encode_events, readers, metrics, callers, observer } = deps;
    let Config {
        member: me,
        cluster,
        boot,
        incarnation,
        election_timeout_ms,
        request_timeout_ms,
        quota_bytes,
        request_bytes_max,
        ..
    } = config;
    setup.checkpoints_wanted = checkpoints_wanted;
    setup.evidence = evidence;
    setup.numbers_offset = seed % Setup::NUMBERS_OFFSET_END;
    metrics.storage.index_limit_bytes.set(i64::try_from(setup.limits.index_bytes).unwrap_or(i64::MAX));
    store.resize_for(&recovered.state);
    let mut engine = Engine::start(config, recovered, replayed, setup, seed, clock.now());
    // This applies the committed entries of the WAL, which may change the membership.
    let first_output = Box::new(engine.poll());
    let membership = engine.state().members().clone();
    let members: Vec<_> = membership.values().cloned().collect();
    let addresses = Arc::new(Addresses::new(me, &members));

    let (events, event_queue) = mpsc::unbounded_channel();
    let (peer_messages, peer_queue) = mpsc::channel(PEER_QUEUE_CAPACITY);
    let (watches, watch_queue) = mpsc::unbounded_channel();
    let (requests, request_queue) = mpsc::channel(REQUEST_QUEUE_CAPACITY);
    let (queries, query_queue) = mpsc::channel(QUERY_QUEUE_CAPACITY);
    let (stop, stopped) = oneshot::channel();
    let inboxes = Inboxes {
        events: event_queue,
        peers: peer_queue,
        watches: watch_queue,
        requests: request_queue,
        queries: query_queue,
        stop: stopped,
    };
    let (log, jobs) = mpsc::unbounded_channel();
    let (failures, failed) = mpsc::unbounded_channel();
    let (status_sender, status) = watch::channel(engine.status());
    let (may_stop_sender, may_stop) = watch::channel(false);
    let flags = Arc::new(Flags {
        is_learner: engine.status().is_learner.into(),
        is_on_standby: first_output.is_on_standby.into(),
        has_abandoned: false.into(),
        health: Default::default(),
        take_over: Arc::default(),
    });
    flags.take_over.set_gate(engine.state().gate());
    let compaction_hashes = CompactionHashes::new(Arc::clone(&readers));

    let handle = MemberHandle {
        cluster,
        me,
        admission: Arc::new(Admission::new(Arc::clone(&clock), request_timeout_ms)),
        requests,
        watches,
        events: events.clone(),
        queries: queries.clone(),
        status,
        flags: Arc::clone(&flags),
        addresses: Arc::clone(&addresses),
        published: Arc::default(),
        streams: Arc::new(AtomicU64::new(1)),
        readers: Arc::clone(&readers),
        store: Arc::clone(&store),
        clock: Arc::clone(&clock),
        metrics: metrics.clone(),
        callers: Arc::clone(&callers),
        compaction_hashes: compaction_hashes.clone(),
        diagnostics: Arc::default(),
        proof: Proof::None,
        origin: Origin::Application,
    };
    let repairer = Arc::new(Repairer::new(handle.clone(), peers, wal.reader()));
    store.set_repair(Arc::<Repairer>::downgrade(&repairer));
    handle.diagnostics.peers.get_or_init(|| Arc::<Repairer>::downgrade(&repairer));
    repairer.damage_changed();
    if store.damage.has_corrupt_run.load(Ordering::Relaxed) {
        metrics.tasks.count_damaged(1);
        handle.report(StorageEvent::IndexCorrupt);
    }

    let receiver = Receiver::new(ReceiverConfig {
        disk: Arc::clone(&disk),
        clock: Arc::clone(&clock),
        dir: data_dir.snap(),
        store: Arc::clone(&store),
        bytes_max: snapshot_bytes_max(quota_bytes),
        restarts: restarts_from.map(|from| Restarts::new(from, handle.status.clone())),
        events: events.clone(),
        queries: queries.clone(),
        failed: failures.clone(),
        metrics: Arc::clone(&metrics.peers),
    });
    let inbox = PeerInbox {
        cluster,
        me,
        incarnation,
        identity: Arc::new(Identity::new(incarnation, boot, seed)),
        request_bytes_max,
        addresses: Arc::clone(&addresses),
        messages: peer_messages,
        waiting_bytes: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
        waiting_chunk_bytes: Arc::new(Semaphore::new(WAITING_CHUNK_BYTES_MAX)),
        events: events.clone(),
        queries: queries.clone(),
        clock: Arc::clone(&clock),
        readers: Arc::clone(&readers),
        receiver: Arc::new(tokio::sync::Mutex::new(receiver)),
        refusals: Arc::default(),
        donor: Arc::<Repairer>::downgrade(&repairer),
        metrics: Arc::clone(&metrics.peers),
    };
    transport.attach(inbox.clone());
    transport.set_members(&members);

    let mut background = Background {
        cluster,
        disk: Arc::clone(&disk),
        clock: Arc::clone(&clock),
        transport: Arc::clone(&transport),
        snap_dir: data_dir.snap(),
        store: Arc::clone(&store),
        readers: Arc::clone(&readers),
        log: log.clone(),
        events: events.clone(),
        failed: failures.clone(),
        metrics: metrics.clone(),
        tasks: Vec::new(),
        recording: None,
        sending: BTreeMap::new(),
    };
    background.exit_if_duplicate(Arc::clone(&inbox.identity));
    let sinks = Sinks {
        transport: Arc::clone(&transport),
        addresses,
        log,
        wal: wal.reader(),
        store: Arc::clone(&store),
        background,
        readers: Arc::clone(&readers),
        encode_events,
        callers: Arc::clone(&callers),
        compaction_hashes: compaction_hashes.clone(),
        status: status_sender,
        flags: Arc::clone(&flags),
        publisher: Publisher(Arc::clone(&handle.published)),
        may_stop: may_stop_sender,
        failed: failures.clone(),
        logs: Logs::new(cluster, me, engine.state(), &data_dir.wal()),
        metrics: metrics.clone(),
        observer,
    };
    let files = FilesAtRest {
        disk,
        clock: Arc::clone(&clock),
        snap: data_dir.snap(),
        wal: wal.config().clone(),
        wal_reader: wal.reader().on(Arc::clone(&store.device)),
        boot,
        device: Arc::clone(&store.device),
        snapshots: Arc::default(),
    };
    let log_task = LogTask {
        wal,
        store: Arc::clone(&store),
        jobs,
        transport: Arc::clone(&transport),
        events: events.clone(),
        clock: Arc::clone(&clock),
        metrics: Arc::clone(&metrics.tasks),
        room: DiskSpace::covered_up_to(covered),
        named: None,
    };
    let log_task = tokio::spawn(log_task.run(failures));
    let threads = Arc::clone(&sinks.readers);
    let replies = Replies::new(me, boot, setup.numbers_offset);
    let main_loop = MainLoop::new(engine, Arc::clone(&clock), inboxes, sinks, replies);
    let main_loop = threads.spawn_main_loop(Box::pin(main_loop.run(first_output)));

    Member {
        handle,
        files,
        membership,
        inbox,
        _repairer: repairer,
        transport,
        clock,
        election_timeout_ms,
        may_stop,
        failed,
        stop,
        main_loop,
        log_task,
        was_removed: false,
        data_dir,
    }
}

fn snapshot_bytes_max(quota_bytes: u64) -> u64 {
    quota_bytes.saturating_mul(SNAPSHOT_QUOTAS_MAX).max(SNAPSHOT_LIMIT_BYTES_MIN)
}

#[cfg(test)]
mod tests {
    use super::snapshot_bytes_max;

    /// The limit exceeds the quota because peers may have larger quotas, and a snapshot is larger than its
    /// state.
    #[test]
    fn snapshot_limit_is_twice_quota_and_at_least_8_gib() {
        let gigabytes = |count: u64| count << 30;
        for (quota, most) in [(0, 8), (2, 8), (5, 10), (100, 200)] {
            assert_eq!(snapshot_bytes_max(gigabytes(quota)), gigabytes(most));
        }
        assert_eq!(snapshot_bytes_max(u64::MAX), u64::MAX);
    }
}
