//! Corrupt files: repairs, the damaged state and `detcd util salvage`.

use super::limits::touch;
use super::responses::watch;
use super::*;
use crate::half_broken::grpc_health_becomes;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use tonic::Code;
use tonic_health::pb::health_check_response::ServingStatus;

#[tokio::test]
async fn corrupt_value_is_reported_and_never_served() {
    let mut cluster = filled(32).await;
    let member = &mut cluster.members[0];
    member.kill();
    let dir = member.data_dir.join("member/values");
    let name = files(&dir, ".val").remove(0);
    fs::File::options().write(true).open(dir.join(&name)).unwrap().write_all_at(b"\xff", 10).unwrap();
    member.add_flag("--corrupt-check-time=100ms");
    member.start();
    member.ready().await;
    member.has_logged("this member is damaged").await;
    assert!(member.log().contains(&format!("{name}: the value of revision 2 at offset 0 is corrupt")));
    assert!(member.log().contains("key/000"));
    http(member, READYZ, "503").await;
    grpc_health_becomes(member, ServingStatus::NotServing).await;
    let mut kv = member.kv();
    let errors = [
        kv.range(local_range("key/000")).await.unwrap_err(),
        kv.range(local_range("key/00")).await.unwrap_err(),
        kv.put(touch("key/000")).await.unwrap_err(),
        kv.delete_range(pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: true })
            .await
            .unwrap_err(),
        watch(member, 2, false).await.message().await.unwrap_err(),
    ];
    for error in errors {
        let text = r#"etcdserver: corrupt cluster: the value of key "key/000" at revision 2 is corrupt"#;
        assert!(error.code() == Code::DataLoss && error.message().starts_with(text), "{error}");
    }
    let body = r#"{"key":"aw==","range_end":"bA=="}"#;
    let post =
        format!("POST /v3/kv/range HTTP/1.0\r\nHost: a\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    http(member, &post, "500").await;
    let intact = member.kv().range(local_range("key/001")).await.unwrap().into_inner();
    assert!(intact.kvs[0].value() == value(1));
    // The documented remedy.
    let revision =
        member.kv().put(put("key/000", value(0))).await.unwrap().into_inner().header.unwrap().revision;
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    member.has_logged("replaced a corrupt value file").await;
    http(member, READYZ, "200").await;
    grpc_health_becomes(member, ServingStatus::Serving).await;
    assert_filled(member, 32).await;
}

/// Flips a byte of the first file with this extension.
fn flip(member: &Process, dir: &str, extension: &str, offset: u64) -> PathBuf {
    let dir = member.data_dir.join("member").join(dir);
    let path = dir.join(files(&dir, extension).remove(0));
    let (file, mut byte) = (fs::File::options().read(true).write(true).open(&path).unwrap(), [0]);
    file.read_exact_at(&mut byte, offset).unwrap();
    file.write_all_at(&[!byte[0]], offset).unwrap();
    path
}

async fn three_filled(count: u8) -> Cluster {
    let mut cluster = Cluster::of(3, &[BUDGET]);
    cluster.members.iter_mut().for_each(Process::start);
    for member in &mut cluster.members {
        member.ready().await;
    }
    for number in 0..count {
        cluster.members[0].kv().put(put(format!("key/{number:03}"), value(number))).await.unwrap();
    }
    for member in &cluster.members {
        let dir = member.data_dir.join("member/values");
        eventually("three flushes", || async { (files(&dir, ".val").len() >= 3).then_some(()) }).await;
    }
    cluster
}

#[tokio::test]
async fn corrupt_values_on_different_members_are_repaired() {
    let cluster = three_filled(32).await;
    let flipped = |(member, number)| flip(member, "values", ".val", number * VALUE_BYTES as u64);
    let paths: Vec<PathBuf> = cluster.members.iter().zip(0..).map(flipped).collect();
    cluster.members[1].kv().put(touch("key/000")).await.unwrap();
    for (member, path) in cluster.members.iter().zip(paths) {
        assert_filled(member, 32).await;
        eventually("the corrupt file is deleted", || async { (!path.exists()).then_some(()) }).await;
        http(member, READYZ, "200").await;
    }
}

