//! Disk latency metrics, by type of file.

use super::{Bounds, MILLISECONDS, Names};
use prometheus::{Histogram, IntGauge};
use std::path::Path;
use std::time::Duration;

/// Write and fsync metrics of the real disk.
#[derive(Debug)]
pub struct DiskMetrics {
    pub(crate) wal_fsync: Histogram,
    wal_fsync_fine: Histogram,
    wal_write: Histogram,
    /// The bytes written to the WAL. A gauge rather than a counter, to match etcd.
    wal_write_bytes: IntGauge,
    checkpoint_fsync: Histogram,
    received_fsync: Histogram,
}

/// The type of a file, which selects its metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// A segment of the log.
    Wal,
    /// A snapshot that this member took, a value file or an index run.
    Checkpoint,
    /// A snapshot that a leader sent.
    Received,
    /// Anything else.
    Other,
}

impl FileKind {
    /// Classifies a file by its directory and the name that it is created with.
    pub fn of(path: &Path) -> FileKind {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        match path.parent().and_then(Path::file_name).and_then(|dir| dir.to_str()) {
            Some("wal") => FileKind::Wal,
            Some("values") => FileKind::Checkpoint,
            Some("snap") if name.starts_with("checkpoint") => FileKind::Checkpoint,
            Some("snap") => FileKind::Received,
            _ => FileKind::Other,
        }
    }
}

impl DiskMetrics {
    pub(super) fn new(names: Names<'_>) -> DiskMetrics {
        DiskMetrics {
            wal_fsync: names.histogram(
                "etcd_disk_wal_fsync_duration_seconds",
                "Latency of WAL fsync calls.",
                MILLISECONDS,
            ),
            wal_fsync_fine: names.histogram(
                "detcd_wal_fsync_duration_seconds",
                "Latency of WAL fsync calls, with finer buckets for fast disks.",
                Bounds::doubling(0.000_02, 18),
            ),
            wal_write: names.histogram(
                "etcd_disk_wal_write_duration_seconds",
                "Latency of WAL writes, excluding fsync.",
                MILLISECONDS,
            ),
            wal_write_bytes: names
                .gauge("etcd_disk_wal_write_bytes_total", "Total bytes written to the WAL."),
            checkpoint_fsync: names.histogram(
                "etcd_snap_fsync_duration_seconds",
                "Latency of fsync calls for snapshots of this member's own state.",
                MILLISECONDS,
            ),
            received_fsync: names.histogram(
                "etcd_snap_db_fsync_duration_seconds",
                "Latency of fsync calls for snapshots received from a leader.",
                MILLISECONDS,
            ),
        }
    }

    /// Records a write of `bytes` bytes to a file.
    pub fn wrote(&self, kind: FileKind, bytes: usize, took: Duration) {
        if kind == FileKind::Wal {
            self.wal_write.observe(took.as_secs_f64());
            self.wal_write_bytes.add(i64::try_from(bytes).unwrap_or(i64::MAX));
        }
    }

    /// Records an fsync.
    pub fn synced(&self, kind: FileKind, took: Duration) {
        let secs = took.as_secs_f64();
        match kind {
            FileKind::Wal => {
                self.wal_fsync.observe(secs);
                self.wal_fsync_fine.observe(secs);
            }
            FileKind::Checkpoint => self.checkpoint_fsync.observe(secs),
            FileKind::Received => self.received_fsync.observe(secs),
            FileKind::Other => {}
        }
    }
}
