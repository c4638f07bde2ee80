//! The file system interface that a member uses, and its assumptions.
//!
//! # Failure model
//!
//! The server relies on these rules and no others. The simulated disk injects every failure that they allow.
//!
//! - After a crash of the machine, only synced data is guaranteed. Of the bytes written since a file's last
//!   `sync_data`, any subset of 512-byte sectors may survive, including later ones without earlier ones.
//! - Creating, renaming or removing a file is durable only after its directory is synced. A rename within a
//!   directory is atomic: the name refers to the old file or the new one, each with its synced contents.
//! - `preallocate` provides zeros. Once it is synced, later writes need no sync of the file's length.
//! - A failed `sync_data` or `sync_dir` is fatal. The kernel may have dropped the dirty pages and marked them
//!   clean, so a successful retry proves nothing ("fsyncgate", 2018). The member exits, and the next start
//!   reads what is really on disk.
//! - Synced data can suffer bit rot. Everything that is read back is covered by a checksum.
//! - Out of scope: a disk that falsely reports a sync, and other writers in the directory. The lock excludes
//!   a second detcd member.
//!
//! # Ownership
//!
//! A disk belongs to one member from start to stop. An operation whose task was aborted still takes effect,
//! possibly late; `close` ends that. The directory lock is released only afterwards, so the previous member
//! cannot modify files once the next one holds the lock.

#[cfg(target_os = "linux")]
mod direct;
#[doc(hidden)]
#[allow(clippy::missing_errors_doc, reason = "each returns the error of its system calls")]
pub mod durable;
mod held_dir;
mod in_place;
pub mod log_dir;
#[doc(hidden)]
pub mod overlay;
mod pins;
pub mod real;

pub use crate::released::disk::*;

use crate::clock::BoxFuture;
use std::any::Any;
use std::fmt;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A file system. Every call may fail with any `io::Error`.
pub trait Disk: Send + Sync + fmt::Debug {
    /// Creates a directory and its missing parents with mode 0700. An existing directory is left unchanged.
    fn create_dir(&self, path: &Path) -> BoxFuture<'static, io::Result<()>>;
    /// Locks a directory exclusively until the returned guard is dropped or the process exits. Writes
    /// nothing. Fails with `WouldBlock` if it is already locked. Pass the guard to `close` to release it.
    fn lock(&self, dir: &Path) -> BoxFuture<'static, io::Result<DirLock>>;
    /// Returns the names in a directory, sorted. Fails with `NotFound` if the directory does not exist.
    fn list(&self, dir: &Path) -> BoxFuture<'static, io::Result<Vec<String>>>;
    /// Creates a file with mode 0600 for reading and writing. An existing file is truncated.
    fn create(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>>;
    /// Renames a file or directory, replacing any file at the destination.
    fn rename(&self, from: &Path, to: &Path) -> BoxFuture<'static, io::Result<()>>;
    /// Removes a file, or a directory and its contents. Succeeds if the path does not exist.
    fn remove(&self, path: &Path) -> BoxFuture<'static, io::Result<()>>;
    /// Syncs a directory, which makes its entries durable.
    fn sync_dir(&self, dir: &Path) -> BoxFuture<'static, io::Result<()>>;
    /// Closes this disk and the files opened on it. All earlier calls take effect first, then the lock is
    /// released, and then the future completes. Later calls fail without effect. This holds even if the
    /// future is not awaited.
    fn close(&self, lock: DirLock) -> BoxFuture<'static, ()>;
    /// Reads ranges of files that are no longer written, each given by path, offset and length. A result is
    /// short only at the end of its file. Calls may run in parallel, and keep no file open.
    fn read_ranges(
        &self,
        ranges: Vec<(PathBuf, u64, usize)>,
    ) -> BoxFuture<'static, Vec<io::Result<Vec<u8>>>> {
        let reads = ranges.into_iter().map(|(path, offset, length)| {
            let file = self.open(&path);
            async move { file.await?.read_at(offset, length).await }
        });
        Box::pin(futures_util::future::join_all(reads))
    }
    /// Like `read_ranges`, but never queued behind calls to it. Used for values that the apply loop is
    /// waiting for.
    #[doc(hidden)]
    fn read_ranges_urgently(
        &self,
        ranges: Vec<(PathBuf, u64, usize)>,
    ) -> BoxFuture<'static, Vec<io::Result<Vec<u8>>>> {
        self.read_ranges(ranges)
    }
    /// Returns the same disk, except that reads bypass the page cache and files from `open` cannot be
    /// written. `None` if that is not supported.
    #[doc(hidden)]
    fn uncached(&self) -> Option<Arc<dyn Disk>> {
        None
    }
    /// Binds a path to the directory that it currently resolves to. Once it resolves to a different one, this
    /// call fails, and so does every change or sync below the path.
    #[doc(hidden)]
    fn pin(&self, _dir: &Path) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// Like `open`, for a caller that only reads. It needs no write access.
    #[doc(hidden)]
    fn open_read_only(&self, path: &Path) -> BoxFuture<'static, io::Result<Arc<dyn File>>> {
        self.open(path)
    }
    /// If the data directory links to a separate WAL, finds the WAL that belongs to it and locks it. Writes
    /// nothing.
    #[doc(hidden)]
    fn find_wal(
        &self,
        _data_dir: &Path,
        _read: ReadIdentity,
    ) -> BoxFuture<'static, io::Result<Option<LinkedWal>>> {
        Box::pin(std::future::ready(Ok(None)))
    }
    /// Links the data directory to the WAL that `find_wal` has found, and makes it that WAL's owner.
    #[doc(hidden)]
    fn adopt_wal(
        &self,
        _data_dir: &Path,
        _wal: &Path,
        _read: ReadIdentity,
    ) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
    /// A hash of the identities, lengths and change times of files and directories. `None` if one of them is
    /// unknown.
    #[doc(hidden)]
    fn stamp(&self, _paths: Vec<PathBuf>) -> BoxFuture<'static, Option<u64>> {
        Box::pin(std::future::ready(None))
    }
    /// The space that is available for new files in a directory, if that is known.
    fn free_bytes(&self, _dir: &Path) -> BoxFuture<'static, io::Result<Option<u64>>> {
        Box::pin(std::future::ready(Ok(None)))
    }
}