#[tokio::test]
async fn startup_repairs_corrupt_index_or_wal_from_peer() {
    let mut cluster = three_filled(32).await;
    for (member, (dir, extension)) in cluster.members.iter_mut().zip([("values", ".idx"), ("wal", ".wal")]) {
        member.kill();
        let newest = member.data_dir.join("member").join(dir);
        files(&newest, ".par").iter().for_each(|name| fs::remove_file(newest.join(name)).unwrap());
        for name in files(&newest, extension) {
            fs::File::options()
                .write(true)
                .open(newest.join(name))
                .unwrap()
                .write_all_at(b"corrupt", 20)
                .unwrap();
        }
        member.start();
        member.ready().await;
        assert!(member.log().contains("replaced the data files with another member's state"));
        restart(member).await;
        member.kv().put(touch("key/000")).await.unwrap();
        assert_filled(member, 32).await;
    }
}

/// Flips a byte of the WAL entry that puts this key.
fn flip_entry(member: &Process, key: &str) {
    let dir = member.data_dir.join("member/wal");
    let path = dir.join(files(&dir, ".wal").pop().unwrap());
    let at = fs::read(&path).unwrap().windows(key.len()).position(|bytes| bytes == key.as_bytes()).unwrap();
    fs::File::options().write(true).open(path).unwrap().write_all_at(b"?", at as u64).unwrap();
}

/// No checkpoint has recorded the incarnations, so the members find them in their logs.
#[tokio::test]
async fn members_repair_each_other_when_all_wals_are_corrupt() {
    let mut cluster = Cluster::of(3, &[]);
    cluster.members.iter_mut().for_each(Process::start);
    for member in &mut cluster.members {
        member.ready().await;
    }
    for number in 0..6 {
        let key = format!("key/{number:03}");
        cluster.members[0].kv().put(put(key.clone(), value(number))).await.unwrap();
        // Each member writes each put in a record of its own.
        for member in &cluster.members {
            member
                .kv()
                .range(pb::RangeRequest { key: key.clone().into(), ..Default::default() })
                .await
                .unwrap();
        }
    }
    cluster.members.iter_mut().for_each(|member| member.kill());
    for (number, member) in cluster.members.iter_mut().enumerate() {
        flip_entry(member, &format!("key/{number:03}"));
        member.start();
    }
    for member in &mut cluster.members {
        member.ready().await;
        assert!(member.log().contains("rewrote the corrupt WAL; no entry was lost"));
        member.kv().put(touch("key/005")).await.unwrap();
        assert_filled(member, 6).await;
    }
}

#[tokio::test]
async fn single_member_survives_corrupt_record_covered_by_checkpoint() {
    for salvages in [false, true] {
        let mut cluster = filled(44).await;
        let member = &mut cluster.members[0];
        let dir = member.data_dir.join("member/values");
        eventually("three flushes", || async { (files(&dir, ".val").len() >= 3).then_some(()) }).await;
        member.kill();
        flip_entry(member, "key/010");
        if salvages {
            assert!(
                output(detcd().args(["util", "salvage", "--data-dir"]).arg(&member.data_dir))
                    .status
                    .success()
            );
        }
        member.start();
        member.ready().await;
        assert_filled(member, 44).await;
    }
}

#[tokio::test]
async fn index_corruption_on_all_members_is_repaired_at_startup() {
    let (mut cluster, mut paths) = (three_filled(32).await, Vec::new());
    cluster.members.iter_mut().for_each(|member| member.kill());
    for member in &mut cluster.members {
        paths.push(flip(member, "values", ".idx", 50));
        member.start();
    }
    for (member, path) in cluster.members.iter_mut().zip(paths) {
        member.ready().await;
        let is_deleted = || !path.exists() && !path.with_extension("par").exists();
        eventually("the corrupt run is deleted", || async { is_deleted().then_some(()) }).await;
        assert_filled(member, 32).await;
    }
}

