//! `--wal-dir`: the log on a disk of its own.

use detcd_testkit::{Cluster, local_range, put};
use std::path::Path;

fn names(dir: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(dir).unwrap();
    entries.map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned()).collect()
}

#[tokio::test]
async fn member_finds_wal_in_original_wal_dir() {
    let elsewhere = tempfile::tempdir().unwrap();
    let dir = elsewhere.path().join("fast/log");
    let flag = format!("--wal-dir={}", dir.display());
    let mut cluster = Cluster::of(1, &[&flag]);
    // A first start that did not finish left these.
    let unfinished = cluster.members[0].data_dir.join("member.tmp");
    std::fs::create_dir_all(&unfinished).unwrap();
    std::fs::create_dir_all(&dir).unwrap();
    std::fs::write(dir.join("left.wal"), "x").unwrap();
    std::os::unix::fs::symlink(&dir, unfinished.join("wal")).unwrap();
    cluster.start_all();
    let member = &mut cluster.members[0];
    member.ready().await;
    member.kv().put(put("key", "value")).await.unwrap();
    assert!(!names(&dir).is_empty() && !names(&dir).contains(&"left.wal".to_owned()), "{:?}", names(&dir));
    // As it was given, not at all, and as another one.
    for flags in [&[flag.as_str()][..], &[], &["--wal-dir=/nowhere"]] {
        member.kill();
        member.remove_flags("--wal-dir");
        flags.iter().for_each(|flag| member.add_flag(flag));
        member.start();
        member.ready().await;
        assert_eq!(member.kv().range(local_range("key")).await.unwrap().into_inner().count, 1);
    }
    assert_eq!(member.log().matches("--wal-dir is ignored").count(), 1, "{}", member.log());
    // Two members have two logs.
    let mut other = Cluster::of(1, &[&flag]);
    other.start_all();
    assert_eq!(other.members[0].ended().await.code(), Some(1));
    assert!(other.members[0].log().contains("(--wal-dir) is not empty"), "{}", other.members[0].log());
}
