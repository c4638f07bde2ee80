//! Tests of receiving snapshots, and of the resulting files and metrics.

use super::*;
use crate::clock::RealClock;
use crate::clock::tests::FastClock;
use crate::disk::real::RealDisk;
use crate::metrics::Metrics;
use detcd_engine::ids::Incarnation;
use detcd_engine::membership::InitialCluster;
use detcd_engine::raft::{RaftMessage, RaftMessageKind};
use detcd_engine::snapshot::Writer;
use detcd_engine::state::State;
use prometheus::TextEncoder;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// The announcement and the encoded snapshot of a cluster's initial state.
fn snapshot() -> (PeerMessage, Vec<u8>) {
    let (meta, bytes) = first_state();
    (announcement(8, meta), bytes)
}

fn first_state() -> (SnapshotMeta, Vec<u8>) {
    let cluster = InitialCluster::new("test", [vec!["http://127.0.0.1:1".to_owned()]]);
    let me = *cluster.members.keys().next().expect("one member");
    let meta = SnapshotMeta { index: 1, term: 1, voters: vec![me], learners: Vec::new() };
    let mut writer = Writer::new(meta.clone(), State::first(&cluster).view());
    (meta, std::iter::from_fn(|| writer.next_piece()).flatten().collect())
}

fn announcement(term: u64, meta: SnapshotMeta) -> PeerMessage {
    let (to, kind, snapshot) = (meta.voters[0], RaftMessageKind::Snapshot, Some(meta));
    let body = PeerBody::Raft(RaftMessage { kind, term, snapshot, ..RaftMessage::default() });
    PeerMessage { from: MemberId(7), from_incarnation: Incarnation(1), to, to_incarnation: None, body }
}

/// The gauge that is 1 while a received snapshot is being applied.
const APPLIES: &str = "etcd_server_snapshot_apply_in_progress_total";

/// Stands in for the engine: admits every snapshot, and installs or rejects it according to `takes`.
async fn answer(mut asked: mpsc::Receiver<Query>, takes: bool, metrics: Metrics) {
    while let Some(query) = asked.recv().await {
        match query {
            Query::State(_)
            | Query::Inspection(_)
            | Query::Indexes(_)
            | Query::HasStarted { .. }
            | Query::Measurements(_)
            | Query::LaggingWatchers { .. } => unreachable!(),
            Query::AdmitSnapshot { answer, .. } => answer.send(Ok(())).expect("the caller waits"),
            Query::InstallSnapshot { file, name, answer, .. } => {
                let is_told = format!("{APPLIES} 1");
                assert!(measured(&metrics).contains(&is_told), "{:?}", measured(&metrics));
                let fate = if takes {
                    file.name(name).await.expect("a disk that works");
                    InstallOutcome::Installed
                } else {
                    InstallOutcome::Refused(file)
                };
                answer.send(fate).expect("the caller waits");
            }
        }
    }
}

/// The non-zero snapshot metrics, without histogram buckets and sums, which depend on timing.
fn measured(metrics: &Metrics) -> Vec<String> {
    let text = TextEncoder::new().encode_to_string(&metrics.registry().gather()).expect("names of ours");
    let is_about_it = |line: &&str| {
        ["etcd_network_snapshot_receive", "etcd_snap_db_save", APPLIES]
            .iter()
            .any(|name| line.starts_with(name))
            && ["_bucket", "_sum"].iter().all(|part| !line.contains(part))
            && !line.ends_with(" 0")
    };
    text.lines().filter(is_about_it).map(str::to_owned).collect()
}

/// A receiver on the real disk, without a size limit.
fn receiver(dir: &Path, clock: Arc<dyn Clock>, queries: mpsc::Sender<Query>, metrics: &Metrics) -> Receiver {
    Receiver::new(ReceiverConfig {
        disk: Arc::new(RealDisk::start(Arc::clone(&metrics.disk)).expect("a thread")),
        clock,
        dir: dir.to_owned(),
        store: ValueStore::unused_by_test(),
        bytes_max: u64::MAX,
        restarts: None,
        events: mpsc::unbounded_channel().0,
        queries,
        failed: mpsc::unbounded_channel().0,
        metrics: Arc::clone(&metrics.peers),
    })
}

