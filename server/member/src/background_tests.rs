//! Tests of writing checkpoints and sending snapshots, and of the events that report their results.

use super::*;
use crate::background::log_task::tests::run;
use crate::clock::BoxFuture;
use crate::clock::tests::Standing;
use crate::disk::testing::power::{Kept, Machine, Tree};
use crate::peer::PeerInbox;
use crate::peer::pb::{SnapshotAck, SnapshotChunk};
use detcd_engine::ids::Incarnation;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::memory_member::write_snapshot;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::RaftMessage;
use detcd_engine::snapshot::{Reader, meta_of};
use detcd_engine::state::State;
use prometheus::TextEncoder;
use std::sync::Mutex;

/// A transport that holds each snapshot chunk until the test acknowledges it.
#[derive(Debug, Default)]
struct Slow(Mutex<Vec<Piece>>);

type Piece = (SnapshotChunk, oneshot::Sender<SnapshotAck>);

impl Transport for Slow {
    fn attach(&self, _: PeerInbox) {}
    fn set_members(&self, _: &[Member]) {}
    fn send(&self, _: PeerMessage) {}
    fn send_chunk(&self, _: MemberId, chunk: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        let (answer, answered) = oneshot::channel();
        self.0.lock().expect("no panic while it is held").push((chunk, answer));
        Box::pin(async move { answered.await.ok() })
    }
    fn detach(&self) {}
}

impl Slow {
    /// Waits for the next chunk to be sent.
    async fn piece(&self) -> Piece {
        loop {
            if let Some(piece) = self.0.lock().expect("no panic while it is held").pop() {
                return piece;
            }
            tokio::task::yield_now().await;
        }
    }
}

/// A `Background` and the receivers of its output.
struct Working {
    background: Background,
    machine: Machine,
    members: Arc<Slow>,
    metrics: Metrics,
    log: mpsc::UnboundedReceiver<LogJob>,
    inputs: mpsc::UnboundedReceiver<Event>,
}

impl Working {
    fn new() -> Working {
        let machine = Machine::with(&Tree::from([(PathBuf::from("/snap"), None)]));
        let (members, metrics) = (Arc::new(Slow::default()), Metrics::new());
        let ((log, jobs), (inputs, told)) = (mpsc::unbounded_channel(), mpsc::unbounded_channel());
        let background = Background {
            cluster: ClusterId(1),
            disk: machine.boot(),
            clock: Arc::new(Standing::default()),
            transport: Arc::clone(&members) as Arc<dyn Transport>,
            snap_dir: PathBuf::from("/snap"),
            store: ValueStore::unused_by_test(),
            readers: Arc::new(crate::readers::OnTheSpot),
            log,
            events: inputs,
            failed: mpsc::unbounded_channel().0,
            metrics: metrics.clone(),
            tasks: Vec::new(),
            recording: None,
            sending: BTreeMap::new(),
        };
        Working { background, machine, members, metrics, log: jobs, inputs: told }
    }

    async fn told(&mut self) -> String {
        let Some(Event::Input(input)) = self.inputs.recv().await else { panic!("expected an input") };
        format!("{input:?}")
    }

    /// Sends a snapshot to member `to` in the given term.
    fn send(&mut self, to: u64, term: u64) {
        let state = first_state();
        let message = PeerMessage {
            from: MemberId(7),
            from_incarnation: Incarnation(1),
            to: MemberId(to),
            to_incarnation: None,
            body: PeerBody::Raft(RaftMessage { term, ..RaftMessage::default() }),
        };
        let (meta, state) = (meta_of(&state), state.view());
        self.background.send_snapshot(OutgoingSnapshot { message, meta, state }, PendingReads::default());
    }

    /// Whether the metrics output contains this line.
    fn has_metric(&self, line: &str) -> bool {
        let text = TextEncoder::new().encode_to_string(&self.metrics.registry().gather());
        text.expect("names of ours").lines().any(|found| found == line)
    }
}

