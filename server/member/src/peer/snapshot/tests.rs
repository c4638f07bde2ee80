//! Tests of how the snapshot sender handles lost and unexpected acknowledgements.

use super::receiver::{IDLE_TIMEOUT_MS, PREEMPTIBLE_AFTER_MS};
use super::*;
use crate::clock::BoxFuture;
use crate::clock::tests::{FastClock, in_time};
use crate::metrics::Metrics;
use crate::peer::PeerInbox;
use crate::storage::value_store::{Caching, ValueStore};
use detcd_engine::ids::{Incarnation, LeaseId};
use detcd_engine::input::Input;
use detcd_engine::membership::Member;
use detcd_engine::memory_member::{self, MemoryMember, first_state, meta_of, write_snapshot};
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::request::{PutLease, PutRequest, PutValue, Request};
use detcd_engine::time::Time;
use prometheus::TextEncoder;
use std::sync::Mutex;

/// A fault that is injected for one chunk.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Fate {
    Lost,
    /// The chunk arrives, but its acknowledgement is lost.
    AnswerLost,
    /// The call hangs, without an acknowledgement or an error.
    Silent,
    /// The receiver has restarted and lost its data.
    Restarted,
    Refused,
    /// The receiver acknowledges an offset that is not a chunk boundary.
    BadOffset,
}

/// A transport to a fake receiver that accepts chunks in order.
#[derive(Debug, Default)]
struct FaultyTransport {
    /// The faults to inject, by send attempt. All other attempts succeed.
    fates: Vec<(usize, Fate)>,
    received: Mutex<Received>,
    clock: FastClock,
}

#[derive(Debug, Default)]
struct Received {
    bytes: Vec<u8>,
    is_whole: bool,
    /// When each chunk was sent.
    sent_at: Vec<Time>,
}

impl Transport for FaultyTransport {
    fn attach(&self, _: PeerInbox) {}
    fn set_members(&self, _: &[Member]) {}
    fn send(&self, _: PeerMessage) {}
    fn detach(&self) {}

    fn send_chunk(&self, _: MemberId, chunk: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        let mut received = self.received.lock().unwrap();
        let place = received.sent_at.len();
        received.sent_at.push(self.clock.now());
        let fate = self.fates.iter().find(|(at, _)| *at == place).map(|(_, fate)| *fate);
        match fate {
            Some(Fate::Lost) => return Box::pin(std::future::ready(None)),
            Some(Fate::Silent) => return Box::pin(std::future::pending()),
            Some(Fate::Restarted) => received.bytes.clear(),
            _ => {}
        }
        if chunk.offset == received.bytes.len() as u64 {
            received.bytes.extend_from_slice(&chunk.piece);
            received.is_whole = chunk.last;
        }
        let offset = received.bytes.len() as u64 + u64::from(fate == Some(Fate::BadOffset));
        let ack = SnapshotAck { offset, refused: fate == Some(Fate::Refused) };
        Box::pin(std::future::ready((fate != Some(Fate::AnswerLost)).then_some(ack)))
    }
}

/// A snapshot that takes several chunks.
fn outgoing() -> OutgoingSnapshot {
    let (meta, state) = first_state(1);
    let mut member = MemoryMember::new(memory_member::config(1), &meta, &state);
    member.start(7, Time::ZERO);
    for second in 0..6_u8 {
        let now = Time::from_ms(u64::from(second) * 1000);
        member.step(now, Input::Wake);
        let value = PutValue::Set(vec![b'v'; 270_000].into());
        let put =
            PutRequest { key: vec![second].into(), value, lease: PutLease::Set(LeaseId(0)), prev_kv: false };
        member.ask(now, false, Request::Put(put));
        member.take_effects();
        while member.persist_one(now).is_some() {
            member.take_effects();
        }
    }
    let state = member.engine.as_ref().expect("it runs").state();
    let message = PeerMessage {
        from: MemberId(1),
        from_incarnation: Incarnation(1),
        to: MemberId(2),
        to_incarnation: None,
        body: PeerBody::Removed,
    };
    OutgoingSnapshot { message, meta: meta_of(state), state: state.view() }
}

