//! `detcd migrate --cutover` and `--abort`. A detcd without a gate stands in for etcd; `.ci/run cutover` uses the real one.

use super::{assert_ends, ctl, done, ended, grant, migrate};
use crate::half_broken::http_get;
use crate::restore::{backup, hash, restore, written};
use detcd::pb::detcdpb::{GateRequest, GateValue, operations_client::OperationsClient};
use detcd::pb::{self, lease_client::LeaseClient};
use detcd_engine::gate::{Gate, Phase};
use detcd_engine::ids::ClusterId;
use detcd_testkit::{Cluster, Process, detcd, eventually, free_port, output, put};
use rustix::process::{Pid, Signal, kill_process};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tonic::Code;

/// The old cluster and its shadow, with one member each.
pub(super) struct Host {
    pub(super) clusters: [Cluster; 2],
    /// Where clients connect.
    pub(super) public_url: String,
    pub(super) dir: TempDir,
}

impl Host {
    pub(super) async fn new() -> Host {
        let (old, dir) = (Cluster::alone(&[]).await, tempfile::tempdir().unwrap());
        let public_url = old.members[0].client_url.clone();
        ctl(&old.members[0], "put before 1");
        let mut shadow = Cluster::of(1, &[&format!("--take-over-client-urls={public_url}")]);
        let member = &mut shadow.members[0];
        member.remove_flags("--advertise-client-urls");
        member.add_flag(&format!("--advertise-client-urls={public_url}"));
        let restored = restore(&written(&dir, &backup(&old.members[0]).await), member, &["--shadow"]);
        assert!(restored.status.success(), "{restored:?}");
        member.start();
        member.ready().await;
        Host { clusters: [old, shadow], public_url, dir }
    }

    pub(super) fn old(&self) -> &Process {
        &self.clusters[0].members[0]
    }

    pub(super) fn shadow(&self) -> &Process {
        &self.clusters[1].members[0]
    }

    /// The file that the operator's command creates to have the test act for it, and that command.
    pub(super) fn request(&self, name: &str) -> (PathBuf, String) {
        let path = self.dir.path().join(name);
        let command = format!("--{name}-command=touch '{}'", path.display());
        (path, command)
    }

    pub(super) fn cutover(&self, flags: &[&str]) -> Command {
        migrate(self.old(), self.shadow(), &[&["--cutover", "--yes"], flags].concat())
    }

    /// Runs a command, and carries out its requests to stop and start the old member.
    pub(super) async fn operate(&mut self, mut command: Command) -> (bool, String) {
        let [(stop, stop_flag), (start, start_flag)] = ["stop", "start"].map(|name| self.request(name));
        command.args([stop_flag, start_flag]);
        let mut finished = std::pin::pin!(done(command));
        loop {
            if let Ok(result) = tokio::time::timeout(Duration::from_millis(10), &mut finished).await {
                return result;
            }
            if std::fs::remove_file(&stop).is_ok() {
                self.clusters[0].members[0].kill();
            }
            if std::fs::remove_file(&start).is_ok() {
                self.start_old_at(self.public_url.clone());
            }
        }
    }

    pub(super) fn start_old_at(&mut self, url: String) {
        let old = &mut self.clusters[0].members[0];
        if old.is_running() {
            old.kill();
        }
        old.remove_flags("--listen-client-urls");
        old.add_flag(&format!("--listen-client-urls={url}"));
        old.client_url = url;
        old.start();
    }

    /// Writes at the clients' address, and returns the ID of the cluster that has taken the write.
    pub(super) async fn write(&self, key: &'static str) -> u64 {
        let write = || async {
            let mut kv = pb::kv_client::KvClient::new(detcd_testkit::channel(&self.public_url));
            Some(kv.put(put(key, "v")).await.ok()?.into_inner().header?.cluster_id)
        };
        eventually("a write at the public address", write).await
    }
}

