//! The directory `member/values`: value files and index runs, and the cache in front of them
//! (docs/storage.md).
//!
//! Files are immutable, and are part of the durable state only while a manifest names them. I23: they are
//! synced, with their directory, before that manifest is written. `collect` deletes a file once no manifest
//! names it and no view uses it.

mod budget;
mod cache;
mod collect;
mod damage;
mod load;
mod read;
mod registry;
mod reserve;
mod resume;
mod stalls;
mod verify;
mod write;

pub(crate) use budget::{OpenStream, WINDOW_BYTES_MIN};
pub(crate) use damage::{Repair, Unreadable, Verdict};
pub(crate) use load::{Caching, Loader, WINDOW_BYTES, window_len, window_len_within};
pub(crate) use read::{Import, OnCorruption, StateError, ValueChunks};
pub(crate) use write::WriteError;

use crate::disk::{Context, Disk, DiskError};
use crate::memory::{Account, Use};
use crate::metrics::StorageMetrics;
use cache::ValueCache;
use damage::Damage;
use detcd_engine::state::StateView;
use detcd_engine::storage::{Limits, charged_bytes};
use detcd_engine::time::Time;
pub(crate) use registry::OpenBackup;
use registry::Registry;
use reserve::Reserve;
use resume::Resumable;
use stalls::Stalls;
pub(crate) use stalls::{Activity, Holdings, Items, Room};
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Values,
    Run,
}

impl Kind {
    fn extension(self) -> &'static str {
        match self {
            Kind::Values => "val",
            Kind::Run => "idx",
        }
    }

    fn parse(name: &str) -> Option<(u64, Kind)> {
        let (digits, extension) = name.split_once('.').filter(|(digits, _)| digits.len() == 16)?;
        let kind = [Kind::Values, Kind::Run].into_iter().find(|kind| kind.extension() == extension)?;
        Some((u64::from_str_radix(digits, 16).ok()?, kind))
    }
}

struct Dir(PathBuf);

impl Dir {
    fn beside(snap_dir: &Path) -> Dir {
        Dir(snap_dir.with_file_name("values"))
    }

    fn path(&self, number: u64, kind: Kind) -> PathBuf {
        self.0.join(format!("{number:016x}.{}", kind.extension()))
    }

    fn receipt_path(&self, values: u64) -> PathBuf {
        self.path(values, Kind::Values).with_extension("rcv")
    }

    fn parity_path(&self, run: u64) -> PathBuf {
        self.path(run, Kind::Run).with_extension("par")
    }
}

