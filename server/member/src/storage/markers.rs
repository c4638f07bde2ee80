//! Marker files: empty files in `member/` that record conditions which the member has detected. They are part
//! of the directory format.
//!
//! Each marker is a separate file, because creating one needs no free block and does not depend on any other
//! file being readable.

use crate::disk::{Context, Disk, DiskError, replace};
use detcd_engine::cluster::start::Defect;
use detcd_engine::interface::Evidence;
use std::path::Path;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marker {
    Defect(Defect),
    /// The member has detected a conflicting history and has not raised the alarm yet
    /// (`Evidence::is_alarm_due`).
    AlarmDue,
    /// The member's state differs from the majority's (`Evidence::has_diverged`).
    Diverged,
    /// The state or the WAL may contain a cutover gate.
    Gate,
}

/// All defects, most severe first.
const DEFECTS: [Defect; 4] = [Defect::Duplicate, Defect::Conflict, Defect::LostEntries, Defect::NeedsState];

/// The marker of a member that was removed from its cluster.
pub(super) const REMOVED: &str = "removed";

/// Whether a file in `member/` records a condition that keeps the member from serving normally.
pub(super) fn is_condition(name: &str) -> bool {
    let mut conditions = DEFECTS.map(Marker::Defect).into_iter().chain([Marker::AlarmDue, Marker::Diverged]);
    name == REMOVED || conditions.any(|marker| marker.name() == name)
}

impl Marker {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Marker::Defect(Defect::NeedsState) => "refetch",
            Marker::Defect(Defect::LostEntries) => "lost-entries",
            Marker::Defect(Defect::Conflict) => "conflict",
            Marker::Defect(Defect::Duplicate) => "duplicate",
            Marker::AlarmDue => "alarm-due",
            Marker::Diverged => "diverged",
            Marker::Gate => "gate",
        }
    }

    /// The oldest directory format whose releases honor this marker. `None` if it is safe to ignore.
    fn format_min(self) -> Option<u32> {
        match self {
            Marker::Defect(Defect::NeedsState) => None,
            Marker::Defect(Defect::LostEntries | Defect::Conflict) | Marker::Gate => Some(4),
            Marker::Defect(Defect::Duplicate) | Marker::AlarmDue | Marker::Diverged => Some(5),
        }
    }

    pub(crate) async fn create(self, disk: &dyn Disk, member_dir: &Path) -> Result<(), DiskError> {
        replace(disk, member_dir, self.name(), Vec::new()).await
    }

    pub(crate) async fn remove(self, disk: &dyn Disk, member_dir: &Path) -> Result<(), DiskError> {
        let path = member_dir.join(self.name());
        disk.remove(&path).await.context("remove", &path)?;
        disk.sync_dir(member_dir).await.context("sync", member_dir)
    }

    /// Returns each marker that stores a part of `evidence`, and whether it should exist.
    pub(crate) fn of(evidence: Evidence) -> [(Marker, bool); 3] {
        [
            (Marker::Defect(Defect::Conflict), evidence.is_isolated),
            (Marker::AlarmDue, evidence.is_alarm_due),
            (Marker::Diverged, evidence.has_diverged),
        ]
    }
}

/// The markers that exist in a directory.
#[derive(Clone, Debug)]
pub(crate) struct Markers(Vec<Marker>);

impl Markers {
    pub(crate) async fn read(disk: &dyn Disk, member_dir: &Path) -> Result<Markers, DiskError> {
        let names = disk.list(member_dir).await.context("list", member_dir)?;
        let all =
            DEFECTS.map(Marker::Defect).into_iter().chain([Marker::AlarmDue, Marker::Diverged, Marker::Gate]);
        Ok(Markers(all.filter(|marker| names.iter().any(|name| name == marker.name())).collect()))
    }

    pub(crate) fn has(&self, marker: Marker) -> bool {
        self.0.contains(&marker)
    }

    /// Returns the most severe defect.
    pub(crate) fn defect(&self) -> Option<Defect> {
        DEFECTS.into_iter().find(|defect| self.has(Marker::Defect(*defect)))
    }

    pub(crate) fn evidence(&self) -> Evidence {
        Evidence {
            is_isolated: self.has(Marker::Defect(Defect::Conflict)),
            is_alarm_due: self.has(Marker::AlarmDue),
            has_diverged: self.has(Marker::Diverged),
        }
    }

    /// Returns a marker that must be honored, but that releases with this directory format would ignore.
    pub(super) fn beyond(&self, format: u32) -> Option<Marker> {
        self.0.iter().copied().find(|marker| marker.format_min() > Some(format))
    }

    /// Removes all markers except `Gate`. Used when an operator has chosen to continue from this directory.
    pub(crate) async fn clear_defects(&self, disk: &dyn Disk, member_dir: &Path) -> Result<(), DiskError> {
        for marker in self.0.iter().filter(|marker| **marker != Marker::Gate) {
            marker.remove(disk, member_dir).await?;
        }
        Ok(())
    }
}