/// The number of keys from this one on.
pub(super) async fn count(member: &Process, from: &'static str) -> i64 {
    let range = pb::RangeRequest { key: from.into(), range_end: "z".into(), ..Default::default() };
    member.kv().range(range).await.unwrap().into_inner().count
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_follows_source_and_rejects_client_writes() {
    let mut host = Host::new().await;
    grant(host.old(), 7, 600).await;
    ctl(host.old(), "put held 1 --lease=7");
    let trial = migrate(host.old(), host.shadow(), &["--report-interval=100ms"]).spawn().unwrap();
    eventually("the replay", || async { (count(host.shadow(), "held").await == 1).then_some(()) }).await;
    let rejection = host.shadow().kv().put(put("a", "b")).await.unwrap_err();
    assert!(
        rejection.code() == Code::FailedPrecondition && rejection.message().contains("shadow"),
        "{rejection}"
    );
    let renewal = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 7 });
    let renewed = async {
        LeaseClient::new(host.shadow().channel())
            .lease_keep_alive(renewal)
            .await?
            .into_inner()
            .message()
            .await
    };
    renewed.await.unwrap_err();
    ctl(host.old(), "lease revoke 7");
    eventually("the revocation", || async { (count(host.shadow(), "held").await == 0).then_some(()) }).await;
    tokio::time::sleep(Duration::from_secs(1)).await;

    host.clusters[1].members[0].kill();
    host.clusters[1].start_all();
    host.shadow().ready().await;
    assert_ends(migrate(host.old(), host.shadow(), &["--once"]), true, "both are equal").await;
    let superseded = ended(trial).await;
    let report = String::from_utf8_lossy(&superseded.stderr);
    assert!(superseded.status.success(), "{superseded:?}");
    assert!(["lag: ", "both have the hash", "MEMORY"].iter().all(|text| report.contains(text)), "{report}");
    host.shadow().kv().put(put("a", "b")).await.unwrap_err();
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_keep_address_and_writes_across_cutover_and_back() {
    let mut host = Host::new().await;
    let old_id = host.write("first").await;
    let (succeeded, log) = host.operate(host.cutover(&["--dry-run"])).await;
    assert!(succeeded && log.contains("plan to switch") && host.write("second").await == old_id, "{log}");
    let (succeeded, log) = host.operate(host.cutover(&[])).await;
    assert!(succeeded && host.write("third").await != old_id, "{log}");
    assert_ends(host.cutover(&[]), true, "paused none").await;
    assert_ends(migrate(host.shadow(), host.old(), &["--cutover"]), false, "that it has taken over").await;
    assert_ends(migrate(host.old(), host.shadow(), &["--abort"]), false, "point of no return").await;

    // Only one of the two can run on a host, whichever starts first.
    host.clusters[1].members[0].kill();
    host.clusters[0].start_all();
    host.old().has_logged("ready to serve client requests").await;
    eventually("the old member", || host.old().status()).await;
    host.clusters[1].start_all();
    assert!(!host.clusters[1].members[0].ended().await.success());
    host.shadow().has_logged("runs only with these addresses").await;
    host.start_old_at(format!("http://127.0.0.1:{}", free_port()));
    host.clusters[1].start_all();
    host.write("fourth").await;
    host.old().ready().await;
    assert_ends(migrate(host.old(), host.shadow(), &["--once"]), false, "exchange --from and --to").await;

    let follower = migrate(host.shadow(), host.old(), &[]).spawn().unwrap();
    eventually("the replay", || async { (count(host.old(), "fourth").await == 3).then_some(()) }).await;
    kill_process(Pid::from_child(&follower), Signal::INT).unwrap();
    assert!(ended(follower).await.status.success());
    assert_eq!(host.old().kv().put(put("a", "b")).await.unwrap_err().code(), Code::DataLoss);
    host.write("later").await;

    // The replay outlives a switch that fails, because etcd's leases would expire.
    let follower = migrate(host.shadow(), host.old(), &[]).spawn().unwrap();
    eventually("the replay", || async { (count(host.old(), "fourth").await == 4).then_some(()) }).await;
    let refused =
        migrate(host.shadow(), host.old(), &["--cutover", "--yes", "--start-command=true", "--max-lag=1ns"]);
    assert_ends(refused, false, "does not keep up").await;
    grant(host.old(), 7, 5).await;
    tokio::time::sleep(Duration::from_secs(8)).await;
    ctl(host.old(), "lease revoke 7");

    let (succeeded, log) = host.operate(migrate(host.shadow(), host.old(), &["--cutover", "--yes"])).await;
    let revision = host.shadow().revision().await;
    assert!(ended(follower).await.status.success());
    assert!(succeeded && host.write("fifth").await == old_id, "{log}");
    assert_eq!(
        (count(host.old(), "b").await, hash(host.old(), revision).await),
        (7, hash(host.shadow(), revision).await)
    );
    host.shadow().kv().put(put("a", "b")).await.unwrap_err();

    host.clusters[1].members[0].kill();
    let converted =
        output(detcd().args(["convert", "--to-format=2", "--data-dir"]).arg(&host.shadow().data_dir));
    assert!(String::from_utf8_lossy(&converted.stderr).contains("cutover"), "{converted:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn cutover_rolls_back_if_old_cluster_keeps_running() {
    let host = Host::new().await;
    let old_id = host.write("first").await;
    for (command, cause) in
        [("--stop-command=true", "is still running"), ("--stop-command=false", "exit status: 1")]
    {
        let (succeeded, log) = done(host.cutover(&[command, "--step-timeout=5s"])).await;
        assert!(!succeeded && log.contains(cause) && log.contains("rolled back"), "{log}");
        assert!(log.contains("THE REPLAY HAS STOPPED"), "{log}");
        assert_eq!(host.write("later").await, old_id);
        host.shadow().kv().put(put("a", "b")).await.unwrap_err();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn address_is_bound_during_stop_command_only_on_request() {
    for (binds, exit_status) in [(false, 0), (true, 0), (true, 1)] {
        let mut host = Host::new().await;
        let old_id = host.write("first").await;
        let ((stopping, stop_flag), (starting, start_flag)) = (host.request("stop"), host.request("start"));
        let stop_flag = format!(
            "{stop_flag}; while [ -e '{}' ]; do sleep 0.1; done; exit {exit_status}",
            stopping.display()
        );
        let cutover = done(host.cutover(&[&stop_flag, &start_flag, &format!("--bind-during-stop={binds}")]));
        let operator = async {
            eventually("the stop command", || async { stopping.exists().then_some(()) }).await;
            host.clusters[0].members[0].kill();
            let address = host.public_url.trim_start_matches("http://");
            if binds {
                eventually("the bound address", || async { TcpStream::connect(address).await.ok() }).await;
            } else {
                tokio::time::sleep(Duration::from_millis(500)).await;
                TcpStream::connect(address).await.unwrap_err();
            }
            std::fs::remove_file(&stopping).unwrap();
            if exit_status != 0 {
                eventually("the start command", || async { starting.exists().then_some(()) }).await;
                host.clusters[0].start_all();
            }
        };
        let ((succeeded, log), ()) = tokio::join!(cutover, operator);
        assert_eq!(succeeded, exit_status == 0, "{log}");
        assert_eq!(host.write("later").await != old_id, succeeded, "{log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn rollback_kills_all_stop_command_processes() {
    let host = Host::new().await;
    let late = host.dir.path().join("late");
    // The command's output ends only when all its processes have.
    let command = format!("--stop-command=(sleep 20; touch '{}') & wait", late.display());
    assert_ends(host.cutover(&[&command, "--step-timeout=5s"]), false, "rolled back").await;
    assert!(!late.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_cutover_can_be_aborted_or_completed() {
    let mut host = Host::new().await;
    let old_id = host.write("first").await;
    for (flags, switches) in [(&["--abort"][..], false), (&["--cutover", "--yes"], true)] {
        assert!(!done(host.cutover(&["--stop-command=kill -KILL $PPID"])).await.0);
        assert_eq!(host.old().kv().put(put("a", "b")).await.unwrap_err().code(), Code::DataLoss);
        assert_ends(migrate(host.old(), host.shadow(), &["--once"]), false, "was interrupted").await;
        host.clusters[0].members[0].kill();
        let (succeeded, log) = host.operate(migrate(host.old(), host.shadow(), flags)).await;
        assert!(succeeded && (host.write("later").await != old_id) == switches, "{log}");
    }
    assert_eq!(count(host.shadow(), "b").await, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn unconfirmed_or_unsafe_cutover_pauses_no_clients() {
    let host = Host::new().await;
    let unconfirmed = migrate(host.old(), host.shadow(), &["--cutover", "--stop-command=true"]);
    assert_ends(unconfirmed, false, "pass --yes").await;
    assert_ends(host.cutover(&[]), false, "needs --stop-command").await;
    assert_ends(host.cutover(&["--stop-command=true", "--max-lag=1ns"]), false, "does not keep up").await;
    ctl(host.old(), "member add learner --learner --peer-urls=http://127.0.0.1:1");
    assert_ends(host.cutover(&["--stop-command=true"]), false, "has paused no client\n").await;
    host.write("later").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reverse_cutover_lifts_late_fence() {
    let mut host = Host::new().await;
    let old_id = host.write("first").await;
    assert!(host.operate(host.cutover(&[])).await.0);
    let new_id = host.write("second").await;
    host.start_old_at(format!("http://127.0.0.1:{}", free_port()));
    host.old().ready().await;
    let killed = ["--cutover", "--yes", "--start-command=kill -KILL $PPID"];
    assert!(!done(migrate(host.shadow(), host.old(), &killed)).await.0);
    let fence = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: Gate::default().next(Phase::Shadow).fence(ClusterId(new_id)),
        alarm: pb::AlarmType::Corrupt.into(),
    };
    pb::maintenance_client::MaintenanceClient::new(host.old().channel()).alarm(fence).await.unwrap();
    let (succeeded, log) = host.operate(migrate(host.shadow(), host.old(), &["--cutover", "--yes"])).await;
    assert!(succeeded && host.write("third").await == old_id, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn probes_metrics_and_doctor_report_closed_cluster() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    for (phase, attempt) in [Phase::Shadow, Phase::Closed, Phase::Open].into_iter().zip(1..) {
        let wanted = Some(GateValue { phase: phase as u32, attempt });
        OperationsClient::new(member.channel())
            .gate(GateRequest { wanted, ..Default::default() })
            .await
            .unwrap();
        assert!(
            http_get(member, "/metrics").await.contains(&format!("\ndetcd_cutover_phase {}\n", phase as u32))
        );
        let findings = output(detcd().args(["doctor", "--endpoints", &member.client_url])).stdout;
        for report in [
            http_get(member, "/readyz").await,
            http_get(member, "/health").await,
            String::from_utf8(findings).unwrap(),
        ] {
            assert_eq!(
                report.contains("a cutover has closed"),
                phase == Phase::Closed,
                "{phase:?}: {report}"
            );
        }
        assert!(http_get(member, "/livez").await.contains("ok"));
    }
}

/// The fixture is from `restore --shadow`, a `migrate --once` that replayed one put, and SIGKILL.
#[tokio::test(flavor = "multi_thread")]
async fn shadow_data_dir_reopens_as_shadow() {
    let (stored, mut shadow) = (crate::releases::fixture("format-4-gate"), Cluster::of(1, &[]));
    shadow.members[0].remove_flags("--data-dir");
    shadow.members[0].add_flag(&format!("--data-dir={}", stored.path().join("m1").display()));
    shadow.start_all();
    shadow.members[0].ready().await;
    assert_eq!(count(&shadow.members[0], "replayed").await, 2);
    assert_eq!(shadow.members[0].kv().put(put("a", "b")).await.unwrap_err().code(), Code::FailedPrecondition);
}