/// Delivers a snapshot in one chunk. Returns the acknowledgement, the directory listing and the metrics.
fn deliver(bytes_max: impl Fn(u64) -> u64, takes: bool) -> (SnapshotAck, Vec<String>, Vec<String>) {
    let dir = tempfile::tempdir().expect("a directory");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    let ((message, bytes), metrics) = (snapshot(), Metrics::new());
    let ack = runtime.block_on(async {
        let (queries, asked) = mpsc::channel(1);
        tokio::spawn(answer(asked, takes, metrics.clone()));
        let mut receiver = receiver(dir.path(), Arc::new(RealClock::start()), queries, &metrics);
        receiver.config.bytes_max = bytes_max(bytes.len() as u64);
        let chunk = SnapshotChunk { piece: bytes.into(), last: true, ..SnapshotChunk::default() };
        receiver.take(message, chunk).await
    });
    let entries = std::fs::read_dir(dir.path()).expect("a directory");
    let names = entries.map(|entry| entry.expect("an entry").file_name().into_string().expect("text"));
    (ack, names.collect(), measured(&metrics))
}

#[test]
fn snapshot_file_is_renamed_if_installed_and_removed_otherwise() {
    let (ack, names, measured) = deliver(|length| length, true);
    assert!(!ack.refused, "{ack:?}");
    assert_eq!(names, ["0000000000000001-0000000000000001.snap"]);
    let of = |name: &str| format!("etcd_network_snapshot_receive_{name}{{From=\"7\"}} 1");
    let saved = "etcd_snap_db_save_total_duration_seconds_count 1".to_owned();
    assert_eq!(measured, [of("success"), of("total_duration_seconds_count"), saved.clone()]);
    assert_eq!(deliver(|length| length, false), (REJECTION, Vec::new(), vec![of("failures"), saved]));
}

#[test]
fn oversized_snapshot_is_rejected_and_removed() {
    let failures = "etcd_network_snapshot_receive_failures{From=\"7\"} 1".to_owned();
    assert_eq!(deliver(|length| length - 1, true), (REJECTION, Vec::new(), vec![failures]));
}

/// A receiver whose engine admits every snapshot. `taken` counts the complete snapshots offered to the
/// engine.
struct Receiving {
    receiver: Receiver,
    clock: FastClock,
    taken: Arc<AtomicU64>,
    bytes: Vec<u8>,
    meta: SnapshotMeta,
    _dir: TempDir,
}

impl Receiving {
    fn starting() -> Receiving {
        let (dir, metrics, clock) =
            (TempDir::new().expect("a directory"), Metrics::new(), FastClock::default());
        let ((queries, mut asked), taken) = (mpsc::channel(1), Arc::<AtomicU64>::default());
        let told = Arc::clone(&taken);
        tokio::spawn(async move {
            while let Some(query) = asked.recv().await {
                match query {
                    Query::State(_)
                    | Query::Inspection(_)
                    | Query::Indexes(_)
                    | Query::HasStarted { .. }
                    | Query::Measurements(_)
                    | Query::LaggingWatchers { .. } => unreachable!(),
                    Query::AdmitSnapshot { answer, .. } => answer.send(Ok(())).expect("the caller waits"),
                    Query::InstallSnapshot { file, answer, .. } => {
                        told.fetch_add(1, Ordering::Relaxed);
                        answer.send(InstallOutcome::NotNeeded(file)).expect("the caller waits");
                    }
                }
            }
        });
        let (meta, bytes) = first_state();
        let receiver = receiver(dir.path(), Arc::new(clock.clone()), queries, &metrics);
        Receiving { receiver, clock, taken, bytes, meta, _dir: dir }
    }

