//! A cutover does not hurt the cluster that it starts from, and returns the clients only to that one.

use super::cutover::{Host, count};
use super::{assert_ends, ctl, done, ended, migrate};
use crate::restore::{backup, restore, written};
use detcd::pb::{self, auth_client::AuthClient, lease_client::LeaseClient};
use detcd_testkit::{Cluster, Process, detcd, eventually, free_port, output, put};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::process::Command;
use tonic::Code;

async fn lease_count(member: &Process) -> usize {
    LeaseClient::new(member.channel())
        .lease_leases(pb::LeaseLeasesRequest {})
        .await
        .unwrap()
        .into_inner()
        .leases
        .len()
}

#[tokio::test(flavor = "multi_thread")]
async fn start_command_requires_cutover_record_and_confirmation() {
    let mut host = Host::new().await;
    let (started, start) = host.request("start");
    let flags =
        |more: &[&'static str]| [&["--stop-command=true", "--step-timeout=3s", &start], more].concat();
    host.clusters[0].members[0].kill();
    let (old, shadow) = (host.old(), host.shadow());
    assert_ends(migrate(old, shadow, &flags(&["--cutover", "--yes"])), false, "needs every member").await;
    assert_ends(migrate(old, shadow, &flags(&["--abort"])), false, "does not start etcd").await;
    assert_ends(migrate(shadow, old, &flags(&["--cutover", "--yes"])), false, "waiting for etcd").await;
    assert!(!started.exists());

    host.clusters[0].start_all();
    host.old().ready().await;
    assert_ends(migrate(host.shadow(), host.old(), &["--once"]), false, "exchange --from and --to").await;
    assert!(!done(host.cutover(&["--stop-command=kill -KILL $PPID"])).await.0);
    host.clusters[0].members[0].kill();
    assert_ends(migrate(host.old(), host.shadow(), &flags(&["--cutover"])), false, "pass --yes").await;
    assert!(!started.exists());
    let (succeeded, log) = host.operate(host.cutover(&[])).await;
    assert!(succeeded && lease_count(host.shadow()).await == 0, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn reverse_cutover_opens_only_reviewed_cluster() {
    let mut host = Host::new().await;
    assert!(host.operate(host.cutover(&[])).await.0);
    host.write("new").await;
    let (mut fresh, dir) = (Cluster::of(1, &[]), tempfile::tempdir().unwrap());
    assert!(restore(&written(&dir, &backup(host.shadow()).await), &fresh.members[0], &[]).status.success());
    fresh.start_all();
    fresh.members[0].ready().await;

    // The start command starts the old directory.
    let (succeeded, log) =
        host.operate(migrate(host.shadow(), &fresh.members[0], &["--cutover", "--yes"])).await;
    assert!(!succeeded && log.contains("the wrong etcd runs"), "{log}");
    assert_eq!(host.old().kv().put(put("a", "b")).await.unwrap_err().code(), Code::DataLoss);

    let rerun = migrate(host.shadow(), &fresh.members[0], &["--cutover", "--yes"]);
    host.clusters[0].members[0].kill();
    host.clusters[0] = fresh;
    let (succeeded, log) = host.operate(rerun).await;
    assert!(succeeded, "{log}");
    host.write("newer").await;
    assert_eq!((count(host.old(), "new").await, lease_count(host.old()).await), (2, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn reverse_cutover_rejects_older_directory_that_clients_have_advanced() {
    let mut host = Host::new().await;
    let dir = tempfile::tempdir().unwrap();
    assert!(host.operate(host.cutover(&[])).await.0);
    host.start_old_at(format!("http://127.0.0.1:{}", free_port()));
    host.old().ready().await;
    ctl(host.old(), "alarm disarm");
    host.clusters[0].members[0].kill();
    assert!(
        output(Command::new("cp").arg("-R").arg(&host.old().data_dir).arg(dir.path().join("copy")))
            .status
            .success()
    );
    host.clusters[0].start_all();
    host.old().ready().await;
    host.write("new").await;

    // The start command starts the copy, and returns only after clients have written to it.
    let (started, start) = host.request("start");
    let start = format!("{start}; while [ -e '{}' ]; do sleep 0.05; done", started.display());
    let switch = done(migrate(host.shadow(), host.old(), &["--cutover", "--yes", &start]));
    let start_copy = async {
        eventually("the start command", || async { started.exists().then_some(()) }).await;
        host.clusters[0].members[0].kill();
        let data_dir = host.old().data_dir.clone();
        fs::rename(&data_dir, dir.path().join("current")).unwrap();
        fs::rename(dir.path().join("copy"), &data_dir).unwrap();
        host.start_old_at(host.public_url.clone());
        host.write("other").await;
        host.write("other").await;
        fs::remove_file(&started).unwrap();
    };
    let ((succeeded, log), ()) = tokio::join!(switch, start_copy);
    assert!(!succeeded && log.contains("its keys differ") && log.contains("keep its data"), "{log}");
    assert_eq!(host.old().kv().put(put("a", "b")).await.unwrap_err().code(), Code::DataLoss);
    let rerun = |host: &Host| migrate(host.shadow(), host.old(), &["--cutover", "--yes"]);
    let (succeeded, log) = host.operate(rerun(&host)).await;
    assert!(!succeeded && log.contains("its keys differ"), "{log}");

    host.clusters[0].members[0].kill();
    fs::remove_dir_all(&host.old().data_dir).unwrap();
    fs::rename(dir.path().join("current"), &host.old().data_dir).unwrap();
    let (succeeded, log) = host.operate(rerun(&host)).await;
    assert!(succeeded && count(host.old(), "new").await == 1, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_replay_to_etcd_ends_with_fence() {
    let mut host = Host::new().await;
    assert!(host.operate(host.cutover(&[])).await.0);
    host.start_old_at(format!("http://127.0.0.1:{}", free_port()));
    host.old().ready().await;
    // This lifts the fence of the switch.
    assert_ends(migrate(host.shadow(), host.old(), &["--once"]), true, "both are equal").await;
    let follower = migrate(host.shadow(), host.old(), &[]).spawn().unwrap();
    host.write("new").await;
    eventually("the replay", || async { (count(host.old(), "new").await == 1).then_some(()) }).await;
    kill_process(Pid::from_child(&follower), Signal::TERM).unwrap();
    assert!(ended(follower).await.status.success());
    assert_eq!(host.old().kv().put(put("a", "b")).await.unwrap_err().code(), Code::DataLoss);
}

#[tokio::test(flavor = "multi_thread")]
async fn partly_failed_start_command_returns_clients_and_is_reported() {
    let mut host = Host::new().await;
    let old_id = host.write("first").await;
    assert!(!done(host.cutover(&["--stop-command=kill -KILL $PPID"])).await.0);
    host.clusters[0].members[0].kill();
    assert_ends(host.cutover(&["--dry-run"]), false, "a switch is unfinished").await;
    let (started, start) = host.request("start");
    let abort = done(migrate(host.old(), host.shadow(), &["--abort", &format!("{start}; false")]));
    let start = async {
        eventually("the start command", || async { started.exists().then_some(()) }).await;
        host.clusters[0].start_all();
    };
    let ((succeeded, log), ()) = tokio::join!(abort, start);
    assert!(!succeeded && log.contains("MAY BE DOWN") && host.write("later").await == old_id, "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn member_with_address_takeover_never_bootstraps_cluster() {
    let mut cluster = Cluster::of(1, &[&format!("--take-over-client-urls=http://127.0.0.1:{}", free_port())]);
    cluster.start_all();
    assert!(!cluster.members[0].ended().await.success());
    cluster.members[0].has_logged("never founds a cluster").await;
    assert!(!cluster.members[0].data_dir.join("member").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn uncovered_listen_address_fails_cutover_check() {
    let mut host = Host::new().await;
    let (public_url, other) = (host.public_url.clone(), format!("127.0.0.1:{}", free_port()));
    host.start_old_at(format!("{public_url},http://{other}"));
    host.clusters[0].members[0].client_url = public_url;
    host.old().ready().await;
    assert_ends(host.cutover(&["--stop-command=true"]), false, &format!("also listens at {other}")).await;
}

#[cfg(target_os = "linux")]
#[tokio::test(flavor = "multi_thread")]
async fn listen_address_from_environment_is_detected() {
    let mut host = Host::new().await;
    let (public_url, old) = (host.public_url.clone(), &mut host.clusters[0].members[0]);
    let other = format!("127.0.0.2:{}", free_port());
    old.kill();
    old.remove_flags("--listen-client-urls");
    old.set_variable("ETCD_LISTEN_CLIENT_URLS", format!("{public_url},http://{other}"));
    old.start();
    old.ready().await;
    assert_ends(host.cutover(&["--stop-command=true"]), false, &format!("also listens at {other}")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn write_after_first_member_stops_cancels_cutover() {
    let (mut old, mut shadow, dir) =
        (Cluster::of_three(&[]).await, Cluster::of(1, &[]), tempfile::tempdir().unwrap());
    let file = written(&dir, &backup(&old.members[0]).await);
    assert!(restore(&file, &shadow.members[0], &["--shadow"]).status.success());
    shadow.start_all();
    shadow.members[0].ready().await;
    let mut by_id = Vec::new();
    for (index, member) in old.members.iter().enumerate() {
        by_id.push((member.status().await.unwrap().header.unwrap().member_id, index));
    }
    let first = by_id.iter().min().unwrap().1;
    let (stopping, urls) =
        (dir.path().join("stopping"), Vec::from_iter(old.members.iter().map(|it| &*it.client_url)));
    let stop = format!("--stop-command=touch '{}'", stopping.display());
    let flags = ["--cutover", "--yes", &stop, "--from", &urls.join(",")];
    let cutover = done(migrate(&old.members[0], &shadow.members[0], &flags));
    let disturb = async {
        eventually("the stop command", || async { stopping.exists().then_some(()) }).await;
        old.members[first].kill();
        let other = &old.members[(first + 1) % 3];
        eventually("a write", || async {
            output(detcd().args(["ctl", "--endpoints", &other.client_url, "alarm", "disarm"]));
            other.kv().put(put("late", "v")).await.ok()
        })
        .await;
    };
    let ((succeeded, log), ()) = tokio::join!(cutover, disturb);
    assert!(!succeeded && log.contains("suspend any job") && log.contains("rolled back"), "{log}");
}

#[tokio::test(flavor = "multi_thread")]
async fn auth_is_copied_with_password_hashes() {
    let mut host = Host::new().await;
    for line in [
        "user add root:r",
        "user grant-role root root",
        "user add alice:old",
        "user add bob:old",
        "auth enable",
    ] {
        ctl(host.old(), line);
    }
    let users = ["--from-user=root:r", "--to-user=root:r"];
    assert_ends(migrate(host.old(), host.shadow(), &[users[0], users[1], "--once"]), true, "both are equal")
        .await;
    // Each cluster has two changes, so their auth revisions stay equally far apart.
    for (member, name) in
        [(host.old(), "alice"), (host.old(), "bob"), (host.shadow(), "alice"), (host.shadow(), "alice")]
    {
        let mut command = detcd();
        command.args(["ctl", "--endpoints", &member.client_url, "--user=root:r", "user", "passwd", name]);
        fs::write(host.dir.path().join("password"), "new\n").unwrap();
        command.arg("--interactive=false").stdin(fs::File::open(host.dir.path().join("password")).unwrap());
        assert!(command.output().unwrap().status.success());
    }
    let (succeeded, log) = host.operate(host.cutover(&users)).await;
    assert!(succeeded && log.contains(r#"set the password of user "bob""#), "{log}");
    for (name, password) in [("alice", "new"), ("alice", "old"), ("bob", "new"), ("bob", "old")] {
        let request = pb::AuthenticateRequest { name: name.into(), password: password.into() };
        let result = AuthClient::new(host.shadow().channel()).authenticate(request).await;
        assert_eq!(result.is_ok(), password == "new", "{name}:{password}: {result:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn doctor_reports_stopped_trial() {
    let host = Host::new().await;
    let warns = || {
        let report =
            output(detcd().args(["doctor", "--interval=1s", "--endpoints", &host.shadow().client_url]))
                .stdout;
        String::from_utf8(report).unwrap().contains("start the trial")
    };
    assert!(warns());
    let mut trial = migrate(host.old(), host.shadow(), &[]).spawn().unwrap();
    eventually("the trial", || async { (!warns()).then_some(()) }).await;
    trial.kill().unwrap();
    trial.wait().unwrap();
    eventually("the finding", || async { warns().then_some(()) }).await;
}
