//! One of three members, on the real disk, whose others are this test: what a leader sends it, and what becomes of that.

use super::counting::counted;
use super::{files, real_disk};
use crate::mute::Mute;
use bytes::Bytes;
use detcd::callers::Callers;
use detcd::clock::{BoxFuture, Clock, RealClock};
use detcd::disk::Disk;
use detcd::member::{self, Deps, Member, MemberConfig};
use detcd::metrics::Metrics;
use detcd::peer::pb::{SnapshotAck, SnapshotChunk};
use detcd::readers::OnTheSpot;
use detcd::scrub;
use detcd::wire;
use detcd_engine::config::Config;
use detcd_engine::frame;
use detcd_engine::ids::{ClusterId, Incarnation, LeaseId, MemberId};
use detcd_engine::membership::InitialCluster;
use detcd_engine::memory_member::write_snapshot;
use detcd_engine::mvcc::Store;
use detcd_engine::peer_message::{PeerBody, PeerMessage};
use detcd_engine::raft::{EntryKind, LogEntry, RaftMessage, RaftMessageKind, SnapshotMeta};
use detcd_engine::request::{PutLease, PutRequest, PutValue, Request};
use detcd_engine::state::State;
use detcd_engine::time::Time;
use detcd_engine::watch::WatchInput;
use detcd_testkit::{PATIENCE, eventually};
use futures_util::FutureExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tempfile::TempDir;

/// Two snapshots of the cluster's first state, as leaders send it to a follower.
struct Sent {
    cluster: InitialCluster,
    meta: SnapshotMeta,
    me: MemberId,
    others: Vec<MemberId>,
    bytes: Vec<u8>,
}

/// One of three members, whose others are this test.
struct Follower {
    sent: Sent,
    member: Member,
    snap: PathBuf,
    _dir: TempDir,
}

impl Follower {
    /// What the member ends by that hears these frames again and again.
    async fn ends_by(&mut self, frames: &[Bytes]) -> String {
        let inbox = self.member.peer_inbox();
        let tells = async {
            loop {
                for frame in frames {
                    // Where the queue is full, it is told again.
                    inbox.deliver(frame.clone()).unwrap();
                }
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            failure = self.member.failed() => failure.to_string(),
            () = tells => unreachable!("they never end"),
            () = tokio::time::sleep(PATIENCE) => panic!("the member goes on"),
        }
    }

    async fn starting(disk: Arc<dyn Disk>, clock: Arc<dyn Clock>) -> Follower {
        let dir = TempDir::new().unwrap();
        let cluster =
            InitialCluster::new("test", (1..=3).map(|place| vec![format!("http://127.0.0.1:{place}")]));
        let voters: Vec<MemberId> = cluster.members.keys().copied().collect();
        let (me, others) = (voters[0], voters[1..].to_vec());
        let meta = SnapshotMeta { index: 1, term: 1, voters, learners: Vec::new() };
        let bytes = write_snapshot(meta.clone(), State::first(&cluster).view());
        let engine = Config::new(me, cluster.id);
        let config = MemberConfig {
            engine,
            data_dir: dir.path().to_owned(),
            initial_cluster: cluster.clone(),
            wal_segment_bytes: 16 * 1024,
        };
        let transport = Arc::new(Mute);
        let (encode_events, readers) = (wire::encode_batch, Arc::new(OnTheSpot));
        let callers = Arc::new(Callers::plain(Arc::clone(&clock)));
        let metrics = Metrics::new();
        let deps = Deps { disk, clock, transport, encode_events, readers, metrics, callers, observer: None };
        let member = member::start(config, deps, 7).await.unwrap();
        let snap = dir.path().join("member/snap");
        Follower { sent: Sent { cluster, meta, me, others, bytes }, member, snap, _dir: dir }
    }

    /// From here on it follows this member in this term.
    async fn follow(&self, other: usize, term: u64) {
        let heartbeat = RaftMessage { kind: RaftMessageKind::Heartbeat, term, ..RaftMessage::default() };
        let frame = self.sent.frame(other, heartbeat);
        self.member.peer_inbox().deliver(frame.into()).unwrap();
        let leader = Some(self.sent.others[other]);
        let follows = self.member.handle();
        assert!(follows.reaches(move |status| (status.leader, status.term) == (leader, term)).await);
    }

    /// Whether the piece was taken, and how far the snapshot has come.
    async fn deliver(&self, chunk: SnapshotChunk) -> (usize, bool) {
        let SnapshotAck { offset, refused } = self.member.peer_inbox().deliver_chunk(chunk).await;
        (offset as usize, !refused)
    }

    /// What is in its directory of snapshots besides the one that it began with.
    fn others(&self) -> Vec<String> {
        let mut names = files(&self.snap, "");
        names.retain(|name| name != "0000000000000001-0000000000000001.snap");
        names
    }
}

impl Sent {
    fn frame(&self, from: usize, message: RaftMessage) -> Vec<u8> {
        self.frame_of(from, PeerBody::Raft(message))
    }

