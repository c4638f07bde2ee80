//! What a member does without a usable data directory.
//!
//! IDs are derived from the flags, so equal IDs show neither that a cluster is new nor that two members share a history.

use crate::ids::{ClusterId, MemberId};
use crate::membership::{InitialCluster, Member, cluster_id};
use crate::replacement::final_urls;

/// What is known of another configured member.
#[derive(Clone, Debug)]
pub enum Peer {
    /// It is still being asked.
    Pending,
    /// It is down, or gave no member list.
    Unreachable,
    /// It has no data directory either.
    Empty,
    /// It is a member of a cluster.
    Runs {
        /// As that member knows it.
        cluster: InitialCluster,
        /// Its state has more than a new cluster's. Releases before 0.1.1 do not report this.
        has_data: bool,
    },
}

/// A member with an empty directory, whose flags describe a new cluster.
#[derive(Clone, Debug)]
pub struct Founder {
    /// Derived from the flags.
    pub cluster: ClusterId,
    /// Derived from the flags.
    pub member: MemberId,
    /// Its own.
    pub peer_urls: Vec<String>,
    /// `--strict-bootstrap`.
    pub is_strict: bool,
    /// `--auto-rejoin`.
    pub rejoins: bool,
}

/// How it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// With a new cluster's first state.
    Found,
    /// Under the ID of its flags, but with the leader's state. The log of a restored cluster does not begin with an empty state.
    Fetch(InitialCluster),
    /// Under an ID that the cluster gives it.
    Join,
    /// Not at all: it has lost a directory that may have voted.
    Refuse,
}

impl Founder {
    /// `None` until more peers have responded.
    pub fn decide(&self, peers: &[Peer]) -> Option<Start> {
        let running = || {
            peers.iter().filter_map(|peer| match peer {
                Peer::Runs { cluster, has_data } => Some((cluster, *has_data)),
                _ => None,
            })
        };
        if running().any(|(cluster, _)| cluster.members.get(&self.member).is_some_and(Member::has_started)) {
            return Some(if self.rejoins { Start::Join } else { Start::Refuse });
        }
        if running().any(|(cluster, _)| self.must_join(cluster)) {
            return Some(Start::Join);
        }
        let is_awaited =
            |peer: &Peer| matches!((peer, self.is_strict), (Peer::Pending, _) | (Peer::Unreachable, true));
        let is_complete = !peers.iter().any(is_awaited);
        let Some((cluster, _)) =
            running().find(|(cluster, has_data)| *has_data && cluster.id == self.cluster)
        else {
            return is_complete.then_some(Start::Found);
        };
        // The peers that have already joined a restored member cannot respond before it has a quorum.
        let is_new = !running().any(|(cluster, _)| cluster.members.values().any(Member::has_started));
        (is_complete || is_new).then(|| Start::Fetch(cluster.clone()))
    }

    fn must_join(&self, cluster: &InitialCluster) -> bool {
        if cluster.id == self.cluster {
            // The old flags are being used for a replacement.
            return !cluster.members.contains_key(&self.member);
        }
        // A restored cluster has another ID than the flags, and may have added or replaced this member since.
        let has_changed = cluster_id(cluster.members.keys().copied()) != cluster.id;
        self.is_strict
            || has_changed && member_at(cluster, &self.peer_urls).is_some_and(|place| !place.has_started())
    }
}

/// The member that has one of these peer URLs, or has reserved one.
pub fn member_at<'a>(cluster: &'a InitialCluster, peer_urls: &[String]) -> Option<&'a Member> {
    cluster.members.values().find(|member| final_urls(member).iter().any(|url| peer_urls.contains(url)))
}

/// Whether a removed member was replaced by one with its peer URLs.
///
/// A lagging peer may list a predecessor instead. That is harmless, because only the leader grants a place.
pub fn has_successor(removed: MemberId, peer_urls: &[String], peer: &Peer) -> bool {
    matches!(peer, Peer::Runs { cluster, .. } if member_at(cluster, peer_urls).is_some_and(|place| place.id != removed))
}

#[cfg(test)]
mod tests {
    use super::Peer::{Empty, Pending, Unreachable};
    use super::*;

    /// The first member is at the URL "own". A member with a name has started.
    fn cluster(id: u64, members: [(u64, &str); 2]) -> InitialCluster {
        let members = members.into_iter().zip(["own", "other"]).map(|((id, name), url)| {
            (
                MemberId(id),
                Member { name: name.to_owned(), ..Member::new(MemberId(id), vec![url.to_owned()], false) },
            )
        });
        InitialCluster { id: ClusterId(id), members: members.collect() }
    }

    fn runs(cluster: &InitialCluster, has_data: bool) -> Peer {
        Peer::Runs { cluster: cluster.clone(), has_data }
    }

    #[test]
    fn an_empty_member_founds_only_a_cluster_that_has_no_data_and_does_not_know_it() {
        let (new, serving, whole) = (
            cluster(7, [(1, ""), (2, "")]),
            cluster(7, [(1, ""), (2, "b")]),
            cluster(7, [(1, "a"), (2, "b")]),
        );
        let (found, join, refuse) = (&Some(Start::Found), &Some(Start::Join), &Some(Start::Refuse));
        let fetch = |cluster: &InitialCluster| Some(Start::Fetch(cluster.clone()));
        // By default, with --strict-bootstrap, and with --auto-rejoin.
        for (peers, expected) in [
            ([Empty, runs(&new, false)], [found; 3]),
            ([Empty, Pending], [&None; 3]),
            ([Empty, Unreachable], [found, &None, &None]),
            ([Pending, runs(&new, true)], [&fetch(&new); 3]),
            ([Unreachable, runs(&serving, true)], [&fetch(&serving), &None, &None]),
            ([runs(&new, true), runs(&whole, true)], [refuse, refuse, join]),
            ([Pending, runs(&cluster(7, [(3, ""), (2, "b")]), true)], [join; 3]),
            ([Empty, runs(&cluster(8, [(3, ""), (4, "b")]), true)], [join; 3]),
            ([Empty, runs(&cluster(8, [(3, "a"), (4, "b")]), true)], [found, join, join]),
        ] {
            let decided = [(false, false), (true, false), (true, true)].map(|(is_strict, rejoins)| {
                let peer_urls = vec!["own".to_owned()];
                Founder { cluster: ClusterId(7), member: MemberId(1), peer_urls, is_strict, rejoins }
                    .decide(&peers)
            });
            assert_eq!(decided.each_ref(), expected, "{peers:?}");
        }
    }

    #[test]
    fn a_successor_has_the_same_url_and_another_id() {
        let peer = runs(&cluster(7, [(3, "a"), (2, "b")]), true);
        let found = [(1, "own"), (3, "own"), (1, "gone")]
            .map(|(id, url)| has_successor(MemberId(id), &[url.to_owned()], &peer));
        assert_eq!(found, [true, false, false]);
    }
}
