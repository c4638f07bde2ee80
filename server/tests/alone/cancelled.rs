//! Thousands of cancelled calls take bounded memory and do not disturb other calls.

use detcd::pb;
use detcd_testkit::load::cancels::{cancel_calls, watch_of};
use detcd_testkit::raw::{Connection, WATCH, framed, head};
use detcd_testkit::{Cluster, Process};

const CANCELS: usize = 20_000;

/// Cancels calls in batches, with a put on the same connection and on another after each. A watch on the same connection
/// must see every put.
async fn cancel_beside_others(member: &Process, creates_watch: bool, batch: usize) {
    let (mut connection, mut other) = (Connection::to(member).await, Connection::to(member).await);
    let mut watch = connection.begin(head(WATCH)).await;
    watch.send.send_data(framed(&watch_of("still")), false).unwrap();
    assert!(watch.message::<pb::WatchResponse>().await.created);
    let batches = CANCELS / batch;
    for _ in 0..batches {
        cancel_calls(&mut connection, batch, creates_watch).await;
        tokio::join!(connection.still_serves(), other.still_serves());
    }
    let mut events = 0;
    while events < 2 * batches {
        events += watch.message::<pb::WatchResponse>().await.events.len();
    }
    connection.still_serves().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "reads memory use from /proc")]
async fn mass_watch_cancellation_uses_bounded_memory() {
    let _machine = crate::MACHINE.write().await;
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    cancel_beside_others(member, false, 100).await;
    let before = member.anon_kb();
    cancel_beside_others(member, true, 100).await;
    let grown_kb = member.anon_kb().saturating_sub(before);
    assert!(grown_kb < 16 * 1024, "{CANCELS} cancelled watches left {grown_kb} kB");
    // Now so fast that thousands of them are open at once.
    cancel_beside_others(member, false, CANCELS).await;
    let grown_kb = member.anon_kb().saturating_sub(before);
    assert!(grown_kb < 192 * 1024, "{CANCELS} watches at once took {grown_kb} kB");
}
