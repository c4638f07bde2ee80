//! `detcd::embed`, used as an application's test would use it. The `etcd-client` project covers TLS with a real client.

use detcd::embed::{Builder, Cluster};
use detcd::pb::auth_client::AuthClient;
use detcd::pb::cluster_client::ClusterClient;
use detcd::pb::kv_client::KvClient;
use detcd::pb::{self, AuthenticateRequest};
use detcd_testkit::{channel, detcd, eventually, free_port, local_range, output, put};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use tonic::Code;

fn three() -> Builder {
    Cluster::builder().members(3).flag("--heartbeat-interval=20").flag("--election-timeout=200")
}

async fn write(url: &str, key: &'static str) {
    let attempt = || async { KvClient::new(channel(url)).put(put(key, "v")).await.ok() };
    eventually("a put to succeed", attempt).await;
}

async fn count(url: &str) -> i64 {
    let range = pb::RangeRequest { serializable: false, ..local_range("k") };
    KvClient::new(channel(url)).range(range).await.unwrap().into_inner().count
}

async fn error(builder: Builder) -> String {
    builder.start().await.unwrap_err().to_string()
}

#[tokio::test]
async fn cluster_survives_leader_loss_and_full_restart() {
    // Spawned, so that the futures are known to be `Send`.
    let scenario = tokio::spawn(async {
        let mut cluster = three().start().await.unwrap();
        let urls = cluster.client_urls();
        write(&urls[0], "k1").await;
        let leader = eventually("a leader", || async { cluster.leader() }).await;
        cluster.stop(leader).await.unwrap();
        cluster.stop(leader).await.unwrap();
        assert!(!cluster.members()[leader].is_running());
        assert_ne!(cluster.leader(), Some(leader));
        assert!(TcpStream::connect(urls[leader].trim_start_matches("http://")).is_err());
        write(&urls[(leader + 1) % 3], "k2").await;
        cluster.restart(leader).await.unwrap();
        assert_eq!(count(&urls[leader]).await, 2);

        for index in 0..3 {
            cluster.stop(index).await.unwrap();
        }
        assert_eq!(cluster.leader(), None);
        for index in 0..3 {
            cluster.restart(index).await.unwrap();
        }
        assert_eq!(cluster.client_urls(), urls);
        assert_eq!(count(&urls[2]).await, 2);
        assert!(cluster.stop(3).await.unwrap_err().to_string().contains("no member with index 3"));
        let dir = cluster.members()[0].data_dir().parent().unwrap().to_owned();
        cluster.shutdown().await.unwrap();
        assert!(!dir.exists());
    });
    scenario.await.unwrap();
}

#[tokio::test]
async fn data_directory_outlives_cluster() {
    for (builder, other_size) in [(Cluster::builder(), 3), (three(), 1)] {
        let dir = tempfile::tempdir().unwrap();
        let builder = builder.data_dir(dir.path());
        let cluster = builder.clone().start().await.unwrap();
        write(&cluster.client_urls()[0], "k").await;
        let second = error(builder.clone()).await;
        assert!(second.contains(dir.path().to_str().unwrap()), "{second}");
        // Dropped without a shutdown, as by a test that panics.
        drop(cluster);
        let resized = error(builder.clone().members(other_size)).await;
        assert!(resized.contains(&format!("not {other_size}")), "{resized}");
        let cluster = builder.start().await.unwrap();
        assert_eq!(count(&cluster.client_urls()[0]).await, 1);
    }
}

#[tokio::test]
async fn auth_is_persisted_and_enforced_by_every_member() {
    let dir = tempfile::tempdir().unwrap();
    let builder = three().data_dir(dir.path()).flag("--bcrypt-cost=4");
    for password in ["secret", "ignored"] {
        let builder = builder.clone().auth(password);
        assert!(!format!("{builder:?}").contains(password));
        let cluster = builder.start().await.unwrap();
        for url in cluster.client_urls() {
            let anonymous = KvClient::new(channel(&url)).range(local_range("k")).await;
            assert_eq!(anonymous.unwrap_err().message(), "etcdserver: user name is empty");
            for (password, code) in [("secret", None), ("ignored", Some(Code::InvalidArgument))] {
                let request = AuthenticateRequest { name: "root".into(), password: password.into() };
                let response = AuthClient::new(channel(&url)).authenticate(request).await;
                assert_eq!(response.err().map(|status| status.code()), code);
            }
        }
    }
}

#[tokio::test]
async fn tls_verifies_member_and_mutual_tls_verifies_client() {
    for (builder, admits_anonymous) in [(three().tls(), true), (three().mutual_tls(), false)] {
        let cluster = builder.start().await.unwrap();
        let (pem, dir) = (cluster.certificates().unwrap(), tempfile::tempdir().unwrap());
        assert!(!format!("{cluster:?}").contains("PRIVATE KEY"));
        let file = |flag: &str, contents: &str| {
            std::fs::write(dir.path().join(flag), contents).unwrap();
            format!("--{flag}={}", dir.path().join(flag).display())
        };
        let flags = [
            file("cacert", pem.ca_pem()),
            file("cert", pem.client_cert_pem()),
            file("key", pem.client_key_pem()),
        ];
        let succeeds = |flags: &[String]| {
            let url = cluster.members()[1].client_url();
            output(detcd().args(["ctl", "--endpoints", url, "get", "k"]).args(flags)).status.success()
        };
        assert!(succeeds(&flags));
        assert_eq!(succeeds(&flags[..1]), admits_anonymous);
    }
}

