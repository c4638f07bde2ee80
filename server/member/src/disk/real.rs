//! The operating system's file system. Each open file has its own thread: a member has only two or three
//! files open, and the fsync of a large snapshot must not delay the WAL's. Value files are read by a small
//! pool. All other operations share one thread, or two with `--wal-dir`.
//!
//! An operation is queued when it is called, so a write and the following sync cost one round trip to the
//! thread. It runs even if nothing awaits it, and holds a reference to the disk until it completes. After the
//! disk is closed, the last operation to complete releases the directory lock, on whichever thread it runs.
//!
//! Syncs must go through the standard library. On macOS, `sync_data` and `sync_all` issue `F_FULLFSYNC`,
//! whereas the `fsync` system call leaves the data in the drive's volatile cache.

mod read_pool;
mod worker;

use super::held_dir::HeldDir;
use super::pins::Pins;
use super::{DirLock, Disk, File, SLOW_SYNC, closed, log_dir};
use crate::clock::{BoxFuture, Stopwatch};
use crate::metrics::{DiskMetrics, FileKind};
use read_pool::ReadPool;
use rustix::buffer::spare_capacity;
use rustix::io::Errno;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use worker::{Usage, Worker};

/// A snapshot is synced after every this many bytes, because the WAL's next sync may have to wait for the
/// dirty pages of a large file.
const UNSYNCED_BYTES_MAX: u64 = 4 * 1024 * 1024;

/// The `fallocate` errors that cause a fallback to a sparse file, which also reads as zeros but is slower to
/// write. Some overlay and network file systems cannot preallocate, which macOS reports as `ENOTSUP`. On
/// tmpfs, the profiler's signal interrupts every attempt.
const CANNOT_PREALLOCATE: [Errno; 4] = [Errno::OPNOTSUPP, Errno::NOTSUP, Errno::NOSYS, Errno::INTR];

/// A `Disk` backed by the operating system's file system.
#[derive(Debug)]
pub struct RealDisk {
    directories: Worker,
    wal_directory: OnceLock<Worker>,
    readers: ReadPool,
    urgent_readers: ReadPool,
    pins: Pins,
    metrics: Arc<DiskMetrics>,
    /// The directory in which a new member's WAL is created. With `None`, it is inside the data directory.
    log_dir: Option<PathBuf>,
    /// `false` with `--unsafe-no-fsync`, in which case a machine crash loses data that is still in the page
    /// cache.
    syncs: bool,
    reading: Reading,
}

/// How files are read.
#[derive(Clone, Copy, Debug)]
struct Reading {
    prepare: fn(&fs::File),
    read_at: fn(&fs::File, u64, usize) -> io::Result<Vec<u8>>,
}

const CACHED: Reading = Reading { prepare: |_| (), read_at };

impl RealDisk {
    /// Starts the thread that runs all operations except those on open files. `metrics` covers all files.
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(metrics: Arc<DiskMetrics>) -> io::Result<RealDisk> {
        let directories = Worker::start("detcd-dirs", Usage::new())?;
        let (wal_directory, readers, urgent_readers) = Default::default();
        Ok(RealDisk {
            directories,
            wal_directory,
            readers,
            urgent_readers,
            metrics,
            pins: Pins::default(),
            log_dir: None,
            syncs: true,
            reading: CACHED,
        })
    }

    /// Sets the directory in which a new member's WAL is created.
    #[must_use]
    pub fn with_log_dir(self, log_dir: Option<PathBuf>) -> RealDisk {
        RealDisk { log_dir, ..self }
    }

    /// `--unsafe-no-fsync`: syncs succeed immediately, and the kernel decides when to write the data. This is
    /// safe if the process crashes, but not if the machine does.
    #[must_use]
    pub fn without_syncs(self) -> RealDisk {
        RealDisk { syncs: false, ..self }
    }

    /// Selects the thread for `path`. A WAL on its own disk must not wait behind operations on the data disk.
    fn worker_for(&self, path: &Path) -> &Worker {
        if self.log_dir.is_none() || !path.ancestors().take(2).any(log_dir::is_wal_path) {
            return &self.directories;
        }
        let start = || Worker::start("detcd-wal-dir", self.directories.usage.clone());
        self.wal_directory.get_or_init(|| start().unwrap_or_else(|_| self.directories.clone()))
    }

