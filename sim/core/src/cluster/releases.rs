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

    async fn go_back(&self) {
        let enable = Request::Downgrade(DowngradeRequest::Enable(Release::THIS));
        let mut enabled_at = 0;
        for place in (0..self.data_members()).cycle() {
            let Some(member) = self.handle(place) else {
                sleep(RETRY).await;
                continue;
            };
            let answer = timeout(PATIENCE, member.request(enable.clone(), false)).await;
            self.trace().event("operator", format_args!("at place {place}: {enable:?}: {answer:?}"), &[]);
            // `DowngradeInProcess` means that an earlier attempt succeeded but its response was lost.
            if matches!(answer, Ok(Ok(_) | Err(RequestError::DowngradeInProcess))) {
                enabled_at = member.status().applied;
                break;
            }
            sleep(RETRY).await;
        }
        self.set_upgrade_state(Releases::GoBack);
        for place in 0..self.size() {
            // The downgrade may already be complete, if the last member on the later release was removed
            // meanwhile.
            let is_ready = || {
                let status = self.handle(place)?.status();
                let version = status.cluster_version.max(status.storage_version);
                Some(status.applied >= enabled_at && version == Release::THIS)
            };
            while is_ready() != Some(true) {
                sleep(RETRY).await;
            }
            self.run_release(place, Release::THIS).await;
        }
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