/// One member's value files and index runs.
pub(crate) struct ValueStore {
    disk: Arc<dyn Disk>,
    /// The same disk without the page cache, for scrubs.
    pub(crate) device: Arc<dyn Disk>,
    dir: Dir,
    snap_dir: PathBuf,
    registry: Mutex<Registry>,
    resumable: Mutex<Resumable>,
    /// The `charged_bytes` of the last checkpoint.
    checkpointed_bytes: AtomicU64,
    /// The memory used by the member's index at the last call to `resize_for`.
    index_bytes: AtomicU64,
    pub(crate) reserve: Reserve,
    pub(crate) damage: Damage,
    pub(crate) memory: Arc<Account>,
    streams: OpenStream,
    pub(crate) stalls: Stalls,
    /// The handler that recovers unreadable values. Set when the member starts.
    repair: OnceLock<Weak<dyn Repair>>,
    cache: Mutex<ValueCache>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl ValueStore {
    /// Creates a store without doing any I/O. Use `open` for a store that can be written to.
    pub(crate) fn new(disk: &Arc<dyn Disk>, snap_dir: &Path, limits: Limits) -> Arc<ValueStore> {
        Arc::new(ValueStore {
            disk: Arc::clone(disk),
            device: disk.uncached().unwrap_or_else(|| Arc::clone(disk)),
            dir: Dir::beside(snap_dir),
            snap_dir: snap_dir.to_owned(),
            registry: Mutex::default(),
            resumable: Mutex::default(),
            checkpointed_bytes: AtomicU64::default(),
            index_bytes: AtomicU64::default(),
            damage: Damage::default(),
            stalls: Stalls::default(),
            memory: Account::new(limits, limits.account_bytes(0, 0)),
            streams: OpenStream::default(),
            repair: OnceLock::new(),
            reserve: Reserve::new(disk, Dir::beside(snap_dir).0, limits.buffer_bytes),
            cache: Mutex::new(ValueCache::new(limits.cache_bytes)),
        })
    }

    /// Creates the directory, or recreates it if it was removed while the member is running. Fails if the
    /// member's whole directory is gone.
    async fn create_dir(&self) -> Result<(), DiskError> {
        let (dir, parent) = (&self.dir.0, self.snap_dir.parent().unwrap_or(&self.snap_dir));
        self.disk.create_dir(dir).await.context("create", dir)?;
        self.disk.sync_dir(parent).await.context("sync", parent)
    }

    /// Creates the directory if it is missing, and lists its files.
    pub(crate) async fn open(
        disk: &Arc<dyn Disk>,
        snap_dir: &Path,
        limits: Limits,
    ) -> Result<Arc<ValueStore>, DiskError> {
        let store = ValueStore::new(disk, snap_dir, limits);
        let dir = &store.dir.0;
        store.create_dir().await?;
        let names = disk.list(dir).await.context("list", dir)?;
        // Register each parity file as its index run, even if the run is missing: a manifest may still
        // reference the run, and the parity file may restore it.
        let parse = |name: &String| Kind::parse(&name.replace(".par", ".idx"));
        *lock(&store.registry) = Registry::of(names.iter().filter_map(parse));
        // Keep the files of an interrupted transfer only if there is enough free space, because startup may
        // need it.
        let free_bytes = disk.free_bytes(dir).await.context("measure", dir)?;
        let has_room = free_bytes.is_none_or(|free_bytes| free_bytes >= 16 * limits.buffer_bytes);
        for values in names.iter().filter_map(|name| Some(format!("{}.val", name.strip_suffix(".rcv")?))) {
            let Some((number, kind)) = Kind::parse(&values) else { continue };
            // Register a receipt even if its value file is missing, so that the receipt is deleted and its
            // number is not reused.
            let id = lock(&store.registry).pin(number, kind);
            if has_room && names.binary_search(&values).is_ok() {
                lock(&store.resumable).push(id);
            }
        }
        store.reserve.adopt(&names).await?;
        Ok(store)
    }

    /// Removes the directory, which no manifest may refer to.
    pub(crate) async fn remove_all(disk: &dyn Disk, snap_dir: &Path) -> Result<(), DiskError> {
        let (Dir(dir), parent) = (Dir::beside(snap_dir), snap_dir.parent().unwrap_or(snap_dir));
        disk.remove(&dir).await.context("remove", &dir)?;
        disk.sync_dir(parent).await.context("sync", parent)
    }

    pub(crate) fn limits(&self) -> Limits {
        self.memory.limits()
    }

    pub(crate) fn set_repair(&self, repair: Weak<dyn Repair>) {
        self.repair.set(repair).expect("a store belongs to one member");
    }

    fn repair(&self) -> Option<Arc<dyn Repair>> {
        self.repair.get()?.upgrade()
    }

    /// Updates the file registry and the target size of the disk reserve. Called after each durable
    /// checkpoint.
    pub(crate) async fn checkpointed(&self, state: &StateView) -> Result<(), DiskError> {
        lock(&self.registry).checkpointed(state.store().values());
        self.set_checkpointed_size(state);
        self.reserve.size_for(state).await
    }

    fn set_checkpointed_size(&self, state: &StateView) {
        self.checkpointed_bytes.store(charged_bytes(state), Ordering::Relaxed);
    }

    /// Returns how much the state has grown since the last checkpoint, limited to the bytes that are not yet
    /// flushed.
    pub(super) fn growth_bytes(&self, state: &StateView) -> u64 {
        let growth_bytes =
            charged_bytes(state).saturating_sub(self.checkpointed_bytes.load(Ordering::Relaxed));
        growth_bytes.min(state.store().values().buffered_bytes())
    }

    pub(crate) fn open_backup(&self) -> OpenBackup {
        lock(&self.registry).backups.clone()
    }

    /// Enforces the limit on pinned files, and updates the gauges. Called about twice a second.
    pub(crate) fn survey(&self, now: Time, has_leader: bool, metrics: &StorageMetrics) {
        lock(&self.resumable).expire(now, has_leader, self.reserve.is_disk_full());
        let mut registry = lock(&self.registry);
        let files = registry.revoke_excess(now, self.limits().buffer_bytes, self.reserve.is_disk_full());
        if files > 0 {
            tracing::warn!(
                files,
                "deleting obsolete value files that slow watches, ranges or backups still use"
            );
            metrics.revoked_files.inc_by(files);
        }
        metrics.pinned_bytes.set(registry.pinned_bytes().cast_signed());
        metrics.cache_bytes.set(lock(&self.cache).records.weight().cast_signed());
        let read_bytes = self.memory.used_bytes(Use::Sorts) + self.memory.used_bytes(Use::Loads);
        metrics.read_memory_bytes.set(read_bytes.cast_signed());
        metrics.read_memory_waits.inc_by(self.memory.take_read_waits());
        metrics.reserve_bytes.set(self.reserve.held_bytes().cast_signed());
    }
}

impl fmt::Debug for ValueStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ValueStore").field("dir", &self.dir.0).finish_non_exhaustive()
    }
}

#[cfg(test)]
impl ValueStore {
    /// Returns a placeholder store for tests whose states have no files.
    pub(crate) fn unused_by_test() -> Arc<ValueStore> {
        let disk = crate::disk::testing::power::Machine::with(&std::collections::BTreeMap::new()).boot();
        ValueStore::new(&disk, Path::new("/snap"), Limits::of_budget(0))
    }
}
