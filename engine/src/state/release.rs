//! The cluster's version: the oldest release among its members, as they say through the log. All that is written is in
//! formats that it reads.
//!
//! It goes up by itself once the last member was replaced by a later release. It goes down by one, and only where an
//! operator asks for it, in two steps:
//!
//! 1. The downgrade is in the log. Whoever leads, and knows it, writes nothing from then on that the older release cannot
//!    read.
//! 2. That leader lowers the version. All entries behind this one are readable for the older release, whoever leads: a
//!    member that has this entry knows that the first step is committed (`engine::releases`).
//!
//! A member whose newest snapshot stands behind the second step can be replaced by the older release: it needs nothing from
//! before it, of its own log or of others'. Once all are, the downgrade is over.

use super::State;
use crate::ids::MemberId;
use crate::release::{Release, TooNew};
use crate::request::RequestError;

impl State {
    /// The oldest release among the members; `Release::FIRST` until each of them has said its own.
    pub fn cluster_version(&self) -> Release {
        self.version
    }

    /// What the members are to go back to.
    pub fn downgrade(&self) -> Option<Release> {
        self.downgrade
    }

    /// Whether this release can be a member of the cluster. The others go on without one that was removed: it has that to
    /// say, and nothing else.
    pub(crate) fn check_version(&self, member: MemberId, this: Release) -> Result<(), TooNew> {
        let found = self.version;
        if found > this && !self.removed.contains(&member) {
            return Err(TooNew::Cluster { found, this });
        }
        Ok(())
    }

    /// What is written must be readable for this release.
    pub(crate) fn oldest_reader(&self) -> Release {
        self.downgrade.map_or(self.version, |to| to.min(self.version))
    }

    /// Whether the cluster can go back to this release now: by one minor version, and once at a time.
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

    /// The members that went back already keep the version where it is. Where there is no downgrade, etcd says the same.
    /// The answer is the version as it was before, as etcd's.
    pub(super) fn cancel_downgrade(&mut self) -> Release {
        let version = self.version;
        self.downgrade = None;
        self.settle_version();
        version
    }

    /// A leader's second step. The downgrade may have been given up on its way.
    pub(super) fn lower_version(&mut self, to: Release) {
        if self.downgrade == Some(to) {
            probe!("version_lowered");
            self.version = to;
            self.settle_version();
        }
    }

    /// A member has said its release, or is gone, or the downgrade is off.
    pub(super) fn settle_version(&mut self) {
        let releases = || self.members.values().map(|member| member.release);
        // None, of a member that has yet to start, is less than any.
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
