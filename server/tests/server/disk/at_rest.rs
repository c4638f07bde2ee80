//! Files that rot while their member runs: they are found, and replaced by what memory holds.

use super::files;
use super::power::{Machine, Tree};
use super::recovery::{Keys, config_in, starting, starting_on, with_removed_segments};
use detcd::member::{Member, MemberConfig};
use detcd::scrub;
use detcd_engine::config::Config;
use detcd_testkit::eventually;
use prometheus::TextEncoder;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

fn flip(path: &Path, at: u64) {
    let file = File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 1], at).unwrap();
}

/// But those that are asked for.
fn without_snapshots(config: MemberConfig) -> MemberConfig {
    let engine = Config { snapshot_commands_min: u64::MAX, ..config.engine };
    MemberConfig { engine, ..config }
}

#[tokio::test]
async fn corrupt_file_is_replaced_while_member_runs() {
    let dir = TempDir::new().unwrap();
    with_removed_segments(dir.path()).await;
    let (snap, wal) = (dir.path().join("member/snap"), dir.path().join("member/wal"));
    let member = starting(without_snapshots(config_in(dir.path()))).await.unwrap();
    let (keys, at_rest) = (Keys::of(&member).await, member.files_at_rest());
    // Until there is a segment besides the newest.
    let mut written = 0;
    while files(&wal, ".wal").len() < 2 {
        keys.put(format!("key {}", written % 10), "value").await;
        written += 1;
    }
    assert_eq!(at_rest.damaged().await.unwrap(), []);
    let rotten: Vec<PathBuf> = vec![
        snap.join(&files(&snap, ".snap")[0]),
        snap.join(&files(&snap, ".snap")[1]),
        wal.join(&files(&wal, ".wal")[0]),
    ];
    let newest = wal.join(files(&wal, ".wal").pop().unwrap());
    flip(&newest, 300);
    assert_eq!(at_rest.damaged().await.unwrap().pop().map(|file| file.path), Some(newest.clone()));
    flip(&newest, 300);
    rotten.iter().for_each(|path| flip(path, 300));
    let damaged = at_rest.damaged().await.unwrap();
    assert_eq!(damaged.iter().map(|file| file.path.clone()).collect::<Vec<_>>(), rotten, "{damaged:?}");
    scrub::look_at_files(&member.handle(), &at_rest).await;
    let measured =
        TextEncoder::new().encode_to_string(&member.handle().metrics().registry().gather()).unwrap();
    assert!(measured.contains("\ndetcd_damaged_files_total 3\n"), "{measured}");
    // The second snapshot is due once something has changed, and the segment goes once both are there.
    eventually("the damaged files to go", async || {
        keys.put("key 0".to_owned(), "value").await;
        rotten.iter().all(|path| !path.exists()).then_some(())
    })
    .await;
    assert_eq!(at_rest.damaged().await.unwrap(), []);
    let held = keys.count().await;
    member.stop().await;
    let member = starting(config_in(dir.path())).await.unwrap();
    assert_eq!(Keys::of(&member).await.count().await.0, held.0);
    member.stop().await;
}

/// A member that writes no snapshots, and four segments full of this value.
async fn with_segments(machine: &Machine, value: &str) -> Member {
    let config = without_snapshots(config_in(Path::new("/data")));
    let config = MemberConfig { wal_segment_bytes: 1024, ..config };
    let member = starting_on(machine.boot(), config).await.unwrap();
    let keys = Keys::of(&member).await;
    while !machine.holds(&segment(4)) {
        keys.put("key".to_owned(), value).await;
    }
    member
}

fn segment(number: u64) -> PathBuf {
    PathBuf::from(format!("/data/member/wal/{number:016x}.wal"))
}

/// The segment is intact and belongs to the same member, but was not written by this run. It could have been
/// restored from an older copy of the directory.
#[tokio::test]
async fn segment_from_another_history_is_reported_as_corrupt() {
    let (machine, other) = (Machine::with(&Tree::new()), Machine::with(&Tree::new()));
    let member = with_segments(&machine, "value").await;
    drop(with_segments(&other, "other").await);
    assert_eq!(member.files_at_rest().damaged().await.unwrap(), []);
    machine.write(&segment(2), other.read(&segment(2)));
    let damaged = member.files_at_rest().damaged().await.unwrap();
    assert_eq!(damaged.iter().map(|file| file.path.clone()).collect::<Vec<_>>(), [segment(2)], "{damaged:?}");
    member.stop().await;
    let error =
        starting_on(machine.boot(), config_in(Path::new("/data"))).await.expect_err("a member started");
    assert!(error.to_string().starts_with(&segment(2).display().to_string()), "{error}");
}

#[tokio::test]
async fn file_removed_during_scrub_is_not_reported() {
    let machine = Machine::with(&Tree::new());
    let member = with_segments(&machine, "value").await;
    let removing = async {
        for (dir, name) in
            [("snap", "0000000000000001-0000000000000001.snap"), ("wal", "0000000000000001.wal")]
        {
            let dir = Path::new("/data/member").join(dir);
            let listed = format!("list {}", dir.display());
            while machine.calls().last() != Some(&listed) {
                tokio::task::yield_now().await;
            }
            machine.boot().remove(&dir.join(name)).await.unwrap();
        }
    };
    let at_rest = member.files_at_rest();
    let (damaged, ()) = tokio::join!(at_rest.damaged(), removing);
    assert_eq!(damaged.unwrap(), []);
    member.stop().await;
}
