//! Members that found a cluster without knowing each other: by the records of a domain, or through another etcd, which here
//! is a member of detcd.

use detcd::pb::auth_client::AuthClient;
use detcd::pb::cluster_client::ClusterClient;
use detcd::pb::{self, authpb};
use detcd_testkit::certificates::{Authority, write};
use detcd_testkit::dns_server;
use detcd_testkit::{Cluster, Process, eventually, local_range, put};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Members that are told of no others, with these flags instead.
fn founders(size: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::of(size, flags);
    for member in &mut cluster.members {
        member.remove_flags("--initial-cluster=");
    }
    cluster
}

/// The port of a member's peer URL.
fn port(member: &Process) -> u16 {
    member.peer_url.rsplit_once(':').unwrap().1.parse().unwrap()
}

/// Waits until each member lists as many, all under the names that they have.
async fn are_one_cluster(cluster: &Cluster) {
    let names: BTreeSet<String> = cluster.members.iter().map(|member| member.name.clone()).collect();
    for member in &cluster.members {
        eventually(&format!("{} to know all members", member.name), || async {
            let request = pb::MemberListRequest { linearizable: false };
            let listed = ClusterClient::new(member.channel()).member_list(request).await.ok()?;
            let listed: BTreeSet<String> =
                listed.into_inner().members.into_iter().map(|member| member.name).collect();
            (listed == names).then_some(())
        })
        .await;
    }
}

/// Ends with 1 and this in its last line, and has written nothing.
async fn is_refused(member: &mut Process, expected: &str) {
    member.start();
    let status = member.ended().await;
    let log = member.log();
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.lines().last().unwrap_or_default().contains(expected), "expected {expected:?}: {log}");
    assert!(!member.data_dir.exists(), "something was written");
}

#[tokio::test]
async fn members_are_discovered_through_srv_records() {
    let mut cluster = founders(
        4,
        &["--discovery-srv=cluster.example", "--discovery-srv-name=blue", "--strict-reconfig-check=false"],
    );
    let ports: Vec<u16> = cluster.members.iter().map(port).collect();
    let (members, records) = (Arc::new(AtomicUsize::new(3)), ports.clone());
    let known = Arc::clone(&members);
    let server = dns_server::serve(move |name| {
        let is_known = name == "_etcd-server-blue._tcp.cluster.example";
        let records = records.iter().take(if is_known { known.load(Ordering::Relaxed) } else { 0 });
        Some(records.map(|port| ("localhost".to_owned(), *port)).collect())
    });
    let server = server.await;
    for member in &mut cluster.members {
        member.set_variable("DETCD_DNS_SERVER", server);
    }
    let mut fourth = cluster.members.pop().unwrap();
    cluster.start_all();
    are_one_cluster(&cluster).await;

    // A record more, and the next one joins them.
    let peer_ur_ls = vec![format!("http://localhost:{}", ports[3])];
    let request = pb::MemberAddRequest { peer_ur_ls, is_learner: false };
    // It is refused while nobody leads.
    eventually("a fourth member", || async {
        ClusterClient::new(cluster.members[0].channel()).member_add(request.clone()).await.ok()
    })
    .await;
    members.store(4, Ordering::Relaxed);
    fourth.add_flag("--initial-cluster-state=existing");
    fourth.start();
    cluster.members.push(fourth);
    are_one_cluster(&cluster).await;

    // What is asked for now would find no cluster: nobody asks.
    let member = &mut cluster.members[0];
    member.kill();
    member.set_variable("DETCD_DNS_SERVER", "127.0.0.1:1");
    member.start();
    member.ready().await;
    assert!(!member.log().contains("ignored a flag"), "{}", member.log());
}

/// Unless the operator configures a CA, a peer's certificate must be valid for the discovery domain, which
/// protects against forged DNS records.
#[tokio::test]
async fn srv_discovery_accepts_certificate_for_domain() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca"));
    let issued = authority.issue("member", &["cluster.example"], 1);
    let ca = write(dir.path(), "ca.pem", &authority.certificate);
    let certificate = write(dir.path(), "member.pem", &issued.certificate);
    let key = write(dir.path(), "member-key.pem", &issued.key);
    let mut cluster = founders(
        2,
        &[
            "--discovery-srv=cluster.example",
            &format!("--peer-cert-file={}", certificate.display()),
            &format!("--peer-key-file={}", key.display()),
        ],
    );
    let ports: Vec<u16> = cluster.members.iter().map(port).collect();
    let server = dns_server::serve(move |name| {
        let ports = ports.iter().filter(|_| name.starts_with("_etcd-server-ssl._tcp."));
        Some(ports.map(|port| ("localhost".to_owned(), *port)).collect())
    });
    let server = server.await;
    for member in &mut cluster.members {
        member.encrypt_peers();
        member.set_variable("DETCD_DNS_SERVER", server);
        member.set_variable("SSL_CERT_FILE", ca.display());
    }
    cluster.start_all();
    are_one_cluster(&cluster).await;
}

