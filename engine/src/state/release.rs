//! The cluster version: the oldest release that the members have published through the log. All data is
//! written in formats that this release can read.
//!
//! The version rises automatically once the last member has been upgraded. It is lowered only at an
//! operator's request, by one release, in two steps:
//!
//! 1. The downgrade is logged. From then on, a leader that is aware of it writes nothing that the older
//!    release cannot read.
//! 2. That leader lowers the version. The older release can read all later entries under any leader, because
//!    a member that has this entry knows that the first step is committed (`engine::releases`).
//!
//! Once a member's newest snapshot includes the second step, it can switch to the older release, because it
//! needs no earlier entry from any log. The downgrade ends when all members have switched.

use super::State;
use crate::ids::MemberId;
use crate::release::{Release, TooNew};
use crate::request::RequestError;

impl State {
    /// The oldest release among the members, or `Release::FIRST` until all have published theirs.
    pub fn cluster_version(&self) -> Release {
        self.version
    }

    /// The target of the downgrade in progress, if any.
    pub fn downgrade(&self) -> Option<Release> {
        self.downgrade
    }

    /// Checks that release `this` can be a member of the cluster. A removed member passes, so that it reports
    /// its removal rather than a version mismatch.
    pub(crate) fn check_version(&self, member: MemberId, this: Release) -> Result<(), TooNew> {
        let found = self.version;
        if found > this && !self.removed.contains(&member) {
            return Err(TooNew::Cluster { found, this });
        }
        Ok(())
    }

    /// The oldest release that must be able to read newly written data.
    pub(crate) fn oldest_reader(&self) -> Release {
        self.downgrade.map_or(self.version, |to| to.min(self.version))
    }

    /// Checks that a downgrade to `to` can start: it must be one minor version lower, and no other may be in
    /// progress.
    pub(crate) fn admits_downgrade(&self, to: Release) -> Result<(), RequestError> {
        match self.downgrade {
            Some(target) if to == target => Err(RequestError::DowngradeInProcess),
            None if self.version.before() == Some(to) => Ok(()),
            Some(_) | None => Err(RequestError::InvalidDowngradeTarget),
        }
    }

    pub(super) fn enable_downgrade(&mut self, to: Release) -> Result<Release, RequestError> {
        self.admits_downgrade(to)?;
        self.downgrade = Some(to);
        Ok(self.version)
    }

    /// Cancels a downgrade. Members that have already downgraded keep the version from rising. As in etcd, it
    /// succeeds even if there is no downgrade, and returns the previous version.
    pub(super) fn cancel_downgrade(&mut self) -> Release {
        let version = self.version;
        self.downgrade = None;
        self.settle_version();
        version
    }

    /// The second step of a downgrade. Does nothing if the downgrade was canceled in the meantime.
    pub(super) fn lower_version(&mut self, to: Release) {
        if self.downgrade == Some(to) {
            probe!("version_lowered");
            self.version = to;
            self.settle_version();
        }
    }

    /// Updates the version after a member published its release or was removed, or a downgrade changed.
    pub(super) fn settle_version(&mut self) {
        let releases = || self.members.values().map(|member| member.release);
        // A member that has not started has release `None`, which sorts first.
        let (Some(oldest), newest) = (releases().min().flatten(), releases().max().flatten()) else { return };
        if self.downgrade == Some(self.version) && (oldest, newest) == (self.version, Some(self.version)) {
            probe!("downgrade_finished");
            self.downgrade = None;
        }
        if self.downgrade.is_none() {
            probe!("version_raised", self.version > Release::FIRST && oldest > self.version);
            self.version = self.version.max(oldest);
        }
    }
}
