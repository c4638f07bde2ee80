//! The data directory: its identity, format version and lock.
//!
//! ```text
//! <data-dir>/             locked while a member runs
//!   member/meta           text, described below; replaced on every start (the boot count)
//!   member/meta.tmp       preallocated space for the next `meta`
//!   member/removed        empty; exists once the member was removed from its cluster
//!   member/inventory      text; see `inventory`
//!   member/conflict, …    empty; see `markers`
//!   member/wal/           the WAL, see `wal`
//!   member/snap/          snapshots, see `snapshot_file`
//!   member/snap/db        optional; a placeholder for managers that look for etcd's database
//!   member/values/        value files and index runs, see `value_store`
//!   member.tmp/           an unfinished first start; removed by the next start
//! ```
//!
//! The first start builds and syncs `member.tmp`, then renames it. A `member` directory is therefore always
//! created complete, and a missing part means data loss. A member that lost its WAL has lost its votes and
//! must not start (raft §5.1).

use super::inventory;
use super::markers::{Marker, Markers, REMOVED};
use crate::clock::BoxFuture;
use crate::disk::{
    Context, DirLock, Disk, DiskError, LinkedWal, NEXT_STEP_OF_A_LOSS, is_media_error, read_all, replace,
};
use detcd_engine::ids::{ClusterId, Incarnation, MemberId};
use detcd_engine::probe;
use rustix::io::Errno;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The contents that release 0.1.1 writes to `member/snap/db`. Later releases put a socket there.
#[doc(hidden)]
pub const OLD_PLACEHOLDER: &[u8] =
    b"This directory belongs to detcd. This file holds no data; for a backup, use `etcdctl snapshot save`.\n";

/// The format version of the directory, including its WAL and snapshots. Earlier formats are converted.
pub const FORMAT: u32 = 5;
/// The name of the marker file indicating that the state or the WAL may contain a cutover gate.
#[doc(hidden)]
pub const GATE_MARKER: &str = Marker::Gate.name();
const TITLE: &str = "detcd data directory";

/// The contents of `member/meta`: the identity of the member that owns the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Meta {
    /// The cluster ID.
    pub cluster: ClusterId,
    /// The member ID.
    pub member: MemberId,
    /// The incarnation of this directory.
    pub incarnation: Incarnation,
    /// The number of times the member has started, including this start.
    pub boot: u32,
}

/// Returns the ID by which archives identify a data directory. The incarnation is hashed because it also
/// serves as a peer credential.
pub(crate) fn fingerprint(incarnation: Incarnation) -> u64 {
    use sha2::{Digest, Sha256};
    u64::from_le_bytes(
        *Sha256::digest(incarnation.0.to_le_bytes()).first_chunk().expect("a digest has 32 bytes"),
    )
}

/// The reason why a data directory cannot be used. The directory was not modified.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Another process holds the directory lock.
    #[error("data directory {} is locked by another process; stop that process, or give this \
             member its own --data-dir", dir.display())]
    Locked {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory belongs to etcd.
    #[error("data directory {} belongs to etcd (it contains member/snap/db) and detcd cannot read it; save a \
         snapshot from etcd and restore it into an empty directory (see docs/migration.md#backup-and-restore)", dir.display())]
    EtcdDirectory {
        /// The directory.
        dir: PathBuf,
    },
    /// A required part is missing, or the contents do not belong to detcd.
    #[error("data directory {} is incomplete: {missing} is missing; {NEXT_STEP_OF_A_LOSS}", dir.display())]
    Incomplete {
        /// The directory.
        dir: PathBuf,
        /// The missing part.
        missing: &'static str,
    },
    /// The metadata file or another data file is corrupt.
    #[error("{} is corrupt: {problem}; {NEXT_STEP_OF_A_LOSS}", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// A description of the problem.
        problem: String,
    },
    /// The format is from a later release, or the format number is corrupt.
    #[error("{} has unsupported format {found}: this release reads formats 1 to {FORMAT}; start the release of detcd that \
         wrote it",
            path.display())]
    Format {
        /// The metadata file.
        path: PathBuf,
        /// The format number in the file.
        found: u32,
    },
}