    /// Runs a job that may modify `path`. Fails if the pinned directory that contains it has been replaced.
    fn change<T: Send + 'static>(
        &self,
        path: &Path,
        job: impl FnOnce(PathBuf) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let (pins, path) = (self.pins.clone(), path.to_owned());
        self.worker_for(&path).run(move || pins.check(&path).and_then(|()| job(path)))
    }

    fn read_in(
        &self,
        pool: &ReadPool,
        ranges: Vec<(PathBuf, u64, usize)>,
    ) -> BoxFuture<'static, Vec<io::Result<Vec<u8>>>> {
        let (count, reading) = (ranges.len(), self.reading);
        let read = pool.run(&self.directories, move || read_ranges(&ranges, reading));
        Box::pin(async move { read.await.unwrap_or_else(|_| (0..count).map(|_| Err(closed())).collect()) })
    }

    fn file(
        &self,
        path: &Path,
        options: fs::OpenOptions,
        reading: Reading,
    ) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        let (pins, usage) = (self.pins.clone(), self.directories.usage.clone());
        let (kind, metrics, syncs) = (FileKind::of(path), Arc::clone(&self.metrics), self.syncs);
        self.change(path, move |path| {
            let file = options.open(&path)?;
            (reading.prepare)(&file);
            // Keep only the directory, because a file may be renamed while it is open.
            let dir = path.parent().unwrap_or(&path).into();
            let worker = Worker::start("detcd-file", usage)?;
            let unsynced_bytes = AtomicU64::new(0);
            let open = Arc::new(OpenFile { file, dir, pins, kind, metrics, syncs, reading, unsynced_bytes });
            Ok(Arc::new(RealFile { open, worker }) as Arc<dyn File>)
        })
    }
}

impl Disk for RealDisk {
    fn create_dir(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        let log_dir = self.log_dir.clone();
        self.change(path, move |path| match log_dir {
            Some(log_dir) if log_dir::is_wal_path(&path) => log_dir::make(&log_dir, &path),
            _ => fs::DirBuilder::new().recursive(true).mode(0o700).create(path),
        })
    }

