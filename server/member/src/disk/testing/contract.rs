//! Contract tests for the `Disk` trait. They run against both the real disk and the simulated one
//! (`sim/core/src/disk.rs`), to check that the simulation varies the behavior that the trait leaves
//! unspecified and upholds everything that it guarantees.

use crate::disk::{Disk, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The unit that file systems write atomically.
const SECTOR_BYTES: usize = 512;

/// A machine with an empty directory.
pub trait Machine {
    /// Returns the empty directory.
    fn dir(&self) -> PathBuf;
    /// Returns the disk for the next boot. The previous disk must have been closed, or the machine must have
    /// crashed.
    fn boot(&self) -> Arc<dyn Disk>;
}

/// Checks all guarantees that do not involve a crash.
pub async fn every_sentence_holds(machine: &dyn Machine) {
    let (disk, root) = (machine.boot(), machine.dir());
    let dir = |name: &str| root.join(name);
    directories(&*disk, &dir("directories")).await;
    files(&*disk, &dir("files")).await;
    trailers(&*disk, &dir("trailers")).await;
    unawaited_calls(&*disk, &dir("order")).await;
    renames(&*disk, &dir("renames")).await;
    removals(&*disk, &dir("removals")).await;
    locks(&*disk, &dir("locks")).await;
    closing(machine, disk, &dir("closing")).await;
}

async fn list(disk: &dyn Disk, dir: &Path) -> Vec<String> {
    disk.list(dir).await.unwrap()
}

/// Creates a file with these bytes, without syncing it or its directory.
async fn write(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Arc<dyn File> {
    let file = disk.create(path).await.unwrap();
    file.write_at(0, bytes.to_vec()).await.unwrap();
    file
}

async fn read(disk: &dyn Disk, path: &Path) -> Vec<u8> {
    disk.open(path).await.unwrap().read_at(0, usize::from(u16::MAX)).await.unwrap()
}

async fn directories(disk: &dyn Disk, dir: &Path) {
    disk.create_dir(&dir.join("above/below")).await.unwrap();
    assert_eq!(list(disk, dir).await, ["above"], "parents are created too");
    write(disk, &dir.join("above/file"), b"kept").await;
    disk.create_dir(&dir.join("above")).await.unwrap();
    assert_eq!(list(disk, &dir.join("above")).await, ["below", "file"], "an existing directory is unchanged");
    for name in ["z", "B", "a.tmp", "a"] {
        write(disk, &dir.join(name), b"").await;
    }
    assert_eq!(list(disk, dir).await, ["B", "a", "a.tmp", "above", "z"], "names are sorted");
    assert_eq!(disk.list(&dir.join("none")).await.unwrap_err().kind(), ErrorKind::NotFound);
}

async fn trailers(disk: &dyn Disk, dir: &Path) {
    disk.create_dir(dir).await.unwrap();
    let file = write(disk, &dir.join("file"), b"a").await;
    for (offset, bytes, trailer) in [(1, "bc", "d"), (4, "e", "")] {
        assert!(file.write_and_sync(offset, bytes.into(), trailer.into()).await.iter().all(Result::is_ok));
    }
    assert_eq!(read(disk, &dir.join("file")).await, b"abcde");
}

async fn files(disk: &dyn Disk, dir: &Path) {
    disk.create_dir(dir).await.unwrap();
    let path = dir.join("file");
    assert_eq!(disk.open(&path).await.unwrap_err().kind(), ErrorKind::NotFound);
    let file = disk.create(&path).await.unwrap();
    assert_eq!(file.length().await.unwrap(), 0);
    assert_eq!(file.read_at(0, 10).await.unwrap(), b"");
    file.write_at(4, b"abc".to_vec()).await.unwrap();
    assert_eq!(file.read_at(0, 100).await.unwrap(), b"\0\0\0\0abc", "a write extends the file");
    file.write_at(5, b"XY".to_vec()).await.unwrap();
    assert_eq!(file.length().await.unwrap(), 7);
    assert_eq!(file.read_at(5, 1).await.unwrap(), b"X");
    assert_eq!(file.read_at(7, 1).await.unwrap(), b"");
    assert_eq!(file.read_at(700, 1).await.unwrap(), b"");
    file.sync_data().await.unwrap();
    file.done_reading().await.unwrap();
    assert_eq!(read(disk, &path).await, b"\0\0\0\0aXY", "a second handle reads the same");
    let emptied = disk.create(&path).await.unwrap();
    assert_eq!(emptied.length().await.unwrap(), 0, "an existing file is truncated");
    emptied.preallocate(10_000).await.unwrap();
    assert_eq!(emptied.length().await.unwrap(), 10_000);
    assert_eq!(emptied.read_at(0, 20_000).await.unwrap(), vec![0; 10_000]);
    emptied.write_at(9_999, b"e".to_vec()).await.unwrap();
    assert_eq!(emptied.length().await.unwrap(), 10_000, "the length is unchanged");
    assert_eq!(list(disk, dir).await, ["file"]);
}

async fn unawaited_calls(disk: &dyn Disk, dir: &Path) {
    disk.create_dir(dir).await.unwrap();
    let file = disk.create(&dir.join("file")).await.unwrap();
    for number in 0..100_u8 {
        drop(file.write_at(u64::from(number % 7), vec![number; 3]));
    }
    drop(file.sync_data());
    // Writes 93 to 99 are the last ones. They start at offsets 2 to 6, and then at 0 and 1.
    assert_eq!(file.read_at(0, 100).await.unwrap(), [98, 99, 99, 99, 95, 96, 97, 97, 97]);
}

async fn renames(disk: &dyn Disk, dir: &Path) {
    disk.create_dir(&dir.join("old")).await.unwrap();
    write(disk, &dir.join("old/inside"), b"inside").await;
    write(disk, &dir.join("a"), b"of a").await;
    write(disk, &dir.join("b"), b"of b, which is longer").await;
    disk.rename(&dir.join("a"), &dir.join("b")).await.unwrap();
    assert_eq!(read(disk, &dir.join("b")).await, b"of a", "a rename replaces the destination");
    disk.rename(&dir.join("old"), &dir.join("new")).await.unwrap();
    assert_eq!(list(disk, dir).await, ["b", "new"]);
    assert_eq!(read(disk, &dir.join("new/inside")).await, b"inside");
    let gone = disk.rename(&dir.join("a"), &dir.join("c")).await.unwrap_err();
    assert_eq!(gone.kind(), ErrorKind::NotFound);
}

async fn removals(disk: &dyn Disk, dir: &Path) {
    disk.create_dir(&dir.join("full/deep")).await.unwrap();
    write(disk, &dir.join("full/deep/file"), b"x").await;
    let open = write(disk, &dir.join("file"), b"x").await;
    write(disk, &dir.join("other"), b"x").await;
    for name in ["full", "file", "file", "none"] {
        disk.remove(&dir.join(name)).await.unwrap();
    }
    assert_eq!(list(disk, dir).await, ["other"]);
    disk.sync_dir(dir).await.unwrap();
    assert_eq!(open.read_at(0, 10).await.unwrap(), b"x", "a removed file can be read until it is closed");
    let again = disk.create(&dir.join("file")).await.unwrap();
    assert_eq!(again.length().await.unwrap(), 0, "a new file under an old name is empty");
}

async fn locks(disk: &dyn Disk, dir: &Path) {
    disk.create_dir(dir).await.unwrap();
    let lock = disk.lock(dir).await.unwrap();
    assert_eq!(disk.lock(dir).await.err().map(|error| error.kind()), Some(ErrorKind::WouldBlock));
    assert_eq!(list(disk, dir).await, Vec::<String>::new(), "a lock writes nothing");
    drop(lock);
    drop(disk.lock(dir).await.unwrap());
}

/// Checks that the next boot can take the lock, and sees exactly the operations issued before `close`.
async fn closing(machine: &dyn Machine, first: Arc<dyn Disk>, dir: &Path) {
    first.create_dir(dir).await.unwrap();
    let mut disk = first;
    for (round, is_awaited) in [true, false, true].into_iter().enumerate() {
        let lock = locked(&*disk, dir).await;
        let file = disk.create(&dir.join(format!("{round}.tmp"))).await.unwrap();
        drop(file.write_at(0, b"asked before".to_vec()));
        drop(disk.rename(&dir.join(format!("{round}.tmp")), &dir.join(format!("{round}"))));
        let closed = disk.close(lock);
        assert!(file.write_at(0, b"asked after!".to_vec()).await.is_err());
        assert!(disk.create(&dir.join("after")).await.is_err());
        assert!(disk.remove(&dir.join(format!("{round}"))).await.is_err());
        if is_awaited {
            closed.await;
        } else {
            drop(closed);
        }
        disk = machine.boot();
        let lock = locked(&*disk, dir).await;
        let expected: Vec<String> = (0..=round).map(|round| round.to_string()).collect();
        assert_eq!(list(&*disk, dir).await, expected);
        assert_eq!(read(&*disk, &dir.join(format!("{round}"))).await, b"asked before");
        drop(lock);
    }
}

/// Takes the lock, retrying until the previous boot has released it. That can take a while if `close` was not
/// awaited.
async fn locked(disk: &dyn Disk, dir: &Path) -> crate::disk::DirLock {
    for _ in 0..100_000 {
        match disk.lock(dir).await {
            Ok(lock) => return lock,
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock, "{error}"),
        }
    }
    panic!("the lock of {} was never released", dir.display());
}

/// The outcome of a crash for each behavior that the trait leaves unspecified.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Left {
    /// A new file exists although its directory was not synced.
    pub new_name: bool,
    /// An unsynced rename survived.
    pub renamed: bool,
    /// A file still exists after an unsynced removal.
    pub removed: bool,
    /// The first sector of an unsynced write survived.
    pub first_sector: bool,
    /// The second sector of that write survived.
    pub second_sector: bool,
}

