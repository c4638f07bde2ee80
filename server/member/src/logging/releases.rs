//! Logs each cluster version change with etcd's messages, which scripts match on.

use detcd_engine::engine::Status;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::release::Release;

/// The cluster version state as last logged.
#[derive(Debug)]
pub(crate) struct ReleaseLog {
    cluster: ClusterId,
    me: MemberId,
    version: Release,
    /// The downgrade target, once that release can open this member's data.
    ready_for: Option<Release>,
}

impl ReleaseLog {
    pub(crate) fn new(cluster: ClusterId, me: MemberId, version: Release) -> ReleaseLog {
        ReleaseLog { cluster, me, version, ready_for: None }
    }

    pub(crate) fn note(&mut self, now: &Status) {
        if now.cluster_version != self.version {
            let (from, to) = (self.version.version(), now.cluster_version.version());
            let (cluster_id, local_member_id) = (self.cluster.to_string(), self.me.to_string());
            if self.version == Release::FIRST {
                tracing::info!(
                    cluster_id,
                    local_member_id,
                    cluster_version = to,
                    "set initial cluster version"
                );
            } else {
                tracing::info!(cluster_id, local_member_id, from, to, "updated cluster version");
            }
            self.version = now.cluster_version;
        }
        let ready_for = now.downgrade.filter(|to| *to == now.storage_version);
        if let Some(to) = ready_for.filter(|_| self.ready_for.is_none()) {
            let server_version = Release::THIS.to_string();
            tracing::info!(target_version = to.version(), server_version, "The server is ready to downgrade");
        }
        self.ready_for = ready_for;
    }
}
