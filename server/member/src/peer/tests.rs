//! Tests of a member's peer inbox, without a main loop.

use super::snapshot::receiver::ReceiverConfig;
use super::*;
use crate::clock::RealClock;
use crate::disk::real::RealDisk;
use crate::metrics::Metrics;
use crate::storage::value_store::ValueStore;
use detcd_engine::ids::Incarnation;
use detcd_engine::peer_message::PeerBody;
use detcd_engine::raft::{RaftMessage, RaftMessageKind, SnapshotMeta};
use futures_util::FutureExt;
use std::path::PathBuf;

const CLUSTER: ClusterId = ClusterId(0xc);
const MESSAGES_WAITING: usize = 50;

/// The receiving ends of an inbox's channels, and its metrics.
pub(super) struct Arrived {
    pub(super) messages: mpsc::Receiver<Delivered>,
    pub(super) inputs: mpsc::UnboundedReceiver<Event>,
    queries: mpsc::Receiver<Query>,
    pub(super) metrics: Metrics,
}

/// Creates the inbox of member `me` with the given membership, without a main loop.
pub(super) fn inbox(me: u64, members: &[Member]) -> (PeerInbox, Arrived) {
    let (metrics, clock): (_, Arc<dyn Clock>) = (Metrics::new(), Arc::new(RealClock::start()));
    let (delivered, messages) = mpsc::channel(MESSAGES_WAITING);
    let ((told, inputs), (asked, queries)) = (mpsc::unbounded_channel(), mpsc::channel(1));
    let receiver = Receiver::new(ReceiverConfig {
        disk: Arc::new(RealDisk::start(Arc::clone(&metrics.disk)).expect("a thread")),
        clock: Arc::clone(&clock),
        dir: PathBuf::new(),
        store: ValueStore::unused_by_test(),
        bytes_max: 0,
        restarts: None,
        events: mpsc::unbounded_channel().0,
        queries: asked,
        failed: mpsc::unbounded_channel().0,
        metrics: Arc::clone(&metrics.peers),
    });
    let inbox = PeerInbox {
        cluster: CLUSTER,
        me: MemberId(me),
        incarnation: Incarnation(1),
        identity: Arc::new(super::duplicate::Identity::new(Incarnation(1), 1, me)),
        request_bytes_max: 0,
        addresses: Arc::new(Addresses::new(MemberId(me), members)),
        messages: delivered,
        waiting_bytes: Arc::new(Semaphore::new(WAITING_BYTES_MAX)),
        waiting_chunk_bytes: Arc::new(Semaphore::new(WAITING_CHUNK_BYTES_MAX)),
        events: told,
        queries: mpsc::channel(1).0,
        clock,
        readers: Arc::new(crate::readers::OnTheSpot),
        receiver: Arc::new(tokio::sync::Mutex::new(receiver)),
        refusals: Arc::default(),
        donor: std::sync::Weak::<crate::repair::Repairer>::new(),
        metrics: Arc::clone(&metrics.peers),
    };
    (inbox, Arrived { messages, inputs, queries, metrics })
}

/// A test message. `number` distinguishes messages from the same sender.
pub(super) fn message(from: u64, to: u64, number: u64) -> PeerMessage {
    PeerMessage {
        from: MemberId(from),
        from_incarnation: Incarnation(1),
        to: MemberId(to),
        to_incarnation: None,
        body: PeerBody::ReadIndex { attempt: number },
    }
}

fn frame() -> Bytes {
    frame::encode(&message(2, 1, 5), CLUSTER).into()
}

#[test]
fn queue_is_bounded_by_bytes() {
    let bytes = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
    let most = WAITING_BYTES_MAX;
    let first = room(&bytes, most / 2 + 1);
    assert!(first.is_some() && room(&bytes, most / 2).is_none() && room(&bytes, 1000).is_some());
    drop(first);
    assert!(room(&bytes, 10 * most).is_some(), "an oversized item fits an empty queue");
}

#[test]
fn queue_fits_appends_in_flight_from_six_members() {
    let bytes = Arc::new(Semaphore::new(WAITING_BYTES_MAX));
    let waiting: Option<Vec<_>> = (0..6).map(|_| room(&bytes, 4 << 20)).collect();
    assert!(waiting.is_some());
}

#[tokio::test]
async fn full_inbox_drops_messages_until_drained() {
    let (mut inbox, mut arrived) = inbox(1, &[]);
    let waiting = |arrived: &mut Arrived| {
        std::iter::from_fn(|| arrived.messages.try_recv().ok()).collect::<Vec<_>>().len()
    };
    // Limited by count.
    (0..60).for_each(|_| assert_eq!(inbox.deliver(frame()), Ok(MemberId(2))));
    assert_eq!(waiting(&mut arrived), MESSAGES_WAITING);
    // Limited by bytes.
    inbox.waiting_bytes = Arc::new(Semaphore::new(2 * frame().len() + 1));
    for _ in 0..2 {
        (0..5).for_each(|_| assert_eq!(inbox.deliver(frame()), Ok(MemberId(2))));
        assert_eq!(waiting(&mut arrived), 2);
    }
}

#[tokio::test]
async fn chunk_outlives_its_caller_and_chunk_queue_is_bounded() {
    let (mut inbox, mut arrived) = inbox(1, &[]);
    inbox.waiting_chunk_bytes = Arc::new(Semaphore::new(100));
    let raft = RaftMessage {
        kind: RaftMessageKind::Snapshot,
        snapshot: Some(SnapshotMeta { index: 1, term: 1, voters: Vec::new(), learners: Vec::new() }),
        ..RaftMessage::default()
    };
    let announcement = PeerMessage { body: PeerBody::Raft(raft), ..message(2, 1, 0) };
    let announcement: Bytes = frame::encode(&announcement, CLUSTER).into();
    let chunk = || SnapshotChunk {
        announcement: announcement.clone(),
        piece: vec![0; 60].into(),
        ..SnapshotChunk::default()
    };
    for _ in 0..2 {
        let receiver = Arc::clone(&inbox.receiver);
        let busy = receiver.lock().await;
        assert_eq!(inbox.deliver_chunk(chunk()).now_or_never(), None);
        let second = inbox.deliver_chunk(chunk()).now_or_never();
        assert_eq!(second, Some(SnapshotAck { offset: 0, refused: true }), "there is no room for it");
        drop(busy);
        let Some(Query::AdmitSnapshot { answer, .. }) = arrived.queries.recv().await else {
            panic!("expected the admission query for the first chunk")
        };
        answer.send(Err("nobody leads".to_owned())).expect("the caller waits");
        // Let the chunk's task finish and release its queue capacity. It waits for nothing else.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
    }
}
