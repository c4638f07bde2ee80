//! `/debug/pprof/`: what runs in a member that is busy.

use super::http_requests::{address, get, say};
use detcd_testkit::{Cluster, Process, eventually, put};
use flate2::read::GzDecoder;
use futures_util::future::select;
use std::io::Read;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

async fn connect(member: &Process) -> TcpStream {
    TcpStream::connect(address(&member.client_url)).await.unwrap()
}

/// The texts of a profile of a second, unzipped; `None` where there is another one.
async fn profile(member: &Process) -> Option<String> {
    let mut stream = connect(member).await;
    stream.write_all(get("/debug/pprof/profile?seconds=1").as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    stream.read_to_end(&mut answer).await.unwrap();
    let end = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").unwrap() + 4;
    let head = String::from_utf8(answer[..end].to_vec()).unwrap();
    if head.starts_with("HTTP/1.1 500 ") {
        return None;
    }
    assert!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
    assert!(head.contains("content-type: application/octet-stream\r\n"), "{head}");
    let mut profile = Vec::new();
    GzDecoder::new(&answer[end..]).read_to_end(&mut profile).unwrap();
    Some(String::from_utf8_lossy(&profile).into_owned())
}

#[tokio::test]
async fn cpu_profile_contains_member_symbols() {
    let cluster = Cluster::alone(&["--enable-pprof"]).await;
    let member = &cluster.members[0];
    let mut kv = member.kv();
    let busy = tokio::spawn(async move { while kv.put(put("a", vec![0; 10_000])).await.is_ok() {} });
    let found = eventually("a profile that names what runs", async || {
        profile(member).await.filter(|profile| profile.contains("detcd_member::"))
    })
    .await;
    for text in ["samples", "nanoseconds", "thread"] {
        assert!(found.contains(text), "{text}");
    }
    busy.abort();
}

#[tokio::test]
async fn only_one_profile_runs_and_disconnect_cancels_it() {
    let cluster = Cluster::alone(&["--enable-pprof"]).await;
    let member = &cluster.members[0];
    let long = async || say(connect(member).await, &get("/debug/pprof/profile?seconds=600")).await;
    let (refused, other) = select(Box::pin(long()), Box::pin(long())).await.factor_first();
    let in_use = "Could not enable CPU profiling: cpu profiling already in use\n";
    assert_eq!((refused.status, refused.body.as_str()), (500, in_use));
    drop(other);
    eventually("another to be had", async || profile(member).await).await;
}

#[tokio::test]
async fn only_cpu_profile_is_served_and_only_with_flag() {
    let cluster = Cluster::alone(&["--enable-pprof"]).await;
    let member = &cluster.members[0];
    for (path, status, text) in [
        ("/debug/pprof/", 200, "only the CPU profile is available: /debug/pprof/profile?seconds=30"),
        (
            "/debug/pprof/heap",
            404,
            "Unknown profile: only the CPU profile is available: /debug/pprof/profile",
        ),
        ("/debug/pprof/profile?seconds=601", 400, "seconds: expected at most 600"),
    ] {
        let answer = say(connect(member).await, &get(path)).await;
        assert_eq!(answer.status, status, "{path}: {answer:?}");
        assert!(answer.body.starts_with(text), "{path}: {answer:?}");
    }
    let without = Cluster::alone(&[]).await;
    let answer = say(connect(&without.members[0]).await, &get("/debug/pprof/profile?seconds=1")).await;
    assert_eq!((answer.status, answer.body.as_str()), (404, "404 page not found\n"));
}
