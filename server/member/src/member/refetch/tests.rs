use super::*;
use crate::clock::{BoxFuture, RealClock};
use crate::disk::real::RealDisk;
use crate::member::initialize::wal_config;
use crate::metrics::Metrics;
use crate::peer::pb::{FetchRequest, PeerMember, SnapshotAck, SnapshotChunk};
use crate::peer::{Fetched, PeerInbox, Transport};
use crate::storage::data_dir::Meta;
use detcd_engine::ids::{ClusterId, Incarnation};
use detcd_engine::peer_message::PeerMessage;
use detcd_engine::raft::{EntryKind, HardState, LogEntry, LogRecord};
use detcd_engine::wal::repair::{LinkedEntry, encode_linked};
use detcd_engine::wal::{
    ExpectedSegment, LogTail, SegmentHeader, encode_batch, encode_closing, encode_header,
};
use futures_util::{StreamExt, stream};
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

const ME: Meta = Meta { cluster: ClusterId(1), member: MemberId(1), incarnation: Incarnation(1), boot: 1 };

fn members() -> [Member; 2] {
    [1, 2].map(|id| Member::new(MemberId(id), vec![format!("http://m{id}:2380")], false))
}

fn entry(index: u64) -> LogEntry {
    LogEntry { index, term: 1, kind: EntryKind::Commands, data: "data".into() }
}

/// A WAL with entries 2 and 3, the first of which is corrupt.
fn corrupt_log() -> Fragments {
    let (Meta { cluster, member, incarnation, .. }, number) = (ME, 1);
    let hard_state = HardState { term: 1, vote: MemberId(0), commit: 1 };
    let tail = LogTail { hard_state, last_index: 1, last_term: 1 };
    let header =
        SegmentHeader { cluster, member, incarnation, number, previous: 0, tail, segment_bytes: 1024 };
    let (mut bytes, mut chain) = encode_header(&header);
    let ends = [2, 3].map(|index| {
        let record = LogRecord::Append { hard_state: Some(hard_state), entries: vec![entry(index)] };
        encode_batch(&mut chain, &[record], bytes.len() as u64, &mut bytes);
        bytes.len()
    });
    encode_closing(&mut chain, &mut bytes);
    bytes[ends[0] - 1] ^= 1;
    bytes.resize(1024, 0);
    let mut log = Fragments::new(vec![(1, 1)]);
    log.push_segment(&bytes, &ExpectedSegment { cluster, member, incarnation, number, previous: None });
    log
}

/// A peer that starts between the first request for entries and the request for its status.
#[derive(Debug, Default)]
struct LatePeer {
    is_running: AtomicBool,
}

impl Transport for LatePeer {
    fn fetch(&self, from: &Member, request: FetchRequest) -> Fetched {
        let mut response = FetchResponse::default();
        match request.wanted {
            Some(Wanted::Status(_)) => {
                self.is_running.store(true, Ordering::Relaxed);
                let members = members().iter().map(PeerMember::from).collect();
                response.status = Some(PeerStatus {
                    member: from.id.0,
                    term: 1,
                    is_leader: true,
                    applied_index: 3,
                    members,
                });
            }
            Some(Wanted::Entries(_)) if self.is_running.load(Ordering::Relaxed) => {
                let linked = [2, 3].map(|index| LinkedEntry { entry: entry(index), previous_term: Some(1) });
                response.piece = encode_linked(&linked).into();
            }
            Some(Wanted::Entries(_)) => return stream::iter([Err(io::Error::other("starting"))]).boxed(),
            wanted => panic!("one entry is missing, but the member requested {wanted:?}"),
        }
        stream::iter([Ok(response)]).boxed()
    }

    fn attach(&self, _: PeerInbox) {}
    fn set_members(&self, _: &[Member]) {}
    fn send(&self, _: PeerMessage) {}
    fn send_chunk(&self, _: MemberId, _: SnapshotChunk) -> BoxFuture<'static, Option<SnapshotAck>> {
        Box::pin(async { None })
    }
    fn detach(&self) {}
}

#[tokio::test]
async fn newly_started_peer_supplies_entries_instead_of_state() {
    let dir = tempfile::tempdir().expect("a directory");
    let disk: Arc<dyn Disk> = Arc::new(RealDisk::start(Metrics::new().disk).expect("a thread"));
    let peers = Peers {
        transport: Arc::new(LatePeer::default()),
        clock: Arc::new(RealClock::start()),
        me: ME,
        election_timeout_ms: 1000,
        is_starting: true,
    };
    let refetch = Refetch {
        disk: &disk,
        store: &ValueStore::unused_by_test(),
        snap: dir.path(),
        wal: &wal_config(1024, dir.path().to_owned(), &ME),
        peers: &peers,
        release: Release::THIS,
    };
    let mut log = corrupt_log();
    assert!(log.whole_log().is_none());
    let own = OwnHistory::default();
    let repaired = refetch.fetch(members()[1..].to_vec(), (&mut log, &own), false).await.expect("a repair");
    assert!(repaired.state.is_none());
    assert_eq!(repaired.log.entries, [entry(2), entry(3)]);
}
