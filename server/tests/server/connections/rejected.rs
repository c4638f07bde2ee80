//! Clients that etcd accepts and that h2 or rustls reject. They are served, or the log says what to do.

use super::http_requests::address;
use detcd_testkit::Cluster;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

#[tokio::test]
async fn malformed_authority_from_clientv3_3_5_0_is_logged() {
    let cluster = Cluster::alone(&[]).await;
    // HPACK: POST and http from the static table, then literal values for :path and :authority.
    let mut fields = vec![0x83, 0x86];
    for (name, value) in [(4, "/etcdserverpb.KV/Range"), (1, "#initially=[127.0.0.1:2379]")] {
        fields.extend([name, value.len() as u8]);
        fields.extend(value.bytes());
    }
    let (settings, headers) = ([0, 0, 0, 4, 0, 0, 0, 0, 0], [0, 0, fields.len() as u8, 1, 4, 0, 0, 0, 1]);
    let mut client = TcpStream::connect(address(&cluster.members[0].client_url)).await.unwrap();
    client
        .write_all(&[&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &settings, &headers, &fields].concat())
        .await
        .unwrap();
    let line =
        format!(r#""rejected a malformed HTTP/2 request","remote-addr":"{}""#, client.local_addr().unwrap());
    cluster.members[0].has_logged(&line).await;
    cluster.members[0].has_logged("upgrade Go's clientv3").await;
}

#[tokio::test]
async fn server_name_with_port_gets_server_hello() {
    let (cluster, url) = super::tls::with_tls_and_without(&["--auto-tls".to_owned()]).await;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    // rustls cannot send such a name, so the colon is patched in.
    let (name, mut hello) = ("localhost-2379", Vec::new());
    ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap().write_tls(&mut hello).unwrap();
    let offset = hello.windows(name.len()).position(|bytes| bytes == name.as_bytes()).unwrap();
    hello[offset + "localhost".len()] = b':';
    let mut client = TcpStream::connect(address(&url)).await.unwrap();
    client.write_all(&hello).await.unwrap();
    let mut start = [0; 6];
    client.read_exact(&mut start).await.unwrap();
    assert_eq!(
        (start[0], start[5]),
        (22, 2),
        "a handshake record with a ServerHello: {}",
        cluster.members[0].log_end()
    );
}
