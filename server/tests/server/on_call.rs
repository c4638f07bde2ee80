//! `ctl du`, `top` and `history`, and the access rules of the Operations service.

mod revert;
mod times;

use crate::connections::http_requests::{address, say};
use detcd::pb;
use detcd::pb::detcdpb::SampleRequest;
use detcd::pb::detcdpb::operations_client::OperationsClient;
use detcd_testkit::{Cluster, detcd, eventually, output, put};
use futures_util::{StreamExt, stream};
use serde_json::Value;
use std::process::Command;
use tokio::net::TcpStream;

/// Standard output, or both outputs if it fails.
pub(crate) fn run(command: &mut Command) -> Result<String, String> {
    let output = tokio::task::block_in_place(|| output(command));
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    if output.status.success() { Ok(stdout) } else { Err(stdout + &stderr) }
}

/// Runs `detcd ctl` with arguments that are separated by spaces.
pub(crate) fn ctl(cluster: &Cluster, line: &str) -> Result<String, String> {
    let urls: Vec<&str> = cluster.members.iter().map(|member| member.client_url.as_str()).collect();
    run(detcd().args(["ctl", "--endpoints", &urls.join(",")]).args(line.split(' ')))
}

/// Runs a command line that `detcd` has printed.
pub(crate) fn paste(line: &str) -> Result<String, String> {
    let script = format!("detcd() {{ \"$0\" \"$@\"; }}; {line}");
    run(Command::new("bash").args(["-c", &script]).arg(detcd().get_program()))
}

pub(crate) fn ctl_json(cluster: &Cluster, line: &str) -> Value {
    serde_json::from_str(&ctl(cluster, &format!("{line} -w json")).unwrap()).unwrap()
}

/// Some fields of each object in an array, separated by spaces.
fn fields(array: &Value, names: &[&str]) -> Vec<String> {
    let field = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let line = |object: &Value| names.iter().map(|name| field(&object[name])).collect::<Vec<_>>().join(" ");
    array.as_array().unwrap().iter().map(line).collect()
}

