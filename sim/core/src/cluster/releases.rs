//! A rolling upgrade to a later release, optionally followed by a downgrade (docs/upgrades.md#downgrade). The
//! operator enables the downgrade first, and replaces each member once it reports that it is ready.

use super::Cluster;
use crate::clock::simulated_now;
use detcd_engine::release::{Release, simulated};
use detcd_engine::request::{DowngradeRequest, Request, RequestError};
use madsim::time::{sleep, timeout};
use std::time::Duration;

/// The operator's request timeout.
const PATIENCE: Duration = Duration::from_secs(3);
/// The polling interval.
const RETRY: Duration = Duration::from_millis(200);

/// The state of the rolling upgrade.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Releases {
    #[default]
    Stay,
    GoForward,
    GoBack,
}

impl Cluster {
    /// Upgrades all members, then downgrades them if `goes_back`. Does nothing if an upgrade is in progress.
    pub(crate) async fn upgrade(self, goes_back: bool) {
        if self.is_upgrading() {
            return;
        }
        self.set_upgrade_state(Releases::GoForward);
        for place in 0..self.size() {
            self.run_release(place, simulated::NEXT).await;
        }
        if goes_back {
            self.go_back().await;
        }
        self.set_upgrade_state(Releases::Stay);
    }

    fn set_upgrade_state(&self, now: Releases) {
        *self.0.releases.lock().expect("no panic while it is held") = now;
    }

    /// Whether a member runs the same release as the offline tools.
    pub(crate) fn runs_this_release(&self, place: usize) -> bool {
        self.slot(place).release == Release::THIS
    }

    /// Whether an upgrade or a downgrade is in progress.
    pub(crate) fn is_upgrading(&self) -> bool {
        *self.0.releases.lock().expect("no panic while it is held") != Releases::Stay
    }

    /// Gives a new member the old release if the cluster has already downgraded. Otherwise it would start
    /// another upgrade, which nothing waits for.
    pub(super) fn choose_release(&self, place: usize) {
        let goes_back = *self.0.releases.lock().expect("no panic while it is held") == Releases::GoBack;
        let leader = self.leader().and_then(|(leader, _)| self.handle(leader));
        if goes_back && leader.is_some_and(|leader| leader.status().cluster_version == Release::THIS) {
            self.slot(place).release = Release::THIS;
        }
    }

    /// Returns an index by which the downgrade is enabled.
    async fn enable_downgrade(&self) -> u64 {
        let enable = Request::Downgrade(DowngradeRequest::Enable(Release::THIS));
        for place in (0..self.data_members()).cycle() {
            if let Some(member) = self.handle(place) {
                let answer = timeout(PATIENCE, member.request(enable.clone(), false)).await;
                self.trace().event("operator", format_args!("at place {place}: {enable:?}: {answer:?}"), &[]);
                // `DowngradeInProcess` means that an earlier attempt succeeded but its response was lost.
                if matches!(answer, Ok(Ok(_) | Err(RequestError::DowngradeInProcess))) {
                    return member.status().applied;
                }
            }
            sleep(RETRY).await;
        }
        unreachable!("a cluster has a data member")
    }

    async fn go_back(&self) {
        let mut enabled_at = self.enable_downgrade().await;
        self.set_upgrade_state(Releases::GoBack);
        for place in 0..self.size() {
            while !self.may_downgrade(place, enabled_at) {
                sleep(RETRY).await;
                if self.is_downgrade_undone(enabled_at) {
                    enabled_at = self.enable_downgrade().await;
                }
            }
            self.run_release(place, Release::THIS).await;
        }
    }

    /// This ignores whether the downgrade is still in progress, because the last member on the later release
    /// may have been removed.
    fn may_downgrade(&self, place: usize, enabled_at: u64) -> bool {
        self.handle(place).map(|member| member.status()).is_some_and(|status| {
            status.applied >= enabled_at
                && status.cluster_version.max(status.storage_version) == Release::THIS
        })
    }

    /// A misplaced volume can complete the downgrade on a machine with the older release, and then upgrade the
    /// cluster again on its own machine. Nothing else may end a downgrade early.
    fn is_downgrade_undone(&self, enabled_at: u64) -> bool {
        let status = self.leader().and_then(|(leader, _)| Some(self.handle(leader)?.status()));
        (0..self.size()).any(|place| self.slot(place).was_misplaced)
            && status.is_some_and(|status| {
                status.applied >= enabled_at
                    && status.downgrade.is_none()
                    && status.cluster_version > Release::THIS
            })
    }

    /// Restarts the member with `release`, and gives it time to become ready before the next member restarts.
    async fn run_release(&self, place: usize, release: Release) {
        self.trace().event("operator", format_args!("at place {place}: release {release}"), &[]);
        self.slot(place).release = release;
        self.abort(place);
        self.start(place);
        let serves = || self.handle(place).is_some_and(|member| member.status().is_ready);
        let gives_up = simulated_now() + PATIENCE;
        while !serves() && simulated_now() < gives_up {
            sleep(RETRY).await;
        }
    }
}
