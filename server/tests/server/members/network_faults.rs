//! Members on a network that works only in part.

use super::add_learner;
use super::changes::{AT_ONCE, QUICK};
use crate::metrics::{scrape, series};
use detcd::pb::{self, cluster_client::ClusterClient};
use detcd::peer::pb::{SubscribeRequest, fallback_client::FallbackClient};
use detcd_testkit::network::{BlackHole, Relay, unresponsive};
use detcd_testkit::{Cluster, PATIENCE, Process, channel, eventually, free_port, put};
use std::process::Command;
use std::time::Duration;

/// Adds `new` as a voter with these peer URLs, and starts it. It listens on its own `peer_url` only.
async fn begin_join(cluster: &mut Cluster, mut new: Process, urls: Vec<String>) {
    let founder = &cluster.members[0];
    let listed: Vec<String> = urls.iter().map(|url| format!("{}={url}", new.name)).collect();
    new.add_flag(&format!("--initial-advertise-peer-urls={}", urls.join(",")));
    new.add_flag(&format!("--initial-cluster=m1={},{}", founder.peer_url, listed.join(",")));
    let request = pb::MemberAddRequest { peer_ur_ls: urls, is_learner: false };
    ClusterClient::new(founder.channel()).member_add(request).await.unwrap();
    new.start();
    cluster.members.push(new);
}

async fn join(cluster: &mut Cluster, new: Process, urls: Vec<String>) {
    begin_join(cluster, new, urls).await;
    cluster.members.last().unwrap().ready().await;
}

/// One member, with a state of several snapshot chunks.
async fn founder() -> Cluster {
    let cluster = Cluster::alone(&[&QUICK[..], &[AT_ONCE]].concat()).await;
    for key in ["a", "b", "c"] {
        cluster.members[0].kv().put(put(key, vec![7; 300_000])).await.unwrap();
    }
    cluster
}

async fn accepts_a_write(member: &Process) {
    eventually("a write", || async { member.kv().put(put("written", "1")).await.ok() }).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_transfer_falls_back_to_working_peer_url() {
    let mut cluster = founder().await;
    let (new, hole, (frozen, _listener)) =
        (cluster.newcomer("m2", &QUICK), BlackHole::new().await, unresponsive());
    // Peer URLs are sorted, which puts the name last.
    let live = new.peer_url.replace("127.0.0.1", "localhost");
    join(&mut cluster, new, vec![format!("http://127.0.0.1:{}", free_port()), hole.url(), frozen, live])
        .await;
    cluster.members[1].has_logged("\"msg\":\"applied snapshot\"").await;
    cluster.members[0].has_logged("peer became active").await;
    cluster.agreed().await;
}

/// The cluster cannot commit without the new member, so it cannot record its incarnation before it reaches it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_firewalled_peer_port_can_join() {
    let mut cluster = founder().await;
    let (new, firewall) = (cluster.newcomer("m2", &QUICK), BlackHole::new().await);
    join(&mut cluster, new, vec![firewall.url()]).await;
    cluster.members[1].has_logged("\"msg\":\"applied snapshot\"").await;
    accepts_a_write(&cluster.members[1]).await;
    let callee = cluster.agreed().await;
    let from = cluster.members[1].inspect().await.unwrap().member;
    cluster.members[1].kill();
    let request = SubscribeRequest { cluster: callee.cluster, from, to: callee.member, incarnation: 1 };
    let rejected = FallbackClient::new(channel(&cluster.members[0].peer_url)).subscribe(request).await;
    assert_eq!(rejected.unwrap_err().code(), tonic::Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_link_is_measured_and_silent_link_is_dropped() {
    let mut cluster = Cluster::alone(&[AT_ONCE, "--heartbeat-interval=20", "--election-timeout=500"]).await;
    let new = cluster.newcomer("m2", &["--heartbeat-interval=20", "--election-timeout=500"]);
    let relay = Relay::to(&new.peer_url, Duration::from_millis(30)).await;
    join(&mut cluster, new, vec![relay.url.clone()]).await;
    let (near, id) = (&cluster.members[0], cluster.members[1].inspect().await.unwrap().member);
    let below_the_delay = eventually("two round trips", || async {
        let all = series(&scrape(near).await);
        let bucket = |bound| {
            all[&format!("etcd_network_peer_round_trip_time_seconds_bucket{{To=\"{id:x}\",le=\"{bound}\"}}")]
        };
        (bucket("+Inf") >= 2.0).then(|| bucket("0.0512"))
    })
    .await;
    assert_eq!(below_the_delay, 0.0);
    relay.freeze();
    near.has_logged("no response to an HTTP/2 request").await;
    accepts_a_write(near).await;
    assert!(!near.log().contains("refused a new one"), "silence is no evidence that the process is gone");
}

#[tokio::test]
async fn subscription_ends_on_new_member_incarnation() {
    let cluster = Cluster::alone(&QUICK).await;
    let (founder, mut new) = (&cluster.members[0], cluster.newcomer("m2", &QUICK));
    let from = add_learner(founder, &new.peer_url).await.unwrap().member.unwrap().id;
    let callee = founder.inspect().await.unwrap();
    let request = SubscribeRequest { cluster: callee.cluster, from, to: callee.member, incarnation: 1 };
    let mut client = FallbackClient::new(channel(&founder.peer_url));
    let mut frames = client.subscribe(request).await.unwrap().into_inner();
    new.start();
    new.ready().await;
    let ended = async { while frames.message().await.unwrap().is_some() {} };
    tokio::time::timeout(PATIENCE, ended).await.expect("the subscription ends");
    assert_eq!(client.subscribe(request).await.unwrap_err().code(), tonic::Code::PermissionDenied);
}

/// Delays every lookup by more than a second.
const SLOW_DNS: &str = r#"
#define _GNU_SOURCE
#include <dlfcn.h>
#include <unistd.h>
typedef int lookup(const char *, const char *, const void *, void *);
int getaddrinfo(const char *host, const char *service, const void *hints, void *found) {
    usleep(1100000);
    return ((lookup *)dlsym(RTLD_NEXT, "getaddrinfo"))(host, service, hints, found);
}
"#;

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "injects faults with LD_PRELOAD")]
async fn cluster_forms_despite_slow_dns() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("slow.c"), SLOW_DNS).unwrap();
    let arguments = ["-shared", "-fPIC", "-o", "slow.so", "slow.c", "-ldl"];
    assert!(Command::new("cc").args(arguments).current_dir(&dir).status().unwrap().success());
    let mut cluster = Cluster::of(2, &QUICK);
    for member in &mut cluster.members {
        for flag in member.flags.iter_mut().filter(|flag| flag.starts_with("--initial-")) {
            *flag = flag.replace("127.0.0.1", "localhost");
        }
        member.set_variable("LD_PRELOAD", dir.path().join("slow.so").display());
    }
    cluster.start_all();
    accepts_a_write(&cluster.members[0]).await;
}

