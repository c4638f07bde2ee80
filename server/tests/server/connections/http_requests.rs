//! HTTP/1.1 as curl and load balancers speak it: one request, one answer, and what is no request.

use detcd_testkit::{Cluster, PATIENCE, Process};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// An answer as it came: its first line, its headers in lower case, its body.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

/// Says this and reads to the end.
pub(crate) async fn say(mut stream: impl AsyncRead + AsyncWrite + Unpin, text: &str) -> Answer {
    let exchange = async {
        stream.write_all(text.as_bytes()).await.unwrap();
        let mut answer = Vec::new();
        // A server that has answered may close without waiting for what it did not want to hear.
        _ = stream.read_to_end(&mut answer).await;
        String::from_utf8_lossy(&answer).into_owned()
    };
    let answer = timeout(PATIENCE, exchange).await.expect("an answer in time");
    let (head, body) = answer.split_once("\r\n\r\n").unwrap_or((&answer, ""));
    let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    Answer { status, head: head.to_lowercase(), body: body.to_owned() }
}

pub(crate) fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")
}

pub(crate) fn address(url: &str) -> &str {
    url.split_once("://").unwrap().1
}

async fn ask(member: &Process, text: &str) -> Answer {
    say(TcpStream::connect(address(&member.client_url)).await.unwrap(), text).await
}

#[tokio::test]
async fn client_receives_response_although_body_is_unread() {
    let cluster = Cluster::alone(&[]).await;
    let mut stream = TcpStream::connect(address(&cluster.members[0].client_url)).await.unwrap();
    let body = "a".repeat(5_000_000);
    let post =
        format!("POST /nowhere HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(post.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 404 "), "{answer}");
}

