//! `detcd backup`, and restores from its archive. With `DETCD_TEST_S3=s3://BUCKET` and the `AWS_*` variables, the tests that
//! do not touch an archive's files use that bucket.

mod damage;
mod encryption;
mod generations;
mod property;
mod s3_faults;
mod salvage;

use crate::on_call::{ctl, ctl_json, paste, run};
use detcd_testkit::certificates::{Authority, Issued, write};
use detcd_testkit::{Cluster, Process, detcd, eventually, free_port, output_of};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use std::fs::{self, File};
use std::io::{Read, Write};
use std::process::{Child, Stdio};
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

/// An archive, and its archiver while one runs.
struct Archive {
    location: String,
    dir: TempDir,
    metrics_port: u16,
    archiver: Option<Child>,
    environment: Vec<(&'static str, String)>,
}

impl Archive {
    fn local() -> Archive {
        let dir = tempfile::tempdir().unwrap();
        Archive {
            location: dir.path().join("archive").display().to_string(),
            dir,
            metrics_port: free_port(),
            archiver: None,
            environment: Vec::new(),
        }
    }

    fn anywhere() -> Archive {
        let mut archive = Archive::local();
        if let Ok(bucket) = std::env::var("DETCD_TEST_S3") {
            archive.location = format!("{bucket}/test{}", archive.dir.path().file_name().unwrap().display());
        }
        archive
    }

    fn start(&mut self, cluster: &Cluster, flags: &[&str]) {
        let urls: Vec<&str> = cluster.members.iter().map(|member| member.client_url.as_str()).collect();
        let mut command = detcd();
        command.envs(self.environment.clone());
        command.args(["backup", "--archive", &self.location, "--from", &urls.join(","), "--interval=50ms"]);
        command.arg(format!("--listen-metrics-address=127.0.0.1:{}", self.metrics_port)).args(flags);
        let log = File::options().create(true).append(true).open(self.dir.path().join("log")).unwrap();
        self.archiver =
            Some(command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log).spawn().unwrap());
    }

    fn log(&self) -> String {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    async fn has_logged(&self, text: &str, times: usize) {
        eventually(text, async || (self.log().matches(text).count() >= times).then_some(())).await;
    }

    fn metric(&self, name: &str) -> Option<i64> {
        let (mut socket, mut text) =
            (std::net::TcpStream::connect(("127.0.0.1", self.metrics_port)).ok()?, String::new());
        socket.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").ok()?;
        socket.read_to_string(&mut text).ok()?;
        text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse().ok())
    }

    async fn reaches(&self, revision: i64) {
        eventually("the archiver", async || {
            self.metric("detcd_backup_revision").filter(|found| *found >= revision)
        })
        .await;
    }

    fn kill(&mut self) {
        let mut child = self.archiver.take().unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
    }

    fn stop(&mut self) {
        let child = self.archiver.take().unwrap();
        kill_process(Pid::from_child(&child), Signal::TERM).unwrap();
        assert!(output_of(child).status.success());
    }

    /// Asserts that the archiver gives up by itself.
    fn fails_with(&mut self, text: &str) {
        assert_eq!(output_of(self.archiver.take().unwrap()).status.code(), Some(1));
        assert!(self.log().contains(text), "expected {text:?}");
    }

    fn command(&self, words: &[&str]) -> Result<String, String> {
        run(detcd().envs(self.environment.clone()).args(words).args(["--archive", &self.location]))
    }

    fn ranges(&self) -> Vec<Value> {
        let list: Value =
            serde_json::from_str(&self.command(&["backup", "list", "-w", "json"]).unwrap()).unwrap();
        list["ranges"].as_array().unwrap().clone()
    }

    /// A new single-member cluster that has not been started. A failure must leave no data directory.
    fn restore(&self, flags: &[&str]) -> Result<Cluster, String> {
        let cluster = Cluster::of(1, &["--bcrypt-cost=4"]);
        let Process { name, peer_url, data_dir, .. } = &cluster.members[0];
        let member = [
            format!("--name={name}"),
            format!("--data-dir={}", data_dir.display()),
            format!("--initial-cluster={name}={peer_url}"),
            format!("--initial-advertise-peer-urls={peer_url}"),
        ];
        let restored = self.command(&[&["restore"], flags, &member.each_ref().map(String::as_str)].concat());
        assert_eq!(data_dir.exists(), restored.is_ok(), "{restored:?}");
        restored.map(|_| cluster)
    }

    async fn restored(&self, flags: &[&str]) -> Cluster {
        let mut cluster = self.restore(flags).unwrap();
        cluster.start_all();
        cluster.members[0].has_logged("ready to serve client requests").await;
        cluster
    }

    fn assert_restore_fails(&self, flags: &[&str], text: &str) {
        let error =
            self.restore(flags).err().unwrap_or_else(|| panic!("{flags:?} was restored despite {text:?}"));
        assert!(error.contains(text), "expected {text:?} in: {error}");
    }
}

impl Drop for Archive {
    fn drop(&mut self) {
        if self.archiver.is_some() {
            self.kill();
        }
        if std::thread::panicking() {
            eprintln!("--- the archiver's log\n{}---", self.log());
        }
    }
}

