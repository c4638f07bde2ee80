//! What is left of a snapshot that arrived, and what was measured of it.

use super::*;
use crate::clock::RealClock;
use crate::clock::tests::Hasty;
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

/// The first state of a cluster as a leader's snapshot, whole in one piece.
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

/// There only while the engine decides.
const APPLIES: &str = "etcd_server_snapshot_apply_in_progress_total";

/// Lets all in, and takes or refuses what is whole.
async fn answer(mut asked: mpsc::Receiver<Query>, takes: bool, metrics: Metrics) {
    while let Some(query) = asked.recv().await {
        match query {
            Query::State(_)
            | Query::Inspection(_)
            | Query::Measurements(_)
            | Query::LaggingWatchers { .. } => unreachable!(),
            Query::AdmitSnapshot { answer, .. } => answer.send(Ok(())).expect("somebody waits"),
            Query::InstallSnapshot { file, name, answer, .. } => {
                let is_told = format!("{APPLIES} 1");
                assert!(measured(&metrics).contains(&is_told), "{:?}", measured(&metrics));
                let fate = if takes {
                    file.name(name).await.expect("a disk that works");
                    Fate::Installed
                } else {
                    Fate::Refused(file)
                };
                answer.send(fate).expect("somebody waits");
            }
        }
    }
}

/// What was measured and is not zero, without the bounds of histograms and what only time tells.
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

/// On the real disk, and of any size.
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

/// The answer to a whole snapshot, what is in the directory then, and what was measured.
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
fn a_snapshot_has_its_name_once_it_is_taken_and_leaves_nothing_otherwise() {
    let (ack, names, measured) = deliver(|length| length, true);
    assert!(!ack.refused, "{ack:?}");
    assert_eq!(names, ["0000000000000001-0000000000000001.snap"]);
    let of = |name: &str| format!("etcd_network_snapshot_receive_{name}{{From=\"7\"}} 1");
    let saved = "etcd_snap_db_save_total_duration_seconds_count 1".to_owned();
    assert_eq!(measured, [of("success"), of("total_duration_seconds_count"), saved.clone()]);
    assert_eq!(deliver(|length| length, false), (REFUSAL, Vec::new(), vec![of("failures"), saved]));
}

#[test]
fn a_snapshot_that_is_too_large_is_refused_and_leaves_nothing() {
    let failures = "etcd_network_snapshot_receive_failures{From=\"7\"} 1".to_owned();
    assert_eq!(deliver(|length| length - 1, true), (REFUSAL, Vec::new(), vec![failures]));
}

/// A receiver whose engine lets all in and takes what is whole; and how often it was asked whether it does.
struct Receiving {
    receiver: Receiver,
    clock: Hasty,
    taken: Arc<AtomicU64>,
    bytes: Vec<u8>,
    meta: SnapshotMeta,
    _dir: TempDir,
}

impl Receiving {
    fn starting() -> Receiving {
        let (dir, metrics, clock) = (TempDir::new().expect("a directory"), Metrics::new(), Hasty::default());
        let ((queries, mut asked), taken) = (mpsc::channel(1), Arc::<AtomicU64>::default());
        let told = Arc::clone(&taken);
        tokio::spawn(async move {
            while let Some(query) = asked.recv().await {
                match query {
                    Query::State(_)
                    | Query::Inspection(_)
                    | Query::Measurements(_)
                    | Query::LaggingWatchers { .. } => unreachable!(),
                    Query::AdmitSnapshot { answer, .. } => answer.send(Ok(())).expect("somebody waits"),
                    Query::InstallSnapshot { file, answer, .. } => {
                        told.fetch_add(1, Ordering::Relaxed);
                        answer.send(Fate::NotNeeded(file)).expect("somebody waits");
                    }
                }
            }
        });
        let (meta, bytes) = first_state();
        let receiver = receiver(dir.path(), Arc::new(clock.clone()), queries, &metrics);
        Receiving { receiver, clock, taken, bytes, meta, _dir: dir }
    }

    /// How far the snapshot has come; `None` where the piece is refused.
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

/// Its sender asks again where an answer was lost, and goes on from what is answered.
#[tokio::test]
async fn a_piece_that_comes_twice_is_taken_once() {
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
    // Its leader sends it once more, from its beginning: what was taken then was of no use.
    assert_eq!(receiving.take(this, 0..half).await, Some(half));
    assert_eq!(receiving.take(this, half..whole).await, Some(whole));
    assert_eq!(receiving.taken.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn of_two_snapshots_the_later_one_arrives() {
    // By term and index, and whether a piece of the second one is taken while the first one arrives.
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
        // Whichever it is goes on.
        let (stays, goes) = if is_taken { (second, first) } else { (first, second) };
        assert_eq!(receiving.take(stays, half..half + 1).await, Some(half + 1), "{stays:?}");
        assert_eq!(receiving.take(goes, half..half + 1).await, None, "{goes:?}");
    }
}

/// Whoever sent the later one may have ended.
#[tokio::test]
async fn a_silent_snapshot_holds_up_no_other() {
    let mut receiving = Receiving::starting();
    for place in 0..3 {
        assert_eq!(receiving.take((9, 5), place..place + 1).await, Some(place + 1));
        receiving.clock.pass(YIELDS_AFTER_MS - 1);
        assert_eq!(receiving.take((8, 5), 0..1).await, None, "the other one was heard of");
    }
    receiving.clock.pass(1);
    assert_eq!(receiving.take((8, 5), 0..1).await, Some(1));
}

/// However long it takes: what counts is when its last piece came.
#[tokio::test]
async fn a_slow_snapshot_is_not_given_up() {
    let _probe = detcd_engine::simulation::require_probe("snapshot_given_up");
    let mut receiving = Receiving::starting();
    for place in 0..3 {
        assert_eq!(receiving.take((8, 1), place..place + 1).await, Some(place + 1));
        receiving.clock.pass(SILENT_MS_MAX - 1);
        let number = receiving.receiver.arriving().expect("one arrives");
        let look_at = receiving.receiver.give_up_if_silent(number).await;
        assert_eq!(look_at, Some(receiving.clock.now().plus_ms(1)));
    }
    receiving.clock.pass(1);
    let number = receiving.receiver.arriving().expect("one arrives");
    assert_eq!(receiving.receiver.give_up_if_silent(number + 1).await, None, "that is another one");
    assert_eq!(receiving.receiver.arriving(), Some(number));
    assert_eq!(receiving.receiver.give_up_if_silent(number).await, None);
    assert_eq!(receiving.receiver.arriving(), None);
}