fn cluster() -> InitialCluster {
    InitialCluster::new("test", [vec!["http://127.0.0.1:1".to_owned()]])
}

fn first_state() -> State {
    State::first(&cluster())
}

fn checkpoint(state: &State) -> Checkpoint {
    let mut reader = Reader::paged(false);
    reader.push(&write_snapshot(meta_of(state), state.view())).expect("a snapshot written just now");
    let (meta, paged) = reader.finish_paged(Vec::new(), Vec::new()).expect("it has no keys");
    Checkpoint { meta, state: paged.view() }
}

/// The log is retained from the older snapshot because, if the newer snapshot is corrupt, recovery needs the
/// older one and the log after it.
#[test]
fn log_is_retained_from_older_of_two_snapshots() {
    run(async {
        let mut working = Working::new();
        for (index, state) in [State::joining(&cluster()), first_state()].iter().enumerate() {
            working.background.write_checkpoint(checkpoint(state), None);
            assert_eq!(working.told().await, format!("CheckpointWritten {{ index: {index} }}"));
            assert!(matches!(working.log.recv().await, Some(LogJob::RemoveUpTo(0))));
            let left = working.machine.left(Kept::Nothing, Kept::Nothing);
            assert_eq!(left.len(), 2 + index, "{:?}", left.keys());
        }
    });
}

#[test]
fn checkpoint_on_full_disk_is_removed_and_succeeds_later() {
    run(async {
        let mut working = Working::new();
        // Enough space to create the file, but not to write it.
        working.machine.has_room_for(Some(100));
        working.background.write_checkpoint(checkpoint(&first_state()), None);
        assert_eq!(working.told().await, "CheckpointAbandoned");
        assert_eq!(working.machine.left(Kept::All, Kept::All).len(), 1, "only the directory remains");
        working.machine.has_room_for(None);
        working.background.write_checkpoint(checkpoint(&first_state()), None);
        assert_eq!(working.told().await, "CheckpointWritten { index: 1 }");
    });
}

/// The first transfer is cancelled because the engine would mistake its result for that of the second.
#[test]
fn second_snapshot_to_member_cancels_first() {
    run(async {
        let mut working = Working::new();
        working.send(8, 1);
        let (_, mut first) = working.members.piece().await;
        working.send(8, 2);
        first.closed().await;
        assert!(working.has_metric("etcd_network_snapshot_send_failures{To=\"8\"} 1"));
        assert!(working.has_metric("etcd_network_snapshot_send_inflights_total{To=\"8\"} 1"));
        loop {
            let (chunk, answer) = working.members.piece().await;
            let ack = SnapshotAck { offset: chunk.offset + chunk.piece.len() as u64, refused: false };
            answer.send(ack).expect("the sender is waiting");
            if chunk.last {
                break;
            }
        }
        assert_eq!(working.told().await, "SnapshotSent { to: 8, delivered: true }");
        working.send(8, 3);
        let refusal = SnapshotAck { offset: 0, refused: true };
        working.members.piece().await.1.send(refusal).expect("the sender is waiting");
        assert_eq!(working.told().await, "SnapshotSent { to: 8, delivered: false }");
        assert!(working.has_metric("etcd_network_snapshot_send_success{To=\"8\"} 1"));
        assert!(working.has_metric("etcd_network_snapshot_send_inflights_total{To=\"8\"} 0"));
    });
}

/// Shutdown does not wait for background tasks.
#[test]
fn drop_aborts_running_tasks() {
    run(async {
        let mut working = Working::new();
        working.machine.get_stuck();
        working.background.write_checkpoint(checkpoint(&first_state()), None);
        working.send(8, 1);
        let (_, mut answer) = working.members.piece().await;
        drop(working.background);
        answer.closed().await;
        assert!(working.log.recv().await.is_none(), "all senders of log jobs are dropped");
    });
}
