//! Backups over the wire, and members that are made of them: what `Maintenance.Snapshot` sends and `detcd restore` takes.
//! That etcd's own tools read and write the same files is shown by `etcdutl/run.sh`.

use crate::connections::http_requests::{address, get, say};
use crate::histories::{is_isolated, serves};
use detcd::pb;
use detcd::pb::lease_client::LeaseClient;
use detcd::pb::maintenance_client::MaintenanceClient;
use detcd_testkit::{Cluster, Process, detcd, eventually, local_range, output, put};
use sha2::{Digest, Sha256};
use std::path::{Path, PathBuf};
use std::process::Output;
use tokio::net::TcpStream;

/// Length of the checksum behind the file.
const CHECKSUM_BYTES: usize = 32;

/// The file that a member sends, put together as clients do.
pub(crate) async fn backup(member: &Process) -> Vec<u8> {
    let mut client = MaintenanceClient::new(member.channel());
    let mut messages = client.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    let (mut file, mut lengths, mut left) = (Vec::new(), Vec::new(), Vec::new());
    while let Some(message) = messages.message().await.unwrap() {
        assert_eq!((message.version.as_str(), message.header), ("3.7.0", None));
        lengths.push(message.blob.len());
        left.push(message.remaining_bytes);
        file.extend(message.blob);
    }
    let pages = file.len() - CHECKSUM_BYTES;
    let (checksum, blobs) = lengths.split_last().unwrap();
    assert_eq!(*checksum, CHECKSUM_BYTES, "the checksum has a message of its own");
    assert!(blobs[..blobs.len() - 1].iter().all(|length| *length == 32 * 1024), "{blobs:?}");
    let mut expected = pages as u64;
    for (length, left) in blobs.iter().zip(&left) {
        expected -= *length as u64;
        assert_eq!(*left, expected);
    }
    assert_eq!(left.last(), Some(&0));
    assert_eq!(Sha256::digest(&file[..pages]).as_slice(), &file[pages..]);
    file
}

pub(crate) async fn hash(member: &Process, revision: i64) -> pb::HashKvResponse {
    let mut client = MaintenanceClient::new(member.channel());
    let response = client.hash_kv(pb::HashKvRequest { revision }).await.unwrap().into_inner();
    pb::HashKvResponse { header: None, ..response }
}

/// Runs `detcd restore` for a member that was not started yet.
pub(crate) fn restore(file: &Path, member: &Process, flags: &[&str]) -> Output {
    let Process { name, peer_url, data_dir, .. } = member;
    let mut command = detcd();
    command.arg("restore").arg(file).args(["--name", name]).arg("--data-dir").arg(data_dir);
    command.args(member.flags.iter().find(|flag| flag.starts_with("--initial-cluster=")));
    command.arg(format!("--initial-advertise-peer-urls={peer_url}")).args(flags);
    output(&mut command)
}

/// A member with some history, and a directory for files.
async fn with_history() -> (Cluster, tempfile::TempDir) {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    let mut kv = member.kv();
    let mut leases = LeaseClient::new(member.channel());
    leases.lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 100_000 }).await.unwrap();
    for round in 0..200 {
        let key = format!("key{}", round % 30);
        kv.put(pb::PutRequest { lease: 7 * (round % 2), ..put(key, "v".repeat(500)) }).await.unwrap();
    }
    let delete = pb::DeleteRangeRequest { key: "key3".into(), ..pb::DeleteRangeRequest::default() };
    kv.delete_range(delete).await.unwrap();
    kv.compact(pb::CompactionRequest { revision: 150, physical: false }).await.unwrap();
    (cluster, tempfile::tempdir().unwrap())
}

pub(crate) fn written(dir: &tempfile::TempDir, bytes: &[u8]) -> PathBuf {
    let path = dir.path().join("backup.db");
    std::fs::write(&path, bytes).unwrap();
    path
}