/// Checks that synced changes survive a crash, and that each unsynced change survives completely or not at
/// all. `crash` ends the first boot.
pub async fn what_was_synced_survives(machine: &dyn Machine, crash: impl FnOnce()) -> Left {
    let (disk, dir) = (machine.boot(), machine.dir());
    let path = |name: &str| dir.join(name);
    let (old, new) = (vec![1; 2 * SECTOR_BYTES], vec![2; 2 * SECTOR_BYTES]);
    for name in ["sure", "overwritten", "renamed.tmp", "replaced", "removed", "gone"] {
        write(&*disk, &path(name), &old).await.sync_data().await.unwrap();
    }
    let allocated = disk.create(&path("allocated")).await.unwrap();
    allocated.preallocate(5_000).await.unwrap();
    allocated.sync_data().await.unwrap();
    write(&*disk, &path("sure.tmp"), &new).await.sync_data().await.unwrap();
    disk.rename(&path("sure.tmp"), &path("sure")).await.unwrap();
    disk.remove(&path("gone")).await.unwrap();
    disk.sync_dir(&dir).await.unwrap();

    write(&*disk, &path("new"), &new).await.sync_data().await.unwrap();
    disk.open(&path("overwritten")).await.unwrap().write_at(0, new.clone()).await.unwrap();
    disk.rename(&path("renamed.tmp"), &path("renamed")).await.unwrap();
    write(&*disk, &path("replaced.tmp"), &new).await.sync_data().await.unwrap();
    disk.rename(&path("replaced.tmp"), &path("replaced")).await.unwrap();
    disk.remove(&path("removed")).await.unwrap();
    drop(disk);
    crash();

    let disk = machine.boot();
    let names = list(&*disk, &dir).await;
    let has = |name: &str| names.iter().any(|found| found == name);
    assert!(!has("gone") && !has("sure.tmp"), "{names:?}");
    assert_eq!(read(&*disk, &path("sure")).await, new);
    assert_eq!(read(&*disk, &path("allocated")).await, vec![0; 5_000]);
    assert!(has("renamed") != has("renamed.tmp"), "one name or the other: {names:?}");
    assert_eq!(read(&*disk, &path(if has("renamed") { "renamed" } else { "renamed.tmp" })).await, old);
    let replaced = read(&*disk, &path("replaced")).await;
    assert!(
        replaced == old || replaced == new,
        "expected the synced contents of either the old or the new file"
    );
    if has("new") {
        assert_eq!(read(&*disk, &path("new")).await, new);
    }
    if has("removed") {
        assert_eq!(read(&*disk, &path("removed")).await, old);
    }
    let overwritten = read(&*disk, &path("overwritten")).await;
    assert_eq!(overwritten.len(), old.len());
    let is_written = |sector: usize| {
        let sector = &overwritten[sector * SECTOR_BYTES..][..SECTOR_BYTES];
        assert!(sector.iter().all(|byte| *byte == sector[0]), "a sector is written whole");
        sector[0] == 2
    };
    Left {
        new_name: has("new"),
        renamed: has("renamed"),
        removed: has("removed"),
        first_sector: is_written(0),
        second_sector: is_written(1),
    }
}
