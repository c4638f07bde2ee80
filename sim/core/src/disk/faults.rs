//! Disk faults while the power is on: errors, no room, slowness.
//!
//! After a failed sync the bytes that were to be synced read back as before and are never written: the kernel has
//! marked them clean. A later sync that succeeds proves nothing. A failed write may have written some sectors.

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
    /// To list, open, measure or read.
    Read,
    /// To create, write, rename or remove.
    Write,
    /// To make durable.
    Sync,
}

#[derive(Debug, Default)]
pub(super) struct DiskFaults {
    /// The next operation of a kind, after so many more of it, fails.
    fails: Vec<(OperationKind, u64)>,
    full_until: Duration,
    /// For all files together.
    capacity_bytes: Option<u64>,
    /// Syncs of the log take so long, until then.
    slow_syncs: (Duration, Duration),
    /// Whatever is done to a snapshot takes so long, until then.
    slow_snapshots: (Duration, Duration),
    /// Reads or syncs below a directory take so long.
    delays: Vec<(&'static str, OperationKind, Duration)>,
    /// What failed in this boot, when and where; and whether for lack of room.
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
    /// After so many more of this kind, an operation fails with an input/output error.
    pub fn fail(&self, kind: OperationKind, after: u64) {
        self.lock().faults.fails.push((kind, after));
    }

    /// There is no room until then.
    pub fn fill(&self, until: Duration) {
        let faults = &mut self.lock().faults;
        faults.full_until = faults.full_until.max(until);
    }

    /// From now on, the files may grow by this much in total.
    pub(crate) fn limit_free_space(&self, free_bytes: u64) {
        let mut state = self.lock();
        state.faults.capacity_bytes = Some(state.filesystem.used_bytes() + free_bytes);
    }

    /// Syncs of the log take this long, until then.
    pub fn slow_syncs(&self, takes: Duration, until: Duration) {
        self.lock().faults.slow_syncs = (takes, until);
    }

    /// Everything done to a snapshot takes this long, until then.
    pub fn slow_snapshots(&self, takes: Duration, until: Duration) {
        self.lock().faults.slow_snapshots = (takes, until);
    }

    /// Reads or syncs of files below a directory with this name take this long, until the faults end.
    #[doc(hidden)]
    pub fn delay(&self, dir: &'static str, kind: OperationKind, takes: Duration) {
        self.lock().faults.delays.push((dir, kind, takes));
    }

    /// Whether the present boot received an error.
    pub fn has_failed(&self) -> bool {
        !self.lock().faults.failed.is_empty()
    }

    /// When the present boot received an error after which a member must end: of the log, or of its own snapshot. It may
    /// wait for room.
    pub fn must_end_since(&self) -> Option<Duration> {
        let state = self.lock();
        let is_own = |path: &Path| is_log(path) || path.ends_with("checkpoint.snap.tmp");
        let failed = state.faults.failed.iter().find(|(_, path, may_go_on)| !may_go_on && is_own(path));
        failed.map(|(at, ..)| *at)
    }
}

impl State {
    /// `None` if the capacity is not limited.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        self.faults
            .capacity_bytes
            .map(|capacity_bytes| capacity_bytes.saturating_sub(self.filesystem.used_bytes()))
    }

    /// The error that an operation gets, if it fails.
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
        // What is read while a member runs is read again at its next start: it need not end for that.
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
