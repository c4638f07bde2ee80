//! Claims to locks, seen from within the process: leases that members grant to whoever comes without one are renewed while
//! the client waits, and no longer; clients leave at the very last moment; and history goes before it was read.

use super::eventually;
use crate::disk::counting::counted;
use crate::disk::real_disk;
use crate::disk::recovery::config_in;
use crate::moved_clock::{Moved, alone_on, ask, leading};
use bytes::Bytes;
use detcd::callers::Proof;
use detcd::handle::MemberHandle;
use detcd::recipes::{self, Observer, Refusal};
use detcd::wire::KeyValue;
use detcd_engine::ids::LeaseId;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{
    Call, CompactRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseLeases, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse, RangeRequest, Reply,
};
use detcd_testkit::PATIENCE;
use futures_util::FutureExt;
use futures_util::future::join_all;
use tempfile::TempDir;
use tokio::time::timeout;

async fn left(member: &MemberHandle, id: LeaseId) -> i64 {
    let LeaseTimeToLiveResponse { ttl_secs, .. } =
        ask(member, LeaseTimeToLiveRequest { id, keys: false }).await;
    ttl_secs
}

#[tokio::test]
async fn implicit_lease_is_renewed_while_client_waits() {
    let (dir, clock) = (TempDir::new().unwrap(), Moved::standing());
    let member = leading(config_in(dir.path()), alone_on(real_disk(), &clock), &clock).await;
    let handle = member.handle();
    let own = LeaseGrantRequest { id: LeaseId(5), ttl_secs: 100_000 };
    ask(&handle, own).await;
    let held = recipes::lock(&handle, "name".into(), own.id).await.unwrap();
    let waiting = tokio::spawn({
        let handle = handle.clone();
        async move { recipes::lock(&handle, "name".into(), LeaseId(0)).await }
    });
    let granted = eventually("a lease to be granted", || async {
        ask(&handle, LeaseLeases).await.into_iter().find(|lease| *lease != own.id)
    })
    .await;
    // Two minutes, twice what the lease has.
    for _ in 0..6 {
        clock.sleeper(20).await;
        clock.by_secs(20);
    }
    eventually("the lease to be renewed", || async { (left(&handle, granted).await == 60).then_some(()) })
        .await;
    assert!(!waiting.is_finished());
    recipes::unlock(&handle, held.key).await.unwrap();
    let held = waiting.await.unwrap().unwrap();
    assert_eq!(held.lease, granted);

    clock.by_secs(30);
    assert!(left(&handle, granted).await <= 30, "nobody renews it any more");
    eventually("the lease to end", || async {
        clock.by_secs(10);
        (left(&handle, granted).await == -1).then_some(())
    })
    .await;
    member.stop().await;
}

async fn keys(member: &MemberHandle) -> Reply<Vec<Bytes>> {
    let all = RangeRequest::of(KeyRange::From(Bytes::from_static(b"\0")));
    let found = member.request(all.into_request(), false).await.map(Reply::to::<RangeRequest>).unwrap();
    let keys = found.response.kvs.iter().map(|record| Bytes::copy_from_slice(record.key())).collect();
    Reply { revision: found.revision, term: found.term, response: keys }
}

/// A client that disconnects before the response leaves no new lock behind. It keeps a lock that was
/// acknowledged earlier.
#[tokio::test]
async fn cancelled_lock_call_holds_no_lock() {
    let (dir, clock) = (TempDir::new().unwrap(), Moved::standing());
    let member = leading(config_in(dir.path()), alone_on(real_disk(), &clock), &clock).await;
    let handle = member.handle();
    let lease = ask(&handle, LeaseGrantRequest { id: LeaseId(5), ttl_secs: 100_000 }).await.id;
    let held = recipes::lock(&handle, "held".into(), lease).await.unwrap();
    for (name, lease) in [("held", lease), ("other", lease), ("third", LeaseId(0))] {
        let gone = recipes::lock(&handle, name.into(), lease);
        assert!(gone.now_or_never().is_none(), "it is asked for, and nobody waits for the answer");
    }
    // Both others were put and deleted.
    let left = eventually("them to come and go", || async {
        let left = keys(&handle).await;
        (left.revision == held.joined.revision + 4).then_some(left.response)
    })
    .await;
    assert_eq!(left, [held.key]);
    assert_eq!(ask(&handle, LeaseLeases).await, [lease]);
    member.stop().await;
}