/// A locked data directory. Dropping it closes its disk, and releases the lock once all pending operations
/// have completed.
pub struct DataDir {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The directory lock. `None` once it is being released.
    lock: Option<DirLock>,
    /// The path and lock of the WAL, if it is in a separate directory.
    linked_wal: Option<LinkedWal>,
}

impl std::fmt::Debug for DataDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataDir").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl DataDir {
    /// Whether a member has ever started in `dir`. Does not create or lock the directory.
    pub async fn is_begun(disk: &dyn Disk, dir: &Path) -> Result<bool, DataDirError> {
        Ok(list(disk, &dir.join("member")).await?.is_some())
    }

    /// Whether the directory's member has recorded its removal from the cluster. Does not lock the directory.
    /// Returns `None` if no member has ever started in it.
    pub(crate) async fn is_removed(disk: &dyn Disk, dir: &Path) -> Result<Option<bool>, DataDirError> {
        let member_dir = dir.join("member");
        let Some(names) = list(disk, &member_dir).await? else { return Ok(None) };
        // The marker may remain from a later directory that an earlier copy was written over.
        Ok(Some(
            names.iter().any(|name| name == REMOVED) && !inventory::omits(disk, &member_dir, REMOVED).await,
        ))
    }

    /// Returns the ID of the member that owns a directory, or `None` if it cannot be read. Does not lock the
    /// directory.
    pub(crate) async fn owner(disk: &dyn Disk, dir: &Path) -> Option<MemberId> {
        Some(DataDir::peek(disk, dir).await?.member)
    }

    pub(crate) async fn peek(disk: &dyn Disk, dir: &Path) -> Option<Meta> {
        parse(&read_all(disk, &dir.join("member/meta")).await.ok()?).ok()?.ok()
    }

    /// Creates the directory if necessary, and locks it.
    pub async fn lock(disk: &Arc<dyn Disk>, dir: &Path) -> Result<DataDir, DataDirError> {
        let new = missing_ancestors(&**disk, dir).await?;
        disk.create_dir(dir).await.context("create", dir)?;
        // Sync newly created ancestors, because losing one in a crash would lose acknowledged writes.
        for above in new.into_iter().map(parent) {
            sync_ancestor(&**disk, above).await?;
        }
        let lock = match disk.lock(dir).await {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                return Err(DataDirError::Locked { dir: dir.to_owned() });
            }
            other => other.context("lock", dir)?,
        };
        // Pin the directory, so that a later mount over it cannot mix this member's identity with other
        // files.
        disk.pin(dir).await.context("use", dir)?;
        let mut data_dir =
            DataDir { disk: Arc::clone(disk), dir: dir.to_owned(), lock: Some(lock), linked_wal: None };
        data_dir.claim_wal().await?;
        Ok(data_dir)
    }

    /// Like dropping the directory, but waits until the lock is released.
    pub async fn release(mut self) {
        self.close().await;
    }

    fn close(&mut self) -> BoxFuture<'static, ()> {
        match (self.lock.take(), self.linked_wal.take()) {
            (Some(lock), None) => self.disk.close(lock),
            // Release the WAL lock first, so that it is free when the next member locks the directory.
            (Some(lock), Some((_, wal_lock))) => self.disk.close(Box::new((wal_lock, lock))),
            (None, _) => Box::pin(std::future::ready(())),
        }
    }

    /// Returns the WAL directory.
    pub fn wal(&self) -> PathBuf {
        self.dir.join("member/wal")
    }

    /// Returns the snapshot directory.
    pub fn snap(&self) -> PathBuf {
        self.dir.join("member/snap")
    }

    /// Reads the directory's metadata. Returns `None` if no member has ever started in it.
    pub async fn read_meta(&self) -> Result<Option<Meta>, DataDirError> {
        let dir = || self.dir.clone();
        let Some(found) = self.list("member").await? else {
            return Ok(None);
        };
        let snap = self.list("member/snap").await?;
        // etcd creates `db` even when it fails to start, so `db` indicates an etcd directory only if `meta`
        // is absent.
        if !found.iter().any(|name| name == "meta") {
            if snap.as_ref().is_some_and(|names| names.iter().any(|name| name == "db"))
                && !self.has_placeholder().await
            {
                return Err(DataDirError::EtcdDirectory { dir: dir() });
            }
            return Err(DataDirError::Incomplete { dir: dir(), missing: "member/meta" });
        }
        let meta = self.read_meta_file().await?;
        if self.list("member/wal").await?.is_none_or(|names| names.is_empty()) {
            return Err(DataDirError::Incomplete { dir: dir(), missing: "the WAL (member/wal)" });
        }
        if snap.is_none_or(|names| names.iter().all(|name| name == "db")) {
            return Err(DataDirError::Incomplete { dir: dir(), missing: "the snapshot (member/snap)" });
        }
        Ok(Some(meta))
    }

    async fn has_placeholder(&self) -> bool {
        let start =
            async { self.disk.open(&self.snap().join("db")).await?.read_at(0, OLD_PLACEHOLDER.len()).await };
        match start.await {
            Ok(bytes) => bytes == OLD_PLACEHOLDER,
            // The placeholder may be a socket, for which `open` fails with `ENXIO`.
            Err(error) => Errno::from_io_error(&error) == Some(Errno::NXIO),
        }
    }

    /// Like `read_meta`, but the rest of the directory may be incomplete.
    pub(crate) async fn read_meta_file(&self) -> Result<Meta, DataDirError> {
        let path = self.dir.join("member/meta");
        match parse(&read_all(&*self.disk, &path).await?) {
            Ok(Ok(meta)) => Ok(meta),
            Ok(Err(found)) => Err(DataDirError::Format { path, found }),
            Err(problem) => Err(DataDirError::Damaged { path, problem }),
        }
    }

    /// Records that the member was removed from its cluster and must not start again.
    pub async fn retire(&self) -> Result<(), DataDirError> {
        replace(&*self.disk, &self.member(), REMOVED, Vec::new()).await?;
        Ok(inventory::remove(&*self.disk, &self.member()).await?)
    }

    /// Whether `retire` was called.
    pub async fn is_retired(&self) -> Result<bool, DataDirError> {
        Ok(DataDir::is_removed(&*self.disk, &self.dir).await? == Some(true))
    }

    pub(crate) fn member(&self) -> PathBuf {
        self.dir.join("member")
    }

    pub(crate) async fn write_inventory(&self) -> Result<(), DiskError> {
        inventory::write(&*self.disk, &self.member()).await
    }

    pub(crate) async fn markers(&self) -> Result<Markers, DiskError> {
        Markers::read(&*self.disk, &self.member()).await
    }

    /// Locks and adopts the WAL if it is in a separate directory. Does nothing until `member/meta` exists.
    pub(crate) async fn claim_wal(&mut self) -> Result<(), DiskError> {
        if self.linked_wal.is_none() {
            self.linked_wal = self.disk.find_wal(&self.dir, identity_in).await.context("use", &self.wal())?;
        }
        self.adopt_wal().await
    }

    async fn adopt_wal(&self) -> Result<(), DiskError> {
        let Some((wal, _)) = &self.linked_wal else { return Ok(()) };
        self.disk.adopt_wal(&self.dir, wal, identity_in).await.context("use", &self.wal())
    }

    /// Pins the member and WAL directories, so that writes fail if another directory later appears at one of
    /// these paths.
    pub(crate) async fn pin(&self) -> Result<(), DiskError> {
        for dir in [self.dir.join("member"), self.wal()] {
            self.disk.pin(&dir).await.context("use", &dir)?;
        }
        Ok(())
    }

    /// Checks that the WAL and snapshot directories are writable, so that a problem is detected at startup
    /// instead of at the next segment rotation.
    pub async fn prove_writable(&self) -> Result<(), DataDirError> {
        for dir in [self.wal(), self.snap()] {
            let probe = dir.join("write-probe.tmp");
            match self.disk.create(&probe).await.context("create", &probe) {
                // On a full XFS volume, even creating an empty file fails. The member must still start, so
                // that clients can free space.
                Err(error) if error.is_no_room() => continue,
                created => created?,
            };
            self.disk.remove(&probe).await.context("remove", &probe)?;
        }
        Ok(())
    }

    /// Durably increments the boot count, which keeps request IDs unique across restarts.
    pub async fn count_boot(&self, mut meta: Meta) -> Result<Meta, DataDirError> {
        meta.boot = meta.boot.checked_add(1).expect("the boot count stays below 2^32");
        write_meta(&*self.disk, &self.dir.join("member"), &meta).await?;
        self.adopt_wal().await?;
        Ok(meta)
    }

    /// Records an earlier format in `member/meta`, so that earlier releases can open the directory. Its files
    /// must already be in that format.
    pub(super) async fn mark_format(&self, meta: &Meta, format: u32) -> Result<(), DataDirError> {
        // Releases that use format 1 would mistake the directory for etcd's.
        if self.has_placeholder().await {
            let path = self.snap().join("db");
            self.disk.remove(&path).await.context("remove", &path)?;
            self.disk.sync_dir(&self.snap()).await.context("sync", &self.snap())?;
        }
        Ok(replace(&*self.disk, &self.dir.join("member"), "meta", format_as(meta, format)).await?)
    }

    /// Creates the directories for a first start under a temporary name. Returns the WAL directory and the
    /// snapshot directory.
    pub async fn begin_first_start(&self) -> Result<(PathBuf, PathBuf), DataDirError> {
        let tmp = self.dir.join("member.tmp");
        self.disk.remove(&tmp).await.context("remove", &tmp)?;
        let (wal, snap) = (tmp.join("wal"), tmp.join("snap"));
        for dir in [&wal, &snap] {
            self.disk.create_dir(dir).await.context("create", dir)?;
        }
        Ok((wal, snap))
    }

    /// Writes the metadata, and atomically renames the temporary directory to `member`.
    pub async fn finish_first_start(&self, meta: &Meta) -> Result<(), DataDirError> {
        let tmp = self.dir.join("member.tmp");
        for part in ["wal", "snap"] {
            let dir = tmp.join(part);
            self.disk.sync_dir(&dir).await.context("sync", &dir)?;
        }
        replace(&*self.disk, &tmp, "meta", format_as(meta, FORMAT)).await?;
        let member = self.dir.join("member");
        self.disk.rename(&tmp, &member).await.context("rename into place", &member)?;
        let synced = self.sync_name().await;
        probe!("first_start_sync_failed_after_rename", synced.is_err());
        synced
    }

    /// Makes the directory entry of `member` durable. Every start must call this, because the entry may come
    /// from a rename whose sync failed, and losing it would lose acknowledged writes.
    pub async fn sync_name(&self) -> Result<(), DataDirError> {
        self.disk.sync_dir(&self.dir).await.context("sync", &self.dir)?;
        // The data directory itself may be new as well.
        Ok(sync_ancestor(&*self.disk, parent(&self.dir)).await?)
    }

    async fn list(&self, part: &str) -> Result<Option<Vec<String>>, DataDirError> {
        list(&*self.disk, &self.dir.join(part)).await
    }
}