    fn frame_of(&self, from: usize, body: PeerBody) -> Vec<u8> {
        let message = PeerMessage {
            from: self.others[from],
            from_incarnation: Incarnation(1),
            to: self.me,
            to_incarnation: None,
            body,
        };
        frame::encode(&message, self.cluster.id)
    }

    fn chunk(&self, from: usize, term: u64, piece: std::ops::Range<usize>) -> SnapshotChunk {
        self.chunk_of(&self.meta, from, term, piece)
    }

    fn chunk_of(
        &self,
        meta: &SnapshotMeta,
        from: usize,
        term: u64,
        piece: std::ops::Range<usize>,
    ) -> SnapshotChunk {
        let (kind, snapshot) = (RaftMessageKind::Snapshot, Some(meta.clone()));
        SnapshotChunk {
            announcement: self
                .frame(from, RaftMessage { kind, term, snapshot, ..RaftMessage::default() })
                .into(),
            offset: piece.start as u64,
            last: piece.end == self.bytes.len(),
            piece: self.bytes[piece].to_vec().into(),
        }
    }
}

#[tokio::test]
async fn scrub_detects_memory_corruption() {
    let member = Follower::starting(real_disk(), real_clock()).await.member;
    let mut store = Store::new();
    for number in 0_u32..25_000 {
        let mut write = store.write();
        write.put(&number.to_le_bytes(), b"value", LeaseId(0));
        write.finish();
    }
    let (member, written) = (member.handle(), store.hash());
    assert!(scrub::look(&member, store.view(), written).await.unwrap().is_none());
    let damage = scrub::look(&member, store.view(), written ^ 1).await.unwrap().unwrap().to_string();
    assert!(damage.starts_with("memory corruption detected: the hash at revision 25001"), "{damage}");
}

fn real_clock() -> Arc<dyn Clock> {
    Arc::new(RealClock::start())
}

/// A deposed leader keeps sending while its successor sends the same snapshot. The simulator found a livelock
/// in which each sender's chunks restarted the other's transfer.
#[tokio::test]
async fn deposed_leader_does_not_block_snapshot_from_new_leader() {
    let follower = Follower::starting(real_disk(), real_clock()).await;
    let sent = &follower.sent;
    let (half, whole) = (sent.bytes.len() / 2, sent.bytes.len());
    follower.follow(0, 8).await;
    let mut answers = vec![follower.deliver(sent.chunk(0, 8, 0..half)).await];
    follower.follow(1, 9).await;
    for (from, term, piece) in [(1, 9, 0..half), (0, 8, half..whole), (0, 8, 0..half), (1, 9, half..whole)] {
        answers.push(follower.deliver(sent.chunk(from, term, piece)).await);
    }
    let refused = (0, false);
    assert_eq!(answers, [(half, true), (half, true), refused, refused, (whole, true)]);
    assert_eq!(follower.others(), Vec::<String>::new(), "the state here is as new");
    follower.member.stop().await;
}

/// A sender that is not the leader is rejected before anything is stored, regardless of its metadata, and
/// does not delay the leader's transfer.
#[tokio::test]
async fn snapshot_is_accepted_only_from_current_leader() {
    let follower = Follower::starting(real_disk(), real_clock()).await;
    let sent = &follower.sent;
    let (half, whole) = (sent.bytes.len() / 2, sent.bytes.len());
    let refused = (0, false);
    assert_eq!(follower.deliver(sent.chunk(0, 8, 0..half)).await, refused, "nobody leads");
    follower.follow(0, 8).await;
    let far = SnapshotMeta { index: 1 << 61, ..sent.meta.clone() };
    for (meta, from, term) in [(&sent.meta, 1, 8), (&sent.meta, 0, 9), (&sent.meta, 0, 7), (&far, 1, 1 << 61)]
    {
        assert_eq!(follower.deliver(sent.chunk_of(meta, from, term, 0..half)).await, refused);
    }
    assert_eq!(follower.others(), Vec::<String>::new());
    assert_eq!(follower.deliver(sent.chunk(0, 8, 0..half)).await, (half, true));
    assert_eq!(follower.others(), ["received.snap.tmp"]);
    assert_eq!(follower.deliver(sent.chunk_of(&far, 1, 1 << 61, 0..half)).await, refused);
    assert_eq!(follower.deliver(sent.chunk(0, 8, half..whole)).await, (whole, true));
    follower.member.stop().await;
}

/// An invalid snapshot leaves no file behind, and the next snapshot is accepted.
#[tokio::test]
async fn rejected_snapshot_leaves_no_files() {
    let follower = Follower::starting(real_disk(), real_clock()).await;
    let sent = &follower.sent;
    let whole = sent.bytes.len();
    follower.follow(0, 8).await;
    let refused = (0, false);
    let none = Vec::<String>::new();
    let announced_elsewhere = SnapshotMeta { index: 70, ..sent.meta.clone() };
    let mut damaged = sent.chunk(0, 8, 0..whole);
    let mut bytes = sent.bytes.clone();
    bytes[whole / 2] ^= 1;
    damaged.piece = bytes.into();
    let mut cut = sent.chunk(0, 8, 0..whole - 1);
    cut.last = true;
    // Whole, and what was announced; the engine alone sees whose it is.
    let mut of_another_cluster = sent.chunk(0, 8, 0..whole);
    let elsewhere = InitialCluster { id: ClusterId(0x111), ..sent.cluster.clone() };
    of_another_cluster.piece = write_snapshot(sent.meta.clone(), State::first(&elsewhere).view()).into();
    for chunk in [sent.chunk_of(&announced_elsewhere, 0, 8, 0..whole), damaged, cut, of_another_cluster] {
        assert_eq!(follower.deliver(chunk).await, refused);
        assert_eq!(follower.others(), none);
    }
    assert_eq!(follower.deliver(sent.chunk(0, 8, 0..whole)).await, (whole, true));
    assert_eq!(follower.others(), none, "the state here is as new");
    follower.member.stop().await;
}

/// A clock on which minutes pass at once.
#[derive(Debug)]
struct Hasty(RealClock);

const HASTE: u64 = 300;

impl Clock for Hasty {
    fn now(&self) -> Time {
        Time::from_ms(self.0.now().as_ms() * HASTE)
    }