#[tokio::test]
async fn salvage_reports_missing_meta_missing_segment_and_empty_wal() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    for number in 0..12 {
        member.kv().put(put(format!("key/{number:03}"), value(number))).await.unwrap();
    }
    let (wal, meta) = (member.data_dir.join("member/wal"), member.data_dir.join("member/meta"));
    let remove_segment = || fs::remove_file(wal.join(files(&wal, ".wal").pop().unwrap())).unwrap();
    let faults: [(&dyn Fn(), &str); 3] = [
        // The first segment holds seven values.
        (&remove_segment, "lost any writes after revision 8,"),
        (&|| fs::write(&meta, "corrupt").unwrap(), "member/meta is corrupt"),
        (&remove_segment, "lost any writes after revision"),
    ];
    for (fault, expected) in faults {
        member.kill();
        fault();
        let done = output(detcd().args(["util", "salvage", "--data-dir"]).arg(&member.data_dir));
        assert!(done.status.success() && done.stdout.starts_with(expected.as_bytes()), "{done:?}");
        member.start();
        member.ready().await;
        member.kv().put(touch("key/000")).await.unwrap();
        assert_filled(member, 7).await;
    }
}

#[tokio::test]
async fn corrupt_wal_version_byte_is_repaired() {
    let mut cluster = three_filled(32).await;
    let member = &mut cluster.members[0];
    member.kill();
    flip(member, "wal", ".wal", 8);
    member.start();
    member.ready().await;
    member.kv().put(touch("key/000")).await.unwrap();
    assert_filled(member, 32).await;
}

#[tokio::test]
async fn single_member_replaces_active_wal_segment() {
    let mut cluster = Cluster::alone(&[BUDGET, "--corrupt-check-time=100ms"]).await;
    let member = &mut cluster.members[0];
    let (wal, snap) = (member.data_dir.join("member/wal"), member.data_dir.join("member/snap"));
    let faults: [&dyn Fn(&Process); 3] = [
        &|member| drop(flip(member, "wal", ".wal", 20)),
        &|member| drop(flip(member, "wal", ".wal", 1000)),
        &|_| fs::remove_file(wal.join(files(&wal, ".wal").remove(0))).unwrap(),
    ];
    for (number, fault) in (0..).zip(faults) {
        member.kv().put(put(format!("key/{number:03}"), value(number))).await.unwrap();
        let (corrupt, older) = (files(&wal, ".wal"), files(&snap, ".snap"));
        fault(member);
        eventually("a new segment and new manifests", || async {
            let names = files(&wal, ".wal");
            (names.len() == 1
                && names != corrupt
                && files(&snap, ".snap").iter().all(|name| !older.contains(name)))
            .then_some(())
        })
        .await;
        restart(member).await;
        assert_filled(member, number + 1).await;
    }
}

#[tokio::test]
async fn footer_loss_on_all_members_is_repaired_at_startup() {
    let mut cluster = three_filled(32).await;
    let mut paths = Vec::new();
    for member in &mut cluster.members {
        member.kill();
        let dir = member.data_dir.join("member/values");
        paths.push(dir.join(files(&dir, ".val").remove(0)));
    }
    for (member, path) in cluster.members.iter_mut().zip(&paths) {
        let file = fs::File::options().write(true).open(path).unwrap();
        file.set_len(file.metadata().unwrap().len() - 1).unwrap();
        member.start();
    }
    for (member, path) in cluster.members.iter_mut().zip(paths) {
        member.ready().await;
        eventually("the corrupt file is deleted", || async { (!path.exists()).then_some(()) }).await;
    }
    assert_filled(&cluster.members[2], 32).await;
}