impl Drop for DataDir {
    fn drop(&mut self) {
        drop(self.close());
    }
}

async fn write_meta(disk: &dyn Disk, member_dir: &Path, meta: &Meta) -> Result<(), DiskError> {
    replace(disk, member_dir, "meta", format_as(meta, FORMAT)).await
}

pub(crate) fn identity_in(meta: &[u8]) -> Option<(Incarnation, u32)> {
    parse(meta).ok()?.ok().map(|meta| (meta.incarnation, meta.boot))
}

/// Rewrites the `meta` file of a running member if it is corrupt or missing, and returns whether it was.
pub(super) async fn repair_meta(disk: &dyn Disk, member_dir: &Path, meta: &Meta) -> Result<bool, DiskError> {
    match read_all(disk, &member_dir.join("meta")).await {
        // Keep any valid file. If it differs, the directory was replaced and no longer belongs to this
        // member.
        Ok(found) if matches!(parse(&found), Ok(Ok(_))) => Ok(false),
        Err(error) if !error.is_corruption() && !is_media_error(&error) => Err(error),
        _ => write_meta(disk, member_dir, meta).await.map(|()| true),
    }
}

/// Returns the parent directory, or `.` if the path has none.
fn parent(dir: &Path) -> &Path {
    match dir.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    }
}

