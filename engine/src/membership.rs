//! Cluster membership, and the derivation of member and cluster IDs.
//!
//! etcd derives both IDs from SHA-1 and prints them everywhere, so tools expect exactly the same values. A
//! member ID is the first eight bytes (big-endian) of the SHA-1 of its sorted peer URLs followed by the
//! cluster token. A cluster ID is computed the same way from the sorted member IDs (etcd
//! `server/etcdserver/api/membership`).

use crate::ids::{ClusterId, Incarnation, MemberId};
use crate::release::Release;
use sha1::{Digest, Sha1};
use std::collections::BTreeMap;

/// A member's entry in the replicated membership.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's ID.
    pub id: MemberId,
    /// Its name; empty until it has started and published it.
    pub name: String,
    /// Its peer URLs. Sorted, unless a member update has replaced them.
    pub peer_urls: Vec<String>,
    /// Its client URLs; empty until its first start.
    pub client_urls: Vec<String>,
    /// Receives the log but does not vote.
    pub is_learner: bool,
    /// The incarnation of its data directory; `None` until its first start. Frames with any other incarnation
    /// are rejected.
    pub incarnation: Option<Incarnation>,
    /// The release that it reports running; `None` until its first start.
    pub release: Option<Release>,
}

impl Member {
    /// Whether it has published its attributes.
    #[doc(hidden)]
    pub fn has_started(&self) -> bool {
        !self.name.is_empty() || !self.client_urls.is_empty()
    }

    /// Creates a member that has not started yet.
    pub fn new(id: MemberId, peer_urls: Vec<String>, is_learner: bool) -> Member {
        Member {
            id,
            name: String::new(),
            peer_urls,
            client_urls: Vec::new(),
            is_learner,
            incarnation: None,
            release: None,
        }
    }
}

/// The attributes that a member publishes through the log after a start, if any of them changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAttributes {
    /// The member's ID.
    pub id: MemberId,
    /// `--name`.
    pub name: String,
    /// `--advertise-client-urls`.
    pub client_urls: Vec<String>,
    /// The incarnation of its data directory.
    pub incarnation: Incarnation,
    /// The release that the member runs.
    pub release: Release,
}

/// A membership change requested by an operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// Add a member that has not started yet.
    Add {
        /// See `added_member_id`.
        id: MemberId,
        /// Its peer URLs, sorted.
        peer_urls: Vec<String>,
        /// A learner does not vote until it is promoted.
        is_learner: bool,
    },
    /// Remove a member permanently. Its ID is never reused.
    Remove(MemberId),
    /// Promote a learner to a voter.
    Promote(MemberId),
    /// Change a member's peer URLs.
    Update {
        /// The member's ID.
        id: MemberId,
        /// The new peer URLs, in any order.
        peer_urls: Vec<String>,
    },
}

impl MembershipChange {
    /// The member that the change affects.
    pub fn member(&self) -> MemberId {
        match self {
            MembershipChange::Add { id, .. }
            | MembershipChange::Remove(id)
            | MembershipChange::Promote(id)
            | MembershipChange::Update { id, .. } => *id,
        }
    }
}

/// The flags of the member that received a membership change. They are logged with the change, because
/// `apply` must not read flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRules {
    /// `--strict-reconfig-check`: reject changes that could cause a loss of quorum.
    pub is_strict: bool,
    /// `--max-learners`.
    pub learners_max: u32,
}

/// The initial members of a cluster, from which each of them derives the same initial state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster {
    /// The members, by ID.
    pub members: BTreeMap<MemberId, Member>,
    /// The cluster's ID.
    pub id: ClusterId,
}

impl InitialCluster {
    /// Builds the cluster from `--initial-cluster` (name, peer URLs) and `--initial-cluster-token`. Names are
    /// not part of the initial state, because each member publishes its own.
    pub fn new(token: &str, peer_urls: impl IntoIterator<Item = Vec<String>>) -> InitialCluster {
        let members: BTreeMap<MemberId, Member> = peer_urls
            .into_iter()
            .map(|mut peer_urls| {
                peer_urls.sort();
                let id = member_id(&peer_urls, token);
                (id, Member::new(id, peer_urls, false))
            })
            .collect();
        let id = cluster_id(members.keys().copied());
        InitialCluster { members, id }
    }

    /// Makes one member the witness. This changes the cluster ID, so initial members that disagree about the
    /// witness reject each other.
    #[doc(hidden)]
    #[must_use]
    pub fn with_witness(mut self, id: MemberId) -> InitialCluster {
        let member = self.members.remove(&id).expect("the witness is an initial member");
        self.members.insert(id.to_witness(), Member { id: id.to_witness(), ..member });
        InitialCluster { id: cluster_id(self.members.keys().copied()), ..self }
    }
}

/// The ID of an initial member: the SHA-1 of its sorted peer URLs followed by the token.
pub fn member_id(sorted_peer_urls: &[String], token: &str) -> MemberId {
    let mut sha1 = Sha1::new();
    for url in sorted_peer_urls {
        sha1.update(url.as_bytes());
    }
    sha1.update(token.as_bytes());
    MemberId(digest_to_u64(sha1))
}

/// The ID of a member that is added later: the SHA-1 of its sorted peer URLs followed by the Unix time in
/// decimal seconds.
pub fn added_member_id(sorted_peer_urls: &[String], unix_secs: u64) -> MemberId {
    member_id(sorted_peer_urls, &unix_secs.to_string())
}

/// The ID of the cluster with these initial members. `ids` must be in ascending order.
pub fn cluster_id(ids: impl Iterator<Item = MemberId>) -> ClusterId {
    let mut sha1 = Sha1::new();
    for id in ids {
        sha1.update(id.0.to_be_bytes());
    }
    ClusterId(digest_to_u64(sha1))
}

fn digest_to_u64(sha1: Sha1) -> u64 {
    let digest = sha1.finalize();
    let mut first = [0; 8];
    first.copy_from_slice(&digest[..8]);
    u64::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The IDs of a single etcd member with default flags, as seen in many etcdctl transcripts.
    #[test]
    fn default_member_has_the_ids_of_etcd() {
        let cluster = InitialCluster::new("etcd-cluster", [vec!["http://localhost:2380".to_owned()]]);
        let ids: Vec<String> = cluster.members.keys().map(MemberId::to_string).collect();
        assert_eq!(ids, ["8e9e05c52164694d"]);
        assert_eq!(cluster.id.to_string(), "cdf818194e3a8c32");
    }

    /// `printf http://localhost:23801700000000 | sha1sum`
    #[test]
    fn added_member_id_depends_on_urls_and_time() {
        let id = added_member_id(&["http://localhost:2380".to_owned()], 1_700_000_000);
        assert_eq!(id.to_string(), "aa9425087d494a3");
    }
}
