//! A member's status.

use super::Engine;
use crate::ids::MemberId;
use crate::release::Release;
use crate::request::Alarm;

/// A copy of a member's status, for `Maintenance.Status`, logs and metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The member has a leader, and has published its name and URLs. It may still be catching up after
    /// downtime.
    pub is_ready: bool,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// The current leader, if known.
    pub leader: Option<MemberId>,
    /// Raft's term.
    pub term: u64,
    /// Last index of the log.
    pub last_index: u64,
    /// This member's commit index.
    pub committed: u64,
    /// The applied index.
    pub applied: u64,
    /// The store's main revision.
    pub revision: i64,
    /// The oldest readable revision.
    pub compacted_revision: i64,
    /// The size of the state in bytes, including history.
    pub state_bytes: u64,
    /// The size in bytes of compacted data that this member has not freed yet. Not included in `state_bytes`.
    pub forgotten_bytes: u64,
    /// The part of `state_bytes` that the newest versions occupy.
    pub live_bytes: u64,
    /// `--quota-backend-bytes`.
    pub quota_bytes: u64,
    /// Raised alarms.
    pub alarms: Vec<Alarm>,
    /// Whether this member is a learner.
    pub is_learner: bool,
    /// The oldest release among the members; `Release::FIRST` until each has published its release.
    pub cluster_version: Release,
    /// The oldest release that can start from this member's data directory.
    pub storage_version: Release,
    /// The target of a pending downgrade.
    pub downgrade: Option<Release>,
    /// Whether authentication is enabled.
    pub auth_enabled: bool,
    /// Incremented by each change to users, roles or permissions.
    pub auth_revision: u64,
}

impl Engine {
    /// Returns the member's current status.
    pub fn status(&self) -> Status {
        let me = self.state.members().get(&self.config.member);
        let leader = self.raft.leader();
        Status {
            is_ready: leader.is_some()
                && !self.integrity.evidence().has_diverged
                && me.is_some_and(|me| me.incarnation == Some(self.config.incarnation)),
            is_leader: self.raft.is_leader(),
            leader,
            term: self.raft.term(),
            last_index: self.raft.last_index(),
            committed: self.raft.committed(),
            applied: self.state.applied().0,
            revision: self.state.mvcc.revision(),
            compacted_revision: self.state.mvcc.compacted_revision(),
            state_bytes: self.state.mvcc.state_bytes(),
            forgotten_bytes: self.state.mvcc.forgotten_bytes(),
            live_bytes: self.state.mvcc.live_bytes(),
            quota_bytes: self.config.quota_bytes,
            alarms: self.alarms(),
            is_learner: me.is_some_and(|me| me.is_learner),
            cluster_version: self.state.cluster_version(),
            storage_version: self.checkpoints.storage_version(),
            downgrade: self.state.downgrade(),
            auth_enabled: self.state.auth().is_enabled(),
            auth_revision: self.state.auth().revision(),
        }
    }
}
