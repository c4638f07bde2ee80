//! `detcd doctor` on injected faults.
//!
//! Other tests load the machine, which the doctor reports too. So each case repeats until it sees exactly its findings.

use crate::half_broken::{delay_switch, preload_switches, switch};
use crate::on_call::{ctl, run};
use detcd_testkit::network::Relay;
use detcd_testkit::{Cluster, detcd, eventually, output, put};
use rustix::process::Signal;
use serde_json::Value;
use std::io::Read;
use std::sync::Arc;
use std::time::Duration;

/// The exit status and the report.
fn doctor(cluster: &Cluster, flags: &[&str]) -> (i32, Value) {
    let urls: Vec<&str> = cluster.members.iter().map(|member| member.client_url.as_str()).collect();
    let mut command = detcd();
    command.args(["doctor", "-wjson", "--interval=2s", "--endpoints", &urls.join(",")]).args(flags);
    let done = tokio::task::block_in_place(|| output(&mut command));
    (done.status.code().unwrap(), serde_json::from_slice(&done.stdout).unwrap_or_default())
}

/// Each check once, with its members.
fn summary(report: &Value) -> String {
    let mut words = Vec::new();
    for same in report["findings"].as_array().unwrap().chunk_by(|one, next| one["check"] == next["check"]) {
        words.push(&same[0]["check"]);
        words.extend(same.iter().flat_map(|finding| finding["members"].as_array().unwrap()));
    }
    words.iter().map(|word| word.as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

async fn finds(cluster: &Cluster, status: i32, expected: &str) -> Value {
    eventually(&format!("the findings {expected:?}"), async || {
        let (found_status, report) = doctor(cluster, &["--ignore=safety"]);
        println!("{}", report["findings"]);
        (found_status == status && summary(&report) == expected).then_some(report)
    })
    .await
}

async fn start(cluster: &mut Cluster) {
    cluster.start_all();
    for member in &cluster.members {
        member.ready().await;
    }
    let first = cluster.members[0].inspect().await.unwrap().member;
    eventually("m1 to lead", async || ctl(cluster, &format!("move-leader {first:x}")).ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
#[cfg_attr(not(target_os = "linux"), ignore = "injects faults with LD_PRELOAD")]
async fn reports_slow_and_hung_disks_lagging_member_and_lost_quorum() {
    let mut cluster = Cluster::of(3, &[]);
    preload_switches(&mut cluster);
    start(&mut cluster).await;
    let revision =
        cluster.members[0].kv().put(put("doctor", "")).await.unwrap().into_inner().header.unwrap().revision;
    finds(&cluster, 0, "").await;

    cluster.members[1..].iter().for_each(|member| std::fs::write(delay_switch(member), "").unwrap());
    let report = finds(&cluster, 1, "slow_disk m2 m3").await;
    assert!(report["members"][0]["write_ms"]["typical"].as_f64() >= Some(300.0), "{report}");
    cluster.members[1..].iter().for_each(|member| std::fs::remove_file(delay_switch(member)).unwrap());

    std::fs::write(switch(&cluster.members[2]), "").unwrap();
    finds(&cluster, 2, "hung_disk m3 lagging_member m3").await;
    assert_eq!(cluster.members[0].revision().await, revision, "the test writes change nothing");

    cluster.members[2].kill();
    finds(&cluster, 2, "member_down m3").await;
    cluster.members[0].kill();
    finds(&cluster, 2, "no_quorum member_down m1 m3").await;
    cluster.members[1].kill();
    let (status, report) = doctor(&cluster, &["--ignore=health"]);
    assert!(status == 2 && summary(&report).starts_with("endpoint_down"), "{report}");
    cluster.members[1].start();
    let waits_for_quorum = async || {
        summary(&doctor(&cluster, &["--command-timeout=1s"]).1).starts_with("no_quorum").then_some(())
    };
    eventually("the restarted member to be diagnosed", waits_for_quorum).await;
    assert_eq!(doctor(&cluster, &["--intervl=1s"]).0, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_link_is_not_reported_as_slow_disk() {
    let mut cluster = Cluster::of(3, &[]);
    let direct = cluster.members[2].peer_url.clone();
    let relay = Relay::to(&direct, Duration::from_millis(60)).await;
    let flags = cluster.members.iter_mut().flat_map(|member| &mut member.flags);
    flags
        .filter(|flag| flag.starts_with("--initial-"))
        .for_each(|flag| *flag = flag.replace(&direct, &relay.url));
    start(&mut cluster).await;
    finds(&cluster, 1, "slow_link m1 m3 m2 m3").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_cpu_starvation_and_heavy_client() {
    let mut cluster = Cluster::of(3, &["--unsafe-no-fsync"]);
    start(&mut cluster).await;
    // Like a cgroup's CPU quota.
    let throttle = Arc::new(());
    let running = Arc::downgrade(&throttle);
    let reports = std::thread::scope(|scope| {
        scope.spawn(|| {
            while running.strong_count() > 0 {
                for (signal, ms) in [(Signal::STOP, 90), (Signal::CONT, 10)] {
                    cluster.members[1].signal(signal);
                    std::thread::sleep(Duration::from_millis(ms));
                }
            }
        });
        let mut reports = Vec::new();
        while reports.len() < 20 && reports.last().is_none_or(|last| last != "cpu_starved m2") {
            reports.push(summary(&doctor(&cluster, &["--ignore=safety"]).1));
        }
        drop(throttle);
        reports
    });
    assert_eq!(reports.last().unwrap(), "cpu_starved m2", "{reports:?}");

    let mut writers = tokio::task::JoinSet::new();
    for mut kv in vec![cluster.members[0].kv(); 32] {
        writers.spawn(async move {
            loop {
                drop(kv.put(put("bulk", vec![0; 256 << 10])).await);
            }
        });
    }
    let is_named = async || summary(&doctor(&cluster, &[]).1).contains("heavy_client m1").then_some(());
    eventually("the bulk client", is_named).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn risks_are_reported_and_bundle_omits_secrets() {
    let mut cluster = Cluster::of(2, &["--bcrypt-cost=4", "--initial-cluster-token=hush-token"]);
    cluster.members[1].flags.extend(["--unsafe-no-fsync", "--max-txn-ops=7"].map(str::to_owned));
    start(&mut cluster).await;
    let (status, report) = doctor(&cluster, &["--ignore=health,disk_space"]);
    assert_eq!(
        (status, summary(&report).as_str()),
        (2, "no_fsync m2 auth fault_tolerance compaction differing_flags backup")
    );
    assert_eq!(report["findings"][4]["cause"], "--max-txn-ops is 128 on m1; 7 on m2");

    let [backup, bundle] = ["db", "tar.gz"].map(|suffix| cluster.members[0].data_dir.with_extension(suffix));
    run(detcd().args(["ctl", "--endpoints", &cluster.members[1].client_url, "snapshot", "save"]).arg(backup))
        .unwrap();
    cluster.members[1].ask_to_stop();
    cluster.members[1].ended().await;
    start(&mut cluster).await;
    for line in ["put hush-key hush-value", "compaction 2", "user add root:hush-password", "auth enable"] {
        ctl(&cluster, line).unwrap();
    }
    assert_eq!(doctor(&cluster, &[]).0, 3);
    let flags = [
        "--user=root:hush-password",
        "--ignore=health,disk_space,no_fsync",
        "--bundle",
        bundle.to_str().unwrap(),
    ];
    let (status, report) = doctor(&cluster, &flags);
    assert_eq!((status, summary(&report).as_str()), (1, "fault_tolerance differing_flags"));
    assert_eq!(doctor(&cluster, &flags).0, 3, "a bundle is not overwritten");
    let mut archive = String::new();
    flate2::read::GzDecoder::new(std::fs::File::open(&bundle).unwrap()).read_to_string(&mut archive).unwrap();
    assert!(
        ["no_fsync", "initial-cluster-token", "etcd_server_has_leader 1"]
            .iter()
            .all(|text| archive.contains(text))
    );
    assert!(!archive.contains("hush"));

    cluster.members[1].kill();
    let (status, report) = doctor(&cluster, &flags[..1]);
    assert!(status == 2 && summary(&report).starts_with("no_quorum"), "{report}");
}

#[tokio::test(flavor = "multi_thread")]
async fn check_config_warns_of_unsafe_settings() {
    let flags = [
        "--check-config",
        "--unsafe-no-fsync",
        "--listen-client-urls=http://0.0.0.0:1",
        "--advertise-client-urls=http://a:1",
    ];
    let printed = run(detcd().args(flags)).unwrap();
    assert!(
        printed.contains("warning: --unsafe-no-fsync loses")
            && printed.contains("plaintext to http://0.0.0.0:1"),
        "{printed}"
    );
}
