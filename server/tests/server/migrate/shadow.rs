//! `detcd shadow` and its script, with stand-ins for etcd and the service managers. The cutover drill has three hosts.

use super::{assert_ends, ctl, done};
use detcd_testkit::{Cluster, Process, detcd, eventually, free_port, output};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// A running stand-in for etcd, and the root of its host's files.
struct Host {
    etcd: Cluster,
    metrics_url: String,
    root: TempDir,
}

impl Host {
    async fn new() -> Host {
        let metrics_url = format!("http://127.0.0.1:{}", free_port());
        let etcd =
            Cluster::alone(&[&format!("--listen-metrics-urls={metrics_url}"), "--max-txn-ops=7"]).await;
        ctl(&etcd.members[0], "put before 1");
        Host { etcd, metrics_url, root: tempfile::tempdir().unwrap() }
    }

    fn old(&self) -> &Process {
        &self.etcd.members[0]
    }

    fn write(&self, path: &str, text: &str) -> PathBuf {
        let path = self.root.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        path
    }

    fn read(&self, path: &str) -> String {
        fs::read_to_string(self.root.path().join(path)).unwrap_or_default()
    }

    /// Each of etcd's flags in another syntax, with one that etcd 3.6 has removed.
    fn settings(&self, line: impl Fn(&str, &str) -> String) -> String {
        let flags = self.old().flags.iter().map(|flag| flag[2..].split_once('=').unwrap());
        flags.chain([("enable-v2", "true")]).map(|(name, value)| line(name, value) + "\n").collect()
    }

    fn manifest(&self) -> PathBuf {
        let command = self.settings(|name, value| format!("    - --{name}={value}"));
        let text = format!(
            "metadata:\n  name: etcd\nspec:\n  containers:\n  - name: etcd\n    command:\n    - etcd\n{command}"
        );
        self.write("etc/kubernetes/manifests/etcd.yaml", &text)
    }

    fn env_file(&self) -> PathBuf {
        let line =
            |name: &str, value: &str| format!("ETCD_{}=\"{value}\"", name.to_uppercase().replace('-', "_"));
        self.write("etc/default/etcd", &self.settings(line))
    }

