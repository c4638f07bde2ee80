//! Determines a joining member's identity. `--initial-cluster` must match the running cluster's membership. The checks
//! and messages follow etcd (`server/etcdserver/api/membership`).

use super::{ServerConfig, sorted_texts};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::{InitialCluster, Member};
use std::collections::BTreeSet;

/// Why this member cannot start with an empty data directory.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// `--initial-cluster` and the cluster name different members.
    #[error(
        "error validating peerURLs {cluster}: {difference}; --initial-cluster must list exactly the cluster's \
         members, including this one, as printed by etcdctl member add"
    )]
    OtherMembers {
        /// The members by the cluster's word, as `--initial-cluster` has them.
        cluster: String,
        /// Of the two lists.
        difference: String,
    },
    /// The member ran before. Under the same id it would vote without what it had promised.
    #[error(
        "member {id} has already been bootstrapped with another data directory: start it with its original \
         --data-dir; if that is lost, run `detcd recover join`, which will remove the member and add it again (see \
         docs/disaster-recovery.md#member-data-loss)"
    )]
    HasStarted {
        /// This member.
        id: MemberId,
    },
}

impl ServerConfig {
    /// Who this member is in a cluster with these members.
    ///
    /// # Errors
    /// It is none of them, or has started before.
    pub fn member_of(&self, cluster: &InitialCluster) -> Result<MemberId, JoinError> {
        let differs = |difference| {
            let cluster = listed(cluster.members.values());
            Err(JoinError::OtherMembers { cluster, difference })
        };
        let own = self.initial_cluster.get(&self.name).map(|urls| sorted_texts(urls));
        if cluster.members.len() != self.initial_cluster.len() {
            return differs("member count is unequal".to_owned());
        }
        let given: BTreeSet<Vec<String>> =
            self.initial_cluster.values().map(|urls| sorted_texts(urls)).collect();
        let mut me = None;
        for member in cluster.members.values() {
            let urls = sorted(&member.peer_urls);
            if !given.contains(&urls) {
                let Member { id, peer_urls, .. } = member;
                return differs(format!(
                    "PeerURLs: no match found for existing member ({id}, {peer_urls:?})"
                ));
            }
            if Some(urls) == own {
                me = Some(member);
            }
        }
        match me {
            None => differs(format!("no member has the peer URLs of {}", self.name)),
            Some(member) if has_started(member) => Err(JoinError::HasStarted { id: member.id }),
            Some(member) => Ok(member.id),
        }
    }
}

/// Whether a member has told the cluster what it says of itself when it starts.
pub fn has_started(member: &Member) -> bool {
    member.has_started()
}

fn sorted(urls: &[String]) -> Vec<String> {
    let mut urls = urls.to_vec();
    urls.sort();
    urls
}

/// As `--initial-cluster` would have them, with the id of a member whose name is not known yet.
pub fn listed<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    let name = |member: &Member| match member.name.as_str() {
        "" => member.id.to_string(),
        name => name.to_owned(),
    };
    let pairs = members.flat_map(|member| member.peer_urls.iter().map(move |url| (name(member), url)));
    pairs.map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}