/// The relay's delay makes the transfer of 24 MiB take seconds. The members run with a thread for the main loop.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_transfer_resumes_after_either_member_restarts() {
    let flags = [AT_ONCE, "--memory-budget-bytes=67108864"];
    let mut cluster = Cluster::alone(&flags).await;
    let value = |number: u8| vec![number; 128 * 1024];
    for number in 0..192 {
        cluster.members[0].kv().put(put(format!("key/{number:03}"), value(number))).await.unwrap();
    }
    let mut new = cluster.newcomer("m2", &flags);
    let (relay, values) =
        (Relay::to(&new.peer_url, Duration::from_millis(10)).await, new.data_dir.join("member/values"));
    let receipts = || if values.exists() { crate::disk::files(&values, ".rcv").len() } else { 0 };
    new.set_variable("DETCD_CORES", 8);
    cluster.members[0].set_variable("DETCD_CORES", 4);
    begin_join(&mut cluster, new, vec![relay.url.clone()]).await;
    for restarted in [1, 0] {
        let before = receipts();
        eventually("more value files", || async { (receipts() >= before + 2).then_some(()) }).await;
        cluster.members[restarted].kill();
        cluster.members[restarted].start();
    }
    let new = &cluster.members[1];
    new.has_logged("\"msg\":\"applied snapshot\"").await;
    let log = new.log();
    let saved = log.lines().find(|line| line.contains("received and saved")).unwrap();
    let saved: serde_json::Value = serde_json::from_str(saved).unwrap();
    assert!(saved["incoming-snapshot-size-bytes"].as_u64().unwrap() < 17 << 20, "{log}");
    assert_eq!(receipts(), 0);
    accepts_a_write(new).await;
    let found =
        new.kv().max_decoding_message_size(usize::MAX).range(detcd_testkit::local_range("key/")).await;
    assert!(found.unwrap().into_inner().kvs.iter().map(|kv| kv.value().to_vec()).eq((0..192).map(value)));
    cluster.members[1].ask_to_stop();
    assert!(cluster.members[1].ended().await.success());
}