    /// Sends a chunk. Returns the acknowledged offset, or `None` if the chunk is rejected.
    async fn take(&mut self, (term, index): (u64, u64), piece: std::ops::Range<usize>) -> Option<usize> {
        let chunk = SnapshotChunk {
            offset: piece.start as u64,
            last: piece.end == self.bytes.len(),
            piece: self.bytes[piece].to_vec().into(),
            ..SnapshotChunk::default()
        };
        let meta = SnapshotMeta { index, ..self.meta.clone() };
        let ack = self.receiver.take(announcement(term, meta), chunk).await;
        (!ack.refused).then_some(ack.offset as usize)
    }
}

/// The sender retries after a lost acknowledgement, and continues from the acknowledged offset.
#[tokio::test]
async fn duplicate_chunk_is_applied_once() {
    let mut receiving = Receiving::starting();
    let (this, whole) = ((8, 1), receiving.bytes.len());
    let (third, half) = (whole / 3, whole / 2);
    for (piece, has_come) in [(0..third, third), (0..third, third), (half..whole, third), (third..half, half)]
    {
        assert_eq!(receiving.take(this, piece).await, Some(has_come));
    }
    for _ in 0..2 {
        assert_eq!(receiving.take(this, half..whole).await, Some(whole));
        assert_eq!(receiving.taken.load(Ordering::Relaxed), 1);
    }
    // The leader resends the snapshot from the start, because the first copy had no effect.
    assert_eq!(receiving.take(this, 0..half).await, Some(half));
    assert_eq!(receiving.take(this, half..whole).await, Some(whole));
    assert_eq!(receiving.taken.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn newer_snapshot_supersedes_older() {
    // The term and index of both snapshots, and whether the second is accepted while the first is in
    // progress.
    for (first, second, is_taken) in
        [((8, 5), (8, 4), false), ((8, 5), (7, 9), false), ((8, 5), (8, 6), true), ((8, 5), (9, 1), true)]
    {
        let mut receiving = Receiving::starting();
        let half = receiving.bytes.len() / 2;
        assert_eq!(receiving.take(first, 0..half).await, Some(half));
        assert_eq!(
            receiving.take(second, 0..half).await,
            is_taken.then_some(half),
            "{second:?} after {first:?}"
        );
        // Only the winning transfer continues.
        let (stays, goes) = if is_taken { (second, first) } else { (first, second) };
        assert_eq!(receiving.take(stays, half..half + 1).await, Some(half + 1), "{stays:?}");
        assert_eq!(receiving.take(goes, half..half + 1).await, None, "{goes:?}");
    }
}

/// An idle transfer must be replaceable, because the sender of the newer snapshot may have crashed.
#[tokio::test]
async fn idle_transfer_does_not_block_others() {
    let mut receiving = Receiving::starting();
    for place in 0..3 {
        assert_eq!(receiving.take((9, 5), place..place + 1).await, Some(place + 1));
        receiving.clock.pass(PREEMPTIBLE_AFTER_MS - 1);
        assert_eq!(receiving.take((8, 5), 0..1).await, None, "the other transfer is still active");
    }
    receiving.clock.pass(1);
    assert_eq!(receiving.take((8, 5), 0..1).await, Some(1));
}

/// The timeout counts from the last chunk, not from the start of the transfer.
#[tokio::test]
async fn slow_transfer_is_aborted_only_when_idle() {
    let _probe = detcd_engine::simulation::require_probe("snapshot_given_up");
    let mut receiving = Receiving::starting();
    for place in 0..3 {
        assert_eq!(receiving.take((8, 1), place..place + 1).await, Some(place + 1));
        receiving.clock.pass(IDLE_TIMEOUT_MS - 1);
        let number = receiving.receiver.arriving().expect("a transfer is in progress");
        let look_at = receiving.receiver.abort_if_idle(number).await;
        assert_eq!(look_at, Some(receiving.clock.now().plus_ms(1)));
    }
    receiving.clock.pass(1);
    let number = receiving.receiver.arriving().expect("a transfer is in progress");
    assert_eq!(receiving.receiver.abort_if_idle(number + 1).await, None, "no such transfer");
    assert_eq!(receiving.receiver.arriving(), Some(number));
    assert_eq!(receiving.receiver.abort_if_idle(number).await, None);
    assert_eq!(receiving.receiver.arriving(), None);
}
