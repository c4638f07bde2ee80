//! Logs overdue disk operations, degraded mode, handovers and rejected membership changes.

use crate::disk::SLOW_SYNC;
use crate::line_limit::LineLimit;
use crate::metrics::TaskMetrics;
use detcd_engine::interface::{DiskWork, Handover, HandoverCause, Output};
use detcd_engine::time::Time;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tracing::{info, warn};

/// The interval between warnings about an ongoing wait.
const REPEAT_MS: u64 = 5000;
/// The threshold for a slow-checkpoint warning. High, because a checkpoint writes many megabytes.
const SLOW_CHECKPOINT: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(crate) struct HealthLog {
    /// The directory that contains `wal`, `snap` and `values`.
    dir: PathBuf,
    lines: [LineLimit; 4],
    stale_lines: LineLimit,
    rejection_lines: LineLimit,
    was_degraded: bool,
}

impl HealthLog {
    pub(crate) fn new(wal_dir: &Path) -> HealthLog {
        HealthLog {
            dir: wal_dir.parent().unwrap_or(wal_dir).to_owned(),
            lines: Default::default(),
            stale_lines: LineLimit::new(),
            rejection_lines: LineLimit::new(),
            was_degraded: false,
        }
    }

    pub(crate) fn note(&mut self, output: &Output, now: Time, metrics: &TaskMetrics) {
        for (work, lines) in DiskWork::ALL.into_iter().zip(&self.lines) {
            let took = Duration::from_millis(output.health.waited_ms[work as usize]);
            let (message, dir, expected) = match work {
                DiskWork::Wal => ("slow fdatasync", "wal", SLOW_SYNC),
                DiskWork::Checkpoint => ("slow snapshot write", "", SLOW_CHECKPOINT),
                DiskWork::Load => ("slow value read", "values", SLOW_SYNC),
                DiskWork::CatchUp => ("slow read for a follower", "", SLOW_SYNC),
            };
            if took >= expected && lines.due_every(now, REPEAT_MS).is_some() {
                warn!(?took, expected_duration = ?expected, path = %self.dir.join(dir).display(), in_progress = true, "{message}");
            }
        }
        let is_degraded = output.health.is_degraded;
        match (std::mem::replace(&mut self.was_degraded, is_degraded), is_degraded) {
            (false, true) => warn!(
                remedy = "bring the missing data member back, or run `detcd recover join` on its machine if its data is lost",
                "the cluster is degraded: writes depend on the witness, and have one copy fewer"
            ),
            (true, false) => info!("the cluster is no longer degraded"),
            _ => {}
        }
        if output.is_stale && self.stale_lines.due_every(now, REPEAT_MS).is_some() {
            warn!(
                remedy = "start the data member that led last; --force-new-cluster on this member would lose those writes",
                "this member cannot lead, because it lacks writes that the witness has recorded"
            );
        }
        if let Some(reason) = output.rejection
            && let Some(left_out) = self.rejection_lines.due(now)
        {
            warn!(%reason, left_out, "rejected a membership change");
        }
        if let Some(Handover { to, cause }) = output.handover {
            metrics.handed_over(cause.name());
            let remedy = match cause {
                HandoverCause::Stalled(DiskWork::Wal) | HandoverCause::SlowWal => "check the disk of the WAL",
                HandoverCause::Stalled(_) => "check the disk of the data directory",
                HandoverCause::Damaged => "see docs/storage.md#corruption",
                HandoverCause::DiskFull => "free disk space",
                HandoverCause::BadLinks => "check this member's network",
                HandoverCause::HearsNobody => "check this member's network, and that the others are running",
                HandoverCause::Priority => {
                    return info!(transferee_member_id = %to, "handing leadership over to a member with a higher priority");
                }
            };
            let cause = cause.name();
            warn!(transferee_member_id = %to, cause, remedy, "handing leadership over to a healthier member");
        }
    }
}