/// If the member is rejecting requests when a client disconnects, the cleanup is retried until it is
/// accepted.
#[tokio::test]
async fn cancelled_lock_call_is_cleaned_up_after_overload() {
    const BUSY: usize = 10;
    let (dir, clock) = (TempDir::new().unwrap(), Moved::standing());
    let (disk, counts) = counted(real_disk());
    let mut config = config_in(dir.path());
    config.engine.pending_requests_max = BUSY;
    let member = leading(config, alone_on(disk, &clock), &clock).await;
    let handle = member.handle();
    let lease = async |id| ask(&handle, LeaseGrantRequest { id, ttl_secs: 100_000 }).await.id;
    let held = recipes::lock(&handle, "name".into(), lease(LeaseId(5)).await).await.unwrap();
    let (waiter, waits_by) = (handle.clone(), lease(LeaseId(6)).await);
    let waiting = tokio::spawn(async move { recipes::lock(&waiter, "name".into(), waits_by).await });
    let queued = async |count: usize| {
        eventually("who waits", || async { (keys(&handle).await.response.len() == count).then_some(()) })
            .await;
    };
    queued(2).await;

    counts.syncs_wait.send_replace(true);
    let nothing = || DeleteRangeRequest { range: KeyRange::One("none".into()), prev_kv: false };
    let mut busy = Box::pin(join_all((0..BUSY).map(|_| ask(&handle, nothing()))));
    assert!((&mut busy).now_or_never().is_none());
    waiting.abort();
    // It is refused, and tries again a second later.
    clock.sleeper(1).await;
    counts.syncs_wait.send_replace(false);
    busy.await;
    clock.by_secs(1);
    queued(1).await;
    assert_eq!(keys(&handle).await.response, [held.key]);
    member.stop().await;
}

async fn told(next: impl Future<Output = Result<Reply<KeyValue>, Refusal>>) -> String {
    let next = timeout(PATIENCE, next).await.expect("told in time").unwrap();
    String::from_utf8(next.response.value().to_vec()).unwrap()
}

/// If the revisions between the observer's read and its watch have been compacted, it repeats the read.
#[tokio::test]
async fn observer_rereads_leader_after_compaction() {
    let (dir, clock) = (TempDir::new().unwrap(), Moved::standing());
    let member = leading(config_in(dir.path()), alone_on(real_disk(), &clock), &clock).await;
    let handle = member.handle();
    let lease = ask(&handle, LeaseGrantRequest { id: LeaseId(5), ttl_secs: 100_000 }).await.id;
    let proclaimed = async |values: [&'static str; 3]| {
        let mut revision = 0;
        for value in values {
            recipes::campaign(&handle, "who".into(), lease, value.into()).await.unwrap();
            revision = keys(&handle).await.revision;
        }
        ask(&handle, CompactRequest { revision, physical: false }).await;
    };
    // The process's own reads always wait for the main loop. So the writes fall between each observer's read and its watch.
    let observer = || Observer::new(handle.on_behalf_of(Proof::OfTheProcess), b"who", false);
    let mut of_nobody = observer();
    let mut next = Box::pin(of_nobody.next());
    assert!((&mut next).now_or_never().is_none());
    proclaimed(["a", "b", "c"]).await;
    assert_eq!(told(next).await, "c");
    let mut of_c = observer();
    let mut next = Box::pin(of_c.next());
    assert!((&mut next).now_or_never().is_none());
    proclaimed(["d", "e", "f"]).await;
    assert_eq!(told(next).await, "c");
    assert_eq!(told(of_c.next()).await, "f");
    member.stop().await;
}