    fn lock(&self, dir: &Path) -> BoxFuture<'static, io::Result<DirLock>> {
        let dir = dir.to_owned();
        self.directories.run(move || Ok(Box::new(HeldDir::take(&dir)?) as DirLock))
    }

    fn list(&self, dir: &Path) -> BoxFuture<'static, io::Result<Vec<String>>> {
        let dir = dir.to_owned();
        self.directories.run(move || {
            let mut names = Vec::new();
            for entry in fs::read_dir(dir)? {
                names.push(entry?.file_name().to_string_lossy().into_owned());
            }
            names.sort();
            Ok(names)
        })
    }

    fn create(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true).create(true).truncate(true).mode(0o600);
        // Disable copy-on-write here instead of in `create_dir`, because an earlier release may have created
        // the directory.
        let dir = super::durable::parent(path).to_owned();
        drop(self.change(path, move |_| {
            super::in_place::request(&dir);
            Ok(())
        }));
        self.file(path, options, CACHED)
    }

    fn open(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).write(true);
        self.file(path, options, self.reading)
    }

    fn rename(&self, from: &Path, to: &Path) -> BoxFuture<'static, io::Result<()>> {
        let from = from.to_owned();
        self.change(to, move |to| fs::rename(from, to))
    }

    fn remove(&self, path: &Path) -> BoxFuture<'static, io::Result<()>> {
        let log_dir = self.log_dir.clone();
        self.change(path, move |path| {
            let removed = match fs::symlink_metadata(&path) {
                Ok(found) if found.is_dir() => {
                    log_dir::empty_linked(&path, log_dir.as_deref()).and_then(|()| fs::remove_dir_all(&path))
                }
                Ok(_) => fs::remove_file(&path),
                Err(error) => Err(error),
            };
            match removed {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                other => other,
            }
        })
    }

    fn sync_dir(&self, dir: &Path) -> BoxFuture<'static, io::Result<()>> {
        let syncs = self.syncs;
        self.change(dir, move |dir| if syncs { fs::File::open(dir)?.sync_all() } else { Ok(()) })
    }

    fn read_ranges(
        &self,
        ranges: Vec<(PathBuf, u64, usize)>,
    ) -> BoxFuture<'static, Vec<io::Result<Vec<u8>>>> {
        self.read_in(&self.readers, ranges)
    }

    fn read_ranges_urgently(
        &self,
        ranges: Vec<(PathBuf, u64, usize)>,
    ) -> BoxFuture<'static, Vec<io::Result<Vec<u8>>>> {
        self.read_in(&self.urgent_readers, ranges)
    }

    #[cfg(target_os = "linux")]
    fn uncached(&self) -> Option<Arc<dyn Disk>> {
        let (readers, urgent_readers) = Default::default();
        // Share the directory threads, so that directory operations stay in order.
        let wal_directory = OnceLock::from(self.worker_for(Path::new("member/wal")).clone());
        Some(Arc::new(RealDisk {
            directories: self.directories.clone(),
            wal_directory,
            readers,
            urgent_readers,
            pins: self.pins.clone(),
            metrics: Arc::clone(&self.metrics),
            log_dir: self.log_dir.clone(),
            syncs: self.syncs,
            reading: Reading { prepare: super::direct::enable, read_at: super::direct::read_at },
        }))
    }

    fn pin(&self, dir: &Path) -> BoxFuture<'static, io::Result<()>> {
        let (pins, dir) = (self.pins.clone(), dir.to_owned());
        self.worker_for(&dir).run(move || pins.add(&dir))
    }

    fn open_read_only(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        let mut options = fs::OpenOptions::new();
        options.read(true);
        self.file(path, options, self.reading)
    }

    fn find_wal(
        &self,
        data_dir: &Path,
        read: super::ReadIdentity,
    ) -> BoxFuture<'static, io::Result<Option<super::LinkedWal>>> {
        let (data_dir, log_dir) = (data_dir.to_owned(), self.log_dir.clone());
        self.directories.run(move || {
            let wal = log_dir::find(&data_dir, log_dir.as_deref(), read)?;
            wal.map(|wal| log_dir::lock(&wal).map(|held| (wal, Box::new(held) as DirLock))).transpose()
        })
    }

    fn adopt_wal(
        &self,
        data_dir: &Path,
        wal: &Path,
        read: super::ReadIdentity,
    ) -> BoxFuture<'static, io::Result<()>> {
        let (data_dir, wal) = (data_dir.to_owned(), wal.to_owned());
        self.directories.run(move || log_dir::adopt(&data_dir, &wal, read))
    }

    fn free_bytes(&self, dir: &Path) -> BoxFuture<'static, io::Result<Option<u64>>> {
        let dir = dir.to_owned();
        self.worker_for(&dir).run(move || {
            let found = rustix::fs::statvfs(dir).ok().filter(|found| found.f_blocks > 0);
            Ok(found.map(|found| found.f_bavail.saturating_mul(found.f_frsize)))
        })
    }

    fn stamp(&self, paths: Vec<PathBuf>) -> BoxFuture<'static, Option<u64>> {
        let stamp = self.directories.run(move || {
            let mut hasher = DefaultHasher::new();
            for path in paths {
                let found = fs::metadata(path)?;
                (found.dev(), found.ino(), found.len(), found.ctime(), found.ctime_nsec()).hash(&mut hasher);
            }
            Ok(hasher.finish())
        });
        Box::pin(async move { stamp.await.ok() })
    }

    fn close(&self, lock: DirLock) -> BoxFuture<'static, ()> {
        self.directories.usage.close(lock)
    }
}

/// Reads the ranges. Consecutive ranges of one file share a descriptor.
fn read_ranges(ranges: &[(PathBuf, u64, usize)], reading: Reading) -> Vec<io::Result<Vec<u8>>> {
    let mut results = Vec::with_capacity(ranges.len());
    for ranges in ranges.chunk_by(|one, next| one.0 == next.0) {
        let file = fs::File::open(&ranges[0].0).inspect(reading.prepare);
        results.extend(ranges.iter().map(|(_, offset, length)| match &file {
            Ok(file) => (reading.read_at)(file, *offset, *length),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        }));
    }
    results
}

