//! Checks the snapshots and the WAL segments of a running member for corruption.
//!
//! Otherwise bit rot would go unnoticed until the next start, which may be years away. Files are read slowly,
//! in chunks, to leave disk bandwidth for the WAL.

use super::data_dir::{Meta, repair_meta};
use super::snapshot_file::{self, READ_BYTES, SnapshotName};
use super::wal::{WalConfig, WalReader, segment_numbers, segment_path};
use crate::clock::{Clock, next_multiple};
use crate::disk::{Context, Disk, DiskError, File};
use detcd_engine::snapshot::SnapshotCheck;
use detcd_engine::wal::{ExpectedSegment, SegmentReader};
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

/// The pause between chunks, which limits reads to about 100 MB/s.
const PAUSE_MS: u64 = 10;
const PATH_CHECK_INTERVAL_MS: u64 = 1000;

/// Provides access to a running member's files for corruption checks.
#[derive(Clone, Debug)]
pub struct FilesAtRest {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) snap: PathBuf,
    pub(crate) wal: WalConfig,
    pub(crate) wal_reader: WalReader,
    pub(crate) boot: u32,
    /// Like `disk`, but bypasses the page cache. `wal_reader` also uses it.
    pub(crate) device: Arc<dyn Disk>,
    /// The two newest snapshots seen in any directory listing.
    pub(crate) snapshots: Arc<Mutex<Vec<SnapshotName>>>,
}

/// A file that is corrupt or missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DamagedFile {
    /// The path of the file.
    pub path: PathBuf,
    /// A description of the problem.
    pub problem: String,
}

impl FilesAtRest {
    /// Returns an error once the member or WAL path resolves to a different directory. Writes also detect
    /// this, but an idle member needs this periodic check to stop reporting that it is ready.
    #[doc(hidden)]
    pub async fn moved(self) -> DiskError {
        loop {
            self.clock.sleep_until(next_multiple(self.clock.now(), PATH_CHECK_INTERVAL_MS)).await;
            // Check the parent too, because with `--wal-dir` a copy of the member's directory links to the
            // same WAL.
            let checks = self.wal.dir.ancestors().take(2).map(|dir| (dir, self.disk.pin(dir)));
            // Queue both checks before awaiting the first, so that the disk thread wakes only once.
            for (dir, check) in Vec::from_iter(checks) {
                if let Err(error) = check.await.context("use", dir) {
                    return error;
                }
            }
        }
    }

    /// Returns a hash that changes when a file is added, removed or replaced, and when `meta` or the newest
    /// segment is written.
    pub(crate) async fn stamp(&self) -> Option<u64> {
        let (member, newest) = (self.member_dir(), *self.wal_reader.segments().end());
        let dirs = [member.join("values"), self.snap.clone(), self.wal.dir.clone()];
        self.disk
            .stamp([&dirs[..], &[member.join("meta"), segment_path(&self.wal.dir, newest)]].concat())
            .await
    }

    /// Returns the existing snapshots and the paths of the missing ones. A member removes a snapshot only
    /// after it has written two newer ones.
    async fn list_snapshots(&self) -> Result<(Vec<SnapshotName>, Vec<PathBuf>), DiskError> {
        let seen = || self.snapshots.lock().expect("no panic while it is held");
        let before = seen().clone();
        let listed = match snapshot_file::list(&*self.disk, &self.snap).await {
            Err(error) if error.cause.kind() == io::ErrorKind::NotFound => {
                // Recreate the snapshot directory. This fails if the whole member directory is gone.
                self.disk.create_dir(&self.snap).await.context("create", &self.snap)?;
                self.disk.sync_dir(self.member_dir()).await.context("sync", self.member_dir())?;
                Vec::new()
            }
            listed => listed?,
        };
        let is_missing = |name: &&SnapshotName| {
            !listed.contains(name) && listed.iter().filter(|other| other > name).count() < 2
        };
        let mut missing: Vec<PathBuf> =
            before.iter().filter(is_missing).map(|name| name.path(&self.snap)).collect();
        if before.is_empty() && listed.is_empty() {
            missing.push(self.snap.join("*.snap"));
        }
        let mut seen = seen();
        seen.extend(&listed);
        seen.sort_by(|left, right| right.cmp(left));
        seen.dedup();
        seen.truncate(2);
        Ok((listed, missing))
    }

    /// Returns the numbers of the existing WAL segments and the paths of the missing ones.
    async fn list_segments(&self) -> Result<(Vec<u64>, Vec<PathBuf>), DiskError> {
        let before = self.wal_reader.segments();
        let listed = segment_numbers(&self.disk.list(&self.wal.dir).await.context("list", &self.wal.dir)?);
        let missing = self.wal_reader.missing(before, &listed);
        Ok((listed, missing))
    }

