//! Disk space that is set aside for the checkpoints that free space.
//!
//! Old files are deleted only after new ones are durable, so a member whose disk is completely full could
//! never shrink. On a volume that is filling up, the member therefore keeps a few preallocated files,
//! `reserve-N`, which hold no data. A checkpoint that will free space removes them first. Until they are
//! reallocated, the disk counts as full and writes that grow the state are rejected.

use crate::disk::{Context, Disk, DiskError};
use detcd_engine::probe;
use detcd_engine::state::StateView;
use detcd_engine::storage::reserve_bytes;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{Mutex, MutexGuard};

const PREFIX: &str = "reserve-";
/// No reserve is kept while the free space is at least this value plus four times the reserve size.
const AMPLE_FREE_BYTES: u64 = 1 << 30;
/// How much the WAL can grow between checkpoints.
const WAL_GROWTH_BYTES: u64 = 2 * crate::storage::wal::SEGMENT_BYTES;
const FILES_MAX: u64 = 1024;

#[derive(Debug)]
pub(crate) struct Reserve {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    file_bytes: u64,
    /// The number of reserve files, which are numbered from 0. Changed only while `user` is locked.
    held: AtomicU64,
    wanted: AtomicU64,
    user: Mutex<()>,
    is_disk_full: AtomicBool,
    /// The value of `capacity_bytes()`, or `u64::MAX` if it is unknown.
    capacity_bytes: AtomicU64,
}

/// A guard that prevents the reserve from being reallocated until it is dropped.
pub(crate) type Released<'a> = MutexGuard<'a, ()>;

impl Reserve {
    pub(super) fn new(disk: &Arc<dyn Disk>, dir: PathBuf, file_bytes: u64) -> Reserve {
        let (held, wanted, user, is_disk_full) = Default::default();
        Reserve {
            disk: Arc::clone(disk),
            dir,
            file_bytes,
            held,
            wanted,
            user,
            is_disk_full,
            capacity_bytes: AtomicU64::new(u64::MAX),
        }
    }

    fn path(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{PREFIX}{number}"))
    }

    /// Keeps the complete reserve files among `names`, and removes those left by a crash or a different
    /// memory budget.
    pub(super) async fn adopt(&self, names: &[String]) -> Result<(), DiskError> {
        let mut numbers: Vec<u64> =
            names.iter().filter_map(|name| name.strip_prefix(PREFIX)?.parse().ok()).collect();
        numbers.sort_unstable();
        let mut held = 0;
        for number in numbers {
            let path = self.path(number);
            let file = self.disk.open(&path).await.context("open", &path)?;
            if number == held && file.length().await.context("measure", &path)? == self.file_bytes {
                held += 1;
            } else {
                self.disk.remove(&path).await.context("remove", &path)?;
            }
        }
        self.held.store(held, Ordering::Relaxed);
        self.wanted.store(held, Ordering::Relaxed);
        Ok(())
    }

    /// Computes the target size for `restore`.
    pub(crate) async fn size_for(&self, state: &StateView) -> Result<(), DiskError> {
        let mut needed_bytes = reserve_bytes(state, self.file_bytes);
        let free_bytes = self.disk.free_bytes(&self.dir).await.context("measure", &self.dir)?;
        let files_bytes: u64 = state.store().values().files().map(|(_, data_bytes)| data_bytes).sum();
        let capacity_bytes = free_bytes
            .map(|free_bytes| free_bytes.saturating_add(files_bytes).saturating_sub(WAL_GROWTH_BYTES));
        self.capacity_bytes.store(capacity_bytes.unwrap_or(u64::MAX), Ordering::Relaxed);
        let is_filling =
            free_bytes.is_some_and(|free_bytes| free_bytes < AMPLE_FREE_BYTES + 4 * needed_bytes);
        if is_filling {
            needed_bytes += self.manifest_bytes().await;
        }
        let files = (needed_bytes + self.file_bytes / 2) / self.file_bytes;
        self.wanted.store(if is_filling { files.min(FILES_MAX) } else { 0 }, Ordering::Relaxed);
        Ok(())
    }

    /// The size of the newest manifest, which grows with the number of leases. 0 if it has just been
    /// replaced.
    async fn manifest_bytes(&self) -> u64 {
        let dir = self.dir.with_file_name("snap");
        let length = async {
            let newest =
                self.disk.list(&dir).await.ok()?.into_iter().filter(|name| name.ends_with(".snap")).max()?;
            self.disk.open(&dir.join(newest)).await.ok()?.length().await.ok()
        };
        length.await.unwrap_or(0)
    }

