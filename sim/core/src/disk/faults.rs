//! Faults of a running disk: I/O errors, lack of space, and slowness.
//!
//! After a failed sync, the data still reads back but may never reach the disk, because the kernel has marked
//! the pages clean. A later successful sync proves nothing. A failed write may have written some sectors.

use super::{DiskProfile, LONGEST_SYNC, Machine, State};
use crate::clock::simulated_now;
use serde::{Deserialize, Serialize};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A kind of disk operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationKind {
    /// List, open, get the length or read.
    Read,
    /// Create, write, rename or remove.
    Write,
    /// Sync a file or a directory.
    Sync,
}

#[derive(Debug, Default)]
pub(super) struct DiskFaults {
    /// Scheduled errors: the kind of operation, and how many of that kind succeed first.
    fails: Vec<(OperationKind, u64)>,
    full_until: Duration,
    /// The limit on the total size of all files.
    capacity_bytes: Option<u64>,
    /// The duration of slow WAL syncs, and the time at which the fault ends.
    slow_syncs: (Duration, Duration),
    /// The duration of slow snapshot operations, and the time at which the fault ends.
    slow_snapshots: (Duration, Duration),
    /// Fixed latencies for reads or syncs below a directory.
    delays: Vec<(&'static str, OperationKind, Duration)>,
    /// The errors in this boot: the time, the path, and whether the member may keep running.
    failed: Vec<(Duration, PathBuf, bool)>,
}

impl DiskFaults {
    pub(super) fn begin_boot(&mut self) {
        self.failed.clear();
    }

    fn delay(&self, kind: OperationKind, path: &Path) -> Option<Duration> {
        let is_below = |dir| path.components().any(|part| part.as_os_str() == dir);
        self.delays.iter().find(|(dir, slow, _)| *slow == kind && is_below(*dir)).map(|(.., takes)| *takes)
    }

    pub(super) fn ends(&mut self) {
        let failed = std::mem::take(&mut self.failed);
        *self = DiskFaults { failed, ..DiskFaults::default() };
    }
}

impl Machine {
    /// Schedules an I/O error for an operation of this kind, after `after` more have succeeded.
    pub fn fail(&self, kind: OperationKind, after: u64) {
        self.lock().faults.fails.push((kind, after));
    }

    /// Makes the disk full until `until`.
    pub fn fill(&self, until: Duration) {
        let faults = &mut self.lock().faults;
        faults.full_until = faults.full_until.max(until);
    }

    /// Limits the further growth of all files to `free_bytes` in total.
    pub(crate) fn limit_free_space(&self, free_bytes: u64) {
        let mut state = self.lock();
        state.faults.capacity_bytes = Some(state.filesystem.used_bytes() + free_bytes);
    }

    /// Makes each WAL sync last `takes`, until `until`.
    pub fn slow_syncs(&self, takes: Duration, until: Duration) {
        self.lock().faults.slow_syncs = (takes, until);
    }

    /// Makes each snapshot operation last `takes`, until `until`.
    pub fn slow_snapshots(&self, takes: Duration, until: Duration) {
        self.lock().faults.slow_snapshots = (takes, until);
    }

    /// Makes reads or syncs below a directory named `dir` last `takes`, until the faults end.
    #[doc(hidden)]
    pub fn delay(&self, dir: &'static str, kind: OperationKind, takes: Duration) {
        self.lock().faults.delays.push((dir, kind, takes));
    }

    /// Whether an operation has failed in the current boot.
    pub fn has_failed(&self) -> bool {
        !self.lock().faults.failed.is_empty()
    }

    /// Returns the time of the current boot's first fatal error: a failure to write the WAL or the member's
    /// own snapshot. A full disk is not fatal, because the member may wait for space.
    pub fn must_end_since(&self) -> Option<Duration> {
        let state = self.lock();
        let is_own = |path: &Path| is_log(path) || path.ends_with("checkpoint.snap.tmp");
        let failed = state.faults.failed.iter().find(|(_, path, may_go_on)| !may_go_on && is_own(path));
        failed.map(|(at, ..)| *at)
    }
}

impl State {
    /// Returns the free space, or `None` if the capacity is unlimited.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        self.faults
            .capacity_bytes
            .map(|capacity_bytes| capacity_bytes.saturating_sub(self.filesystem.used_bytes()))
    }

    /// Returns the error to inject into an operation, if any.
    pub(super) fn fails(&mut self, kind: OperationKind, needed_bytes: u64, path: &Path) -> Option<io::Error> {
        let is_full = needed_bytes > 0
            && (simulated_now() < self.faults.full_until
                || self.free_bytes().is_some_and(|free_bytes| free_bytes < needed_bytes));
        let place = self.faults.fails.iter_mut().position(|(fails, after)| {
            let is_due = *fails == kind && *after == 0;
            if *fails == kind && *after > 0 {
                *after -= 1;
            }
            is_due
        });
        let error = match (place, is_full) {
            (Some(place), _) => {
                self.faults.fails.remove(place);
                io::Error::other("simulated input/output error")
            }
            (None, true) => io::ErrorKind::StorageFull.into(),
            (None, false) => return None,
        };
        self.trace.event(&self.name, format_args!("disk fails: {error}"), &[]);
        let is_full = error.kind() == io::ErrorKind::StorageFull;
        // A failed read is not fatal, because the next start reads the data again.
        let may_go_on = is_full || kind == OperationKind::Read;
        self.faults.failed.push((simulated_now(), path.to_owned(), may_go_on));
        Some(error)
    }

    /// How long an operation other than a sync takes.
    pub(super) fn takes(&mut self, kind: OperationKind, path: &Path) -> Duration {
        if let Some(takes) = self.faults.delay(kind, path) {
            return takes;
        }
        if !is_snapshot(path) {
            return Duration::ZERO;
        }
        let (slow, until) = self.faults.slow_snapshots;
        if simulated_now() < until {
            return slow;
        }
        let usual = Duration::from_micros(self.profile.snapshot_write_us);
        if kind == OperationKind::Write && !usual.is_zero() {
            self.snapshot_latency.delay(usual)
        } else {
            Duration::ZERO
        }
    }

    pub(super) fn sync_takes(&mut self, path: &Path) -> Duration {
        if let Some(takes) = self.faults.delay(OperationKind::Sync, path) {
            return takes;
        }
        let DiskFaults { slow_syncs, slow_snapshots, .. } = &self.faults;
        let (slow, until) = if is_snapshot(path) { *slow_snapshots } else { *slow_syncs };
        if simulated_now() < until {
            return slow;
        }
        let DiskProfile { sync_us, slow_syncs_per_million, .. } = self.profile;
        let sync = Duration::from_micros(sync_us);
        if sync.is_zero() {
            return sync;
        }
        let stream = if is_snapshot(path) { &mut self.snapshot_latency } else { &mut self.other_latency };
        let usual = stream.delay(sync);
        if stream.happens(slow_syncs_per_million) {
            let slow = usual * u32::try_from(stream.within(10..100)).expect("below 100");
            return slow.min(LONGEST_SYNC);
        }
        usual
    }
}

pub(super) fn is_log(path: &Path) -> bool {
    super::filesystem::names(path).any(|name| name == "wal")
}

pub(super) fn is_snapshot(path: &Path) -> bool {
    super::filesystem::names(path).any(|name| name == "snap")
}