    /// Returns the snapshots and WAL segments that were removed externally.
    pub(crate) async fn missing(&self) -> Result<Vec<PathBuf>, DiskError> {
        Ok([self.list_snapshots().await?.1, self.list_segments().await?.1].concat())
    }

    /// Reads all snapshots and WAL segments, and returns the corrupt or missing ones. Files that the member
    /// removes in the meantime are ignored.
    ///
    /// # Errors
    /// Fails if a directory cannot be read.
    pub async fn damaged(&self) -> Result<Vec<DamagedFile>, DiskError> {
        let mut damaged = Vec::new();
        self.find_damaged(&mut |file| damaged.push(file)).await.map(|()| damaged)
    }

    /// Like `damaged`, but reports each file when it is found.
    pub(crate) async fn find_damaged(
        &self,
        found: &mut (dyn FnMut(DamagedFile) + Send),
    ) -> Result<(), DiskError> {
        let lost = |path| DamagedFile { path, problem: "the file is missing".to_owned() };
        let (names, missing) = self.list_snapshots().await?;
        missing.into_iter().map(lost).for_each(&mut *found);
        for name in names {
            let path = name.path(&self.snap);
            if let Err(problem) = self.check_snapshot(&path).await {
                found(DamagedFile { path, problem });
            }
        }
        let mut previous = None;
        let (mut numbers, missing) = self.list_segments().await?;
        missing.into_iter().map(lost).for_each(&mut *found);
        numbers.pop();
        if let Err(DiskError { path, cause, .. }) = self.wal_reader.check_newest_segment(&self.wal).await {
            found(DamagedFile { path, problem: cause.to_string() });
        }
        for number in numbers {
            let path = segment_path(&self.wal.dir, number);
            previous = match self.check_segment(&path, number, previous).await {
                Ok(checksum) => checksum,
                Err(problem) => {
                    found(DamagedFile { path, problem });
                    None
                }
            };
        }
        Ok(())
    }

    /// Rewrites `member/meta` if it is corrupt, and returns whether it was.
    pub(crate) async fn repair_meta(&self) -> Result<bool, DiskError> {
        let WalConfig { cluster, member, incarnation, .. } = self.wal;
        repair_meta(&*self.device, self.member_dir(), &Meta { cluster, member, incarnation, boot: self.boot })
            .await
    }

    /// Returns a copy that reads through the page cache, for checks that are too frequent for direct I/O.
    pub(crate) fn cached(&self) -> FilesAtRest {
        let wal_reader = self.wal_reader.clone().on(Arc::clone(&self.disk));
        FilesAtRest { wal_reader, device: Arc::clone(&self.disk), ..self.clone() }
    }

    fn member_dir(&self) -> &Path {
        self.snap.parent().expect("the snapshots are in the member's directory")
    }

    /// Verifies a snapshot or an index run. Both have the same framing.
    pub(crate) async fn check_snapshot(&self, path: &Path) -> Result<(), String> {
        let Some(file) = self.open(path).await? else { return Ok(()) };
        let mut check = SnapshotCheck::default();
        self.read(&*file, |piece| check.push(piece)).await?;
        check.finish().map_err(|problem| problem.to_string())
    }

    /// Verifies a segment and returns the checksum that the next segment chains from, or `None` if the file
    /// no longer exists.
    async fn check_segment(
        &self,
        path: &Path,
        number: u64,
        previous: Option<u32>,
    ) -> Result<Option<u32>, String> {
        let Some(file) = self.open(path).await? else { return Ok(None) };
        let WalConfig { cluster, member, incarnation, .. } = self.wal;
        let expected = ExpectedSegment { cluster, member, incarnation, number, previous };
        let length = file.length().await.map_err(|error| error.to_string())?;
        let length = usize::try_from(length).expect("a WAL segment fits in memory");
        let mut reader = SegmentReader::new(expected, false, length);
        self.read(&*file, |piece| reader.push(piece).map(|()| drop(reader.take_records()))).await?;
        reader.finish().map(|whole| Some(whole.chain.checksum())).map_err(|error| error.to_string())
    }

    /// Returns `None` if the file no longer exists.
    async fn open(&self, path: &Path) -> Result<Option<Arc<dyn File>>, String> {
        match self.device.open(path).await {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Passes the file's contents to `take`, one chunk at a time.
    async fn read<E: Display>(
        &self,
        file: &dyn File,
        mut take: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), String> {
        let told = |error: io::Error| error.to_string();
        let mut at = 0;
        loop {
            let piece = file.read_at(at, READ_BYTES).await.map_err(told)?;
            if piece.is_empty() {
                return file.done_reading().await.map_err(told);
            }
            at += piece.len() as u64;
            take(&piece).map_err(|problem| problem.to_string())?;
            self.clock.sleep_until(self.clock.now().plus_ms(PAUSE_MS)).await;
        }
    }
}