#[tokio::test]
async fn salvage_recovers_lost_values_from_wal() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    // Each stop writes a checkpoint, so both manifests name the first value's file.
    for number in 0..2 {
        member.kv().put(put(format!("key/{number:03}"), value(number))).await.unwrap();
        member.ask_to_stop();
        assert!(member.ended().await.success());
        member.start();
        member.ready().await;
    }
    member.kill();
    remove_all(member, "values", ".val");
    let done = output(detcd().args(["util", "salvage", "--data-dir"]).arg(&member.data_dir));
    assert!(done.status.success() && done.stdout.starts_with(b"recovered 2 values"), "{done:?}");
    member.start();
    member.ready().await;
    assert_filled(member, 2).await;
}

#[tokio::test]
async fn single_member_rewrites_index_after_directory_removal() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    for (number, key) in ["key/a", "key/b", "key/c"].into_iter().enumerate() {
        member.kv().put(put(key, "inline")).await.unwrap();
        if number == 2 {
            fs::remove_dir_all(member.data_dir.join("member/values")).unwrap();
        }
        member.ask_to_stop();
        assert!(member.ended().await.success());
        member.start();
        member.ready().await;
    }
    assert_eq!(member.kv().range(local_range("key/")).await.unwrap().into_inner().count, 3);
    member.has_logged("a data file is missing").await;
}

#[tokio::test]
async fn salvage_lists_lost_key_and_unblocks_single_member() {
    let mut cluster = filled(32).await;
    let member = &mut cluster.members[0];
    // The new WAL has no copy of the values.
    remove_all(member, "wal", ".wal");
    member.ask_to_stop();
    assert!(member.ended().await.success());
    member.start();
    member.ready().await;
    flip(member, "values", ".val", 10);
    let mut kv = member.kv();
    let blocked = tokio::spawn(async move { kv.put(touch("key/000")).await });
    member.has_logged("this member is damaged").await;
    member.kill();
    blocked.await.unwrap().unwrap_err();
    let salvage = |flags: &[&str]| {
        let done = output(detcd().args(["util", "salvage", "--data-dir"]).arg(&member.data_dir).args(flags));
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap()
    };
    for flags in [&["--dry-run"][..], &[]] {
        assert!(salvage(flags).starts_with("lost key \"key/000\" (value of revision 34)\n"));
    }
    assert!(salvage(&[]).starts_with("nothing is lost"));
    member.start();
    member.ready().await;
    assert!(member.kv().range(local_range("key/000")).await.unwrap().into_inner().kvs.is_empty());
    member.kv().put(put("key/000", value(0))).await.unwrap();
    assert_filled(member, 32).await;
}

/// Removes the files of a running member that have this extension.
fn remove_all(member: &Process, dir: &str, extension: &str) {
    let dir = member.data_dir.join("member").join(dir);
    // The member may have removed one itself.
    files(&dir, extension).iter().for_each(|name| _ = fs::remove_file(dir.join(name)));
}

#[tokio::test]
async fn single_member_rewrites_removed_files() {
    let mut cluster = filled(20).await;
    let member = &mut cluster.members[0];
    for (dir, extension) in [("values", ".idx"), ("snap", ".snap"), ("wal", ".wal"), ("", "meta")] {
        // A stop does not wait for the periodic check.
        remove_all(member, dir, extension);
        member.ask_to_stop();
        assert!(member.ended().await.success());
        member.start();
        member.ready().await;
        assert_filled(member, 20).await;
    }
    remove_all(member, "snap", ".snap");
    let dir = member.data_dir.join("member/snap");
    eventually("new manifests", || async { (files(&dir, ".snap").len() == 2).then_some(()) }).await;
    restart(member).await;
    assert_filled(member, 20).await;
}

