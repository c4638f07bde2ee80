//! Logs each membership change with etcd's messages, which scripts match on.

use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::Member;
use std::collections::BTreeMap;

/// The membership as last logged.
#[derive(Debug)]
pub(crate) struct MembershipLog {
    cluster: ClusterId,
    me: MemberId,
    members: BTreeMap<MemberId, Member>,
}

impl MembershipLog {
    pub(crate) fn new(
        cluster: ClusterId,
        me: MemberId,
        members: BTreeMap<MemberId, Member>,
    ) -> MembershipLog {
        MembershipLog { cluster, me, members }
    }

    /// Logs the differences from the previous membership. A leader's snapshot can change several members at
    /// once.
    pub(crate) fn note(&mut self, members: &[Member]) {
        let (cluster_id, local_member_id) = (self.cluster.to_string(), self.me.to_string());
        let mut left = std::mem::take(&mut self.members);
        for member in members {
            let (id, urls, is_learner) = (member.id.to_string(), &member.peer_urls, member.is_learner);
            match left.remove(&member.id) {
                None => tracing::info!(
                    cluster_id,
                    local_member_id,
                    added_peer_id = id,
                    added_peer_peer_urls = ?urls,
                    added_peer_is_learner = is_learner,
                    "added member"
                ),
                Some(before) => {
                    if before.is_learner && !is_learner {
                        tracing::info!(
                            cluster_id,
                            local_member_id,
                            promoted_member_id = id,
                            "promote member"
                        );
                    }
                    if before.peer_urls != *urls {
                        tracing::info!(
                            cluster_id,
                            local_member_id,
                            updated_remote_peer_id = id,
                            updated_remote_peer_urls = ?urls,
                            updated_remote_peer_is_learner = is_learner,
                            "updated member"
                        );
                    }
                }
            }
            self.members.insert(member.id, member.clone());
        }
        for (id, member) in left {
            tracing::info!(
                cluster_id,
                local_member_id,
                removed_remote_peer_id = id.to_string(),
                removed_remote_peer_urls = ?member.peer_urls,
                removed_remote_peer_is_learner = member.is_learner,
                "removed member"
            );
        }
    }
}
