//! What of the real disk no file shows: that it asks the system for what it says. Devices and pipes refuse what files take in
//! silence. And `--wal-dir`, which the trait does not know.

use super::files;
use detcd::disk::log_dir;
use detcd::disk::real::RealDisk;
use detcd::disk::{Disk, File};
use detcd::metrics::Metrics;
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tempfile::TempDir;

fn disk() -> RealDisk {
    RealDisk::start(Metrics::new().disk).unwrap()
}

/// A device under this name, which takes every write and refuses every sync.
async fn device(disk: &RealDisk, path: &Path) -> Arc<dyn File> {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    symlink("/dev/null", path).unwrap();
    disk.open(path).await.unwrap()
}

#[tokio::test]
async fn sync_calls_the_os_unless_disabled() {
    for (disk, syncs) in [(disk(), true), (disk().without_syncs(), false)] {
        let dir = TempDir::new().unwrap();
        let file = device(&disk, &dir.path().join("file")).await;
        assert_eq!(file.sync_data().await.is_err(), syncs);
        assert_eq!(disk.sync_dir(Path::new("/dev/null")).await.is_err(), syncs);
    }
}

/// Otherwise the next WAL sync could have to wait for all of a snapshot's dirty pages.
#[tokio::test]
async fn only_snapshots_are_synced_every_four_megabytes() {
    let synced = async |disk: RealDisk, name: &str| {
        let dir = TempDir::new().unwrap();
        let file = device(&disk, &dir.path().join(name)).await;
        let mut synced = Vec::new();
        for piece in 1..=9 {
            if file.write_at(0, vec![0; 1024 * 1024]).await.is_err() {
                synced.push(piece);
            }
        }
        synced
    };
    for name in ["snap/checkpoint.snap.tmp", "snap/received.snap.tmp"] {
        assert_eq!(synced(disk(), name).await, [4, 8], "{name}");
        assert_eq!(synced(disk().without_syncs(), name).await, [0; 0], "{name}");
    }
    assert_eq!(synced(disk(), "wal/next.wal.tmp").await, [0; 0]);
}

#[tokio::test]
#[cfg_attr(not(target_os = "linux"), ignore = "macOS has no posix_fadvise")]
async fn done_reading_advises_the_kernel() {
    let dir = TempDir::new().unwrap();
    let pipe = dir.path().join("pipe");
    super::make_fifo(&pipe);
    let refused = disk().open(&pipe).await.unwrap().done_reading().await.unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::NotSeekable);
}

#[tokio::test]
async fn preallocate_reserves_blocks() {
    let dir = TempDir::new().unwrap();
    let file = dir.path().join("file");
    // Some file systems cannot preallocate, so the expected value comes from the same one.
    let expected = std::fs::File::create(dir.path().join("expected")).unwrap();
    let _ = rustix::fs::fallocate(&expected, rustix::fs::FallocateFlags::empty(), 0, 1 << 20);
    disk().create(&file).await.unwrap().preallocate(1 << 20).await.unwrap();
    assert_eq!(file.metadata().unwrap().blocks(), expected.metadata().unwrap().blocks());
}

/// The same place, from where the tests run.
fn relative(path: &Path) -> PathBuf {
    let up = std::env::current_dir().unwrap().components().skip(1).map(|_| "..").collect::<PathBuf>();
    up.join(path.strip_prefix("/").unwrap())
}

#[tokio::test]
async fn separate_wal_dir_is_linked_cleaned_and_never_shared() {
    let dir = TempDir::new().unwrap();
    let (elsewhere, tmp, member) =
        (dir.path().join("fast/log"), dir.path().join("member.tmp"), dir.path().join("member"));
    let disk = disk().with_log_dir(Some(relative(&elsewhere)));
    disk.create_dir(&tmp.join("wal")).await.unwrap();
    disk.create_dir(&tmp.join("snap")).await.unwrap();
    assert_eq!(std::fs::read_link(tmp.join("wal")).unwrap(), elsewhere.canonicalize().unwrap());
    assert!(!tmp.join("snap").is_symlink());
    assert_eq!(elsewhere.metadata().unwrap().permissions().mode() & 0o777, 0o700);
    // What an unfinished start has left is removed where it is, with the link to it.
    for name in ["1.wal", "2.wal"] {
        disk.create(&tmp.join("wal").join(name)).await.unwrap();
    }
    assert_eq!(files(&elsewhere, ""), ["1.wal", "2.wal", "owner"]);
    let refused = disk.create_dir(&dir.path().join("other/wal")).await.unwrap_err();
    assert!(refused.to_string().contains("fast/log (--wal-dir) is not empty"), "{refused}");
    disk.remove(&tmp).await.unwrap();
    assert!(!tmp.exists() && files(&elsewhere, "").is_empty());
    // Another flag than the one that it was begun with.
    disk.create_dir(&member.join("wal")).await.unwrap();
    assert_eq!(log_dir::found_elsewhere(dir.path(), &elsewhere), None);
    assert_eq!(log_dir::found_elsewhere(dir.path(), dir.path()), Some(elsewhere.canonicalize().unwrap()));
}
