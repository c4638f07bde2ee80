//! The majority keeps serving while one member's disk hangs or its process is gone.

use detcd_testkit::{Cluster, Process, eventually, put};
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

/// While this file exists, the member's syncs hang.
pub(crate) fn switch(member: &Process) -> PathBuf {
    member.data_dir.with_extension("hang")
}

/// While this file exists, each of the member's syncs takes 300 ms longer.
pub(crate) fn delay_switch(member: &Process) -> PathBuf {
    member.data_dir.with_extension("delay")
}

/// While this file exists, the member cannot create files.
fn full_switch(member: &Process) -> PathBuf {
    member.data_dir.with_extension("full")
}

pub(crate) fn preload_switches(cluster: &mut Cluster) {
    let library = cluster.members[0].data_dir.with_file_name("slow_sync.so");
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/server/slow_sync.c");
    let built =
        std::process::Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library).status();
    assert!(built.unwrap().success(), "failed to compile {source}");
    for member in &mut cluster.members {
        member.set_variable("LD_PRELOAD", library.display());
        member.set_variable("HANG_WHILE", switch(member).display());
        member.set_variable("DELAY_WHILE", delay_switch(member).display());
        member.set_variable("FULL_WHILE", full_switch(member).display());
    }
}

async fn start_with_switches(size: usize) -> Cluster {
    let mut cluster = Cluster::of(size, &["--heartbeat-interval=50", "--election-timeout=500"]);
    preload_switches(&mut cluster);
    cluster.start_all();
    for member in &cluster.members {
        member.ready().await;
    }
    cluster
}

