//! The command line of our own, by the built binary: `detcd ctl`. That it says what etcdctl says is shown by `tests/compat/ctl`.

use detcd_testkit::certificates::{Authority, write};
use detcd_testkit::network::{BlackHole, unresponsive};
use detcd_testkit::{Cluster, PATIENCE, detcd, dns_server, eventually, free_port, output};
use rustix::process::{Pid, Signal, kill_process};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Output, Stdio};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, BufReader};
use tokio::net::unix::pipe;
use tokio::time::timeout;

fn ctl(cluster: &Cluster, words: &[&str]) -> Command {
    let urls: Vec<&str> = cluster.members.iter().map(|member| member.client_url.as_str()).collect();
    let mut command = detcd();
    command.args(["ctl", "--endpoints", &urls.join(",")]).args(words);
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("ETCDCTL_")) {
        command.env_remove(name);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Its exit code and what it printed, errors last.
async fn said(mut command: Command) -> (i32, String) {
    let Output { status, stdout, stderr } =
        tokio::task::spawn_blocking(move || output(&mut command)).await.unwrap();
    (status.code().unwrap_or(-1), String::from_utf8([stdout, stderr].concat()).unwrap())
}

/// What a command prints while it runs.
type Lines = BufReader<pipe::Receiver>;

fn lines(printed: impl Into<OwnedFd>) -> Lines {
    BufReader::new(pipe::Receiver::from_owned_fd(printed.into()).unwrap())
}

/// One that runs, and what it prints.
fn started(mut command: Command) -> (Child, Lines) {
    let mut child = command.stderr(Stdio::null()).spawn().unwrap();
    let out = lines(child.stdout.take().unwrap());
    (child, out)
}

async fn next_lines<const N: usize>(out: &mut Lines) -> [String; N] {
    let mut lines = std::array::from_fn(|_| String::new());
    for line in &mut lines {
        timeout(PATIENCE, out.read_line(line)).await.expect("it prints another line").unwrap();
        line.truncate(line.trim_end().len());
    }
    lines
}

async fn ended(mut child: Child) -> Option<i32> {
    eventually("the command to end", || std::future::ready(child.try_wait().unwrap())).await.code()
}

#[tokio::test(flavor = "multi_thread")]
async fn put_get_and_watch_work_while_member_is_down() {
    let mut cluster = Cluster::of_three(&[]).await;
    assert_eq!(said(ctl(&cluster, &["put", "greeting", "hello"])).await, (0, "OK\n".to_owned()));
    let (watch, mut events) = started(ctl(&cluster, &["watch", "greet", "--prefix", "--rev=2"]));
    assert_eq!(next_lines(&mut events).await, ["PUT", "greeting", "hello"]);
    // The first of the endpoints, which is asked by all of these.
    cluster.members[0].kill();
    cluster.leader().await;
    assert_eq!(said(ctl(&cluster, &["put", "greeting", "again"])).await, (0, "OK\n".to_owned()));
    assert_eq!(
        next_lines(&mut events).await,
        ["PUT", "greeting", "again"],
        "the watch has gone to another member"
    );
    let (code, told) = said(ctl(&cluster, &["get", "greeting", "-w", "json"])).await;
    assert!(code == 0 && told.contains("\"value\":\"YWdhaW4=\""), "{told}");
    let (code, told) = said(ctl(&cluster, &["endpoint", "health", "--command-timeout=500ms"])).await;
    assert!(code == 1 && told.matches(" is healthy").count() == 2, "{told}");
    // Whoever read it has gone, and the next event tells it so.
    drop(events);
    assert_eq!(said(ctl(&cluster, &["del", "greeting"])).await, (0, "1\n".to_owned()));
    assert_eq!(ended(watch).await, Some(141));
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoint_status_watch_repeats_until_interrupted() {
    let cluster = Cluster::alone(&[]).await;
    let (status, mut out) = started(ctl(&cluster, &["endpoint", "status", "--watch"]));
    for line in next_lines::<2>(&mut out).await {
        assert!(line.starts_with(&cluster.members[0].client_url), "{line}");
    }
    kill_process(Pid::from_child(&status), Signal::INT).unwrap();
    assert_eq!(ended(status).await, Some(0));
}

#[tokio::test(flavor = "multi_thread")]
async fn zero_command_timeout_opens_no_connection() {
    let (cluster, dir) = (Cluster::of(1, &[]), tempfile::tempdir().unwrap());
    let listener =
        std::net::TcpListener::bind(cluster.members[0].client_url.trim_start_matches("http://")).unwrap();
    listener.set_nonblocking(true).unwrap();
    for line in ["put a 1", "get a --stream", "lease keep-alive --once 7", "snapshot save backup.db"] {
        let mut command = ctl(&cluster, &["--command-timeout=0"]);
        command.args(line.split(' ')).current_dir(&dir);
        let (code, printed) = said(command).await;
        assert!(code != 0 && printed.contains("context deadline exceeded"), "{line}: {printed}");
        assert!(listener.accept().is_err(), "{line} has connected");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_fails_without_leader() {
    let mut cluster = Cluster::of_three(&[]).await;
    cluster.members[1].kill();
    cluster.members[2].kill();
    let watch = said(ctl(&cluster, &["watch", "a", "--command-timeout=1s"]));
    let (code, told) = timeout(PATIENCE, watch).await.expect("it ends");
    let expected = "watch was canceled (etcdserver: no leader)\nError: watch is canceled by the server\n";
    assert!(code == 5 && told.starts_with(expected), "{code}: {told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_is_exclusive_and_released_on_sigint() {
    let cluster = Cluster::alone(&[]).await;
    let (first, mut key) = started(ctl(&cluster, &["lock", "work"]));
    let [key, _] = next_lines(&mut key).await;
    assert!(key.starts_with("work/"), "{key}");
    let (second, mut out) = started(ctl(&cluster, &["lock", "work", "--", "sh", "-c", "echo mine; exit 7"]));
    eventually("the second to wait", || async {
        let (_, keys) =
            said(ctl(&cluster, &["get", "work/", "--prefix", "--keys-only", "-w", "fields"])).await;
        keys.contains("\"Count\" : 2").then_some(())
    })
    .await;
    kill_process(Pid::from_child(&first), Signal::INT).unwrap();
    assert_eq!(ended(first).await, Some(0));
    let mut told = String::new();
    timeout(PATIENCE, out.read_to_string(&mut told)).await.expect("it ends").unwrap();
    assert_eq!((told.as_str(), ended(second).await), ("mine\n", Some(7)));
    assert_eq!(said(ctl(&cluster, &["lease", "list"])).await, (0, "found 0 leases\n".to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn lock_waits_for_command_after_losing_lease() {
    let (cluster, dir) = (Cluster::alone(&[]).await, tempfile::tempdir().unwrap());
    let may_end = dir.path().join("may-end");
    let script = format!("echo mine; until [ -e {} ]; do sleep 0.1; done; exit 7", may_end.display());
    let mut holder = ctl(&cluster, &["lock", "--ttl=3", "work", "--", "sh", "-c", &script]).spawn().unwrap();
    let (mut out, mut errors) = (lines(holder.stdout.take().unwrap()), lines(holder.stderr.take().unwrap()));
    assert_eq!(next_lines(&mut out).await, ["mine"]);
    let (_, leases) = said(ctl(&cluster, &["lease", "list"])).await;
    let (code, told) = said(ctl(&cluster, &["lease", "revoke", leases.lines().last().unwrap()])).await;
    assert_eq!(code, 0, "{told}");
    let [warning] = next_lines(&mut errors).await;
    assert!(warning.contains("the lock may be lost"), "{warning}");
    assert_eq!(holder.try_wait().unwrap(), None);
    std::fs::write(&may_end, "").unwrap();
    assert_eq!(ended(holder).await, Some(7));
}

#[tokio::test(flavor = "multi_thread")]
async fn keep_alive_reauthenticates_when_token_is_invalid() {
    // Logging in again must fit in the lease's TTL on a busy machine.
    let mut cluster = Cluster::alone(&["--bcrypt-cost=4"]).await;
    for words in [
        &["user", "add", "root:secret"][..],
        &["user", "grant-role", "root", "root"],
        &["auth", "enable"],
        &["--user=root:secret", "lease", "grant", "3"],
    ] {
        let (code, told) = said(ctl(&cluster, words)).await;
        assert_eq!(code, 0, "{words:?}: {told}");
    }
    let (_, leases) = said(ctl(&cluster, &["--user=root:secret", "lease", "list"])).await;
    let id = leases.lines().last().unwrap();
    let (keeper, mut out) = started(ctl(&cluster, &["--user=root:secret", "lease", "keep-alive", id]));
    let kept = [format!("lease {id} keepalived with TTL(3)")];
    assert_eq!(next_lines(&mut out).await, kept);
    // It forgets all tokens.
    cluster.members[0].kill();
    cluster.members[0].start();
    assert_eq!(next_lines(&mut out).await, kept, "it has logged in again");
    assert_eq!(next_lines(&mut out).await, kept);
    kill_process(Pid::from_child(&keeper), Signal::TERM).unwrap();
    ended(keeper).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn endpoints_are_discovered_through_srv_records() {
    let cluster = Cluster::alone(&[]).await;
    let port = cluster.members[0].client_url.rsplit_once(':').unwrap().1.parse().unwrap();
    let server = dns_server::serve(move |name| {
        let is_known = name == "_etcd-client-blue._tcp.cluster.example";
        Some(is_known.then(|| ("localhost".to_owned(), port)).into_iter().collect())
    });
    let mut command =
        ctl(&cluster, &["-d", "cluster.example", "--discovery-srv-name=blue", "endpoint", "status"]);
    command.args(["--endpoints=", "-w=json"]).env("DETCD_DNS_SERVER", server.await.to_string());
    assert_eq!(said(command).await.0, 0);
}

#[tokio::test]
async fn unreachable_endpoint_error_includes_cause() {
    let cluster = Cluster::of(1, &[]);
    let (code, told) = said(ctl(&cluster, &["get", "a", "--command-timeout=100ms"])).await;
    assert!(told.starts_with("Error: context deadline exceeded\nHint: http://127.0.0.1:"), "{told}");
    assert!(code == 1 && told.contains("Connection refused"), "{told}");
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_errors_suggest_missing_flags() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca"));
    let issued = authority.issue("member", &["127.0.0.1"], 1);
    let file = |name: &str, text: &str| write(dir.path(), name, text).display().to_string();
    let (ca, certificate) = (file("ca.pem", &authority.certificate), file("m.pem", &issued.certificate));
    let key = file("m-key.pem", &issued.key);
    let (trusts, shows) = (format!("--trusted-ca-file={ca}"), format!("--cert-file={certificate}"));
    let mut cluster = Cluster::of(1, &["--client-cert-auth", &trusts, &shows, &format!("--key-file={key}")]);
    let member = &mut cluster.members[0];
    let (plain, encrypted) = (member.client_url.clone(), format!("https://127.0.0.1:{}", free_port()));
    member.add_flag(&format!("--listen-client-urls={plain},{encrypted}"));
    member.start();
    member.ready().await;
    let run = |endpoint: &str, words: &[&str]| {
        let mut command = detcd();
        command.args(["ctl", "--command-timeout=2s", "--endpoints", endpoint]).args(words);
        tokio::spawn(said(command))
    };
    let backup = file("backup", "");
    let wants_certificate = "pass --cert and --key";
    let (as_plain, as_encrypted) = (encrypted.replace("https:", "http:"), plain.replace("http:", "https:"));
    let refused = [
        (run(&encrypted, &["--cacert", &ca, "put", "a", "b"]), wants_certificate),
        (run(&encrypted, &["--cacert", &ca, "watch", "a"]), wants_certificate),
        // Too short to be refused in.
        (run(&encrypted, &["--cacert", &ca, "--command-timeout=1ms", "watch", "a"]), wants_certificate),
        (run(&encrypted, &["--cacert", &ca, "snapshot", "save", &backup]), wants_certificate),
        (run(&encrypted, &["get", "a"]), "pass --cacert"),
        (run(&as_plain, &["put", "a", "b"]), "use an https:// endpoint"),
        (run(&as_encrypted, &["put", "a", "b"]), "use an http:// endpoint"),
    ];
    for (told, advice) in refused {
        let (code, told) = told.await.unwrap();
        assert!(code > 0 && told.contains("Error: context deadline exceeded"), "{code}: {told}");
        assert!(told.contains(advice), "{advice}: {told}");
    }
    // The alert races with the reset of the connection.
    for told in
        Vec::from_iter((0..12).map(|_| run(&encrypted, &["--cacert", &ca, "--dial-timeout=1m", "doctor"])))
    {
        let (code, told) = told.await.unwrap();
        assert!(code == 3 && told.contains(wants_certificate), "{code}: {told}");
    }
    let put = ["--cacert", &ca, "--cert", &certificate, "--key", &key, "put", "a", "b"];
    assert_eq!(run(&encrypted, &put).await.unwrap(), (0, "OK\n".to_owned()));
}

#[tokio::test]
async fn command_without_ctl_prefix_gets_hint() {
    let mut command = detcd();
    command.args(["put", "a", "b"]);
    let expected = "\"put\" is not a valid flag\ndid you mean `detcd ctl put`?\n";
    assert_eq!(said(command).await, (1, expected.to_owned()));
}

#[tokio::test]
async fn unresponsive_endpoints_do_not_exhaust_command_timeout() {
    let (cluster, hole, (frozen, _listener)) =
        (Cluster::alone(&[]).await, BlackHole::new().await, unresponsive());
    let endpoints = [hole.url(), frozen, cluster.members[0].client_url.clone()].join(",");
    let mut command = detcd();
    command.args([
        "ctl",
        "--endpoints",
        &endpoints,
        "--dial-timeout=1m",
        "--keepalive-timeout=1m",
        "--command-timeout=30s",
        "put",
        "a",
        "1",
    ]);
    assert_eq!(said(command).await, (0, "OK\n".to_owned()));
}