/// Sends a snapshot with these faults. Returns whether the sender reported success, the receiver's state, and
/// the metric of acknowledged bytes.
async fn sent(fates: &[(usize, Fate)]) -> (bool, Received, usize) {
    let (outgoing, metrics) = (outgoing(), Metrics::new());
    let way = Arc::new(FaultyTransport { fates: fates.to_vec(), ..FaultyTransport::default() });
    let (transport, clock): (Arc<dyn Transport>, _) =
        (Arc::<FaultyTransport>::clone(&way), Arc::new(way.clock.clone()));
    let loader = ValueStore::unused_by_test().loader(outgoing.state.store().values(), Caching::Bypass);
    let sending = send(outgoing, loader, memory_member::CLUSTER, transport, clock, &metrics.peers);
    let has_arrived = in_time(sending).await.expect("memory is not corrupt");
    let text = TextEncoder::new().encode_to_string(&metrics.registry().gather()).expect("names of ours");
    let acknowledged =
        text.lines().find_map(|line| line.strip_prefix("detcd_snapshot_sent_bytes_total{To=\"2\"} "));
    let received = std::mem::take(&mut *way.received.lock().unwrap());
    (has_arrived, received, acknowledged.map_or(0, |bytes| bytes.parse().expect("a number")))
}

#[tokio::test]
async fn snapshot_arrives_intact_despite_losses() {
    let whole = write_snapshot(outgoing().meta, outgoing().state);
    let pieces = sent(&[]).await.1.sent_at.len();
    assert!(pieces > 5, "only {pieces} pieces");
    for place in 0..pieces {
        for fate in [Fate::Lost, Fate::AnswerLost, Fate::Silent, Fate::Restarted] {
            let (has_arrived, received, acknowledged) = sent(&[(place, fate)]).await;
            assert!(has_arrived && received.is_whole, "{fate:?} at {place}");
            assert!(received.bytes == whole, "{fate:?} at {place}: other bytes arrived");
            let is_twice = fate == Fate::Restarted && place > 0;
            assert!(acknowledged == whole.len() || is_twice, "{fate:?} at {place}: {acknowledged} bytes");
        }
    }
    // Each chunk is lost the maximum tolerated number of times.
    let tries = ATTEMPTS_MAX as usize;
    let lost = (0..pieces * tries).filter(|place| (place + 1) % tries > 0).map(|place| (place, Fate::Lost));
    let (has_arrived, received, _) = sent(&lost.collect::<Vec<_>>()).await;
    assert!(has_arrived && received.bytes == whole);
}

#[tokio::test]
async fn transfer_is_aborted_if_unacknowledged_or_rejected() {
    for fate in [Fate::Lost, Fate::Silent] {
        let lost: Vec<_> = (1..100).map(|place| (place, fate)).collect();
        let (has_arrived, received, _) = sent(&lost).await;
        let at = &received.sent_at;
        assert_eq!((has_arrived, at.len()), (false, 1 + ATTEMPTS_MAX as usize), "{fate:?}");
        // Each retry delay is below the receiver's preemption timeout, and their sum is below its idle
        // timeout.
        let waits = at.windows(2).skip(1).map(|two| two[1].ms_since(two[0]));
        assert!(waits.clone().all(|ms| (RETRY_MS..PREEMPTIBLE_AFTER_MS).contains(&ms)), "{at:?}");
        assert!(waits.sum::<u64>() < IDLE_TIMEOUT_MS, "{at:?}");
    }
    for fate in [Fate::Refused, Fate::BadOffset] {
        let (has_arrived, received, _) = sent(&[(2, fate)]).await;
        assert_eq!((has_arrived, received.sent_at.len()), (false, 3), "{fate:?}");
    }
}
