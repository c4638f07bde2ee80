//! The member on a real host: descriptor limits, address families, probes and init systems.

use crate::connections::http_requests::{address, get, say};
use detcd_testkit::{Cluster, eventually, free_port, put};
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};

async fn status(address: &str, path: &str) -> u16 {
    let stream = eventually("the port to open", || async { TcpStream::connect(address).await.ok() }).await;
    say(stream, &get(path)).await.status
}

async fn idle_connections(address: &str, count: usize) -> Vec<TcpStream> {
    let mut connections = Vec::new();
    for _ in 0..count {
        let mut stream = TcpStream::connect(address).await.unwrap();
        // The peer port closes surplus connections at once.
        _ = stream.write_all(b"GET /version HTTP/1.1\r\nHost: a\r\n\r\n").await;
        connections.push(stream);
    }
    connections
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "macOS limits the backlog to 128")]
async fn connections_cannot_exhaust_reserved_file_descriptors() {
    let metrics = format!("127.0.0.1:{}", free_port());
    let mut cluster =
        Cluster::of(1, &[&format!("--listen-metrics-urls=http://{metrics}"), "--snapshot-count=2"]);
    let member = &mut cluster.members[0];
    member.start_after("ulimit -n 256 && ulimit -Sn 64");
    member.ready().await;
    member.has_logged("\"file-descriptor-limit\":256").await;
    let mut kv = member.kv();
    kv.put(put("a", "1")).await.unwrap();
    let mut idle = idle_connections(address(&member.client_url), 300).await;
    member.has_logged("connection limit reached").await;
    assert_eq!(status(&metrics, "/livez").await, 200);
    assert!(member.inspect().await.is_some());
    idle.extend(idle_connections(address(&member.peer_url), 100).await);
    idle.extend(idle_connections(&metrics, 100).await);
    for _ in 0..5 {
        kv.put(put("a", vec![0; 1_000_000])).await.unwrap();
    }
    drop(idle);
    member.ready().await;
}

#[tokio::test]
async fn metrics_port_serves_ipv4_and_ipv6_without_quorum() {
    let port = free_port();
    let mut cluster =
        Cluster::of(3, &[&format!("--listen-metrics-urls=http://0.0.0.0:{port}"), "--host-whitelist=a"]);
    let member = &mut cluster.members[0];
    member.start();
    let ipv6 = TcpListener::bind("[::1]:0").await.is_ok().then_some("[::1]");
    for host in ipv6.into_iter().chain(["127.0.0.1"]) {
        for (path, expected) in
            [("/livez", 200), ("/metrics", 200), ("/health?serializable=true", 200), ("/health", 503)]
        {
            assert_eq!(status(&format!("{host}:{port}"), path).await, expected, "{host} {path}");
        }
    }
    member.has_logged("waiting for a leader").await;
    assert!(!member.log().contains("ready to serve client requests"));
    member.ask_to_stop();
    assert!(member.ended().await.success());
}

// Only Linux has abstract sockets.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn abstract_notify_socket_receives_ready() {
    use std::os::linux::net::SocketAddrExt;
    use std::os::unix::net::{SocketAddr, UnixDatagram};
    let name = format!("detcd-test-{}", free_port());
    let socket = UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(&name).unwrap()).unwrap();
    socket.set_read_timeout(Some(detcd_testkit::PATIENCE)).unwrap();
    let mut cluster = Cluster::of(1, &[]);
    cluster.members[0].set_variable("NOTIFY_SOCKET", format!("@{name}"));
    cluster.start_all();
    let mut message = [0; 100];
    socket.recv(&mut message).unwrap();
    assert!(message.starts_with(b"READY=1\n"));
}

#[tokio::test]
async fn data_dir_parent_need_not_be_readable() {
    use std::os::unix::fs::PermissionsExt;
    let parent = tempfile::tempdir().unwrap();
    let set_mode = |mode| std::fs::set_permissions(&parent, std::fs::Permissions::from_mode(mode)).unwrap();
    std::fs::create_dir(parent.path().join("data")).unwrap();
    set_mode(0o111);
    let mut cluster = Cluster::of(1, &[&format!("--data-dir={}/data", parent.path().display())]);
    // Root ignores modes unless it drops these capabilities.
    let unprivileged = "setpriv --bounding-set=-dac_override,-dac_read_search";
    cluster.members[0].start_after(&format!("if {unprivileged} true; then set -- {unprivileged} \"$@\"; fi"));
    cluster.members[0].ready().await;
    cluster.members[0].kv().put(put("a", "1")).await.unwrap();
    set_mode(0o700);
}