pub(crate) async fn http_get(member: &Process, path: &str) -> String {
    let mut stream = tokio::net::TcpStream::connect(&member.client_url["http://".len()..]).await.unwrap();
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "injects faults with LD_PRELOAD")]
async fn leader_with_hung_disk_transfers_leadership_and_recovers() {
    let cluster = start_with_switches(3).await;
    let leader = cluster.leader().await;
    let (hung, healthy) = (&cluster.members[leader], &cluster.members[(leader + 1) % 3]);
    cluster.agreed().await;
    std::fs::write(switch(hung), "").unwrap();
    for number in 0..20 {
        healthy.kv().put(put(format!("key {number}"), "value")).await.unwrap();
    }
    hung.has_logged("\"cause\":\"wal_stalled\"").await;
    eventually("another leader", || async { (cluster.leader().await != leader).then_some(()) }).await;
    healthy.kv().put(put("after", "the handover")).await.unwrap();
    hung.has_logged("slow fdatasync").await;
    assert!(!http_get(hung, "/metrics").await.contains("handovers_total{cause=\"wal_stalled\"} 0"));

    std::fs::remove_file(switch(hung)).unwrap();
    assert_eq!(cluster.agreed().await.revision, 22);
    assert!(http_get(hung, "/readyz").await.ends_with("ok\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "injects faults with LD_PRELOAD")]
async fn member_with_hung_disk_is_live_but_not_ready() {
    let cluster = start_with_switches(1).await;
    let member = &cluster.members[0];
    std::fs::write(switch(member), "").unwrap();
    let mut kv = member.kv();
    let write = tokio::spawn(async move { kv.put(put("key", "value")).await });
    for path in ["/readyz", "/health"] {
        let names_the_disk =
            || async { http_get(member, path).await.contains("check the disk").then_some(()) };
        eventually("the probe to fail", names_the_disk).await;
    }
    grpc_health_becomes(member, ServingStatus::NotServing).await;
    assert!(http_get(member, "/livez").await.ends_with("ok\n"));
    std::fs::remove_file(switch(member)).unwrap();
    drop(write.await.unwrap());
    eventually("readiness", || async { http_get(member, "/readyz").await.ends_with("ok\n").then_some(()) })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "injects faults with LD_PRELOAD")]
async fn health_endpoints_agree_on_write_availability() {
    let mut cluster = start_with_switches(3).await;
    let leader = cluster.leader().await;
    let followers = [1, 2].map(|offset| (leader + offset) % 3);
    followers.iter().for_each(|place| std::fs::write(switch(&cluster.members[*place]), "").unwrap());
    let mut kv = cluster.members[leader].kv();
    tokio::spawn(async move { kv.put(put("key", "value")).await });
    health_becomes(&cluster.members[leader], false).await;

    followers.iter().for_each(|place| std::fs::remove_file(switch(&cluster.members[*place])).unwrap());
    health_becomes(&cluster.members[leader], true).await;

    followers.iter().for_each(|place| cluster.members[*place].kill());
    health_becomes(&cluster.members[leader], false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "injects faults with LD_PRELOAD")]
async fn disk_full_makes_minority_unready_and_quorum_report_nospace() {
    let cluster = start_with_switches(3).await;
    let full = &cluster.members[0];
    std::fs::write(full_switch(full), "").unwrap();
    let fill = async |member: &Process| {
        let is_rejected = || async {
            let error = member.kv().put(put("key", "v".repeat(1 << 20))).await.err()?;
            error.message().ends_with("database space exceeded").then_some(())
        };
        eventually("a put to be rejected", is_rejected).await;
    };
    fill(full).await;
    health_becomes(full, false).await;
    health_becomes(&cluster.members[2], true).await;

    std::fs::write(full_switch(&cluster.members[1]), "").unwrap();
    let member = &cluster.members[2];
    fill(member).await;
    for (path, expected) in [
        ("/health", "ALARM NOSPACE"),
        ("/health?exclude=NOSPACE", " 200 OK"),
        ("/health?serializable=true", " 200 OK"),
        ("/readyz", " 200 OK"),
    ] {
        eventually(path, || async { http_get(member, path).await.contains(expected).then_some(()) }).await;
    }

    cluster.members[..2].iter().for_each(|member| std::fs::remove_file(full_switch(member)).unwrap());
    eventually("a put to succeed", || async { full.kv().put(put("key", "value")).await.ok() }).await;
    health_becomes(full, true).await;
}

async fn health_becomes(member: &Process, is_healthy: bool) {
    grpc_health_becomes(member, if is_healthy { ServingStatus::Serving } else { ServingStatus::NotServing })
        .await;
    for path in ["/readyz", "/health"] {
        let response = http_get(member, path).await;
        assert_eq!(response.contains(" 200 OK"), is_healthy, "{path}: {response}");
    }
    let output = detcd_testkit::detcd()
        .args(["ctl", "endpoint", "health", "--endpoints", &member.client_url])
        .output()
        .unwrap();
    assert_eq!(output.status.success(), is_healthy, "{output:?}");
}

/// The test gives up before the election timeout, so only the closed connections can start the election.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_leader_is_replaced_before_election_timeout() {
    let mut cluster = Cluster::of_three(&[]).await;
    let leader = cluster.leader().await;
    for place in (0..3).filter(|place| *place != leader) {
        let follower = &mut cluster.members[place];
        follower.kill();
        follower.remove_flags("--heartbeat-interval");
        follower.remove_flags("--election-timeout");
        follower.add_flag("--heartbeat-interval=500");
        follower.add_flag("--election-timeout=50000");
        follower.start();
        follower.ready().await;
    }
    assert_eq!(cluster.leader().await, leader);
    cluster.agreed().await;
    cluster.members[leader].kill();
    let successor = tokio::time::timeout(Duration::from_secs(40), cluster.leader()).await.unwrap();
    cluster.members[successor].kv().put(put("key", "value")).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[cfg_attr(not(target_os = "linux"), ignore = "injects faults with LD_PRELOAD")]
async fn member_with_hung_disk_is_avoided_and_exits_on_sigterm() {
    let mut cluster = start_with_switches(3).await;
    let leader = cluster.leader().await;
    let hung = (leader + 1) % 3;
    let endpoints: Vec<&str> = cluster.members.iter().map(|member| member.client_url.as_str()).collect();
    let mut proxy = Cluster::of(1, &[]);
    let proxy = &mut proxy.members[0];
    proxy.remove_flags("--");
    let listen = format!("--listen-addr={}", &proxy.client_url["http://".len()..]);
    for argument in ["grpc-proxy", "start", &listen, &format!("--endpoints={}", endpoints.join(","))] {
        proxy.add_flag(argument);
    }
    proxy.start();
    // It connects to a member on that member's first request.
    for _ in 0..3 {
        eventually("the proxy to serve", || async { proxy.kv().put(put("key", "value")).await.ok() }).await;
    }
    std::fs::write(switch(&cluster.members[hung]), "").unwrap();
    cluster.members[leader].kv().put(put("key", "value")).await.unwrap();
    proxy.has_logged("NOT_SERVING").await;
    let mut kv = proxy.kv();
    for _ in 0..9 {
        kv.put(put("key", "value")).await.unwrap();
    }
    cluster.members[hung].ask_to_stop();
    assert_eq!(cluster.members[hung].ended().await.code(), Some(1));
    cluster.members[hung].has_logged("of the shutdown; check the disk").await;
}

pub(crate) async fn grpc_health_becomes(member: &Process, expected: ServingStatus) {
    let is_reported = || async {
        let response = HealthClient::new(member.channel()).check(HealthCheckRequest::default()).await;
        (response.unwrap().into_inner().status() == expected).then_some(())
    };
    eventually(expected.as_str_name(), is_reported).await;
}
