//! What stock deployment files, scripts for older etcd versions and known clients expect.

use detcd::pb;
use detcd::pb::watch_request::RequestUnion;
use detcd_testkit::{Cluster, Process, detcd, eventually, output, put};
use futures_util::StreamExt;
use futures_util::future::join_all;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Request};

/// The exit status, and both outputs.
fn run(arguments: &[&str]) -> (i32, String) {
    let ended = output(detcd().args(arguments));
    (ended.status.code().unwrap(), String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap())
}

async fn log_in(member: &Process, password: &str) -> Result<String, Code> {
    let request = pb::AuthenticateRequest { name: "root".to_owned(), password: password.to_owned() };
    let response = pb::auth_client::AuthClient::new(member.channel()).authenticate(request).await;
    response.map(|response| response.into_inner().token).map_err(|status| status.code())
}

fn watch(start_revision: i64) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest { key: "k".into(), start_revision, ..Default::default() };
    pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
}

#[tokio::test(flavor = "multi_thread")]
async fn compaction_on_pressure_sustains_updates_beyond_quota() {
    let cluster = Cluster::of_three(&[
        "--quota-backend-bytes=300000",
        "--compact-on-pressure",
        "--election-timeout=2000",
    ])
    .await;
    let update = async |client: usize| {
        let mut kv = cluster.members[client % 3].kv();
        for _ in 0..50 {
            kv.put(put(format!("/service/{client}"), vec![7; 2000])).await.unwrap();
        }
    };
    join_all((0..30).map(update)).await;
    cluster.members[cluster.leader().await].has_logged("compacting the oldest history").await;
    for member in &cluster.members {
        assert!(member.status().await.unwrap().errors.is_empty());
    }
}

#[tokio::test]
async fn alarm_logs_remedy_and_persists_origin_across_restart() {
    let mut cluster = Cluster::alone(&["--quota-backend-bytes=1000"]).await;
    let member = &mut cluster.members[0];
    assert_eq!(member.kv().put(put("k", vec![7; 2000])).await.unwrap_err().code(), Code::ResourceExhausted);
    member.ask_to_stop();
    member.ended().await;
    member.start();
    member.ready().await;
    assert_eq!(run(&["ctl", "--endpoints", &member.client_url, "alarm", "disarm"]).0, 0);
    member.has_logged("alarm disarmed").await;
    assert_eq!(member.log().matches("the alarm clears itself").count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_with_root_password_never_serves_anonymous_clients() {
    let (mut cluster, file) = (Cluster::of(3, &["--bcrypt-cost=4"]), tempfile::NamedTempFile::new().unwrap());
    std::fs::write(&file, "secret\n").unwrap();
    cluster.members[0].set_variable("ETCD_ROOT_PASSWORD_FILE", file.path().display());
    cluster.members[1..].iter_mut().for_each(|member| member.set_variable("ETCD_ROOT_PASSWORD", "secret"));
    // The first start is interrupted before the cluster has a quorum.
    cluster.members[0].start();
    cluster.members[0].has_logged("failed to publish local member").await;
    cluster.members[0].kill();
    cluster.start_all();
    let first_reply = async |member: &Process| loop {
        match member.kv().put(put("k", "")).await {
            Err(status) if matches!(status.code(), Code::Unavailable | Code::Cancelled) => {
                tokio::task::yield_now().await
            }
            reply => break reply.unwrap_err().message().to_owned(),
        }
    };
    assert_eq!(
        join_all(cluster.members.iter().map(first_reply)).await,
        ["etcdserver: user name is empty"; 3]
    );
    for member in &cluster.members {
        assert!(log_in(member, "secret").await.is_ok());
        assert!(!member.log().contains("secret") && !member.data_dir.join("enable-auth").exists());
    }
}

#[tokio::test]
async fn root_password_is_ignored_with_warning_on_existing_cluster() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    member.kill();
    member.set_variable("ETCD_ROOT_PASSWORD", "secret");
    member.start();
    member.has_logged("applies only to a new cluster").await;
    member.kv().put(put("k", "")).await.unwrap();
}

#[tokio::test]
async fn missing_password_file_fails_first_start() {
    let mut cluster = Cluster::of(1, &["--root-password-file=/none"]);
    cluster.start_all();
    assert_eq!(cluster.members[0].ended().await.code(), Some(1));
    assert!(
        cluster.members[0].log().contains("/none") && !cluster.members[0].data_dir.join("member").exists()
    );
}

#[tokio::test]
async fn interrupted_first_start_requires_password_to_resume() {
    let mut cluster = Cluster::of(1, &[]);
    std::fs::create_dir_all(&cluster.members[0].data_dir).unwrap();
    std::fs::write(cluster.members[0].data_dir.join("enable-auth"), "").unwrap();
    cluster.start_all();
    assert_eq!(cluster.members[0].ended().await.code(), Some(1));
    assert!(cluster.members[0].log().contains("set ETCD_ROOT_PASSWORD"));
}

#[test]
fn ineffective_environment_variables_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    for (name, value, is_valid, remedy) in [
        ("ETCD_PROXY", "on", false, "detcd grpc-proxy"),
        ("ETCD_ROOT_PASSWORD_FILE", "/none", false, "provide the file"),
        ("ETCD_ROOT_PASSWORD", "", true, "does not enable authentication"),
    ] {
        let ended = output(detcd().env(name, value).args(["--check-config", "--data-dir"]).arg(dir.path()));
        let text = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        assert!(ended.status.success() == is_valid && text.contains(remedy), "{name}: {text}");
    }
}

