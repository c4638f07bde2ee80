//! Tests the ordering of the log task's writes, messages and notifications.

use super::*;
use crate::clock::BoxFuture;
use crate::clock::tests::FastClock;
use crate::disk::testing::power::{Kept, Machine, Tree};
use crate::metrics::Metrics;
use crate::peer::PeerInbox;
use crate::peer::pb::{SnapshotAck, SnapshotChunk};
use crate::storage::snapshot_file::{self, SnapshotWriter};
use crate::storage::wal::{self, WalConfig};
use bytes::Bytes;
use detcd_engine::ids::{ClusterId, Incarnation, MemberId, PersistId};
use detcd_engine::membership::Member;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::{EntryKind, HardState, LogEntry, RaftMessage, SnapshotMeta};
use futures_util::FutureExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

const ME: MemberId = MemberId(7);

/// A transport that records, for each message, whether its entry was durable when it was sent.
#[derive(Debug)]
struct Post {
    machine: Machine,
    sent: Mutex<Vec<bool>>,
}

impl Transport for Post {
    fn attach(&self, _: PeerInbox) {}
    fn set_members(&self, _: &[Member]) {}
    fn send(&self, message: PeerMessage) {
        let PeerBody::Raft(RaftMessage { index, .. }) = message.body else { panic!("{message:?}") };
        self.sent.lock().expect("no panic while it is held").push(is_durable(&self.machine, index));
    }
    fn send_chunk(&self, _: MemberId, _: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        Box::pin(std::future::ready(None))
    }
    fn detach(&self) {}
}

fn text(index: u64) -> String {
    format!("<entry {index}>{}", "-".repeat(200))
}

/// Whether an entry survives a crash that discards all unsynced data.
fn is_durable(machine: &Machine, index: u64) -> bool {
    let (text, left) = (text(index), machine.left(Kept::Nothing, Kept::Nothing));
    left.values().flatten().any(|file| file.windows(text.len()).any(|part| part == text.as_bytes()))
}

fn config() -> WalConfig {
    let (cluster, incarnation) = (ClusterId(1), Incarnation(3));
    WalConfig { dir: PathBuf::from("/wal"), cluster, member: ME, incarnation, segment_bytes: 1024 }
}

fn place(index: u64) -> SnapshotMeta {
    SnapshotMeta { index, term: 1, voters: vec![ME], learners: Vec::new() }
}

/// Returns a job that persists an entry and then sends a message that acknowledges it.
fn persist(index: u64) -> LogJob {
    let data = Bytes::from(text(index));
    let entries = vec![LogEntry { term: 1, index, kind: EntryKind::Commands, data }];
    let message = PeerMessage {
        from: ME,
        from_incarnation: Incarnation(3),
        to: MemberId(8),
        to_incarnation: None,
        body: PeerBody::Raft(RaftMessage { index, ..RaftMessage::default() }),
    };
    let records = vec![LogRecord::Append { hard_state: None, entries }];
    LogJob::Persist(Persist { id: PersistId(index), records, then_send: vec![message] })
}

/// A running log task whose WAL starts after entry 1.
struct Running {
    machine: Machine,
    jobs: mpsc::UnboundedSender<LogJob>,
    inputs: mpsc::UnboundedReceiver<Event>,
    post: Arc<Post>,
}

impl Running {
    async fn start() -> Running {
        let machine = Machine::with(&Tree::from(["/wal", "/snap"].map(|dir| (PathBuf::from(dir), None))));
        let mut wal = Wal::create(&machine.boot(), config()).await.expect("no disk error");
        let hard_state = HardState { term: 1, vote: MemberId(0), commit: 1 };
        let begun = vec![LogRecord::Installed { hard_state, meta: place(1) }];
        wal.append_all(&[begun]).await.expect("no disk error");
        let post = Arc::new(Post { machine: machine.clone(), sent: Mutex::default() });
        let (jobs, queue) = mpsc::unbounded_channel();
        let (told, inputs) = mpsc::unbounded_channel();
        let task = LogTask {
            wal,
            store: ValueStore::unused_by_test(),
            jobs: queue,
            transport: Arc::clone(&post) as Arc<dyn Transport>,
            events: told,
            clock: Arc::new(FastClock::default()),
            metrics: Arc::clone(&Metrics::new().tasks),
            room: DiskSpace::default(),
            named: None,
        };
        tokio::spawn(task.run(mpsc::unbounded_channel().0));
        Running { machine, jobs, inputs, post }
    }

    fn ask(&self, job: LogJob) {
        self.jobs.send(job).expect("the task is running");
    }

    /// Returns the next input for the engine.
    async fn told(&mut self) -> Input {
        let Some(Event::Input(input)) = self.inputs.recv().await else { panic!("expected an input") };
        input
    }

    /// Collects the engine's inputs until `last` is persisted, and asserts that each persisted entry is
    /// durable.
    async fn persisted(&mut self, last: u64) -> Vec<String> {
        let mut told = Vec::new();
        loop {
            let input = self.told().await;
            told.push(format!("{input:?}"));
            if let Input::Persisted(PersistId(index)) = input {
                assert!(is_durable(&self.machine, index), "{index} was reported before it was durable");
                if index == last {
                    return told;
                }
            }
        }
    }
}

/// Runs a test without timers, and panics if it has not completed after many scheduler iterations.
pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(async {
        let mut test = std::pin::pin!(test);
        for _ in 0..10_000 {
            if let Some(done) = test.as_mut().now_or_never() {
                return done;
            }
            tokio::task::yield_now().await;
        }
        panic!("the test did not complete");
    })
}