#[tokio::test]
async fn invalid_options_are_rejected() {
    let one = Cluster::builder;
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("--listen-client-urls=http://{}", taken.local_addr().unwrap());
    for (builder, expected) in [
        (one().members(0), "cannot start 0 members"),
        (one().members(usize::MAX), "use 1 to 9"),
        (one().auth(""), "password is empty"),
        (one().auth("x".repeat(73)), "cannot enable authentication"),
        (one().flag("--no-such-flag"), "not defined: --no-such-flag"),
        (one().flag("--version"), "do not start a member"),
        (one().flag("-data-dir").flag("elsewhere"), "--data-dir cannot be passed"),
        (three().flag("--wal-dir=wal"), "--wal-dir cannot be shared"),
        (one().flag("--listen-client-urls=http://127.0.0.1:0"), "port 0"),
        (one().flag(taken), "member m1: --listen-client-urls"),
    ] {
        let error = error(builder).await;
        assert!(error.contains(expected), "{expected}: {error}");
    }
}

#[tokio::test]
async fn single_member_url_is_configurable() {
    let url = format!("http://127.0.0.1:{}", free_port());
    let cluster = Cluster::builder().flag("--listen-client-urls").flag(&url).start().await.unwrap();
    assert_eq!(cluster.client_urls(), [url.as_str()]);
    assert_eq!(count(&url).await, 0);
}

#[tokio::test]
async fn removed_member_stops_and_cannot_restart() {
    let mut cluster = three().flag("--strict-reconfig-check=false").start().await.unwrap();
    let mut client = ClusterClient::new(channel(&cluster.client_urls()[0]));
    let members = client.member_list(pb::MemberListRequest { linearizable: true }).await.unwrap();
    let third = members.get_ref().members.iter().find(|member| member.name == "m3").unwrap();
    assert_eq!(third.peer_ur_ls, [cluster.members()[2].peer_url()]);
    client.member_remove(pb::MemberRemoveRequest { id: third.id }).await.unwrap();
    eventually("m3 to stop", || async { (!cluster.members()[2].is_running()).then_some(()) }).await;
    let error = cluster.restart(2).await.unwrap_err().to_string();
    assert!(error.contains("member m3") && error.contains("removed"), "{error}");
}

#[tokio::test]
async fn fatal_error_is_returned_without_exiting_process() {
    let mut cluster = Cluster::builder().flag("--snapshot-count=1").start().await.unwrap();
    let member = &cluster.members()[0];
    // The first checkpoint may add a file meanwhile.
    eventually("the removal", || async { std::fs::remove_dir_all(member.data_dir()).ok() }).await;
    eventually("a snapshot to fail", || async {
        drop(KvClient::new(channel(member.client_url())).put(put("k", vec![0; 1 << 20])).await);
        (!member.is_running()).then_some(())
    })
    .await;
    let error = cluster.stop(0).await.unwrap_err().to_string();
    assert!(error.contains("member m1") && error.contains("No such file"), "{error}");
}

/// It counts the threads and descriptors of the whole process, so it runs itself again in a process of its own.
#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads threads and signal handlers from /proc")]
async fn host_process_state_is_unchanged() {
    const CHILD: &str = "DETCD_TEST_IS_CHILD";
    if std::env::var_os(CHILD).is_none() {
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.args(["--exact", "embed::host_process_state_is_unchanged"]);
        // The binary would reject this variable.
        let ran = output(child.env(CHILD, "1").env("ETCD_ELECTION_TIMEOUT", "invalid"));
        let stdout = String::from_utf8_lossy(&ran.stdout);
        assert!(stdout.contains("1 passed") && ran.stderr.is_empty(), "{ran:?}");
        return;
    }
    let resources =
        || ["task", "fd"].map(|dir| std::fs::read_dir(format!("/proc/self/{dir}")).unwrap().count());
    let caught_signals = || {
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        status.lines().find(|line| line.starts_with("SigCgt")).unwrap().to_owned()
    };
    let (before, signals) = (resources(), caught_signals());
    for is_graceful in [true, false] {
        let mut cluster = three().auth("secret").flag("--bcrypt-cost=4").start().await.unwrap();
        cluster.restart(1).await.unwrap();
        // A client that never speaks must not keep a worker alive.
        let _silent = TcpStream::connect(cluster.client_urls()[0].trim_start_matches("http://")).unwrap();
        assert_eq!(caught_signals(), signals);
        if is_graceful {
            cluster.shutdown().await.unwrap();
        } else {
            drop(cluster);
        }
        let expected = [before[0], before[1] + 1];
        eventually("threads and descriptors to be released", || async {
            (resources() == expected).then_some(())
        })
        .await;
    }
    assert!(!tracing::dispatcher::has_been_set());
}
