//! One copy of a data directory is written over another, as `tar` and `rsync` do without further options.

use crate::disk::files;
use crate::histories::keys;
use crate::on_call::run;
use crate::recovery_steps::{replaced, wipe, write};
use crate::releases::fixture;
use crate::volumes::{KEYS, copy, fill};
use detcd_testkit::{Cluster, Process, detcd, eventually, put};
use std::fs;
use std::path::{Path, PathBuf};

async fn stop(member: &mut Process) {
    member.ask_to_stop();
    assert!(member.ended().await.success());
}

async fn back_up(member: &mut Process, name: &str) -> PathBuf {
    stop(member).await;
    let backup = member.data_dir.with_extension(name);
    copy(&member.data_dir, &backup);
    backup
}

/// Releases before 0.1.2 write none.
fn remove_inventory(data_dir: &Path) {
    fs::remove_file(data_dir.join("member/inventory")).unwrap();
}

/// Two starts must find this many keys.
async fn write_over(member: &mut Process, backup: &Path, count: i64) {
    copy(&backup.join("."), &member.data_dir);
    for _ in 0..2 {
        member.start();
        write(member, "other").await;
        assert_eq!(keys(member).await, count);
        stop(member).await;
    }
    let names = fs::read_dir(member.data_dir.join("member")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(names.filter(|name| name.to_string_lossy().starts_with("stopped-")).count(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn older_copy_starts_and_newer_checkpoint_is_set_aside() {
    for has_crashed in [false, true] {
        let mut cluster = Cluster::alone(&["--snapshot-count=5"]).await;
        let member = &mut cluster.members[0];
        fill(member).await;
        let backup = back_up(member, "older").await;
        member.start();
        write(member, "k-later").await;
        // Enough for several checkpoints.
        for _ in 0..5 {
            fill(member).await;
        }
        if has_crashed {
            member.kill()
        } else {
            stop(member).await
        }
        write_over(member, &backup, KEYS).await;

        let [kept] = &replaced(member)[..] else { panic!("crashed {has_crashed}: {}", member.log()) };
        fs::remove_dir_all(kept.join("member/wal")).unwrap();
        fs::create_dir(kept.join("member/wal")).unwrap();
        run(detcd().args(["util", "salvage", "--data-dir"]).arg(kept)).unwrap();
        fs::remove_dir_all(member.data_dir.join("member")).unwrap();
        fs::rename(kept.join("member"), member.data_dir.join("member")).unwrap();
        member.start();
        assert_eq!(keys(member).await, KEYS + 1, "crashed {has_crashed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn older_copy_starts_after_the_wal_has_moved_to_another_segment() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    fill(member).await;
    let backup = back_up(member, "older").await;
    member.start();
    write(member, "k-later").await;
    while !member.data_dir.join("member/wal/0000000000000002.wal").exists() {
        member.kv().put(put("large", vec![7; 200_000])).await.unwrap();
    }
    stop(member).await;
    copy(&backup.join("."), &member.data_dir);
    run(detcd().args(["recover", "check", "--", "--data-dir"]).arg(&member.data_dir)).unwrap();
    write_over(member, &backup, KEYS).await;
    let [kept] = &replaced(member)[..] else { panic!("{}", member.log()) };
    assert!(kept.join("member/wal/0000000000000002.wal").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_of_killed_member_starts_over_its_later_directory() {
    for large_puts in [0, 10] {
        let mut cluster = Cluster::alone(&[]).await;
        let member = &mut cluster.members[0];
        fill(member).await;
        member.kill();
        let backup = member.data_dir.with_extension("killed");
        copy(&member.data_dir, &backup);
        let inventory = fs::read_to_string(backup.join("member/inventory")).unwrap();
        assert!(
            inventory
                .starts_with("running 0000000000000001-0000000000000001-0000000000000000-0000000000000001\n"),
            "{inventory}"
        );
        member.start();
        write(member, "k-later").await;
        for _ in 0..large_puts {
            member.kv().put(put("large", vec![7; 200_000])).await.unwrap();
        }
        stop(member).await;
        write_over(member, &backup, KEYS).await;
        let [kept] = &replaced(member)[..] else { panic!("{large_puts} puts: {}", member.log()) };
        assert_eq!(files(&kept.join("member/snap"), ".snap").len(), 1, "{large_puts} puts");
    }
}

/// Leaves a directory that an older copy was written over, and returns that copy.
async fn mix(member: &mut Process) -> PathBuf {
    fill(member).await;
    let backup = back_up(member, "older").await;
    member.start();
    write(member, "k-later").await;
    stop(member).await;
    copy(&backup.join("."), &member.data_dir);
    backup
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_and_convert_require_a_start_first() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    let backup = mix(member).await;
    let commands: [&[&str]; 2] = [&["util", "salvage"], &["convert", "--to-format=4"]];
    for command in commands {
        let error = run(detcd().args(command).arg("--data-dir").arg(&member.data_dir)).unwrap_err();
        assert!(error.contains("start and stop the member once"), "{error}");
    }
    write_over(member, &backup, KEYS).await;
    for command in commands {
        run(detcd().args(command).arg("--data-dir").arg(&member.data_dir)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn copy_over_a_new_installation_saves_none_of_its_own_files() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    fill(member).await;
    member.kv().put(put("large", vec![7; 1_200_000])).await.unwrap();
    let backup = back_up(member, "used").await;
    wipe(member);
    member.start();
    write(member, "other").await;
    stop(member).await;
    write_over(member, &backup, KEYS).await;
    let [kept] = &replaced(member)[..] else { panic!("{}", member.log()) };
    assert_eq!(files(&kept.join("member/values"), ".val"), [""; 0]);
    assert!(!kept.join("member/wal/0000000000000002.wal").exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_snapshot_starts_over_the_old_directory() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    let [file, restored] = ["db", "restored"].map(|extension| member.data_dir.with_extension(extension));
    fill(member).await;
    run(detcd().args(["ctl", "--endpoints", &member.client_url, "snapshot", "save"]).arg(&file)).unwrap();
    write(member, "k-later").await;
    stop(member).await;
    let peer = format!("--initial-advertise-peer-urls={}", member.peer_url);
    let flags = ["--name=m1", &peer, &format!("--initial-cluster=m1={}", member.peer_url), "--data-dir"];
    run(detcd().args(["util", "snapshot", "restore"]).arg(&file).args(flags).arg(&restored)).unwrap();
    write_over(member, &restored, KEYS).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn newer_copy_starts_with_all_writes() {
    let mut cluster = Cluster::alone(&[]).await;
    let member = &mut cluster.members[0];
    fill(member).await;
    let older = back_up(member, "older").await;
    member.start();
    write(member, "k-later").await;
    let newer = back_up(member, "newer").await;
    fs::remove_dir_all(&member.data_dir).unwrap();
    copy(&older, &member.data_dir);
    write_over(member, &newer, KEYS + 1).await;
    assert_eq!(replaced(member), [] as [PathBuf; 0]);
}

/// Writes a backup with 30 more keys over a directory that has continued from an earlier backup with
/// `other_count` writes. Both histories then have entries of the same term.
async fn write_over_fork(member: &mut Process, other_count: usize) {
    fill(member).await;
    let common = back_up(member, "common").await;
    member.start();
    write(member, "other").await;
    for key in 0..30 {
        member.kv().put(put(format!("k-backup{key}"), "")).await.unwrap();
    }
    member.kill();
    let backup = member.data_dir.with_extension("backup");
    copy(&member.data_dir, &backup);
    wipe(member);
    copy(&common, &member.data_dir);
    member.start();
    for _ in 0..other_count {
        write(member, "other").await;
    }
    stop(member).await;
    write_over(member, &backup, KEYS + 30).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoint_of_another_history_is_set_aside_instead_of_continued() {
    for other_count in [10, 40] {
        let mut cluster = Cluster::alone(&[]).await;
        write_over_fork(&mut cluster.members[0], other_count).await;
        assert_eq!(replaced(&cluster.members[0]).len(), 1, "after {other_count} other writes");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn repair_sets_aside_segments_of_another_copy() {
    let mut cluster = Cluster::of(3, &[]);
    cluster.start_all();
    fill(&cluster.members[0]).await;
    let mut backups = Vec::new();
    for member in &mut cluster.members {
        eventually("all keys", async || (keys(member).await == KEYS).then_some(())).await;
    }
    for member in &mut cluster.members {
        backups.push(back_up(member, "older").await);
    }
    cluster.start_all();
    let segments = |dir: &Path| files(&dir.join("member/wal"), ".wal").len();
    while segments(&cluster.members[2].data_dir) < 2 {
        let large = async || cluster.members[2].kv().put(put("large", vec![7; 200_000])).await.ok();
        eventually("a put", large).await;
    }
    cluster.kill_all();
    cluster.members[..2].iter_mut().for_each(wipe);
    for (member, backup) in cluster.members.iter_mut().zip(&backups) {
        copy(&backup.join("."), &member.data_dir);
        remove_inventory(&member.data_dir);
        member.start();
    }
    let member = &cluster.members[2];
    member.has_logged("replaced the data files with another member's state").await;
    assert_eq!(keys(member).await, KEYS);
    assert_eq!(Vec::from_iter(replaced(member).iter().map(|dir| segments(dir))), [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn two_histories_that_the_wal_cannot_tell_apart_need_the_inventory() {
    let mut cluster = Cluster::alone(&["--snapshot-count=5"]).await;
    let member = &mut cluster.members[0];
    let common = back_up(member, "common").await;
    let (wal, snap) = (member.data_dir.join("member/wal"), member.data_dir.join("member/snap"));
    let (first, mut backups) = (wal.join(&files(&wal, ".wal")[0]), Vec::new());
    for (name, extra_count) in [("longer", 100), ("shorter", 0)] {
        wipe(member);
        copy(&common, &member.data_dir);
        member.start();
        write(member, "other").await;
        let put_large = async || member.kv().put(put("large", vec![7; 200_000])).await.unwrap();
        // Two checkpoints must cover the segment, and the number of writes that this takes depends on their timing.
        eventually("the removal of the segment with the epoch's ID", async || {
            put_large().await;
            (!first.exists()).then_some(())
        })
        .await;
        for _ in 0..extra_count {
            put_large().await;
        }
        backups.push(back_up(member, name).await);
    }
    copy(&backups[0].join("."), &member.data_dir);
    remove_inventory(&member.data_dir);
    let manifests = files(&snap, ".snap");
    member.start();
    assert!(!member.ended().await.success());
    assert!(member.log().contains("restore one copy into an empty directory"), "{}", member.log());
    assert_eq!(files(&snap, ".snap"), manifests);
    write_over(member, &backups[0], 0).await;
    assert_eq!(replaced(member).len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn recorded_inventory_identifies_a_stray_segment() {
    for name in ["stopped", "killed"] {
        let (recorded, mut cluster) = (fixture("format-5"), Cluster::of(1, &[]));
        let member = &mut cluster.members[0];
        fs::rename(recorded.path().join(name).join("m1"), &member.data_dir).unwrap();
        let wal = member.data_dir.join("member/wal");
        fs::copy(wal.join("0000000000000001.wal"), wal.join("0000000000000003.wal")).unwrap();
        member.start();
        member.ready().await;
        assert_eq!((files(&wal, ".wal").len(), replaced(member).len()), (1, 1), "{name}");
    }
}
