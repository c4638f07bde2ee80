//! Slow-request lines and shutdown, with auth enabled.

use super::{CHEAP, Who, set_up};
use crate::connections::http_requests::{address, say};
use detcd::pb::{AuthenticateRequest, auth_client::AuthClient};
use detcd_testkit::{Cluster, eventually, put};
use tokio::net::TcpStream;

#[tokio::test]
async fn slow_request_log_includes_client_user_and_keys() {
    let cluster = Cluster::alone(&[CHEAP, &["--warning-unary-request-duration=1ns"]].concat()).await;
    let member = &cluster.members[0];
    let tokens = set_up(member).await;
    let line_with = |text: &str| member.log().lines().find(|line| line.contains(text)).map(str::to_owned);
    // Only one line is written per second.
    let grpc = eventually("a line for gRPC", || async {
        member.kv().put(tokens.sign(Who::Owner, put("p/a", "hidden"))).await.unwrap();
        line_with(r#""user":"owner","request content":"key:\"p/a\"","#)
    });
    assert!(grpc.await.contains(r#""remote":"127.0.0.1:"#));
    let body = r#"{"key":"cC8=","range_end":"cDA="}"#;
    let (token, length) = (&tokens.reader, body.len());
    let request = format!(
        "POST /v3/kv/range HTTP/1.1\r\nHost: a\r\nConnection: close\r\nAuthorization: {token}\r\nContent-Length: {length}\r\n\r\n{body}"
    );
    let json = eventually("a line for the gateway", || async {
        say(TcpStream::connect(address(&member.client_url)).await.unwrap(), &request).await;
        line_with(r#""user":"reader","request content":"key:\"p/\" range_end:\"p0\"","#)
    });
    assert!(json.await.contains(r#""remote":"127.0.0.1:"#));
    for secret in ["hidden", "hush", &tokens.owner, &tokens.reader] {
        assert_eq!(line_with(secret), None);
    }
}

#[tokio::test]
async fn shutdown_completes_in_flight_requests() {
    let mut cluster = Cluster::alone(CHEAP).await;
    let member = &cluster.members[0];
    let tokens = set_up(member).await;
    let writers = futures_util::future::join_all((0..8).map(async |writer| {
        let mut kv = member.kv();
        for count in 0.. {
            if (writer, count) == (0, 20) {
                member.ask_to_stop();
            }
            kv.put(tokens.sign(Who::Owner, put("p/a", "1"))).await?;
        }
        Ok::<(), tonic::Status>(())
    }));
    for ended in writers.await {
        let error = ended.unwrap_err();
        assert!(!error.message().contains("etcdserver"), "{error}");
    }
    assert!(cluster.members[0].ended().await.success());
}

/// clientv3 abandons a watch if `Authenticate` returns one of etcd's own error texts.
#[tokio::test]
async fn authenticate_interrupted_by_shutdown_is_retryable() {
    let mut cluster = Cluster::of_three(CHEAP).await;
    set_up(&cluster.members[0]).await;
    cluster.members[1..].iter_mut().for_each(|member| member.kill());
    let member = &cluster.members[0];
    let channel = member.channel();
    let request = AuthenticateRequest { name: "root".to_owned(), password: "hush".to_owned() };
    let mut auth = AuthClient::new(channel.clone());
    let (response, ()) = tokio::join!(biased; auth.authenticate(request), async {
        // A later call on the same connection has returned, so the first one has arrived.
        drop(detcd::pb::kv_client::KvClient::new(channel).range(detcd_testkit::local_range("a")).await);
        member.ask_to_stop();
    });
    let error = response.unwrap_err();
    assert_eq!((error.code(), error.message()), (tonic::Code::Unavailable, "the server is shutting down"));
}