#[test]
fn messages_are_sent_only_after_sync() {
    run(async {
        let mut log = Running::start().await;
        for first in [2, 5, 8] {
            (first..first + 3).for_each(|index| log.ask(persist(index)));
            log.persisted(first + 2).await;
        }
        assert_eq!(*log.post.sent.lock().expect("no panic while it is held"), [true; 9]);
    });
}

/// Whether recovery would detect a flipped bit in this entry.
async fn is_damage_noticed(machine: &Machine, index: u64) -> bool {
    let mut left = machine.left(Kept::All, Kept::All);
    let text = text(index);
    for file in left.values_mut().flatten() {
        if let Some(at) = file.windows(text.len()).position(|part| part == text.as_bytes()) {
            file[at] ^= 1;
        }
    }
    wal::open(&Machine::with(&left).boot(), config(), 1).await.is_err()
}

#[test]
fn corrupt_last_entry_is_detected_once_idle() {
    run(async {
        let mut log = Running::start().await;
        log.ask(persist(2));
        log.persisted(2).await;
        while !is_damage_noticed(&log.machine, 2).await {
            tokio::task::yield_now().await;
        }
    });
}

#[test]
fn stopped_wal_is_fully_durable() {
    run(async {
        let mut log = Running::start().await;
        (2..8).for_each(|index| log.ask(persist(index)));
        drop(log.jobs);
        while log.inputs.recv().await.is_some() {}
        let [least, most] = [Kept::Nothing, Kept::All].map(|kept| {
            let mut left = log.machine.left(kept, kept);
            left.retain(|path, _| path.extension().is_some_and(|end| end == "wal"));
            left
        });
        assert!(least == most && is_durable(&log.machine, 7));
    });
}

/// If the `Installed` record were durable before the rename, a crash would lose the member's state.
#[test]
fn snapshot_rename_is_durable_before_wal_writes() {
    run(async {
        let mut log = Running::start().await;
        let snap = Path::new("/snap");
        let writer = SnapshotWriter::create(&log.machine.boot(), snap, "received").await;
        let file = writer.expect("no disk error").complete().await.expect("no disk error");
        let before = log.machine.calls().len();
        let name = SnapshotName { index: 9, term: 1 };
        let (receiver, named) = oneshot::channel();
        // The `Installed` record may share a write with this earlier record, so the rename must precede both.
        log.ask(persist(2));
        log.ask(LogJob::NameSnapshot(TakenSnapshot { file, name, receiver }));
        log.ask(persist(3));
        log.persisted(3).await;
        assert!(matches!(named.await, Ok(InstallOutcome::Installed)));
        let calls = log.machine.calls();
        let marked = "create /snap/0000000000000009-0000000000000001.snap.tmp";
        assert_eq!(calls[before..][..3], [marked, "rename /snap/received.snap.tmp", "sync /snap"]);
        assert!(log.machine.left(Kept::Nothing, Kept::Nothing).contains_key(&name.path(snap)));
    });
}

#[test]
fn only_two_received_snapshots_are_retained() {
    run(async {
        let mut log = Running::start().await;
        let (disk, snap) = (log.machine.boot(), Path::new("/snap"));
        let names =
            |of: &[u64]| of.iter().map(|index| SnapshotName { index: *index, term: 1 }).collect::<Vec<_>>();
        for (at, index) in (2..).zip([10, 20, 30]) {
            let writer = SnapshotWriter::create(&disk, snap, "received").await.expect("no disk error");
            let file = writer.complete().await.expect("no disk error");
            let (name, (receiver, named)) = (SnapshotName { index, term: 1 }, oneshot::channel());
            log.ask(LogJob::NameSnapshot(TakenSnapshot { file, name, receiver }));
            assert!(matches!(named.await, Ok(InstallOutcome::Installed)));
            if index == 30 {
                // Until the WAL records the installation, recovery would use the earlier snapshots.
                assert_eq!(
                    snapshot_file::list(&*disk, snap).await.expect("no disk error"),
                    names(&[10, 20, 30])
                );
            }
            let hard_state = HardState { term: 1, vote: MemberId(0), commit: index };
            let records = vec![LogRecord::Installed { hard_state, meta: place(index) }];
            log.ask(LogJob::Persist(Persist { id: PersistId(at), records, then_send: Vec::new() }));
            while !matches!(log.told().await, Input::Persisted(id) if id == PersistId(at)) {}
        }
        // The next write completes only after the old snapshots are removed.
        log.ask(persist(31));
        log.persisted(31).await;
        assert_eq!(snapshot_file::list(&*disk, snap).await.expect("no disk error"), names(&[20, 30]));
    });
}

/// The disk has space for three segments, and only removing segments frees any.
#[test]
fn append_on_full_disk_resumes_after_segment_removal() {
    run(async {
        let mut log = Running::start().await;
        log.machine.has_room_for(Some(3 * 1024));
        (2..12).for_each(|index| log.ask(persist(index)));
        assert!(matches!(log.told().await, Input::LogRoom(false)));
        assert!(!is_durable(&log.machine, 11));
        assert!(!log.machine.holds(Path::new("/wal/next.wal.tmp")), "the temporary segment was not removed");
        // Jobs that arrive while the disk is full must not be lost.
        log.ask(persist(12));
        log.ask(LogJob::RemoveUpTo(6));
        log.ask(persist(13));
        let told = log.persisted(13).await;
        assert!(told.iter().any(|input| input == "LogRoom(true)"), "{told:?}");
        assert_eq!(log.post.sent.lock().expect("no panic while it is held").len(), 12);
        let opened = wal::open(&log.machine.boot(), config(), 6).await.expect("an intact WAL");
        let entries = opened.replay.finish(&place(6)).expect("the WAL matches the snapshot").entries;
        assert!(entries.iter().map(|entry| entry.index).eq(7..14), "{entries:?}");
    });
}