    /// Fails unless there is space for two more manifests. A rewrite frees the old value files only after two
    /// more manifests are written, so on failure the caller must discard the rewritten file.
    pub(crate) async fn require_room_for_manifests(&self) -> Result<(), DiskError> {
        let needed_bytes = (2 * self.manifest_bytes().await).saturating_sub(self.held_bytes());
        match self.disk.free_bytes(&self.dir).await.context("measure", &self.dir)? {
            Some(free_bytes) if free_bytes < needed_bytes => Err(io::Error::from(io::ErrorKind::StorageFull))
                .context("leave space for a manifest beside", &self.dir),
            _ => Ok(()),
        }
    }

    /// Allocates or removes files to reach the target size, and returns whether the reserve is complete. Does
    /// no I/O if nothing has changed.
    pub(crate) async fn restore(&self) -> Result<bool, DiskError> {
        let Ok(_user) = self.user.try_lock() else { return Ok(false) };
        let wanted = self.wanted.load(Ordering::Relaxed);
        self.shrink_to(wanted).await?;
        for number in self.held.load(Ordering::Relaxed)..wanted {
            let path = self.path(number);
            let allocate = async { self.disk.create(&path).await?.preallocate(self.file_bytes).await };
            match allocate.await.context("allocate space for", &path) {
                Ok(()) => self.held.store(number + 1, Ordering::Relaxed),
                Err(error) if error.is_no_room() => {
                    return self.disk.remove(&path).await.context("remove", &path).map(|()| false);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(true)
    }

    /// Frees the reserved space.
    pub(crate) async fn release(&self) -> Result<Released<'_>, DiskError> {
        let user = self.user.lock().await;
        probe!("disk_reserve_used", self.held_bytes() > 0);
        self.shrink_to(0).await.map(|()| user)
    }

    async fn shrink_to(&self, count: u64) -> Result<(), DiskError> {
        for number in (count..self.held.load(Ordering::Relaxed)).rev() {
            let path = self.path(number);
            self.disk.remove(&path).await.context("remove", &path)?;
            self.held.store(number, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Returns the size of the value files plus the free space available to them, as of the last `size_for`.
    pub(crate) fn capacity_bytes(&self) -> Option<u64> {
        Some(self.capacity_bytes.load(Ordering::Relaxed)).filter(|bytes| *bytes != u64::MAX)
    }

    pub(crate) fn held_bytes(&self) -> u64 {
        self.held.load(Ordering::Relaxed) * self.file_bytes
    }

    /// Whether the last attempt to restore the reserve or to extend the WAL ran out of disk space.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.is_disk_full.load(Ordering::Relaxed)
    }

    pub(crate) fn set_disk_full(&self, is_full: bool) {
        self.is_disk_full.store(is_full, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::testing::power::Machine;

    #[tokio::test]
    async fn released_space_stays_free_until_drop_and_restart_adopts_files() {
        let (machine, dir) = (Machine::with(&[("/values".into(), None)].into()), PathBuf::from("/values"));
        let disk = machine.boot();
        let reserve = Reserve::new(&disk, dir.clone(), 100);
        machine.has_room_for(Some(350));
        reserve.wanted.store(3, Ordering::Relaxed);
        assert!(reserve.restore().await.unwrap());
        let file = disk.create(&dir.join("checkpoint")).await.unwrap();
        assert!(file.write_at(0, vec![1; 100]).await.is_err());

        let released = reserve.release().await.unwrap();
        assert!(!reserve.restore().await.unwrap());
        file.write_at(0, vec![1; 100]).await.unwrap();
        drop(released);
        assert_eq!((reserve.restore().await.unwrap(), reserve.held_bytes()), (false, 200));

        for (file_bytes, held_bytes) in [(100, 200), (50, 0)] {
            let restarted = Reserve::new(&disk, dir.clone(), file_bytes);
            restarted.adopt(&disk.list(&dir).await.unwrap()).await.unwrap();
            assert_eq!(restarted.held_bytes(), held_bytes);
        }
        assert_eq!(disk.list(&dir).await.unwrap(), ["checkpoint"]);
    }
}
