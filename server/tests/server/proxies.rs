//! What stands before members, by the built binary: `detcd gateway` and `detcd grpc-proxy`.

use crate::connections::http_requests::{Answer, address, get, say};
use detcd::pb;
use detcd::pb::cluster_client::ClusterClient;
use detcd::pb::kv_client::KvClient;
use detcd::pb::watch_client::WatchClient;
use detcd::pb::watch_request::RequestUnion;
use detcd_testkit::certificates::{Authority, write};
use detcd_testkit::{Cluster, channel, detcd, eventually, free_port, local_range, output, put};
use rustix::process::Signal;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Streaming};

struct Proxy {
    child: Child,
    url: String,
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // It may have ended by itself.
        _ = self.child.kill();
        _ = self.child.wait();
    }
}

impl Proxy {
    /// One that calls all members of a cluster.
    fn start(program: &str, cluster: &Cluster, flags: &[&str]) -> Proxy {
        let listen = format!("127.0.0.1:{}", free_port());
        let urls: Vec<&str> = cluster.members.iter().map(|member| member.client_url.as_str()).collect();
        let mut command = detcd();
        command
            .args([program, "start", "--listen-addr", &listen, "--endpoints", &urls.join(",")])
            .args(flags);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        Proxy { child: command.spawn().unwrap(), url: format!("http://{listen}") }
    }

    /// By a connection of its own.
    fn kv(&self) -> KvClient<Channel> {
        KvClient::new(channel(&self.url))
    }

    async fn takes(&self, key: &'static str, value: &'static str) {
        eventually("a put through the proxy", || async { self.kv().put(put(key, value)).await.ok() }).await;
    }

    async fn watch(&self, key: &'static str) -> Streaming<pb::WatchResponse> {
        let create = pb::WatchCreateRequest { key: key.into(), start_revision: 1, ..Default::default() };
        let asked = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        let asked = tokio_stream::StreamExt::chain(tokio_stream::once(asked), tokio_stream::pending());
        WatchClient::new(channel(&self.url)).watch(asked).await.unwrap().into_inner()
    }

    /// Whom clients are told to call.
    async fn members(&self) -> Vec<String> {
        let asked = pb::MemberListRequest { linearizable: false };
        let list = ClusterClient::new(channel(&self.url)).member_list(asked).await;
        let members = list.map(|list| list.into_inner().members).unwrap_or_default();
        members.into_iter().flat_map(|member| member.client_ur_ls).collect()
    }

    async fn page(&self, path: &str) -> Answer {
        say(TcpStream::connect(address(&self.url)).await.unwrap(), &get(path)).await
    }
}

fn range(key: &'static str, range_end: &'static str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() }
}

