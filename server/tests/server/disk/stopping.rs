//! What a member that ends leaves to its disk: all of it is done before the directory is given back, and nothing after.

use super::counting::counted;
use super::real_disk;
use super::recovery::{Keys, config_in, starting_on};
use detcd::clock::BoxFuture;
use detcd::disk::{DirLock, Disk, File};
use detcd_testkit::{PATIENCE, eventually};
use futures_util::FutureExt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, mpsc};
use tempfile::TempDir;

/// Two files outside of the data directory, and a pipe that holds back whoever opens it to read.
struct StalledDir {
    dir: TempDir,
}

impl StalledDir {
    fn new() -> StalledDir {
        let dir = TempDir::new().unwrap();
        super::make_fifo(&dir.path().join("pipe"));
        std::fs::write(dir.path().join("before"), "").unwrap();
        StalledDir { dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// A rename that nobody waits for, behind a call that takes until `let_go`: what an aborted task leaves.
    fn rename_late(&self, disk: &dyn Disk) {
        drop(disk.sync_dir(&self.path("pipe")));
        drop(disk.rename(&self.path("before"), &self.path("after")));
    }

    fn is_renamed(&self) -> bool {
        self.path("after").exists()
    }
}

/// Returns once the disk's thread has come to the pipe, and goes on.
fn let_go(pipe: &Path) {
    drop(std::fs::File::options().write(true).open(pipe).unwrap());
}

/// The real disk; it is let go once it has been asked to close, and not before.
#[derive(Debug)]
struct StalledDisk {
    inner: Arc<dyn Disk>,
    pipe: PathBuf,
}

impl Disk for StalledDisk {
    fn create_dir(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        self.inner.create_dir(path)
    }
    fn lock(&self, dir: &Path) -> BoxFuture<'static, io::Result<DirLock>> {
        self.inner.lock(dir)
    }
    fn list(&self, dir: &Path) -> BoxFuture<'static, io::Result<Vec<String>>> {
        self.inner.list(dir)
    }
    fn create(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        self.inner.create(path)
    }
    fn open(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        self.inner.open(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> BoxFuture<'static, io::Result<()>> {
        self.inner.rename(from, to)
    }
    fn remove(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        self.inner.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> BoxFuture<'static, io::Result<()>> {
        self.inner.sync_dir(dir)
    }
    fn close(&self, lock: DirLock) -> BoxFuture<'static, ()> {
        let mut closing = self.inner.close(lock);
        let pipe = self.pipe.clone();
        Box::pin(async move {
            assert!((&mut closing).now_or_never().is_none(), "closed before a rename that was queued");
            let_go(&pipe);
            closing.await;
        })
    }
}

#[tokio::test]
async fn stopped_member_modifies_no_files() {
    let (dir, held) = (TempDir::new().unwrap(), StalledDir::new());
    let disk: Arc<dyn Disk> = Arc::new(StalledDisk { inner: real_disk(), pipe: held.path("pipe") });
    let member = starting_on(Arc::clone(&disk), config_in(dir.path())).await.unwrap();
    held.rename_late(&*disk);
    member.stop().await;
    assert!(held.is_renamed(), "the rename is still to come");
    real_disk().lock(dir.path()).await.unwrap();
    // A task that was aborted in the middle of a step asks for one thing more.
    let error = disk.rename(&held.path("after"), &held.path("again")).await.unwrap_err();
    assert_eq!(error.to_string(), "the disk is closed because the member has stopped");
    assert!(held.is_renamed());
}

#[tokio::test]
async fn dropped_member_unlocks_data_dir_after_pending_io() {
    let (dir, held) = (TempDir::new().unwrap(), StalledDir::new());
    let disk = real_disk();
    let member = starting_on(Arc::clone(&disk), config_in(dir.path())).await.unwrap();
    held.rename_late(&*disk);
    drop(member);
    let next = real_disk();
    let refused = next.lock(dir.path()).await.map(drop).unwrap_err();
    assert_eq!(refused.kind(), io::ErrorKind::WouldBlock);
    assert!(disk.rename(&held.path("after"), &held.path("again")).await.is_err());
    let_go(&held.path("pipe"));
    while next.lock(dir.path()).await.is_err() {
        tokio::task::yield_now().await;
    }
    assert!(held.is_renamed(), "the directory was given back before the rename");
}

/// A lock that says when it is to be given back, and is once the test lets it go.
struct SlowLock(mpsc::Sender<()>, Mutex<mpsc::Receiver<()>>);

impl Drop for SlowLock {
    fn drop(&mut self) {
        let _ = self.0.send(());
        let _ = self.1.lock().unwrap().recv_timeout(PATIENCE);
    }
}

/// If `close` completed earlier, its caller would find the directory still locked.
#[tokio::test]
async fn close_completes_only_after_lock_is_released() {
    let (held, disk) = (StalledDir::new(), real_disk());
    held.rename_late(&*disk);
    let ((begins, begun), (lets_go, let_go_of)) = (mpsc::channel(), mpsc::channel());
    let mut closing = disk.close(Box::new(SlowLock(begins, Mutex::new(let_go_of))));
    let_go(&held.path("pipe"));
    begun.recv_timeout(PATIENCE).unwrap();
    assert!((&mut closing).now_or_never().is_none(), "told before");
    assert!(held.is_renamed());
    drop(lets_go);
    closing.await;
}

#[tokio::test]
async fn member_stops_during_snapshot_write() {
    let dir = TempDir::new().unwrap();
    let (disk, counts) = counted(real_disk());
    let member = starting_on(disk, config_in(dir.path())).await.unwrap();
    let keys = Keys::of(&member).await;
    counts.snapshots_are_stuck.store(true, Ordering::SeqCst);
    eventually("a snapshot to be begun", async || {
        keys.put("key".to_owned(), "value").await;
        keys.compact().await;
        (counts.stuck.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;
    tokio::time::timeout(PATIENCE, member.stop()).await.expect("it waits for what nobody needs");
}