#[tokio::test]
async fn watch_stream_token_stays_valid_until_password_change() {
    let mut cluster = Cluster::of(1, &["--root-password=old", "--auth-token-ttl=2", "--bcrypt-cost=4"]);
    cluster.start_all();
    let (member, (requests, sent)) = (&cluster.members[0], mpsc::unbounded_channel());
    let mut request = Request::new(UnboundedReceiverStream::new(sent));
    let token = eventually("a login", || async { log_in(member, "old").await.ok() }).await;
    request.metadata_mut().insert("token", token.parse().unwrap());
    let mut responses =
        pb::watch_client::WatchClient::new(member.channel()).watch(request).await.unwrap().into_inner();
    let mut add_watch = async || {
        requests.send(watch(0)).unwrap();
        responses.next().await.unwrap().unwrap().cancel_reason
    };
    tokio::time::sleep(Duration::from_millis(2500)).await;
    assert_eq!(add_watch().await, "");
    let as_root = ["ctl", "--endpoints", &member.client_url, "--user=root:old"];
    let mut passwd = detcd();
    passwd.args(as_root).args(["user", "passwd", "root", "--interactive=false"]);
    let input = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&input, "new\n").unwrap();
    assert!(passwd.stdin(input.reopen().unwrap()).output().unwrap().status.success());
    assert!(add_watch().await.contains("invalid auth token"));
}

#[tokio::test]
async fn v2_flags_are_accepted_and_v2_requests_are_explained() {
    let cluster = Cluster::alone(&["--enable-v2=false", "--proxy", "off", "--proxy-read-timeout=0"]).await;
    let member = &cluster.members[0];
    member.has_logged(r#""status":"SERVING""#).await;
    let (mut socket, mut response) =
        (tokio::net::TcpStream::connect(("127.0.0.1", member.client_port())).await.unwrap(), String::new());
    socket.write_all(b"GET /v2/keys/a HTTP/1.0\r\n\r\n").await.unwrap();
    socket.read_to_string(&mut response).await.unwrap();
    assert!(response.contains(" 404 ") && response.contains("the v3 API"), "{response}");
    member.has_logged("rejected a request to /v2/").await;
}

#[test]
fn removed_flags_and_commands_fail_and_name_their_replacements() {
    for (line, replacement) in [
        ("--enable-v2", "v3 API"),
        ("--proxy=on", "detcd grpc-proxy"),
        ("--debug", "--log-level=debug"),
        ("--log-output=stdout", "--log-outputs"),
        ("--logger=capnslog", "--logger=zap"),
        ("--discovery=https://a", "--discovery-token"),
        ("ctl cluster-health", "endpoint health"),
        ("ctl migrate --data-dir d", "detcd migrate"),
        ("ctl --ca-file a member list", "--cacert"),
        ("ctl get a -o json", "--write-out"),
        ("ctl role remove a", "role delete"),
        ("ctl snapshot stats a", "\"status\""),
        ("ctl defrag --data-dir /none", "etcdutl defrag"),
        ("util backup --data-dir d", "snapshot save"),
    ] {
        let (status, text) = run(&Vec::from_iter(line.split(' ')));
        assert!(status != 0 && text.contains(replacement), "{line}: {status}: {text}");
    }
}

#[tokio::test]
async fn ctl_restores_snapshot_and_pre_restore_watch_is_logged() {
    let (mut cluster, dir) = (Cluster::alone(&[]).await, tempfile::tempdir().unwrap());
    let member = &mut cluster.members[0];
    let [file, bad, restored] =
        ["a.db", "bad.db", "restored"].map(|name| dir.path().join(name).display().to_string());
    let snapshot =
        |words: &[&str]| run(&[&["ctl", "--endpoints", &member.client_url, "snapshot"], words].concat());
    std::fs::write(&bad, "not a snapshot").unwrap();
    assert_eq!(
        [["s", &file], ["status", &file], ["status", &bad]].map(|words| snapshot(&words).0),
        [0, 0, 1]
    );
    let (status, text) = snapshot(&["restore", &file, "--data-dir", &restored]);
    assert!(status == 0 && text.contains("--bump-revision"), "{text}");

    let requests = futures_util::stream::iter([watch(100)]).chain(futures_util::stream::pending());
    let _responses = pb::watch_client::WatchClient::new(member.channel()).watch(requests).await.unwrap();
    member.has_logged("a watch starts at a future revision").await;
}
