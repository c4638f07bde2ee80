//! Logs and measures disk operations that are overdue, and the handovers that they cause.

use crate::disk::SLOW_SYNC;
use crate::line_limit::LineLimit;
use crate::metrics::TaskMetrics;
use detcd_engine::interface::{DiskWork, Handover, HandoverCause, Output};
use detcd_engine::time::Time;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::warn;

/// How often a lasting wait is logged.
const REPEAT_MS: u64 = 5000;
/// A checkpoint writes many megabytes.
const SLOW_CHECKPOINT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct HealthLog {
    /// The directory that contains `wal`, `snap` and `values`.
    dir: PathBuf,
    lines: [LineLimit; 4],
}

impl HealthLog {
    pub(crate) fn new(wal_dir: &Path) -> HealthLog {
        HealthLog { dir: wal_dir.parent().unwrap_or(wal_dir).to_owned(), lines: Default::default() }
    }

    pub(crate) fn note(&self, output: &Output, now: Time, metrics: &TaskMetrics) {
        for (work, lines) in DiskWork::ALL.into_iter().zip(&self.lines) {
            let took = Duration::from_millis(output.disk.waited_ms[work as usize]);
            let (message, dir, expected) = match work {
                DiskWork::Wal => ("slow fdatasync", "wal", SLOW_SYNC),
                DiskWork::Checkpoint => ("slow snapshot write", "", SLOW_CHECKPOINT),
                DiskWork::Load => ("slow value read", "values", SLOW_SYNC),
                DiskWork::CatchUp => ("slow read for a follower", "", SLOW_SYNC),
            };
            metrics.disk_waits(work, took);
            if took >= expected && lines.due_every(now, REPEAT_MS).is_some() {
                warn!(?took, expected_duration = ?expected, path = %self.dir.join(dir).display(), in_progress = true, "{message}");
            }
        }
        metrics.set_wal_hung(output.disk.is_wal_hung);
        if let Some(Handover { to, cause }) = output.handover {
            let remedy = match cause {
                HandoverCause::Stalled(DiskWork::Wal) | HandoverCause::SlowWal => "check the disk of the WAL",
                HandoverCause::Stalled(_) => "check the disk of the data directory",
                HandoverCause::Damaged => "see docs/storage.md#corruption",
                HandoverCause::DiskFull => "free disk space",
                HandoverCause::BadLinks => "check this member's network",
            };
            let cause = cause.name();
            metrics.handed_over(cause);
            warn!(transferee_member_id = %to, cause, remedy, "handing leadership over to a healthier member");
        }
    }
}