fn read_at(file: &fs::File, offset: u64, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::with_capacity(length);
    while bytes.len() < length {
        let at = offset + bytes.len() as u64;
        match rustix::io::pread(file, spare_capacity(&mut bytes), at) {
            Ok(0) => break,
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    bytes.truncate(length);
    Ok(bytes)
}

#[derive(Debug)]
struct RealFile {
    open: Arc<OpenFile>,
    worker: Worker,
}

/// The state that the jobs of one file share.
#[derive(Debug)]
struct OpenFile {
    file: fs::File,
    dir: PathBuf,
    pins: Pins,
    kind: FileKind,
    metrics: Arc<DiskMetrics>,
    syncs: bool,
    reading: Reading,
    /// The bytes written since `write_at` last synced the file.
    unsynced_bytes: AtomicU64,
}

impl OpenFile {
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let (began, length) = (Stopwatch::start(), bytes.len() as u64);
        self.file.write_all_at(bytes, offset)?;
        self.metrics.wrote(self.kind, bytes.len(), began.elapsed());
        if self.syncs
            && matches!(self.kind, FileKind::Checkpoint | FileKind::Received)
            && self.unsynced_bytes.fetch_add(length, Ordering::Relaxed) + length >= UNSYNCED_BYTES_MAX
        {
            self.unsynced_bytes.store(0, Ordering::Relaxed);
            self.file.sync_data()?;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let began = Stopwatch::start();
        if self.syncs {
            self.file.sync_data()?;
        }
        let took = began.elapsed();
        self.metrics.synced(self.kind, took);
        if took >= SLOW_SYNC {
            tracing::warn!(?took, expected_duration = ?SLOW_SYNC, path = %self.dir.display(), "slow fdatasync");
        }
        // Fail if the directory was replaced, because the next start would not find the acknowledged data.
        self.pins.check(&self.dir)
    }
}

impl RealFile {
    fn run<T: Send + 'static>(
        &self,
        job: impl FnOnce(&OpenFile) -> io::Result<T> + Send + 'static,
    ) -> BoxFuture<'static, io::Result<T>> {
        let open = Arc::clone(&self.open);
        self.worker.run(move || job(&open))
    }
}

impl File for RealFile {
    fn write_at(&self, offset: u64, bytes: Vec<u8>) -> BoxFuture<'static, io::Result<()>> {
        self.run(move |open| open.write_at(offset, &bytes))
    }

    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, io::Result<Vec<u8>>> {
        self.run(move |open| (open.reading.read_at)(&open.file, offset, length))
    }

    fn sync_data(&self) -> BoxFuture<'static, io::Result<()>> {
        self.run(OpenFile::sync_data)
    }

    /// Runs as one job, because waking the thread costs more than a write to the page cache.
    fn write_and_sync(
        &self,
        offset: u64,
        bytes: Vec<u8>,
        trailer: Vec<u8>,
    ) -> BoxFuture<'_, [io::Result<()>; 2]> {
        let job = self.run(move |open| {
            open.write_at(offset, &bytes)?;
            let synced = open.sync_data();
            if synced.is_ok() && !trailer.is_empty() {
                open.write_at(offset + bytes.len() as u64, &trailer)?;
            }
            Ok([Ok(()), synced])
        });
        Box::pin(async move { job.await.unwrap_or_else(|error| [Err(error), Ok(())]) })
    }

    fn preallocate(&self, length: u64) -> BoxFuture<'static, io::Result<()>> {
        self.run(move |open| {
            match rustix::fs::fallocate(&open.file, rustix::fs::FallocateFlags::empty(), 0, length) {
                Ok(()) => Ok(()),
                Err(error) if CANNOT_PREALLOCATE.contains(&error) => open.file.set_len(length),
                Err(error) => Err(error.into()),
            }
        })
    }

    /// Writes one page at a time, because Linux would cache a larger write in a large folio, and dirty all of
    /// it for each later record.
    fn initialize(&self, range: Range<u64>) {
        const PAGE: [u8; 4096] = [0; 4096];
        if self.open.syncs {
            drop(self.run(move |open| {
                range.clone().step_by(PAGE.len()).try_for_each(|offset| {
                    open.file
                        .write_all_at(&PAGE[..(range.end - offset).min(PAGE.len() as u64) as usize], offset)
                })
            }));
        }
    }

    fn length(&self) -> BoxFuture<'static, io::Result<u64>> {
        self.run(|open| Ok(open.file.metadata()?.len()))
    }

    /// Evicts the file from the page cache. Linux reads ahead into folios of up to a megabyte, and a later
    /// one-byte write would dirty a whole folio.
    #[cfg(target_os = "linux")]
    fn done_reading(&self) -> BoxFuture<'static, io::Result<()>> {
        self.run(|open| Ok(rustix::fs::fadvise(&open.file, 0, None, rustix::fs::Advice::DontNeed)?))
    }

    /// Does nothing, because macOS has no `posix_fadvise`.
    #[cfg(not(target_os = "linux"))]
    fn done_reading(&self) -> BoxFuture<'static, io::Result<()>> {
        self.run(|_| Ok(()))
    }
}