/// The directory of a WAL outside its data directory, and its lock.
#[doc(hidden)]
pub type LinkedWal = (PathBuf, DirLock);

/// Extracts the incarnation and the boot count from the contents of `member/meta`.
#[doc(hidden)]
pub type ReadIdentity = fn(&[u8]) -> Option<(detcd_engine::ids::Incarnation, u32)>;

/// A sync that takes this long is logged, as in etcd.
pub(crate) const SLOW_SYNC: std::time::Duration = std::time::Duration::from_secs(1);

/// A guard that holds an exclusive lock on a directory.
pub type DirLock = Box<dyn Any + Send + Sync>;

/// The error for calls on a closed disk.
pub fn closed() -> io::Error {
    io::Error::other("the disk is closed because the member has stopped")
}

/// An open file. Calls take effect in the order in which they are made, even if their futures are not
/// awaited.
pub trait File: Send + Sync + fmt::Debug {
    /// Writes all of `bytes` at `offset`, extending the file if necessary.
    fn write_at(&self, offset: u64, bytes: Vec<u8>) -> BoxFuture<'static, io::Result<()>>;
    /// Reads up to `length` bytes. Returns fewer only at the end of the file.
    fn read_at(&self, offset: u64, length: usize) -> BoxFuture<'static, io::Result<Vec<u8>>>;
    /// Makes the file's data and length durable.
    fn sync_data(&self) -> BoxFuture<'static, io::Result<()>>;
    /// Writes `bytes` and syncs. If both succeed, writes `trailer` after them without a sync. Returns the
    /// results of the writes and of the sync. Must be awaited before the next call.
    #[doc(hidden)]
    fn write_and_sync(
        &self,
        offset: u64,
        bytes: Vec<u8>,
        trailer: Vec<u8>,
    ) -> BoxFuture<'_, [io::Result<()>; 2]> {
        Box::pin(async move {
            let end = offset + bytes.len() as u64;
            let written = self.write_at(offset, bytes);
            let synced = self.sync_data().await;
            match [written.await, synced] {
                [Ok(()), Ok(())] if !trailer.is_empty() => [self.write_at(end, trailer).await, Ok(())],
                results => results,
            }
        })
    }
    /// Writes zeros over a preallocated range that has never been written, so that a later sync there changes
    /// no file system metadata. This is only a hint, and errors are ignored.
    #[doc(hidden)]
    fn initialize(&self, _range: Range<u64>) {}
    /// Extends an empty file to `length` zero bytes, and allocates disk space for them.
    fn preallocate(&self, length: u64) -> BoxFuture<'static, io::Result<()>>;
    /// Returns the length of the file.
    fn length(&self) -> BoxFuture<'static, io::Result<u64>>;
    /// Hints that the file will not be read again until it is reopened, so its cached pages can be evicted.
    /// Implementations may ignore this.
    fn done_reading(&self) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// The recovery advice that is appended to every error about a member that has lost required data.