/// Syncs an ancestor directory, ignoring permission errors. A directory that this user cannot read (mode
/// 0711, owned by another user) cannot be opened, but this process did not create its entries either.
async fn sync_ancestor(disk: &dyn Disk, dir: &Path) -> Result<(), DiskError> {
    match disk.sync_dir(dir).await {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(()),
        synced => synced.context("sync", dir),
    }
}

/// Returns the ancestors of `dir` that do not exist yet. The topmost one is assumed to exist.
async fn missing_ancestors<'a>(disk: &dyn Disk, dir: &'a Path) -> Result<Vec<&'a Path>, DataDirError> {
    let mut missing = Vec::new();
    for above in dir.ancestors().skip(1).filter(|above| above.parent().is_some()) {
        match list(disk, above).await {
            Ok(None) => missing.push(above),
            Ok(Some(_)) => break,
            Err(DataDirError::Disk(error)) if error.cause.kind() == io::ErrorKind::PermissionDenied => break,
            Err(error) => return Err(error),
        }
    }
    Ok(missing)
}

async fn list(disk: &dyn Disk, dir: &Path) -> Result<Option<Vec<String>>, DataDirError> {
    match disk.list(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        other => Ok(Some(other.context("list", dir)?)),
    }
}

fn format_as(meta: &Meta, format: u32) -> Vec<u8> {
    let Meta { cluster, member, incarnation, boot } = meta;
    let mut text = format!(
        "{TITLE}\nformat {format}\ncluster {cluster}\nmember {member}\nincarnation {incarnation}\nboot {boot}\n"
    );
    text.push_str(&format!("crc32c {:08x}\n", crc32c::crc32c(text.as_bytes())));
    text.into_bytes()
}