    fn sleep_until(&self, when: Time) -> BoxFuture<'static, ()> {
        self.0.sleep_until(Time::from_ms(when.as_ms().div_ceil(HASTE)))
    }
}

#[tokio::test]
async fn stalled_snapshot_transfer_is_abandoned() {
    let follower = Follower::starting(real_disk(), Arc::new(Hasty(RealClock::start()))).await;
    let sent = &follower.sent;
    follower.follow(0, 8).await;
    let half = sent.bytes.len() / 2;
    assert_eq!(follower.deliver(sent.chunk(0, 8, 0..half)).await, (half, true));
    assert_eq!(follower.others(), ["received.snap.tmp"]);
    eventually("the half to go", || async { follower.others().is_empty().then_some(()) }).await;
    follower.member.stop().await;
}

/// This happens if an older copy of the directory is restored or the disk loses the tail of the WAL. The
/// leader does not resend acknowledged entries.
#[tokio::test]
async fn member_missing_acknowledged_entries_fails_with_advice() {
    let mut follower = Follower::starting(real_disk(), Arc::new(Hasty(RealClock::start()))).await;
    let heartbeat =
        RaftMessage { kind: RaftMessageKind::Heartbeat, term: 8, commit: 50, ..RaftMessage::default() };
    let (said, beat) = (follower.sent.others[0], Bytes::from(follower.sent.frame(0, heartbeat)));
    let failure = follower.ends_by(&[beat]).await;
    let says = format!(
        "acknowledged entries are missing from this member's WAL: leader {said} expects entry 50, but the WAL \
         ends at 1"
    );
    assert!(failure.starts_with(&says) && failure.contains("leave it stopped"), "{failure}");
    follower.member.stop().await;
}

