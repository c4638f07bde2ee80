//! The lines that scripts and operators look for in a member's log, in etcd's words.

use detcd::pb;
use detcd::pb::downgrade_request::DowngradeAction;
use detcd::pb::maintenance_client::MaintenanceClient;
use detcd_testkit::{Cluster, Process, eventually, put};
use std::time::Duration;

/// The lines of this message, once there is one.
async fn lines(member: &Process, message: &str) -> Vec<String> {
    let quoted = format!("\"msg\":\"{message}\"");
    member.has_logged(&quoted).await;
    member.log().lines().filter(|line| line.contains(&quoted)).map(str::to_owned).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_member_logs_finished_compaction() {
    let cluster = Cluster::of_three(&[]).await;
    let mut kv = cluster.members[0].kv();
    for _ in 0..20 {
        kv.put(put("key", "value")).await.unwrap();
    }
    for revision in [8, 15] {
        kv.compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    }
    cluster.agreed().await;
    for member in &cluster.members {
        let found = eventually("a line for each compaction", || async {
            let found = lines(member, "finished scheduled compaction").await;
            (found.len() >= 2).then_some(found)
        })
        .await;
        assert_eq!(found.len(), 2, "{found:?}");
        for (line, revision) in found.iter().zip([8, 15]) {
            assert!(line.starts_with("{\"level\":\"info\""), "{line}");
            assert!(line.contains(&format!(",\"compact-revision\":{revision},\"took\":\"")), "{line}");
            assert!(line.ends_with("ms\"}"), "{line}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn auto_compaction_is_logged() {
    let flags = ["--auto-compaction-mode=periodic", "--auto-compaction-retention=100ms"];
    let cluster = Cluster::alone(&flags).await;
    let mut kv = cluster.members[0].kv();
    eventually("the member to compact", || async {
        kv.clone().put(put("key", "value")).await.unwrap();
        cluster.members[0].log().contains("finished scheduled compaction").then_some(())
    })
    .await;
    kv.put(put("key", "value")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn saved_snapshot_is_logged() {
    let cluster = Cluster::alone(&["--snapshot-count=10"]).await;
    let mut kv = cluster.members[0].kv();
    for _ in 0..50 {
        kv.put(put("key", "value")).await.unwrap();
    }
    let found = lines(&cluster.members[0], "saved snapshot to disk").await;
    assert!(found[0].starts_with("{\"level\":\"info\""), "{found:?}");
    let index = found[0].split_once(",\"snapshot-index\":").and_then(|(_, rest)| rest.strip_suffix('}'));
    let index: u64 = index.and_then(|digits| digits.parse().ok()).unwrap_or_else(|| panic!("{found:?}"));
    let name = format!("{index:016x}-");
    let snap = std::fs::read_dir(cluster.members[0].data_dir.join("member/snap")).unwrap();
    let mut names = snap.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    // Of many snapshots only the newest two stay.
    assert!(found.len() > 2 || names.any(|found| found.starts_with(&name)), "{found:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_version_change_is_logged() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let first = lines(member, "set initial cluster version").await;
    assert!(first.len() == 1 && first[0].contains("\"cluster-version\":\"3.7.0\""), "{first:?}");
    let mut maintenance = MaintenanceClient::new(member.channel());
    for (action, version) in [(DowngradeAction::Enable, "3.6"), (DowngradeAction::Cancel, "")] {
        let asked = pb::DowngradeRequest { action: action.into(), version: version.to_owned() };
        maintenance.downgrade(asked).await.unwrap();
        if action == DowngradeAction::Enable {
            let ready = lines(member, "The server is ready to downgrade").await;
            assert!(
                ready[0].contains("\"target-version\":\"3.6.0\",\"server-version\":\"3.7\""),
                "{ready:?}"
            );
        }
        // Told once, however long it stays so.
        for _ in 0..10 {
            member.kv().put(put("key", "value")).await.unwrap();
        }
    }
    let found = eventually("both changes to be told", || async {
        let found = lines(member, "updated cluster version").await;
        (found.len() >= 2).then_some(found)
    })
    .await;
    let ways = ["\"from\":\"3.7.0\",\"to\":\"3.6.0\"", "\"from\":\"3.6.0\",\"to\":\"3.7.0\""];
    assert!(found.len() == 2 && found.iter().zip(ways).all(|(line, way)| line.contains(way)), "{found:?}");
    assert_eq!(lines(member, "The server is ready to downgrade").await.len(), 1);
}

/// Checks the messages that `Type=notify` and `WatchdogSec=` expect on `NOTIFY_SOCKET`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn systemd_receives_ready_watchdog_and_stopping() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("notify");
    let socket = tokio::net::UnixDatagram::bind(&path).unwrap();
    let heard = async |wanted: &str| {
        eventually(&format!("{wanted} to be said"), || async {
            let mut said = [0; 256];
            let length = socket.recv(&mut said).await.unwrap();
            std::str::from_utf8(&said[..length]).unwrap().lines().any(|line| line == wanted).then_some(())
        })
        .await;
    };
    let mut cluster = Cluster::of(1, &[]);
    let member = &mut cluster.members[0];
    member.set_variable("NOTIFY_SOCKET", path.display());
    member.set_variable("WATCHDOG_USEC", 100_000);
    member.start();
    heard("READY=1").await;
    assert!(member.status().await.is_some(), "it serves when it says so");
    heard("WATCHDOG=1").await;
    heard("WATCHDOG=1").await;
    // The member must keep serving while nothing reads the socket.
    let filler = std::os::unix::net::UnixDatagram::unbound().unwrap();
    filler.set_nonblocking(true).unwrap();
    while filler.send_to(b"FILLER=1", &path).is_ok() {}
    tokio::time::sleep(Duration::from_millis(300)).await;
    let mut kv = member.kv();
    let stored = tokio::time::timeout(Duration::from_secs(30), kv.put(put("key", "value"))).await;
    stored.expect("a full socket has blocked the member").unwrap();
    member.ask_to_stop();
    heard("STOPPING=1").await;
    assert!(member.ended().await.success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn corruption_check_runs_at_configured_interval() {
    let cluster = Cluster::alone(&["--corrupt-check-time=10ms"]).await;
    cluster.members[0].kv().put(put("key", "value")).await.unwrap();
    let found = eventually("three looks at memory", || async {
        let found = lines(&cluster.members[0], "memory corruption check passed").await;
        (found.len() >= 3).then_some(found)
    })
    .await;
    assert!(found[0].contains("\"revision\":"), "{found:?}");
    lines(&cluster.members[0], "snapshot and WAL corruption check passed").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_request_is_logged_without_key_or_value() {
    let cluster = Cluster::alone(&["--warning-unary-request-duration=1us"]).await;
    let member = &cluster.members[0];
    member.kv().put(put("secret-key", "secret-value")).await.unwrap();
    let found = lines(member, "request stats").await;
    assert!(found[0].contains("\"level\":\"warn\"") && found[0].contains("\"time spent\":"), "{found:?}");
    assert!(found[0].contains("\"response type\":\"/etcdserverpb."), "{found:?}");
    assert!(!member.log().contains("secret-"));
    assert!(!member.log().contains("memory corruption check"), "nobody asked for that");
}