/// Parses `member/meta`. Returns `Ok(Err(format))` for an unsupported format, without reading the lines after
/// the format number.
fn parse(bytes: &[u8]) -> Result<Result<Meta, u32>, String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "not valid UTF-8".to_owned())?;
    let mut lines = text.lines();
    if lines.next() != Some(TITLE) {
        return Err(format!("its first line is not {TITLE:?}"));
    }
    let mut value = |name: &str| {
        let found = lines.next().and_then(|line| line.strip_prefix(name)?.strip_prefix(' '));
        found.map(str::to_owned).ok_or_else(|| format!("field {name} is missing"))
    };
    let format = value("format")?.parse();
    probe!("data_dir_format_not_a_number", format.is_err());
    let format = format.map_err(|_| "the format version is not a number".to_owned())?;
    if !(1..=FORMAT).contains(&format) {
        return Ok(Err(format));
    }
    let hex =
        |digits: String| u64::from_str_radix(&digits, 16).map_err(|_| format!("{digits:?} is not a number"));
    let meta = Meta {
        cluster: ClusterId(hex(value("cluster")?)?),
        member: MemberId(hex(value("member")?)?),
        incarnation: Incarnation(hex(value("incarnation")?)?),
        boot: value("boot")?.parse().map_err(|_| "the boot count is not a number".to_owned())?,
    };
    if bytes != format_as(&meta, format) {
        return Err("checksum mismatch".to_owned());
    }
    Ok(Ok(meta))
}