pub const NEXT_STEP_OF_A_LOSS: &str = "the member cannot run without the data that it acknowledged: leave it \
     stopped; in a multi-member cluster, replace it with `detcd recover join --force`; in a single-member cluster, \
     restore a backup or a copy of the whole data directory, or try `detcd util salvage` (see docs/disaster-recovery.md#member-data-loss)";

/// A failed file system operation, with the operation and path for error messages.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {}: {cause}", path.display())]
pub struct DiskError {
    /// The operation as a verb, such as "create", "write" or "sync".
    pub operation: &'static str,
    /// The file or directory.
    pub path: PathBuf,
    /// The underlying I/O error.
    #[source]
    pub cause: io::Error,
}

impl DiskError {
    /// Whether a read found corrupt data or a missing file, as opposed to an I/O error that may be transient.
    pub(crate) fn is_corruption(&self) -> bool {
        matches!(self.cause.kind(), io::ErrorKind::InvalidData | io::ErrorKind::NotFound)
    }

    /// Whether the disk is full or the quota is exceeded. If that happens while creating a file, existing
    /// data is unaffected.
    pub fn is_no_room(&self) -> bool {
        matches!(self.cause.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
    }
}

/// Whether the device cannot read these bytes (`EIO`), as opposed to a lack of resources or permissions.
pub(crate) fn is_media_error(error: &DiskError) -> bool {
    error.operation == "read" && error.cause.raw_os_error() == Some(5)
}

/// Like `File::read_at`, but pages that the device cannot read are filled with ones.
pub(crate) async fn read_around_errors(
    file: &dyn File,
    path: &Path,
    offset: u64,
    length: usize,
) -> Result<Vec<u8>, DiskError> {
    /// The granularity of read errors: the kernel reads a whole page or none of it.
    const PAGE_BYTES: usize = 4096;
    let read = |offset, length| async move {
        match file.read_at(offset, length).await.context("read", path) {
            Err(error) if is_media_error(&error) => Ok(None),
            read => read.map(Some),
        }
    };
    if let Some(bytes) = read(offset, length).await? {
        return Ok(bytes);
    }
    let (mut bytes, end) =
        (Vec::new(), file.length().await.context("measure", path)?.min(offset + length as u64));
    for at in (offset..end).step_by(PAGE_BYTES) {
        let page_bytes = PAGE_BYTES.min((end - at) as usize);
        bytes.extend(read(at, page_bytes).await?.unwrap_or_else(|| vec![0xff; page_bytes]));
    }
    Ok(bytes)
}

/// Adds operation and path to an `io::Error`.
pub(crate) trait Context<T> {
    /// Converts the error to a `DiskError`.
    fn context(self, operation: &'static str, path: &Path) -> Result<T, DiskError>;
}

impl<T> Context<T> for io::Result<T> {
    fn context(self, operation: &'static str, path: &Path) -> Result<T, DiskError> {
        self.map_err(|cause| DiskError { operation, path: path.to_owned(), cause })
    }
}

/// Reads the entire contents of a small file.
pub(crate) async fn read_all(disk: &dyn Disk, path: &Path) -> Result<Vec<u8>, DiskError> {
    let file = disk.open(path).await.context("open", path)?;
    let length = file.length().await.context("measure", path)?;
    let length = usize::try_from(length).expect("a data file fits in memory");
    file.read_at(0, length).await.context("read", path)
}

/// Atomically replaces a small file. Readers see either the old or the new contents, even after a crash.
pub(crate) async fn replace(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
    bytes: Vec<u8>,
) -> Result<(), DiskError> {
    let path = dir.join(name);
    let tmp = dir.join(format!("{name}.tmp"));
    let file = disk.create(&tmp).await.context("create", &tmp)?;
    file.write_at(0, bytes).await.context("write", &tmp)?;
    file.sync_data().await.context("sync", &tmp)?;
    disk.rename(&tmp, &path).await.context("rename into place", &path)?;
    disk.sync_dir(dir).await.context("sync", dir)
}

#[cfg(any(test, feature = "test-util"))]
#[doc(hidden)]
pub mod testing;