#[tokio::test]
async fn restored_member_has_same_history() {
    let (cluster, dir) = with_history().await;
    let member = &cluster.members[0];
    let file = written(&dir, &backup(member).await);
    let mut other = Cluster::of(1, &[]);
    let restored = &mut other.members[0];
    let said = restore(&file, restored, &[]);
    assert!(said.status.success(), "{said:?}");
    restored.start();
    restored.ready().await;
    // Not of 150, which was compacted to: whoever did that remembers what the hash was before.
    for revision in [0, 151, 160, 202] {
        assert_eq!(hash(restored, revision).await, hash(member, revision).await, "hash of {revision}");
    }
    let all = |revision| pb::RangeRequest { range_end: "z".into(), revision, ..local_range("a") };
    for revision in [0, 150, 170] {
        let [ours, theirs] = [member, restored].map(|member| (member.kv(), all(revision)));
        let (mut ours, mut theirs) = ((ours.0, ours.1), (theirs.0, theirs.1));
        let ours = ours.0.range(ours.1).await.unwrap().into_inner().kvs;
        assert_eq!(theirs.0.range(theirs.1).await.unwrap().into_inner().kvs, ours, "at {revision}");
    }
    let mut leases = LeaseClient::new(restored.channel());
    let asked = pb::LeaseTimeToLiveRequest { id: 7, keys: true };
    let lease = leases.lease_time_to_live(asked).await.unwrap().into_inner();
    assert_eq!((lease.granted_ttl, lease.keys.len()), (100_000, 14));
    // A second restore would take the place of what is there.
    let said = restore(&file, restored, &[]);
    assert_eq!(said.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&said.stderr).contains("is not empty"), "{said:?}");
}

/// Its log is the same as the others', but it begins with another state. It has no writes to lose, so there is no alarm.
#[tokio::test]
async fn member_restored_from_different_backup_is_isolated() {
    let source = Cluster::alone(&[]).await;
    let source = &source.members[0];
    let dir = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::of(3, &["--heartbeat-interval=20", "--election-timeout=200"]);
    for (value, members) in [("old", &cluster.members[2..]), ("new", &cluster.members[..2])] {
        source.kv().put(put("key", value)).await.unwrap();
        let file = written(&dir, &backup(source).await);
        for member in members {
            let said = restore(&file, member, &[]);
            assert!(said.status.success(), "{said:?}");
        }
    }
    let [one, two, odd] = &mut cluster.members[..] else { unreachable!("three members") };
    one.start();
    two.start();
    one.ready().await;
    for _ in 0..64 {
        one.kv().put(put("key", "newest")).await.unwrap();
    }
    for _ in 0..2 {
        odd.start();
        is_isolated(odd).await;
        assert!(!serves(odd).await, "{}", odd.log());
        odd.kill();
    }
    one.kv().put(put("key", "newest")).await.unwrap();
}

#[tokio::test]
async fn truncated_backup_is_rejected_without_writing() {
    let (cluster, dir) = with_history().await;
    let file = backup(&cluster.members[0]).await;
    let other = Cluster::of(1, &[]);
    let restored = &other.members[0];
    let pages = file.len() - CHECKSUM_BYTES;
    for length in [0, 1, 32, 63, 64, 4095, 4096, 8192, 8193, 12_320, pages / 2, pages - 4096, pages - 1] {
        let cut = written(&dir, &file[..length]);
        for flags in [&[][..], &["--skip-hash-check"]] {
            let said = restore(&cut, restored, flags);
            assert_eq!(said.status.code(), Some(1), "{length} bytes, {flags:?}: {said:?}");
            let text = String::from_utf8_lossy(&said.stderr).into_owned();
            assert!(text.contains("backup.db") && text.contains("nothing was written"), "{text}");
            assert!(!restored.data_dir.exists(), "{length} bytes, {flags:?}");
        }
    }
}

/// `etcdutl/run.sh` tests directories written by a real etcd.
#[tokio::test]
async fn database_with_adjacent_wal_requires_readable_wal() {
    let (cluster, dir) = with_history().await;
    let [snap, wal] = ["snap", "wal"].map(|name| dir.path().join(name));
    std::fs::create_dir(&snap).unwrap();
    std::fs::create_dir(&wal).unwrap();
    std::fs::write(snap.join("db"), backup(&cluster.members[0]).await).unwrap();
    std::fs::write(wal.join("0.wal"), [0xff; 64]).unwrap();
    let other = Cluster::of(1, &[]);
    let restored = &other.members[0];
    let said = restore(&snap.join("db"), restored, &[]);
    let text = String::from_utf8_lossy(&said.stderr).into_owned();
    assert!(!said.status.success() && text.contains("0.wal: the record at byte 0 is truncated"), "{text}");
    assert!(!restored.data_dir.exists());
    std::fs::remove_file(wal.join("0.wal")).unwrap();
    let said = restore(&snap.join("db"), restored, &[]);
    assert!(said.status.success(), "{said:?}");
}

