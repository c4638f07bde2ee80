//! One copy of a data directory is written over another, as `tar` and `rsync` do without further options.

use crate::histories::keys;
use crate::on_call::run;
use crate::recover::{replaced, write};
use crate::volumes::{KEYS, copy, fill};
use detcd_testkit::{Cluster, Process, detcd};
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