#[tokio::test]
async fn half_closed_client_receives_full_response() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let post = async |path: &str, body: &str| {
        let mut stream = TcpStream::connect(address(&member.client_url)).await.unwrap();
        let request =
            format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.shutdown().await.unwrap();
        say(stream, "").await
    };
    for _ in 0..30 {
        assert_eq!(post("/v3/kv/put", r#"{"key":"YQ=="}"#).await.status, 200);
    }
    let value = "A".repeat(1_000_000);
    for key in ["Yg==", "Yw==", "ZA==", "ZQ==", "Zg==", "Zw=="] {
        assert_eq!(post("/v3/kv/put", &format!(r#"{{"key":"{key}","value":"{value}"}}"#)).await.status, 200);
    }
    let all = post("/v3/kv/range", r#"{"key":"AA==","range_end":"AA=="}"#).await;
    assert!(all.body.len() > 6 * value.len() && all.body.ends_with("\r\n0\r\n\r\n"), "{}", all.head);
    let mut stream = TcpStream::connect(address(&member.client_url)).await.unwrap();
    stream.write_all(b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n{").await.unwrap();
    stream.shutdown().await.unwrap();
    let truncated = say(stream, "").await;
    assert!(truncated.status == 400 && truncated.body.contains("unexpected EOF"), "{truncated:?}");
    // It looks like a client that has gone, so its watch must end.
    post("/v3/watch", r#"{"create_request":{"key":"YQ=="}}"#).await;
}

#[tokio::test]
async fn connection_survives_delayed_end_of_body() {
    let cluster = Cluster::alone(&[]).await;
    let mut stream = TcpStream::connect(address(&cluster.members[0].client_url)).await.unwrap();
    stream.set_nodelay(true).unwrap();
    for path in ["/v3/kv/put", "/v3/maintenance/status", "/nowhere", "/health"] {
        let head = format!("POST {path} HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n");
        for piece in [&format!("{head}e\r\n{{\"key\":\"YQ==\"}}\r\n"), "1\r\n\n\r\n", "0\r\n\r\n"] {
            stream.write_all(piece.as_bytes()).await.unwrap();
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    }
    let rest = say(stream, &get("/livez")).await;
    let statuses = Vec::from_iter(rest.body.split("HTTP/1.1 ").skip(1).map(|response| &response[..3]));
    assert_eq!((rest.status, statuses), (200, vec!["200", "404", "405", "200"]), "{rest:?}");
}

#[tokio::test]
async fn health_and_version_endpoints_match_etcd() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let readyz =
        "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n[+]non_learner ok\n";
    for (path, status, body) in [
        ("/health", 200, "{\"health\":\"true\",\"reason\":\"\"}".to_owned()),
        (
            "/health?serializable=true&exclude=NOSPACE",
            200,
            "{\"health\":\"true\",\"reason\":\"\"}".to_owned(),
        ),
        (
            "/version",
            200,
            "{\"etcdserver\":\"3.7.5\",\"etcdcluster\":\"3.7.0\",\"storage\":\"3.7.0\"}".to_owned(),
        ),
        ("/livez", 200, "ok\n".to_owned()),
        ("/readyz?verbose", 200, format!("{readyz}ok\n")),
        (
            "/readyz?verbose&exclude=non_learner&exclude=nothing",
            200,
            readyz.replace("[+]non_learner ok\n", "ok\n"),
        ),
        ("/readyz/linearizable_read?verbose", 200, "[+]linearizable_read ok\nok\n".to_owned()),
        ("/livez/linearizable_read", 404, "404 page not found\n".to_owned()),
        ("/", 404, "404 page not found\n".to_owned()),
        ("/health/", 404, "404 page not found\n".to_owned()),
    ] {
        let answer = ask(member, &get(path)).await;
        assert_eq!((answer.status, answer.body.as_str()), (status, body.as_str()), "{path}: {answer:?}");
        assert!(answer.head.contains("access-control-allow-origin: *"), "{path}: {answer:?}");
    }
    for path in ["/health", "/version", "/readyz"] {
        let answer = ask(member, &get(path).replace("GET", "POST")).await;
        assert_eq!((answer.status, answer.body.as_str()), (405, "Method Not Allowed\n"));
        assert!(answer.head.contains("allow: get"), "{answer:?}");
    }
}

#[tokio::test]
async fn debug_vars_matches_go_expvar() {
    let cluster = Cluster::alone(&["--discovery-password=hush"]).await;
    let answer = ask(&cluster.members[0], &get("/debug/vars")).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert!(answer.head.contains("content-type: application/json; charset=utf-8"), "{answer:?}");
    for part in ["\"cmdline\": [", "--discovery-password=***", "\"raftState\":\"StateLeader\"", "\"Sys\":"] {
        assert!(answer.body.contains(part), "{part}: {answer:?}");
    }
    assert!(!answer.body.contains("hush") && !answer.body.contains("null"), "{answer:?}");
}

#[tokio::test]
async fn leaderless_member_is_live_but_unhealthy() {
    let mut cluster = Cluster::of_three(&[]).await;
    cluster.members[1].kill();
    cluster.members[2].kill();
    let member = &cluster.members[0];
    detcd_testkit::eventually("the leader to be missed", || async {
        (member.status().await?.leader == 0).then_some(())
    })
    .await;
    let health = ask(member, &get("/health")).await;
    assert_eq!(
        (health.status, health.body.as_str()),
        (503, "{\"health\":\"false\",\"reason\":\"RAFT NO LEADER\"}\n")
    );
    assert_eq!(ask(member, &get("/health?serializable=true")).await.status, 200);
    assert_eq!(ask(member, &get("/livez")).await.status, 200);
    let ready = ask(member, &get("/readyz?exclude=linearizable_read")).await;
    assert_eq!(ready.status, 200, "{ready:?}");
}

#[tokio::test]
async fn members_endpoint_is_served_on_peer_port() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let header = member.status().await.unwrap().header.unwrap();
    let peers = TcpStream::connect(address(&member.peer_url)).await.unwrap();
    let answer = say(peers, &get("/members")).await;
    assert_eq!(answer.status, 200);
    assert!(
        answer.head.contains(&format!("\r\nx-etcd-cluster-id: {:x}\r\n", header.cluster_id)),
        "{answer:?}"
    );
    let told: serde_json::Value = serde_json::from_str(&answer.body).unwrap();
    let expected = serde_json::json!([{
        "id": header.member_id, "peerURLs": [member.peer_url], "name": "m1", "clientURLs": [member.client_url],
    }]);
    assert_eq!(told, expected);
    let clients = TcpStream::connect(address(&member.client_url)).await.unwrap();
    assert_eq!(say(clients, &get("/members")).await.status, 404);
}

#[tokio::test]
async fn bad_http_requests_do_not_affect_member() {
    let cluster = Cluster::alone(&["--host-whitelist=localhost,127.0.0.1"]).await;
    let member = &cluster.members[0];
    let headers: String = (0..1_000).map(|number| format!("x-{number}: 1\r\n")).collect();
    let long = format!("x: {}\r\n", "a".repeat(1_000_000));
    for (what, text, status) in [
        ("many headers", get("/health").replace("Connection", &format!("{headers}Connection")), 431),
        ("a long header", get("/health").replace("Connection", &format!("{long}Connection")), 431),
        ("no HTTP", "HELO example\r\n\r\n".to_owned(), 400),
        (
            "a name that is not on the list",
            get("/health").replace("Host: localhost", "Host: evil.example"),
            421,
        ),
        (
            "a body that nobody reads",
            get("/health").replace("\r\n\r\n", "\r\nContent-Length: 5\r\n\r\nhello"),
            200,
        ),
    ] {
        let answer = ask(member, &text).await;
        assert_eq!(answer.status, status, "{what}: {answer:?}");
    }
    assert_eq!(ask(member, &get("/health")).await.status, 200);
}

pub(crate) fn post(path: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
    )
}

#[tokio::test]
async fn json_gateway_serves_put_range_and_watch() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let put = ask(member, &post("/v3/kv/put", r#"{"key":"Zm9v","value":"YmFy"}"#)).await;
    assert_eq!(put.status, 200, "{put:?}");
    assert!(put.body.contains(r#""revision":"2""#), "{put:?}");
    let range = ask(member, &post("/v3/kv/range", r#"{"key":"Zm9v"}"#)).await;
    assert!(
        range.body.contains(
            r#""kvs":[{"key":"Zm9v","create_revision":"2","mod_revision":"2","version":"1","value":"YmFy"}]"#
        ),
        "{range:?}"
    );
    // The watch's stream ends when the client does: it says what it has to say at once.
    let mut watch = TcpStream::connect(address(&member.client_url)).await.unwrap();
    let asked = post("/v3/watch", r#"{"create_request":{"key":"Zm9v","start_revision":"1"}}"#);
    watch.write_all(asked.as_bytes()).await.unwrap();
    let mut told = String::new();
    let events = async {
        while !told.contains(r#""events":[{"kv":{"key":"Zm9v""#) {
            let mut bytes = [0; 1024];
            let length = watch.read(&mut bytes).await.unwrap();
            assert_ne!(length, 0, "the watch ended: {told}");
            told.push_str(std::str::from_utf8(&bytes[..length]).unwrap());
        }
    };
    timeout(PATIENCE, events).await.expect("the event in time");
    assert!(told.contains(r#"{"result":{"header":"#), "{told}");
}

#[tokio::test]
async fn console_is_served_only_if_enabled_with_gateway() {
    for (flags, status) in
        [(&["--console=off"][..], 404), (&["--enable-grpc-gateway=false"], 404), (&[], 200)]
    {
        let cluster = Cluster::alone(flags).await;
        let answer = ask(&cluster.members[0], &get("/console/")).await;
        assert_eq!(answer.status, status, "{flags:?}: {answer:?}");
    }
}

#[tokio::test]
async fn bad_json_requests_are_rejected() {
    let cluster = Cluster::alone(&["--max-request-bytes=1000000"]).await;
    let member = &cluster.members[0];
    let deep = format!(
        "{{\"success\":{}{}}}",
        "[{\"request_txn\":{\"success\":".repeat(10_000),
        "[]}}]".repeat(10_000)
    );
    let large = format!("{{\"key\":\"AA==\",\"value\":\"{}\"}}", "A".repeat(3_000_000));
    let huge = format!("{{\"key\":\"{}\"}}", "A".repeat(5_000_000));
    for (what, path, body, status) in [
        ("nested deeply", "/v3/kv/txn", deep.as_str(), 400),
        ("a message above the limit", "/v3/kv/put", large.as_str(), 429),
        ("text far above it", "/v3/kv/put", huge.as_str(), 429),
        ("no JSON", "/v3/kv/put", "key=a&value=b", 400),
        ("a method that there is not", "/v3/kv/rename", "{}", 404),
    ] {
        let answer = ask(member, &post(path, body)).await;
        assert_eq!(answer.status, status, "{what}: {answer:?}");
    }
    let without = Cluster::alone(&["--enable-grpc-gateway=false"]).await;
    assert_eq!(ask(&without.members[0], &post("/v3/kv/range", "{}")).await.status, 404);
}

#[tokio::test]
async fn json_call_honors_grpc_timeout() {
    let cluster = Cluster::alone(&[]).await;
    let post = |path: &str, timeout: &str, body: &str| {
        let length = body.len();
        format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nGrpc-Timeout: {timeout}\r\n\
             Content-Length: {length}\r\n\r\n{body}"
        )
    };
    let watch = post("/v3/watch", "300m", "{\"create_request\":{\"key\":\"YQ==\"}}");
    let answer = ask(&cluster.members[0], &watch).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    assert!(answer.body.contains("\"created\":true"), "{answer:?}");
    assert!(answer.body.contains("\"error\":{\"code\":4,"), "{answer:?}");
    assert!(answer.body.contains("context deadline exceeded"), "{answer:?}");
    // There is nobody to observe.
    let answer = ask(&cluster.members[0], &post("/v3/election/observe", "200m", "{\"name\":\"YQ==\"}")).await;
    assert_eq!(answer.status, 504, "{answer:?}");
    assert!(answer.body.contains("{\"error\":{\"code\":4,"), "{answer:?}");
    // Nobody waits so long for a lock that another has.
    let lock = |timeout| post("/v3/lock/lock", timeout, "{\"name\":\"bA==\"}");
    assert_eq!(ask(&cluster.members[0], &lock("10S")).await.status, 200);
    let answer = ask(&cluster.members[0], &lock("200m")).await;
    assert_eq!(answer.status, 504, "{answer:?}");
    let answer = ask(&cluster.members[0], &lock("soon")).await;
    assert_eq!(answer.status, 400, "{answer:?}");
    assert!(answer.body.contains("invalid grpc-timeout: soon"), "{answer:?}");
}

#[tokio::test]
async fn each_watch_response_is_one_http_chunk() {
    use detcd::pb::DeleteRangeRequest;
    use tokio::io::{AsyncBufReadExt, BufReader};

    const KEYS: usize = 4097;
    let cluster = Cluster::alone(&["--unsafe-no-fsync"]).await;
    let member = &cluster.members[0];
    crate::storage::limits::put_small_keys(member, 0..KEYS).await.unwrap();
    let mut stream = BufReader::new(TcpStream::connect(address(&member.client_url)).await.unwrap());
    let body = r#"{"create_request":{"key":"AA==","range_end":"AA==","prev_kv":true}}"#;
    let request =
        format!("POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    while stream.read_line(&mut String::new()).await.unwrap() > 2 {}
    let mut next_chunk = async || {
        let mut size = String::new();
        stream.read_line(&mut size).await.unwrap();
        let mut chunk = vec![0; usize::from_str_radix(size.trim(), 16).unwrap() + 2];
        stream.read_exact(&mut chunk).await.unwrap();
        serde_json::from_slice::<serde_json::Value>(&chunk).unwrap()["result"].take()
    };
    assert_eq!(next_chunk().await["created"], true);
    let delete = DeleteRangeRequest { key: "\0".into(), range_end: "\0".into(), prev_kv: false };
    member.kv().delete_range(delete).await.unwrap();
    assert_eq!(next_chunk().await["events"].as_array().unwrap().len(), KEYS);
}