#[tokio::test]
async fn snapshot_status_verifies_checksum_if_present() {
    let (cluster, dir) = with_history().await;
    let mut file = backup(&cluster.members[0]).await;
    let status =
        |bytes: &[u8]| output(detcd().args(["util", "snapshot", "status"]).arg(written(&dir, bytes)));
    assert!(status(&file).status.success());
    let value = memchr::memmem::find(&file, b"vvvv").unwrap();
    file[value] = b'w';
    let changed = status(&file);
    assert!(
        !changed.status.success() && String::from_utf8_lossy(&changed.stderr).contains("expected sha256"),
        "{changed:?}"
    );
    assert!(status(&file[..file.len() - CHECKSUM_BYTES]).status.success());
}

#[tokio::test]
async fn leftover_etcd_database_in_data_dir_is_ignored() {
    let (mut cluster, _dir) = with_history().await;
    let member = &mut cluster.members[0];
    member.kill();
    std::fs::remove_file(member.data_dir.join("member/snap/db")).unwrap();
    std::fs::write(member.data_dir.join("member/snap/db"), [0; 4096]).unwrap();
    member.start();
    member.ready().await;
    member.has_logged("ignoring a file that etcd created").await;
    assert_eq!(member.revision().await, 202);
}

#[tokio::test(flavor = "multi_thread")]
async fn etcd_db_placeholder_is_not_mistaken_for_database() {
    let (mut cluster, dir) = with_history().await;
    let member = &mut cluster.members[0];
    let path = member.data_dir.join("member/snap/db");
    let is_copied = || std::fs::copy(&path, dir.path().join("copy.db")).is_ok();
    // k0s requires that it exists, and is no directory.
    assert!(path.exists() && !path.is_dir() && !is_copied());
    member.kill();
    assert!(!is_copied());
    std::fs::remove_file(&path).unwrap();
    std::fs::write(&path, detcd_member::disk::data_dir::OLD_PLACEHOLDER).unwrap();
    let mut restore = detcd();
    restore.arg("restore").arg(&path).arg("--skip-hash-check").arg("--data-dir").arg(dir.path().join("new"));
    assert!(crate::on_call::run(&mut restore).unwrap_err().contains("holds no data"));
    member.start();
    member.ready().await;
    member.kill();
    assert!(path.exists() && !is_copied());
    assert!(crate::on_call::run(&mut restore).unwrap_err().contains("holds no data"));
    std::fs::remove_file(member.data_dir.join("member/meta")).unwrap();
    member.start();
    member.has_logged("member/meta is missing").await;
}

#[tokio::test]
async fn abandoned_backup_releases_its_view() {
    let cluster = Cluster::alone(&[]).await;
    let member = &cluster.members[0];
    // Far more than the HTTP/2 window and the send buffer, so that a backup cannot finish unread.
    for number in 0..16 {
        member.kv().put(put(format!("key{number}"), vec![b'v'; 1 << 20])).await.unwrap();
    }
    let mut client = MaintenanceClient::new(member.channel());
    let mut messages = client.snapshot(pb::SnapshotRequest {}).await.unwrap().into_inner();
    messages.message().await.unwrap();
    let is_held = || async { (oldest_view_seconds(member).await >= 1.0).then_some(()) };
    eventually("the stalled backup to hold its view for a second", is_held).await;
    // The connection stays open: resetting the stream must be enough.
    drop(messages);
    let is_released = || async { (oldest_view_seconds(member).await == 0.0).then_some(()) };
    eventually("the view to be released", is_released).await;
    client.status(pb::StatusRequest {}).await.unwrap();
    backup(member).await;
    member.kv().put(put("key", "value")).await.unwrap();
}

async fn oldest_view_seconds(member: &Process) -> f64 {
    let stream = TcpStream::connect(address(&member.client_url)).await.unwrap();
    let metrics = say(stream, &get("/metrics")).await.body;
    let value = metrics.lines().find_map(|line| line.strip_prefix("detcd_oldest_view_seconds "));
    value.expect("the metric is exported").parse().unwrap()
}