    fn shadow(&self, flag: &str, file: &Path) -> Command {
        let mut command = detcd();
        command.args(["shadow", flag]).arg(file).arg("--root").arg(self.root.path());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Returns what it has asked of `systemctl` and `crictl`.
    fn script(&self, command: &str) -> String {
        let calls = self.root.path().join("calls");
        for program in ["systemctl", "crictl"] {
            let text = format!(
                "#!/bin/sh\necho {program} \"$@\" >>'{}'\n[ \"$1\" != ps ] || echo id\n",
                calls.display()
            );
            self.write(&format!("bin/{program}"), &text);
        }
        let path = format!("{}:{}", self.root.path().join("bin").display(), std::env::var("PATH").unwrap());
        let ran =
            output(Command::new(self.root.path().join("etc/detcd/cutover")).arg(command).env("PATH", path));
        assert!(ran.status.success(), "{command}: {ran:?}");
        let asked = self.read("calls");
        _ = fs::remove_file(calls);
        asked
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_config_sources_yield_same_settings() {
    let host = Host::new().await;
    let yaml = host.write("etcd.yaml", &host.settings(|name, value| format!("{name}: {value}")));
    let mut plans = Vec::new();
    for (flag, file) in
        [("--manifest", host.manifest()), ("--env-file", host.env_file()), ("--config-file", yaml)]
    {
        let ran = output(host.shadow(flag, &file).arg("--dry-run"));
        assert!(
            String::from_utf8_lossy(&ran.stderr).to_lowercase().replace('_', "-").contains("enable-v2"),
            "{ran:?}"
        );
        plans.push(String::from_utf8(ran.stdout).unwrap());
    }
    assert!(
        plans.iter().all(|plan| *plan == plans[0]) && host.read("etc/default/detcd").is_empty(),
        "{plans:#?}"
    );
    for line in [
        "ETCD_MAX_TXN_OPS='7'".to_owned(),
        "ETCD_INITIAL_CLUSTER_STATE='existing'".to_owned(),
        format!("ETCD_LISTEN_CLIENT_URLS='http://127.0.0.1:{}'", host.old().client_port() + 100),
        format!("ETCD_TAKE_OVER_CLIENT_URLS='{}'", host.old().client_url),
        format!("ETCD_TAKE_OVER_METRICS_URLS='{}'", host.metrics_url),
    ] {
        assert!(plans[0].lines().any(|found| found == line), "{line} is not in {}", plans[0]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn running_process_and_operator_settings_are_preserved() {
    let host = Host::new().await;
    host.env_file();
    let file = host.write("partial", &host.read("etc/default/etcd").replace("ETCD_MAX_TXN_OPS", "# "));
    assert_ends(host.shadow("--env-file", &file), true, "m1 has its data").await;
    let edited = host.read("etc/default/detcd") + "ETCD_LOG_LEVEL=debug\n";
    host.write("etc/default/detcd", &edited);
    assert_ends(host.shadow("--env-file", &file), true, "m1 has its data").await;
    assert!(edited.contains("ETCD_MAX_TXN_OPS='7'") && host.read("etc/default/detcd") == edited, "{edited}");
    host.write("etc/default/detcd", &edited.replace("shadow-of-", "shadow-of-0"));
    assert_ends(host.shadow("--env-file", &file), false, "another --initial-cluster-token").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_of_other_hosts_or_members_are_rejected() {
    let host = Host::new().await;
    let (file, own) = (host.env_file(), host.read("etc/default/etcd"));
    let elsewhere = own.replace(&host.old().client_url, &format!("http://127.0.0.1:{}", free_port()));
    for (text, cause) in [
        (own.replace("\"m1\"", "\"m2\""), "not that of the running etcd"),
        (elsewhere, "nothing on this host"),
    ] {
        assert_ends(host.shadow("--env-file", &host.write("other", &text)), false, cause).await;
    }
    host.write("etc/default/detcd", "ETCD_NAME=in-use\n");
    assert_ends(host.shadow("--env-file", &file), false, "belongs to another detcd member").await;
    assert!(!host.root.path().join("var").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn script_signals_only_etcd_and_restores_its_config() {
    for is_pod in [false, true] {
        let host = Host::new().await;
        let (flag, file, kill) = match is_pod {
            false => ("--env-file", host.env_file(), "systemctl kill --signal=KILL etcd.service"),
            true => {
                ("--manifest", host.manifest(), "io.kubernetes.pod.name=etcd-m1\ncrictl stop --timeout 0 id")
            }
        };
        for _ in 0..2 {
            assert_ends(host.shadow(flag, &file), true, "m1 has its data").await;
        }
        let original = fs::read_to_string(&file).unwrap();
        assert!(!host.script("start").contains(kill));
        assert!(host.script("stop").contains(kill) && file.exists() != is_pod);
        host.script("follow-host");
        let following = fs::read_to_string(&file).unwrap();
        let changed = Vec::from_iter(following.lines().filter(|line| !original.contains(line)));
        assert!(
            changed.len() == 2 && following.contains(&format!(":{}", host.old().client_port() + 200)),
            "{changed:?}"
        );
        assert!(host.script("start").contains(kill));
        assert_eq!(fs::read_to_string(&file).unwrap(), original);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shadow_takes_over_metrics_port_without_exposing_keys() {
    let mut host = Host::new().await;
    assert_ends(host.shadow("--env-file", &host.env_file()), true, "m1 has its data").await;
    let mut shadow = Cluster::of(1, &[]);
    let member = &mut shadow.members[0];
    member.flags.clear();
    for (name, value) in host.read("etc/default/detcd").lines().filter_map(|line| line.split_once('=')) {
        member.set_variable(name, value.trim_matches('\''));
    }
    // The ports above etcd's may be another test's.
    member.client_url = format!("http://127.0.0.1:{}", free_port());
    member.set_variable("ETCD_LISTEN_CLIENT_URLS", member.client_url.clone());
    for name in ["ETCD_LISTEN_PEER_URLS", "ETCD_LISTEN_METRICS_URLS"] {
        member.set_variable(name, format!("http://127.0.0.1:{}", free_port()));
    }
    member.start();
    member.ready().await;
    let stopping = host.root.path().join("stopping");
    let stop = format!("--stop-command=touch '{}'", stopping.display());
    let cutover = done(super::migrate(host.old(), member, &["--cutover", "--yes", &stop]));
    let kill = async {
        eventually("the stop command", || async { stopping.exists().then_some(()) }).await;
        host.etcd.members[0].kill();
    };
    let ((succeeded, log), ()) = tokio::join!(cutover, kill);
    assert!(succeeded, "{log}");
    ctl(host.old(), "put after 1");
    member.client_url.clone_from(&host.metrics_url);
    assert!(crate::half_broken::http_get(member, "/metrics").await.contains("\ndetcd_cutover_phase 0\n"));
    member.kv().range(detcd_testkit::local_range("before")).await.unwrap_err();
}
