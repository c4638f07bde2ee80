//! The storage engine as operators see it: disk use, backups and `detcd convert`.

pub(crate) mod limits;
mod repair;
mod responses;

use crate::disk::files;
use crate::restore::{backup, hash, restore};
use detcd::pb;
use detcd_testkit::{Cluster, Process, detcd, eventually, local_range, output, put};
use std::fs;
use std::process::Output;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Write buffers of 1 MiB, a cache of 8 MiB, and an index of at most 24 MiB.
const BUDGET: &str = "--memory-budget-bytes=67108864";
const READYZ: &str = "GET /readyz HTTP/1.0\r\nHost: a\r\n\r\n";
const MIB: u64 = 1024 * 1024;
const VALUE_BYTES: usize = 128 * 1024;

fn value(number: u8) -> Vec<u8> {
    (0..VALUE_BYTES).map(|at| number.wrapping_add((at / 251) as u8)).collect()
}

/// A member with `count` values, most of them in value files.
async fn filled(count: u8) -> Cluster {
    let cluster = Cluster::alone(&[BUDGET]).await;
    for number in 0..count {
        cluster.members[0].kv().put(put(format!("key/{number:03}"), value(number))).await.unwrap();
    }
    let dir = cluster.members[0].data_dir.join("member/snap");
    eventually("a checkpoint", || async { (files(&dir, ".snap").len() >= 2).then_some(()) }).await;
    cluster
}

async fn assert_filled(member: &Process, count: u8) {
    let mut kv = member.kv().max_decoding_message_size(usize::MAX);
    let found = kv.range(local_range("key/")).await.unwrap().into_inner().kvs;
    assert!(found.iter().map(|kv| kv.value().to_vec()).eq((0..count).map(value)), "{} keys", found.len());
}

fn stored_bytes(member: &Process) -> u64 {
    let entries = fs::read_dir(member.data_dir.join("member/values")).unwrap();
    entries.filter_map(|entry| Some(entry.ok()?.metadata().ok()?.len())).sum()
}

async fn restart(member: &mut Process) {
    member.kill();
    member.start();
    member.ready().await;
}

fn convert(member: &Process) -> Output {
    output(detcd().args(["convert", "--to-format=1", "--data-dir"]).arg(&member.data_dir))
}

#[tokio::test]
async fn disk_usage_drops_after_delete_and_compaction() {
    let mut cluster = filled(200).await;
    let member = &mut cluster.members[0];
    restart(member).await;
    // The response is larger than the budget allows to load at once.
    assert_filled(member, 200).await;
    assert!(stored_bytes(member) > 20 * MIB);
    let delete = pb::DeleteRangeRequest { key: "key/016".into(), range_end: "l".into(), prev_kv: false };
    let revision = member.kv().delete_range(delete).await.unwrap().into_inner().header.unwrap().revision;
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    eventually("less than twice the live data", || async { (stored_bytes(member) < 4 * MIB).then_some(()) })
        .await;
    restart(member).await;
    assert_filled(member, 16).await;
}

/// Sends an HTTP request, and returns the connection after the headers of the response.
async fn http(member: &Process, request: &str, status: &str) -> TcpStream {
    let mut stream = TcpStream::connect(member.client_url.trim_start_matches("http://")).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap().into());
    }
    assert_eq!(head.split(' ').nth(1), Some(status), "{head}");
    stream
}

#[tokio::test]
async fn backup_of_value_files_restores_same_state() {
    let cluster = filled(40).await;
    let (dir, mut restored) = (tempfile::tempdir().unwrap(), Cluster::of(1, &[BUDGET]));
    let file = dir.path().join("backup.db");
    fs::write(&file, backup(&cluster.members[0]).await).unwrap();
    let member = &mut restored.members[0];
    assert!(restore(&file, member, &[]).status.success());
    member.start();
    member.ready().await;
    assert_filled(member, 40).await;
    assert_eq!(hash(member, 0).await, hash(&cluster.members[0], 0).await);
}

#[tokio::test]
async fn conversion_to_format_1_is_reversed_at_next_start() {
    let mut cluster = filled(32).await;
    let member = &mut cluster.members[0];
    let refused = convert(member);
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8(refused.stderr).unwrap().contains("is locked by another process"));
    member.kill();
    let meta = member.data_dir.join("member/meta");
    for _ in 0..2 {
        let converted = convert(member);
        assert!(converted.status.success(), "{converted:?}");
        assert!(fs::read_to_string(&meta).unwrap().contains("format 1\n"));
        assert!(!member.data_dir.join("member/values").exists());
    }
    member.start();
    member.ready().await;
    assert_filled(member, 32).await;
    assert!(fs::read_to_string(&meta).unwrap().contains("format 5\n"));
    assert!(member.log().contains("converting the snapshot to the current directory format"));
}