/// `root:r`, and `ann:a`, who may read and write the prefix `ann/`.
fn enable_auth(cluster: &Cluster) {
    let users = ["user add root:r", "user add ann:a", "role add ann", "user grant-role ann ann"];
    for line in users.into_iter().chain(["role grant-permission ann readwrite ann/ --prefix", "auth enable"])
    {
        ctl(cluster, line).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn du_sorts_keys_by_history_size() {
    let cluster = Cluster::alone(&[]).await;
    let mut kv = cluster.members[0].kv();
    for number in 0..41 {
        kv.put(put("/app/state", vec![0; 1_000_000])).await.unwrap();
        kv.put(put(format!("/registry/{}/{number}", ["pods", "nodes"][number % 2]), vec![0; 125_000]))
            .await
            .unwrap();
    }
    let usage = ctl_json(&cluster, "du");
    let history_bytes = 40 * (1_000_000 + 10 + 96);
    assert_eq!(
        fields(&usage["rows"], &["name", "keys", "history_bytes"]),
        [&format!("/app/state 1 {history_bytes}"), "/registry/ 41 0"]
    );
    let total = ["live_bytes", "history_bytes"].map(|name| usage["total"][name].as_i64().unwrap());
    assert_eq!(total.iter().sum::<i64>(), cluster.members[0].status().await.unwrap().db_size_in_use);
    let below = ctl_json(&cluster, "du /registry --limit 1");
    assert_eq!(
        (fields(&below["rows"], &["name", "keys"]), &below["omitted_rows"]),
        (vec!["/registry/pods/ 21".to_owned()], &1.into())
    );
    ctl(&cluster, &format!("compaction {}", usage["revision"])).unwrap();
    assert_eq!(
        fields(&ctl_json(&cluster, "du --depth 2")["rows"], &["name"]),
        ["/registry/pods/", "/registry/nodes/", "/app/state"]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn top_reports_busy_user_prefix_and_stalled_watcher() {
    let cluster = Cluster::of_three(&["--bcrypt-cost=4"]).await;
    enable_auth(&cluster);
    let member = &cluster.members[1];
    let log_in = pb::AuthenticateRequest { name: "ann".into(), password: "a".into() };
    let token = pb::auth_client::AuthClient::new(member.channel())
        .authenticate(log_in)
        .await
        .unwrap()
        .into_inner()
        .token;
    let as_ann = move |mut request: tonic::Request<()>| {
        request.metadata_mut().insert("token", token.parse().unwrap());
        request.metadata_mut().insert("x-detcd-client-address", "forged".parse().unwrap());
        Ok(request)
    };
    let create =
        pb::WatchCreateRequest { key: "ann/".into(), range_end: "ann0".into(), ..Default::default() };
    let create =
        pb::WatchRequest { request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)) };
    let mut watch = pb::watch_client::WatchClient::with_interceptor(member.channel(), as_ann.clone());
    let _unread = watch.watch(stream::iter([create]).chain(stream::pending())).await.unwrap();
    let mut kv = pb::kv_client::KvClient::with_interceptor(member.channel(), as_ann);
    let writer = tokio::spawn(async move {
        for number in 0..u64::MAX {
            drop(
                kv.put(put(
                    format!("ann/hot/{}", number % 7),
                    vec![0; if number < 60 { 250_000 } else { 10 }],
                ))
                .await,
            );
        }
    });
    let top = eventually("a lagging watcher", async || {
        let top = ctl_json(&cluster, "--user root:r top --interval 300ms");
        (top["lagging_watchers"][0]["is_blocked"] == true && top["prefixes"][0].is_object()).then_some(top)
    });
    let top = top.await;
    writer.abort();
    assert_eq!(
        (fields(&top["clients"], &["address", "user"])[0].as_str(), &top["members"]),
        ("127.0.0.1 ann", &3.into())
    );
    assert_eq!(fields(&top["prefixes"], &["prefix"]), ["ann/hot/"]);
    assert_eq!(fields(&top["lagging_watchers"], &["user", "key"]), ["ann ann/"]);
    assert!(top["lagging_watchers"][0]["address"].as_str().unwrap().starts_with("127.0.0.1:"), "{top}");
}

#[tokio::test(flavor = "multi_thread")]
async fn top_ranks_rare_expensive_reads_above_frequent_cheap_ones() {
    let cluster = Cluster::alone(&["--max-txn-ops=30000"]).await;
    let put = |number| pb::RequestOp {
        request: Some(pb::request_op::Request::RequestPut(put(format!("sorted/{number}"), ""))),
    };
    cluster.members[0]
        .kv()
        .txn(pb::TxnRequest { success: (0..30_000).map(put).collect(), ..Default::default() })
        .await
        .unwrap();
    let sorted =
        pb::RangeRequest { limit: 1, sort_order: 2, sort_target: 3, ..detcd_testkit::local_range("sorted/") };
    let mut kv = cluster.members[0].kv();
    let client = tokio::spawn(async move {
        for range in
            [vec![sorted], vec![detcd_testkit::local_range("cheap/"); 4]].concat().into_iter().cycle()
        {
            drop(kv.range(range).await);
        }
    });
    let prefixes = eventually("several rounds", async || {
        let prefixes = ctl_json(&cluster, "top --interval 1s")["prefixes"].clone();
        (prefixes[1]["gets_per_second"].as_f64() > Some(4.0)).then_some(prefixes)
    });
    assert_eq!(fields(&prefixes.await, &["prefix"]), ["sorted/", "cheap/"]);
    client.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn history_includes_deletions_and_ends_at_compaction() {
    let cluster = Cluster::alone(&[]).await;
    for line in
        ["put a/1 one", "put a/1 two", "put a/2 other", "del a/ --prefix", "put a/1 three", "put b no"]
    {
        ctl(&cluster, line).unwrap();
    }
    let changes = |line| fields(&ctl_json(&cluster, line)["changes"], &["revision", "key", "value"]);
    assert_eq!(changes("history a/1"), ["6 a/1 three", "5 a/1 null", "3 a/1 two", "2 a/1 one"]);
    assert_eq!(changes("history a/ --prefix --rev 5 --limit 3"), ["5 a/2 null", "5 a/1 null", "4 a/2 other"]);
    ctl(&cluster, "compaction 4").unwrap();
    assert_eq!(changes("history a/1"), ["6 a/1 three", "5 a/1 null", "3 a/1 two"]);
    for line in ["history a/1 --rev 3", "revert --prefix a/ --to-rev 3"] {
        assert!(
            ctl(&cluster, line).unwrap_err().contains("detcd restore --archive LOCATION --to-revision 3"),
            "{line}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn terminal_control_sequences_are_escaped() {
    let cluster = Cluster::alone(&[]).await;
    let hostile = "\u{1b}[2J\u{9b}\u{202e}\r";
    ctl(&cluster, &format!("put {hostile} {hostile}")).unwrap();
    for line in
        ["du".to_owned(), format!("history {hostile}"), format!("revert --prefix {hostile} --to-rev 1")]
    {
        for format in ["simple", "table", "json"] {
            let printed = ctl(&cluster, &format!("{line} -w {format}")).unwrap();
            assert!(
                printed.contains("x1b[2J") && !printed.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\r']),
                "{printed:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn diagnostics_need_root_and_keys_obey_rbac() {
    let cluster = Cluster::alone(&["--bcrypt-cost=4"]).await;
    for line in ["put ann/key 1", "put secret 1"] {
        ctl(&cluster, line).unwrap();
    }
    enable_auth(&cluster);
    for (line, ann_may) in [
        ("du", false),
        ("du ann/", false),
        ("top --interval 100ms", false),
        ("doctor --interval 1s --ignore health,safety", false),
        ("history ann/key --until 0sago", true),
        ("history ann/key", true),
        ("history ann --prefix", false),
        ("history secret", false),
        ("revert --prefix secret --to-rev 1", false),
        ("revert --prefix ann/ --to-rev 1 --confirm 3", true),
    ] {
        assert!(ctl(&cluster, line).unwrap_err().contains("user name is empty"), "{line}");
        let as_ann = ctl(&cluster, &format!("--user ann:a {line}"));
        assert!(
            as_ann.as_ref().map_or_else(|error| !ann_may && error.contains("permission denied"), |_| ann_may),
            "{line}: {as_ann:?}"
        );
        ctl(&cluster, &format!("--user root:r {line}")).unwrap();
    }
    let mut anonymous = OperationsClient::new(cluster.members[0].channel());
    let list = pb::detcdpb::ListRequest { key: "secret".into(), limit: 1, ..Default::default() };
    assert!(anonymous.list(list).await.unwrap_err().message().contains("user name is empty"));
    let sampled =
        anonymous.sample(stream::iter([SampleRequest { is_full: true, ..Default::default() }])).await;
    assert!(sampled.unwrap_err().message().contains("user name is empty"));
}

#[tokio::test(flavor = "multi_thread")]
async fn cross_origin_writes_are_rejected() {
    let (open, listed) = (Cluster::alone(&[]).await, Cluster::alone(&["--cors=http://app.test"]).await);
    for (cluster, path, headers, status) in [
        (&open, "/console/api/txn", "Origin: http://evil.test", 403),
        (&open, "/console/api/txn", "Origin: null", 403),
        (&open, "/console/api/txn", "Origin: http://member\r\nSec-Fetch-Site: same-site", 403),
        (&open, "/console/api/txn", "Origin: http://member", 200),
        (&open, "/console/api/txn", "Origin: https://proxy.test\r\nSec-Fetch-Site: same-origin", 200),
        (&open, "/v3/kv/txn", "Origin: http://any.test", 200),
        (&listed, "/console/api/txn", "Origin: http://app.test", 403),
        (&listed, "/v3/kv/txn", "Origin: http://evil.test", 403),
        (&listed, "/v3/kv/txn", "Origin: http://app.test", 200),
        (&listed, "/v3/kv/txn", "Accept: */*", 200),
    ] {
        let (member, body) = (&cluster.members[0], r#"{"success":[{"request_put":{"key":"YQ=="}}]}"#);
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: member\r\nConnection: close\r\n{headers}\r\nContent-Length: {}",
            body.len()
        );
        let (before, socket) =
            (member.revision().await, TcpStream::connect(address(&member.client_url)).await.unwrap());
        let response = say(socket, &format!("{head}\r\n\r\n{body}")).await;
        assert_eq!(
            (response.status, member.revision().await - before),
            (status, i64::from(status == 200)),
            "{path} {headers}"
        );
    }
}
