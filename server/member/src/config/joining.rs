//! Determines a joining member's identity. `--initial-cluster` must match the running cluster's membership.
//! The checks and messages follow etcd (`server/etcdserver/api/membership`).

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
        /// The cluster's actual members, in the format of `--initial-cluster`.
        cluster: String,
        /// How the two lists differ.
        difference: String,
    },
    /// The member has run before. Reusing its ID without its persisted votes and log would be unsafe.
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
    /// Finds this member's ID in `cluster`.
    ///
    /// # Errors
    /// Fails if `--initial-cluster` does not match the cluster's members, or if this member has started
    /// before.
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

/// Whether a member has ever started and published its attributes to the cluster.
pub fn has_started(member: &Member) -> bool {
    member.has_started()
}

fn sorted(urls: &[String]) -> Vec<String> {
    let mut urls = urls.to_vec();
    urls.sort();
    urls
}

/// Formats members in the syntax of `--initial-cluster`. Uses the ID of a member that has no name yet.
pub fn listed<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    let name = |member: &Member| match member.name.as_str() {
        "" => member.id.to_string(),
        name => name.to_owned(),
    };
    let pairs = members.flat_map(|member| member.peer_urls.iter().map(move |url| (name(member), url)));
    pairs.map(|(name, url)| format!("{name}={url}")).collect::<Vec<_>>().join(",")
}