#[tokio::test]
async fn cluster_bootstraps_through_discovery_service() {
    let mut service = Cluster::alone(&[]).await;
    let endpoints = format!("--discovery-endpoints={}", service.members[0].client_url);
    let mut cluster = founders(4, &["--discovery-token=hush", &endpoints]);
    let mut late = cluster.members.pop().unwrap();
    let kv = || service.members[0].kv();
    is_refused(&mut cluster.members[0], "failed to join discovery cluster (discovery: size key not found")
        .await;
    kv().put(put("/_etcd/registry/hush/_config/size", "three")).await.unwrap();
    is_refused(&mut cluster.members[0], "failed to join discovery cluster (discovery: size key is bad").await;
    kv().put(put("/_etcd/registry/hush/_config/size", "3")).await.unwrap();

    for member in &mut cluster.members[..2] {
        member.start();
    }
    for member in &cluster.members[..2] {
        member.has_logged("\"found-peers\":2").await;
        assert!(!member.data_dir.exists(), "something was written before the cluster was there");
    }
    // One that was ended meanwhile finds its place again.
    cluster.members[0].kill();
    cluster.start_all();
    are_one_cluster(&cluster).await;
    is_refused(&mut late, "failed to join discovery cluster (discovery: cluster is full").await;

    let prefix = "/_etcd/registry/hush/members/";
    let registered = kv().range(local_range(prefix)).await.unwrap().into_inner().kvs;
    let mut registered: Vec<(String, String)> = registered
        .iter()
        .map(|kv| [kv.key(), kv.value()].map(|text| String::from_utf8(text.to_vec()).unwrap()).into())
        .collect();
    registered.sort_by_key(|(_, value)| value.clone());
    let mut expected = Vec::new();
    for member in &cluster.members {
        let id = member.status().await.unwrap().header.unwrap().member_id;
        expected.push((format!("{prefix}{id:x}"), format!("{}={}", member.name, member.peer_url)));
    }
    assert_eq!(registered, expected);

    service.members[0].kill();
    let member = &mut cluster.members[0];
    member.kill();
    member.start();
    member.ready().await;
    assert!(member.log().contains("discovery token is ignored since cluster already initialized"));
    for member in cluster.members.iter().chain([&late]) {
        assert!(!member.log().contains("hush"), "{}", member.log());
    }
}

/// Uses TLS and a password. An unreachable endpoint does not prevent discovery.
#[tokio::test]
async fn discovery_service_may_require_authentication() {
    let (dir, authority) = (tempfile::tempdir().unwrap(), Authority::new("ca"));
    let issued = authority.issue("member", &["127.0.0.1"], 1);
    let ca = write(dir.path(), "ca.pem", &authority.certificate);
    let certificate = write(dir.path(), "member.pem", &issued.certificate);
    let key = write(dir.path(), "member-key.pem", &issued.key);
    let flags = [format!("--cert-file={}", certificate.display()), format!("--key-file={}", key.display())];
    let mut service = Cluster::of(1, &["--bcrypt-cost=4", &flags[0], &flags[1]]);
    let service = &mut service.members[0];
    let encrypted = service.client_url.replace("http:", "https:");
    service.add_flag(&format!("--listen-client-urls={},{encrypted}", service.client_url));
    service.start();
    service.ready().await;
    service.kv().put(put("/_etcd/registry/t/_config/size", "1")).await.unwrap();
    let mut auth = AuthClient::new(service.channel());
    let (name, password) = ("root".to_owned(), "hush".to_owned());
    let options = Some(authpb::UserAddOptions { no_password: false });
    let user = pb::AuthUserAddRequest { name, password, options, ..Default::default() };
    auth.user_add(user).await.unwrap();
    let role = pb::AuthUserGrantRoleRequest { user: "root".to_owned(), role: "root".to_owned() };
    auth.user_grant_role(role).await.unwrap();
    auth.auth_enable(pb::AuthEnableRequest {}).await.unwrap();

    let endpoints = format!("--discovery-endpoints=http://127.0.0.1:1,{encrypted}");
    let ca = format!("--discovery-cacert={}", ca.display());
    let flags = ["--discovery-token=t", &endpoints, &ca];
    for (user, expected) in [
        ("--discovery-user=root:wrong", "authentication failed, invalid user ID or password"),
        ("--discovery-user=", "user name is empty"),
    ] {
        let mut cluster = founders(1, &[&flags[..], &[user]].concat());
        is_refused(&mut cluster.members[0], expected).await;
    }
    let mut cluster = founders(1, &[&flags[..], &["--discovery-user=root:hush"]].concat());
    cluster.start_all();
    are_one_cluster(&cluster).await;
    assert!(!cluster.members[0].log().contains("hush"));
}

#[tokio::test]
async fn failed_discovery_is_reported_and_writes_nothing() {
    let server = dns_server::serve(|name| match name {
        "_etcd-server._tcp.strangers.example" => Some(vec![("localhost".to_owned(), 1)]),
        name if name.ends_with("broken.example") => None,
        _ => Some(Vec::new()),
    });
    let server = server.await.to_string();
    let srv = |domain: &str| format!("--discovery-srv={domain}.example");
    for (flags, server, expected) in [
        (
            vec![srv("empty")],
            &*server,
            "for _etcd-server-ssl._tcp.empty.example and _etcd-server._tcp.empty.example: no records found",
        ),
        (vec![srv("strangers")], &server, "cannot find local etcd member \\\"m1\\\" in SRV records"),
        (vec![srv("broken")], &server, "records for _etcd-server-ssl._tcp.broken.example: DNS server"),
        (vec![srv("empty")], "localhost", "DETCD_DNS_SERVER: expected address:port of a DNS server"),
        (
            vec![
                "--discovery-token=t".into(),
                "--discovery-endpoints=http://127.0.0.1:1".into(),
                "--initial-cluster-state=existing".into(),
            ],
            &server,
            "discovery URL should not be set when joining existing initial cluster",
        ),
    ] {
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let mut cluster = founders(1, &flags);
        cluster.members[0].set_variable("DETCD_DNS_SERVER", server);
        is_refused(&mut cluster.members[0], expected).await;
    }
}