/// A failed sync after the last chunk of a snapshot is fatal, like a failed sync of the WAL.
#[tokio::test]
async fn sync_failure_of_received_snapshot_is_fatal() {
    let (disk, counts) = counted(real_disk());
    let mut follower = Follower::starting(disk, real_clock()).await;
    let before = counts.now().1;
    follower.follow(0, 8).await;
    let chunk = follower.sent.chunk(0, 8, 0..follower.sent.bytes.len());
    // The term that it has just learned is on disk.
    eventually("its sync", || async { (counts.now().1 > before).then_some(()) }).await;
    counts.syncs_fail.store(true, Ordering::SeqCst);
    assert_eq!(follower.deliver(chunk).await, (0, false));
    let failure = follower.member.failed().await.to_string();
    assert!(failure.starts_with("cannot sync ") && failure.contains("/snap/"), "{failure}");
    follower.member.stop().await;
}

/// A full disk is not fatal: the member keeps running, and the leader retries later.
#[tokio::test]
async fn snapshot_is_rejected_when_disk_is_full() {
    let (disk, counts) = counted(real_disk());
    let mut follower = Follower::starting(disk, real_clock()).await;
    follower.follow(0, 8).await;
    let chunk = || follower.sent.chunk(0, 8, 0..follower.sent.bytes.len());
    counts.is_full.store(true, Ordering::SeqCst);
    assert_eq!(follower.deliver(chunk()).await, (0, false));
    counts.is_full.store(false, Ordering::SeqCst);
    assert_eq!(follower.deliver(chunk()).await, (follower.sent.bytes.len(), true));
    assert!(follower.member.failed().now_or_never().is_none(), "the member ends");
    follower.member.stop().await;
}

/// Both peers report a state hash that differs from this member's, at an entry that all have applied.
#[tokio::test]
async fn diverged_member_fails_with_advice() {
    let mut follower = Follower::starting(real_disk(), Arc::new(Hasty(RealClock::start()))).await;
    let sent = &follower.sent;
    let entry = LogEntry { term: 8, index: 2, kind: EntryKind::default(), data: Bytes::new() };
    let append = RaftMessage {
        term: 8,
        log_term: 1,
        index: 1,
        entries: vec![entry],
        commit: 2,
        ..RaftMessage::default()
    };
    let entry = Bytes::from(sent.frame(0, append));
    let [one, other] =
        [0, 1].map(|from| Bytes::from(sent.frame_of(from, PeerBody::StateHash { index: 2, hash: 5 })));
    let failure = follower.ends_by(&[entry, one, other]).await;
    let says = "this member's state has diverged from the cluster: its hash at entry 2 is ";
    assert!(failure.starts_with(says) && failure.contains("restart the member"), "{failure}");
    follower.member.stop().await;
}

/// Time stands still: nothing ends by itself.
#[derive(Debug)]
struct Still;

impl Clock for Still {
    fn now(&self) -> Time {
        Time::ZERO
    }

    fn sleep_until(&self, _: Time) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// There is no leader, so no proposal commits.
#[tokio::test]
async fn abandoned_requests_and_streams_are_released() {
    let follower = Follower::starting(real_disk(), Arc::new(Still)).await;
    let member = follower.member.handle();
    let waiting = async || member.measurements().await.unwrap().0.proposals_pending;
    let before = waiting().await;
    let (key, value, lease) = ("key".into(), PutValue::Set("value".into()), PutLease::Set(LeaseId(0)));
    let put = Request::Put(PutRequest { key, value, lease, prev_kv: false });
    let asker = member.clone();
    let asked = tokio::spawn(async move { asker.request(put, false).await });
    eventually("the put to wait", || async { (waiting().await == before + 1).then_some(()) }).await;
    asked.abort();
    eventually("the put to be forgotten", || async { (waiting().await == before).then_some(()) }).await;

    let mut stream = member.open_watch(false);
    stream.send(WatchInput::Close);
    let next = tokio::time::timeout(PATIENCE, stream.recv()).await;
    assert_eq!(next.expect("the member has let go of the stream"), None);
    // It has no leadership to hand on, and ends at once.
    tokio::time::timeout(PATIENCE, follower.member.stop()).await.expect("nothing to wait for");
}
