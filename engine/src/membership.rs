//! Who is in the cluster, and how members and clusters get their ids.
//!
//! etcd derives both from SHA-1 and prints them everywhere, so tools expect the very same numbers: a member's id is
//! the first eight bytes (big-endian) of SHA-1 over its sorted peer URLs followed by the cluster token, a cluster's
//! id the same over its sorted member ids (etcd `server/etcdserver/api/membership`).

use crate::ids::{ClusterId, Incarnation, MemberId};
use crate::release::Release;
use sha1::{Digest, Sha1};
use std::collections::BTreeMap;

/// One member, as every member knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// Its id.
    pub id: MemberId,
    /// Its name; empty until it has started once and said so.
    pub name: String,
    /// Where its peers reach it. Sorted, until it is moved.
    pub peer_urls: Vec<String>,
    /// Where its clients reach it; empty until it has started once.
    pub client_urls: Vec<String>,
    /// Receives the log but does not vote.
    pub is_learner: bool,
    /// The incarnation of its data directory; `None` until it has started once. Frames of another one are refused.
    pub incarnation: Option<Incarnation>,
    /// What it runs, by its own word; `None` until it has started once.
    pub release: Option<Release>,
}

impl Member {
    /// Whether it has published its attributes.
    #[doc(hidden)]
    pub fn has_started(&self) -> bool {
        !self.name.is_empty() || !self.client_urls.is_empty()
    }

    /// One that has yet to start.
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

/// What a member says of itself through the log after each start, where anything changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberAttributes {
    /// Whose.
    pub id: MemberId,
    /// `--name`.
    pub name: String,
    /// `--advertise-client-urls`.
    pub client_urls: Vec<String>,
    /// The incarnation of its data directory.
    pub incarnation: Incarnation,
    /// What it runs.
    pub release: Release,
}

/// A change of who is in the cluster, as an operator asks for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MembershipChange {
    /// A new member, which has yet to start.
    Add {
        /// See `added_member_id`.
        id: MemberId,
        /// Sorted.
        peer_urls: Vec<String>,
        /// It does not vote until it is promoted.
        is_learner: bool,
    },
    /// It is gone for ever: no member gets its id again.
    Remove(MemberId),
    /// A learner votes from now on.
    Promote(MemberId),
    /// Its peers reach it elsewhere.
    Update {
        /// Whose.
        id: MemberId,
        /// In any order.
        peer_urls: Vec<String>,
    },
}

impl MembershipChange {
    /// Whom it is about.
    pub fn member(&self) -> MemberId {
        match self {
            MembershipChange::Add { id, .. }
            | MembershipChange::Remove(id)
            | MembershipChange::Promote(id)
            | MembershipChange::Update { id, .. } => *id,
        }
    }
}

/// What the member that was asked allows by its flags. It travels with the change, as flags have no part in `apply`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRules {
    /// `--strict-reconfig-check`: no change that could cost the quorum.
    pub is_strict: bool,
    /// `--max-learners`.
    pub learners_max: u32,
}

/// The first members of a cluster, from which every one of them derives the same first state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster {
    /// By id.
    pub members: BTreeMap<MemberId, Member>,
    /// The cluster they form.
    pub id: ClusterId,
}

impl InitialCluster {
    /// From `--initial-cluster` (name, peer URLs) and `--initial-cluster-token`. Names are not part of the first
    /// state: each member publishes its own.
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

    /// Makes one member the witness. That changes the cluster's ID, so founders that disagree about it reject each other.
    #[doc(hidden)]
    #[must_use]
    pub fn with_witness(mut self, id: MemberId) -> InitialCluster {
        let member = self.members.remove(&id).expect("the witness is a founder");
        self.members.insert(id.to_witness(), Member { id: id.to_witness(), ..member });
        InitialCluster { id: cluster_id(self.members.keys().copied()), ..self }
    }
}

/// The id of a first member: SHA-1 over its sorted peer URLs, then the token.
pub fn member_id(sorted_peer_urls: &[String], token: &str) -> MemberId {
    let mut sha1 = Sha1::new();
    for url in sorted_peer_urls {
        sha1.update(url.as_bytes());
    }
    sha1.update(token.as_bytes());
    MemberId(first_eight(sha1))
}

/// The id of a member that joins later: SHA-1 over its sorted peer URLs, then the time in decimal seconds since 1970.
pub fn added_member_id(sorted_peer_urls: &[String], unix_secs: u64) -> MemberId {
    member_id(sorted_peer_urls, &unix_secs.to_string())
}

/// The id of the cluster that these members found; `ids` in ascending order.
pub fn cluster_id(ids: impl Iterator<Item = MemberId>) -> ClusterId {
    let mut sha1 = Sha1::new();
    for id in ids {
        sha1.update(id.0.to_be_bytes());
    }
    ClusterId(first_eight(sha1))
}

fn first_eight(sha1: Sha1) -> u64 {
    let digest = sha1.finalize();
    let mut first = [0; 8];
    first.copy_from_slice(&digest[..8]);
    u64::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The ids every default single member of etcd has: they stand in countless etcdctl transcripts.
    #[test]
    fn default_member_has_the_ids_of_etcd() {
        let cluster = InitialCluster::new("etcd-cluster", [vec!["http://localhost:2380".to_owned()]]);
        let ids: Vec<String> = cluster.members.keys().map(MemberId::to_string).collect();
        assert_eq!(ids, ["8e9e05c52164694d"]);
        assert_eq!(cluster.id.to_string(), "cdf818194e3a8c32");
    }

    /// `printf http://localhost:23801700000000 | sha1sum`
    #[test]
    fn a_member_that_joins_later_has_its_id_from_its_urls_and_the_time() {
        let id = added_member_id(&["http://localhost:2380".to_owned()], 1_700_000_000);
        assert_eq!(id.to_string(), "aa9425087d494a3");
    }
}
