//! A member that returns catches up from the leader's WAL, or by a snapshot if it is too far behind.

use detcd::pb;
use detcd_testkit::load::large::fill;
use detcd_testkit::{Cluster, Process, eventually, put};
use rustix::process::Signal;

/// More than the 16 MiB of log that a leader keeps in memory.
const LARGE_PUTS: usize = 22;
const VALUE_BYTES: usize = 1_000_000;

async fn compact(cluster: &Cluster, member: usize) {
    let revision = cluster.members[member].inspect().await.expect("it runs").revision;
    let compact = pb::CompactionRequest { revision, physical: true };
    cluster.members[member].kv().compact(compact).await.unwrap();
}

async fn write_much(cluster: &Cluster, member: usize) {
    let mut kv = cluster.members[member].kv();
    for number in 0..LARGE_PUTS {
        let value = vec![number as u8; VALUE_BYTES];
        kv.put(put(format!("large {}", number % 3), value)).await.unwrap();
    }
    for number in 0..100 {
        kv.put(put(format!("small {number}"), "value")).await.unwrap();
    }
}

fn snapshots(cluster: &Cluster, member: usize) -> Vec<String> {
    let entries = std::fs::read_dir(cluster.members[member].data_dir.join("member/snap")).unwrap();
    let mut names: Vec<String> =
        entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
    names.retain(|name| name != "db");
    names.sort();
    names
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_behind_retained_log_receives_snapshot() {
    let mut cluster = Cluster::of_three(&["--snapshot-count=50", "--snapshot-catchup-entries=50"]).await;
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    cluster.members[leader].kv().put(put("before", "it left")).await.unwrap();
    cluster.agreed().await;
    cluster.members[late].kill();
    let before = snapshots(&cluster, late);
    write_much(&cluster, leader).await;
    compact(&cluster, leader).await;
    cluster.members[late].start();
    let caught_up = cluster.agreed().await;
    cluster.members[late].has_logged("\"msg\":\"applied snapshot\"").await;
    let received = snapshots(&cluster, late);
    assert!(received.len() > before.len(), "no snapshot was received: {before:?} became {received:?}");

    // From here on it follows the log again, through a restart, and through one of everybody.
    cluster.members[leader].kv().put(put("after", "it came back")).await.unwrap();
    let followed = cluster.agreed().await;
    assert!(followed.revision == caught_up.revision + 1, "{followed:?} after {caught_up:?}");
    let is_pending = |name: &String| name.starts_with('0') && name.ends_with(".tmp");
    assert!(!snapshots(&cluster, late).iter().any(is_pending), "the WAL records the snapshot");
    cluster.members[late].kill();
    cluster.members[leader].kv().put(put("again", "it left")).await.unwrap();
    cluster.members[late].start();
    assert_eq!(cluster.agreed().await.revision, followed.revision + 1);
    for member in &mut cluster.members {
        member.kill();
    }
    cluster.start_all();
    for member in &cluster.members {
        member.ready().await;
    }
    assert_eq!(cluster.agreed().await.revision, followed.revision + 1);
}

/// The process is killed at some point after the snapshot has its final name. It either recovers from that
/// snapshot or receives another.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_killed_after_receiving_snapshot_catches_up() {
    let mut cluster = Cluster::of_three(&["--snapshot-count=50", "--snapshot-catchup-entries=50"]).await;
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    cluster.members[late].kill();
    let before = snapshots(&cluster, late).len();
    write_much(&cluster, leader).await;
    cluster.members[late].start();
    eventually("a snapshot to arrive", || async { (snapshots(&cluster, late).len() > before).then_some(()) })
        .await;
    cluster.members[late].kill();
    cluster.members[leader].kv().put(put("after", "it left again")).await.unwrap();
    cluster.members[late].start();
    cluster.agreed().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_catches_up_from_later_leader_wal() {
    let mut cluster = Cluster::of_three(&["--snapshot-count=50"]).await;
    let leader = cluster.leader().await;
    let (late, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.agreed().await;
    cluster.members[late].kill();
    // The first segment is small, and these checkpoints cover it.
    for _ in 0..3 {
        write_much(&cluster, leader).await;
        compact(&cluster, leader).await;
    }
    let first_segment = |member: &Process| member.data_dir.join("member/wal/0000000000000001.wal");
    for place in [leader, other] {
        assert!(first_segment(&cluster.members[place]).exists(), "member {place} did not retain its WAL");
        cluster.members[place].kill();
    }
    cluster.start_all();
    cluster.agreed().await;
    assert!(!cluster.members[late].log().contains("applied snapshot"), "{}", cluster.members[late].log());
    let is_released = || async { (!first_segment(&cluster.members[other]).exists()).then_some(()) };
    eventually("the retained WAL to be removed", is_released).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corrupt_segment_retained_for_peer_does_not_block_startup() {
    let mut cluster = Cluster::of_three(&["--snapshot-count=50"]).await;
    let leader = cluster.leader().await;
    let (late, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.agreed().await;
    cluster.members[late].kill();
    for _ in 0..3 {
        write_much(&cluster, leader).await;
        compact(&cluster, leader).await;
    }
    let saved_twice =
        || async { (cluster.members[other].log().matches("saved snapshot").count() > 1).then_some(()) };
    eventually("two checkpoints", saved_twice).await;
    cluster.members[other].kill();
    let path = cluster.members[other].data_dir.join("member/wal/0000000000000001.wal");
    let mut bytes = std::fs::read(&path).unwrap();
    bytes[150] ^= 1;
    std::fs::write(&path, bytes).unwrap();
    cluster.start_all();
    cluster.agreed().await;
    cluster.members[other].has_logged("discarding a corrupt WAL segment").await;
    assert!(!path.exists());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn low_memory_member_restarts_to_fetch_state() {
    let flags = ["--snapshot-catchup-entries=50", "--memory-budget-bytes=67108864", "--unsafe-no-fsync"];
    let mut cluster = Cluster::of_three(&flags).await;
    let leader = cluster.leader().await;
    let late = (leader + 1) % 3;
    fill(&cluster.members[leader], 90_000).await;
    cluster.agreed().await;
    cluster.members[late].kill();
    for number in 0..200 {
        cluster.members[leader].kv().put(put(format!("small {number}"), vec![7; 30_000])).await.unwrap();
    }
    cluster.members[late].start();
    cluster.members[late].has_logged("fetching the state from another member").await;
    cluster.members[leader].kv().put(put("during the fetch", "")).await.unwrap();
    cluster.agreed().await;
    let log = cluster.members[late].log();
    assert_eq!(log.matches("does not fit in the memory budget").count(), 1, "{log}");
    assert!(log.contains("replaced the data files") && !log.contains("applied snapshot"), "{log}");

    // It falls behind again in the same process, by more than the leader keeps in flight.
    cluster.members[late].signal(Signal::STOP);
    write_much(&cluster, leader).await;
    write_much(&cluster, leader).await;
    cluster.members[late].signal(Signal::CONT);
    eventually("the second fetch", || async {
        (cluster.members[late].log().matches("replaced the data files").count() == 2).then_some(())
    })
    .await;
    cluster.agreed().await;
}