fn now() -> String {
    humantime::format_rfc3339_millis(SystemTime::now()).to_string()
}

fn value(cluster: &Cluster, key: &str) -> String {
    ctl(cluster, &format!("get {key} --print-value-only")).unwrap().trim().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_by_time_includes_keys_leases_and_auth() {
    let (source, mut archive) = (Cluster::alone(&["--bcrypt-cost=4"]).await, Archive::anywhere());
    let too_early = now();
    archive.start(&source, &["--from-user=root:hush"]);
    archive.reaches(1).await;
    let lease = format!("{:x}", ctl_json(&source, "lease grant 9000")["ID"].as_i64().unwrap());
    for line in [
        "user add root:hush",
        "user add ann:old",
        "user grant-role root root",
        &format!("put held 1 --lease {lease}"),
    ] {
        ctl(&source, line).unwrap();
    }
    archive.reaches(2).await;
    let before = now();
    for line in [&format!("lease revoke {lease}"), "user delete ann", "user add ann:new", "auth enable"] {
        ctl(&source, line).unwrap();
    }
    archive.has_logged("archiving to", 2).await;
    archive.stop();

    let past = archive.restored(&["--to-time", &before]).await;
    assert!(ctl(&past, &format!("lease timetolive {lease} --keys")).unwrap().contains("TTL(9000s)"));
    assert_eq!(value(&past, "held"), "1");
    ctl(&past, "auth enable").unwrap();
    assert!(
        ctl(&past, "--user ann:old user get ann").is_ok()
            && ctl(&past, "--user ann:new user get ann").is_err()
    );

    let latest = archive.restored(&[]).await;
    let [from, to] = [&source, &latest].map(|cluster| &cluster.members[0].client_url);
    run(detcd().args(["verify", "--from", from, "--to", to, "--from-user=root:hush", "--to-user=root:hush"]))
        .unwrap();
    assert!(archive.command(&["backup", "verify"]).unwrap().contains("revision 3 was rebuilt"));
    archive.assert_restore_fails(&["--to-time", &too_early], "the target is too old");
    archive.assert_restore_fails(&["--to-time", "2999-01-01T00:00:00Z"], "use --to-revision 3");
    archive.assert_restore_fails(&["--to-revision", "4"], "does not reach revision 4");

    archive.start(&source, &[]);
    archive.fails_with("--from-user must name a user with the root role");
}

#[tokio::test(flavor = "multi_thread")]
async fn archiver_survives_loss_of_any_member() {
    let (mut source, mut archive) = (Cluster::of_three(&[]).await, Archive::anywhere());
    archive.start(&source, &[]);
    archive.reaches(1).await;
    for place in 0..3 {
        source.members[place].kill();
        let put = async || ctl(&source, &format!("put key {place} -w json")).ok();
        let response: Value = serde_json::from_str(&eventually("a put", put).await).unwrap();
        archive.reaches(response["header"]["revision"].as_i64().unwrap()).await;
        source.start_all();
        source.members[place].ready().await;
    }
    assert!(archive.metric("detcd_backup_age_seconds").unwrap() < 600);
    archive.stop();
    assert_eq!((archive.ranges().len(), value(&archive.restored(&[]).await, "key")), (1, "2".to_owned()));
}

// A witness returns the learner's error.
#[tokio::test(flavor = "multi_thread")]
async fn archiver_fails_over_from_a_member_that_serves_no_data() {
    let (mut source, mut archive) = (Cluster::of(3, &["--initial-cluster-witness=m1"]), Archive::anywhere());
    source.start_all();
    for member in &source.members {
        member.has_logged("ready to serve client requests").await;
    }
    let revision = crate::recovery_steps::write(&source.members[1], "key").await.revision;
    archive.start(&source, &[]);
    archive.has_logged("rpc not supported for learner", 1).await;
    archive.reaches(revision).await;
    archive.stop();
}

#[tokio::test(flavor = "multi_thread")]
async fn outage_lacks_timestamps_and_becomes_gap_after_compaction() {
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    archive.start(&source, &[]);
    archive.reaches(1).await;
    archive.kill();
    ctl(&source, "put key 2").unwrap();
    // Longer than the tolerance of a restore by time.
    tokio::time::sleep(Duration::from_millis(5200)).await;
    let in_outage = now();
    archive.start(&source, &[]);
    archive.reaches(2).await;
    archive.kill();
    archive.assert_restore_fails(&["--to-time", &in_outage], "revisions 2 to 2 have no times");

    for line in ["put key 3", "put key 4", "put key 5", "compaction 5"] {
        ctl(&source, line).unwrap();
    }
    archive.start(&source, &[]);
    archive.reaches(5).await;
    assert_eq!(archive.metric("detcd_backup_gaps_total"), Some(1));
    let ranges = archive
        .ranges()
        .into_iter()
        .map(|range| format!("{}-{}", range["first_revision"], range["last_revision"]));
    assert_eq!(ranges.collect::<Vec<_>>(), ["1-2", "5-5"]);
    archive.assert_restore_fails(&["--to-revision=3"], "does not reach revision 3");
    assert_eq!(value(&archive.restored(&["--to-revision=2"]).await, "key"), "2");
    assert_eq!(value(&archive.restored(&[]).await, "key"), "5");
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_prunes_snapshots_and_keeps_archive_restorable() {
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    archive.start(&source, &["--snapshot-interval=200ms", "--retention=10ms"]);
    archive.reaches(1).await;
    ctl(&source, "put key kept").unwrap();
    archive.reaches(2).await;
    archive.has_logged("expired objects", archive.log().matches("expired objects").count() + 3).await;
    archive.kill();
    assert!(archive.ranges()[0]["snapshots"].as_array().unwrap().len() <= 3);
    archive.command(&["backup", "verify"]).unwrap();
    archive.assert_restore_fails(&["--to-revision=1"], "the target is too old");
    assert_eq!(value(&archive.restored(&[]).await, "key"), "kept");
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_is_persisted_and_shortened_only_by_flag() {
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    archive.start(&source, &["--snapshot-interval=10ms", "--retention=7d"]);
    archive.has_logged("archived a snapshot", 4).await;
    archive.stop();
    let first_time = |archive: &Archive| archive.ranges()[0]["first_time"].clone();
    let oldest = first_time(&archive);
    for flag in ["--retention=10ms", "--shorten-retention"] {
        let snapshots = archive.log().matches("archived a snapshot").count();
        archive.start(&source, &["--snapshot-interval=10ms", flag]);
        archive.has_logged("archived a snapshot", snapshots + 3).await;
        archive.stop();
        assert_eq!(first_time(&archive), oldest);
    }
    assert!(archive.log().contains("the archive keeps 7days; add --shorten-retention"));
    archive.start(&source, &["--retention=10ms", "--retention-count=3", "--shorten-retention"]);
    let count = |archive: &Archive| archive.ranges()[0]["snapshots"].as_array().unwrap().len();
    eventually("three snapshots", async || (count(&archive) == 3).then_some(())).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revert_restores_prefix_from_archive_after_compaction() {
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    archive.start(&source, &[]);
    archive.reaches(1).await;
    for line in ["put p/a 1", "put p/b 1", "put p/gone 1", "del p/gone", "put q 1"] {
        ctl(&source, line).unwrap();
    }
    archive.reaches(6).await;
    let before = now();
    for line in ["del p/a", "put p/b 2", "put p/new 2", "put q 2"] {
        ctl(&source, line).unwrap();
    }
    archive.reaches(10).await;
    ctl(&source, "compaction 10").unwrap();
    assert!(ctl(&source, "revert --prefix p/ --to-rev 6").unwrap_err().contains("revert --archive"));
    let preview =
        ctl(&source, &format!("revert --prefix p/ --archive {} --to-time {before}", archive.location))
            .unwrap();
    paste(preview.lines().last().unwrap()).unwrap();
    assert_eq!(ctl(&source, "get p --from-key").unwrap().replace('\n', " "), "p/a 1 p/b 1 q 2 ");
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_reports_and_can_disable_standby() {
    let (source, mut archive) = (Cluster::alone(&[]).await, Archive::anywhere());
    archive.start(&source, &[]);
    archive.reaches(1).await;
    for (flag, has_standby) in [("--standby", true), ("--standby=false", false)] {
        let dir = archive.dir.path().join(flag);
        let report = archive.command(&["restore", flag, "--data-dir", dir.to_str().unwrap()]).unwrap();
        assert_eq!(
            (report.contains("will start on standby"), dir.join("standby").exists()),
            (has_standby, has_standby)
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn renewed_certificate_is_used_without_restart() {
    let (mut archive, authority) = (Archive::anywhere(), Authority::new("ca"));
    let dir = archive.dir.path().to_owned();
    let flag = |flag: &str, name: &str, text: &str| format!("--{flag}={}", write(&dir, name, text).display());
    let issued = authority.issue("member", &["127.0.0.1"], 1);
    let server_flags = [
        flag("trusted-ca-file", "ca.pem", &authority.certificate),
        flag("cert-file", "member.pem", &issued.certificate),
        flag("key-file", "member-key.pem", &issued.key),
    ];
    let mut source = Cluster::of(1, &server_flags.each_ref().map(String::as_str));
    let (member, url) = (&mut source.members[0], format!("https://127.0.0.1:{}", free_port()));
    member.add_flag(&format!("--listen-client-urls={},{url}", member.client_url));
    member.start();
    member.ready().await;
    let install = |issued: Issued| {
        [flag("cert", "client.pem", &issued.certificate), flag("key", "client-key.pem", &issued.key)]
    };
    let [certificate, key] = install(Authority::new("retired").issue("archiver", &[], 2));
    archive.start(
        &source,
        &["--from", &url, &flag("cacert", "ca.pem", &authority.certificate), &certificate, &key],
    );
    archive.has_logged("cannot be reached", 1).await;
    install(authority.issue("archiver", &[], 3));
    archive.reaches(1).await;
}
