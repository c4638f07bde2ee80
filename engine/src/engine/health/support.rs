//! Which members support witnesses and replacements. All releases have the same version number, so the health messages tell.

use super::Engine;
use crate::ids::MemberId;
use std::collections::BTreeMap;

/// A member that has ignored this many probes, but responds to Raft, runs an earlier release.
const PROBES_MAX: u32 = 20;

/// What is known under the present leader.
#[derive(Debug, Default)]
pub(super) struct Support {
    /// On a follower, from the leader's last probe. `None` if that leader has no support itself.
    pub(super) by_all: Option<bool>,
    /// On a leader.
    withheld_snapshots: BTreeMap<MemberId, u32>,
}

impl Engine {
    /// Whether the leader checks and continues replacements.
    pub(in crate::engine) fn is_leader_current(&self) -> bool {
        self.raft.is_leader() || self.health.support.by_all.is_some()
    }

    pub(in crate::engine) fn all_support_witness(&self) -> bool {
        match self.raft.is_leader() {
            true => self.state.members().keys().all(|member| self.supports_witness(*member)),
            false => self.health.support.by_all == Some(true),
        }
    }

    fn supports_witness(&self, member: MemberId) -> bool {
        member == self.config.member
            || self.health.reports.get(&member).is_some_and(|report| report.supports_witness)
    }

    /// Whether the member may get a snapshot of a cluster that has a witness. This keeps earlier releases from joining.
    pub(in crate::engine) fn check_witness_support(&mut self, member: MemberId) -> bool {
        if self.supports_witness(member) {
            return true;
        }
        self.health.probe_at = self.now;
        let withheld = self.health.support.withheld_snapshots.entry(member).or_default();
        *withheld = withheld.saturating_add(1);
        if *withheld > PROBES_MAX {
            self.refuse(
                member,
                "its release does not support the witness of this cluster; upgrade it".to_owned(),
            );
        }
        false
    }
}