/// The keys of so many events, however they come.
async fn told(watch: &mut Streaming<pb::WatchResponse>, count: usize) -> Vec<String> {
    let mut keys = Vec::new();
    while keys.len() < count {
        let answer = watch.message().await.unwrap().expect("the stream goes on");
        let pairs = answer.events.iter().map(|event| event.decoded().kv.unwrap_or_default());
        keys.extend(pairs.map(|pair| String::from_utf8_lossy(pair.key()).into_owned()));
    }
    keys
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_members_are_skipped() {
    let mut cluster = Cluster::of_three(&[]).await;
    let gateway = Proxy::start("gateway", &cluster, &["--retry-delay=1s"]);
    let proxy = Proxy::start("grpc-proxy", &cluster, &[]);
    gateway.takes("a", "1").await;
    proxy.takes("a", "2").await;
    let mut watches = Vec::new();
    for _ in 0..3 {
        let mut watch = proxy.watch("a").await;
        assert_eq!(told(&mut watch, 2).await, ["a", "a"]);
        watches.push(watch);
    }
    cluster.members[0].kill();
    cluster.leader().await;
    // More often than there are members, so that each had its turn.
    for _ in 0..5 {
        gateway.takes("b", "3").await;
        proxy.takes("b", "4").await;
    }
    // Watches were dealt out, too. Whoever had the one at the member that is gone can begin it again.
    let mut lost = Vec::new();
    gateway.takes("a", "5").await;
    for mut watch in watches {
        if let Err(status) = watch.message().await {
            lost.push(status.code());
        }
    }
    assert_eq!(lost, [Code::Unavailable]);
}

#[tokio::test(flavor = "multi_thread")]
async fn frozen_member_is_avoided_until_it_recovers() {
    let mut cluster = Cluster::of_three(&[]).await;
    let proxy = Proxy::start("grpc-proxy", &cluster, &[]);
    let frozen = cluster.members.remove(0);
    let id = frozen.inspect().await.unwrap().member;
    // The IDs of the members that serve two rounds of reads, if all of them succeed.
    let responders = async || {
        let (mut kv, mut ids) = (proxy.kv(), Vec::new());
        for _ in 0..6 {
            let response = timeout(Duration::from_secs(1), kv.range(local_range("a"))).await.ok()?.ok()?;
            ids.push(response.into_inner().header?.member_id);
        }
        Some(ids)
    };
    let serves = async || responders().await.filter(|ids| ids.contains(&id));
    eventually("the member to serve", serves).await;
    frozen.signal(Signal::STOP);
    eventually("all reads to succeed", responders).await;
    assert_eq!(proxy.page("/metrics").await.status, 200);
    frozen.signal(Signal::CONT);
    eventually("the member to serve again", serves).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leaderless_member_is_avoided_unless_others_are_frozen() {
    // It belongs to another cluster, which the proxy cannot tell from a partition.
    let (mut cluster, mut other) = (Cluster::alone(&[]).await, Cluster::of_three(&[]).await);
    cluster.members.push(other.members.remove(0));
    other.members.iter_mut().for_each(|member| member.kill());
    let proxy = Proxy::start("grpc-proxy", &cluster, &[]);
    let all_succeed = async |serializable| {
        for _ in 0..6 {
            let request = detcd::pb::RangeRequest { serializable, ..local_range("a") };
            timeout(Duration::from_secs(1), proxy.kv().range(request)).await.ok()?.ok()?;
        }
        Some(())
    };
    eventually("linearizable reads to succeed", || all_succeed(false)).await;
    cluster.members[0].signal(Signal::STOP);
    eventually("serializable reads to succeed", || all_succeed(true)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_see_only_their_namespace() {
    let cluster = Cluster::alone(&[]).await;
    let proxy = Proxy::start("grpc-proxy", &cluster, &["--namespace=ns/"]);
    cluster.members[0].kv().put(put("other", "x")).await.unwrap();
    proxy.takes("a", "1").await;
    let found = cluster.members[0].kv().range(range("ns/a", "")).await.unwrap().into_inner();
    assert_eq!(found.kvs[0].value(), b"1");
    let all = proxy.kv().range(range("\0", "\0")).await.unwrap().into_inner();
    assert_eq!((all.count, all.kvs[0].key()), (1, &b"a"[..]));
    assert_eq!(told(&mut proxy.watch("a").await, 1).await, ["a"]);
    let refused = proxy.kv().range(range("", "")).await.unwrap_err();
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::InvalidArgument, "etcdserver: key is not provided")
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn member_list_returns_proxies_or_members() {
    let cluster = Cluster::alone(&[]).await;
    let alone = Proxy::start("grpc-proxy", &cluster, &["--advertise-client-url=a:1"]);
    let open = Proxy::start("grpc-proxy", &cluster, &["--advertise-client-url", ""]);
    let flags = ["--resolver-prefix=proxies", "--resolver-ttl=5"];
    let [one, _other] = ["--advertise-client-url=b:1", "--advertise-client-url=c:1"]
        .map(|url| Proxy::start("grpc-proxy", &cluster, &[url, flags[0], flags[1]]));
    for (proxy, expected) in [
        (&alone, vec!["a:1"]),
        (&open, vec![cluster.members[0].client_url.as_str()]),
        (&one, vec!["b:1", "c:1"]),
    ] {
        eventually(&format!("{expected:?}"), || async { (proxy.members().await == expected).then_some(()) })
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_metrics_cover_proxy_and_backend() {
    let mut cluster = Cluster::alone(&[]).await;
    let proxy = Proxy::start("grpc-proxy", &cluster, &[]);
    proxy.takes("a", "1").await;
    for (path, status, part) in [
        ("/health", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/proxy/health", 200, "{\"health\":\"true\",\"reason\":\"\"}"),
        ("/metrics", 200, "etcd_server_has_leader 1"),
        ("/proxy/metrics", 200, "grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\""),
        ("/version", 404, "404 page not found"),
    ] {
        let answer = proxy.page(path).await;
        assert!(answer.status == status && answer.body.contains(part), "{path}: {answer:?}");
    }
    cluster.members[0].kill();
    let answer = proxy.page("/health").await;
    assert!(answer.status == 503 && answer.body.contains("{\"health\":\"false\""), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn misleading_proxy_flags_are_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let issued = Authority::new("ca").issue("somebody", &["localhost"], 1);
    let [certificate, key] = [("cert.pem", &issued.certificate), ("key.pem", &issued.key)]
        .map(|(name, text)| write(dir.path(), name, text).display().to_string());
    for (words, expected) in [
        (
            vec!["grpc-proxy", "start", "--cert", &certificate, "--key", &key],
            "cert has non empty Common Name (somebody)",
        ),
        (vec!["grpc-proxy", "start", "--experimental-leasing-prefix=x"], "is not available in this release"),
        (vec!["grpc-proxy", "start", "--resolver-prefix=x"], "invalid resolver-ttl 0"),
        (
            vec!["gateway", "start", "--endpoints=127.0.0.1:1", "--listen-addr=127.0.0.1:1"],
            "should not resolve to the gateway listen addr (127.0.0.1:1)",
        ),
    ] {
        let mut command: Command = detcd();
        command.args(&words);
        let ended = tokio::task::spawn_blocking(move || output(&mut command)).await.unwrap();
        let told = String::from_utf8_lossy(&ended.stderr).into_owned();
        assert!(ended.status.code() == Some(1) && told.contains(expected), "{words:?}: {told}");
    }
}