#[tokio::test]
async fn shutdown_persists_cache_only_values() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    let dir = member.data_dir.join("member");
    let faults = ["true", "rm values/*.val", "for file in values/*.val; do : >$file; done", ": >meta"];
    for (number, fault) in faults.into_iter().enumerate() {
        member.kv().put(put(format!("key/{number}"), vec![7; 2000])).await.unwrap();
        let expected = member.kv().range(local_range("key/")).await.unwrap().into_inner().kvs;
        shell(&dir, fault);
        member.ask_to_stop();
        assert!(member.ended().await.success());
        member.start();
        member.ready().await;
        assert!(
            member.kv().range(local_range("key/")).await.expect(fault).into_inner().kvs == expected,
            "{fault}"
        );
    }
    member.kill();
    let check = || output(detcd().args(["recover", "check", "--", "--data-dir"]).arg(&member.data_dir));
    assert!(check().status.success(), "{:?}", check());
    shell(&dir, "rm values/*.val");
    let failed = check();
    assert!(
        !failed.status.success() && String::from_utf8_lossy(&failed.stderr).contains("salvage"),
        "{failed:?}"
    );
}

fn shell(dir: &std::path::Path, script: &str) {
    assert!(
        std::process::Command::new("sh").args(["-c", script]).current_dir(dir).status().unwrap().success()
    );
}

#[tokio::test]
async fn replaced_or_truncated_wal_is_detected_without_scrub() {
    for fault in ["cp $file ../copy && mv ../copy $file", ": >$file"] {
        let mut cluster = Cluster::alone(&["--corrupt-check-time=0s"]).await;
        let member = &mut cluster.members[0];
        let dir = member.data_dir.join("member/wal");
        let segment = files(&dir, ".wal").remove(0);
        member.kv().put(put("key/before", "")).await.unwrap();
        shell(&dir, &format!("file={segment}; {fault}"));
        member.kv().put(put("key/after", "")).await.unwrap();
        eventually("a new segment", || async { (!dir.join(&segment).exists()).then_some(()) }).await;
        restart(member).await;
        assert_eq!(member.kv().range(local_range("key/")).await.unwrap().into_inner().count, 2, "{fault}");
    }
}

#[tokio::test]
async fn single_member_survives_corrupt_footers_or_adjacent_index_pages() {
    let key = |number: usize| format!("key/{number:05}");
    let value = |number: usize| format!("{number:0500}");
    let mut cluster = Cluster::alone(&[BUDGET, "--unsafe-no-fsync"]).await;
    let member = &mut cluster.members[0];
    let mut revision = 0;
    // Two of three values are overwritten at once, so that the rewritten files have gaps.
    for first in (0..4000).step_by(100) {
        for is_kept in [false, false, true] {
            let op = |number| pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put(
                    key(number),
                    value(number + usize::from(!is_kept)),
                ))),
            };
            let txn =
                pb::TxnRequest { success: (first..first + 100).map(op).collect(), ..Default::default() };
            revision = member.kv().txn(txn).await.unwrap().into_inner().header.unwrap().revision;
        }
    }
    let dir = member.data_dir.join("member/values");
    let first_file = dir.join(files(&dir, ".val").remove(0));
    member.kv().compact(pb::CompactionRequest { revision, physical: true }).await.unwrap();
    eventually("the first file is rewritten", || async { (!first_file.exists()).then_some(()) }).await;
    member.ask_to_stop();
    member.ended().await;
    let zero = |name: String, from_end_bytes: u64, length: u64| {
        let file = fs::File::options().write(true).open(dir.join(name)).unwrap();
        let size_bytes = file.metadata().unwrap().len();
        let offset = size_bytes.saturating_sub(from_end_bytes);
        file.write_all_at(&vec![0; length.min(size_bytes - offset) as usize], offset).unwrap();
    };
    files(&dir, ".val").into_iter().for_each(|name| zero(name, 36, 36));
    files(&dir, ".idx").into_iter().for_each(|name| zero(name, 20_000, 8192));
    member.start();
    member.ready().await;
    let found = member.kv().range(local_range("key/")).await.unwrap().into_inner().kvs;
    assert!(
        found.iter().map(|kv| kv.value().to_vec()).eq((0..4000).map(|number| value(number).into_bytes()))
    );
    member.has_logged("replaced a corrupt value file").await;
}
