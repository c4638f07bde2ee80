//! Decides how a member starts, based on its flags, its data directory and its peers' responses.
//!
//! | The directory | Decision |
//! | --- | --- |
//! | is empty | bootstrap the cluster, join it, request a new ID, wait or refuse |
//! | belongs to a removed member | set it aside and request a new ID, wait or refuse |
//! | has a member's files | resume, repair, or keep them and serve nothing |
//! | belongs to another machine's member | refuse |
//!
//! IDs are derived from the flags, so equal IDs prove neither that a cluster is new nor that two members
//! share a history.

use crate::ids::{ClusterId, MemberId};
use crate::membership::{InitialCluster, Member, cluster_id};
use crate::replacement::final_urls;
use std::collections::BTreeMap;

/// The configuration that a start depends on.
#[derive(Clone, Debug, Default)]
pub struct Flags {
    /// `--name`.
    pub name: String,
    /// This member's peer URLs.
    pub peer_urls: Vec<String>,
    /// With `--initial-cluster-state=new`: the cluster that the flags describe, and this member's ID in it.
    pub founds: Option<(InitialCluster, MemberId)>,
    /// `--strict-bootstrap`.
    pub is_strict: bool,
    /// `--auto-rejoin`.
    pub rejoins: bool,
    /// `--force-new-cluster`.
    pub is_survivor: bool,
}

/// The state of the data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Directory<'a> {
    /// No member has started in it.
    Empty,
    /// This member has recorded its removal from the cluster.
    Removed(MemberId),
    /// The directory has a member's files, and they have been read.
    Read {
        /// Whether a checksum or an end marker shows that data is missing.
        is_corrupt: bool,
        /// The most serious defect that an earlier run has recorded.
        defect: Option<Defect>,
    },
    /// The WAL has been replayed, yielding this member ID and membership.
    Replayed(MemberId, &'a BTreeMap<MemberId, Member>),
}

/// A problem with a directory whose files are readable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// The member needs a newer state from a peer. Either the peers have compacted a value that is corrupt
    /// here, or their snapshot does not fit in memory alongside this member's index. If a start ignores this
    /// defect, it is detected again.
    NeedsState,
    /// I28: the WAL lacks entries that this member acknowledged. The loss may not be detectable again.
    LostEntries,
    /// I29: the cluster has a second history, which must not replace this one.
    Conflict,
    /// I36: the directory is a copy, and the original has run at the same time.
    Duplicate,
}

/// The status of another configured member.
#[derive(Clone, Debug)]
pub enum Peer {
    /// The peer has not responded yet.
    Pending,
    /// The peer is down, or returned no member list.
    Unreachable,
    /// The peer has no data directory either.
    Empty,
    /// The peer is a member of a cluster.
    Runs {
        /// The cluster as the peer reports it.
        cluster: InitialCluster,
        /// Whether the peer's state differs from a new cluster's. Releases before 0.1.1 do not report this.
        has_data: bool,
        /// The member that the local flags describe, if `--initial-cluster` lists exactly the peer's members.
        listed_as: Option<MemberId>,
    },
}

/// How a member starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Start {
    /// Bootstrap a new cluster from its initial state.
    Found(InitialCluster, MemberId),
    /// Join with an ID that has never been used, and receive the leader's state.
    Join(InitialCluster, MemberId),
    /// Request a new ID from the cluster. Any existing directory is set aside once the ID is granted.
    Apply,
    /// Resume from the local files.
    Resume,
    /// Load the local files, but serve no requests and do not participate in Raft.
    Isolate,
    /// Repair first. The member does not vote until the repair is complete.
    Repair(Repair),
    /// Do not start.
    Refuse(Refusal),
}

/// The data that a member needs from its peers for a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repair {
    /// Replacements for its corrupt files.
    Files,
    /// A newer state. If there is none, the member resumes without it.
    State,
    /// A leader's whole log, because neither the member's last entry nor its vote can be trusted.
    Log,
}

/// Why a member does not start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The directory is empty, but this member has started before with another directory, and may have voted.
    HasStarted(MemberId),
    /// The directory is empty, and no responding peer lists this member.
    Unlisted,
    /// The cluster has removed this member, and no replacement is registered at its peer URLs.
    Removed(MemberId),
    /// The directory has `Defect::Duplicate`.
    Duplicate,
    /// The directory belongs to `owner`, but the flags have the name and the peer URLs of `configured`.
    OtherMember {
        /// The member that the directory belongs to.
        owner: MemberId,
        /// The member that the flags describe.
        configured: MemberId,
    },
}

/// Decides how to start, or returns `None` until more `peers` have responded. Peers matter only for a
/// directory that is empty or belongs to a removed member.
pub fn decide(flags: &Flags, directory: Directory<'_>, peers: &[Peer]) -> Option<Start> {
    let start = match directory {
        Directory::Empty => match &flags.founds {
            Some((first, me)) => found(flags, first, *me, peers),
            None => join(flags, peers),
        },
        Directory::Removed(me) => return_after_removal(flags, me, peers),
        Directory::Read { is_corrupt, defect } => Some(open(flags, is_corrupt, defect)),
        Directory::Replayed(me, members) => Some(check_owner(flags, me, members)),
    }?;
    assert!(is_safe(&start, flags, directory, peers), "{start:?} is unsafe for {directory:?} with {peers:?}");
    Some(start)
}

/// The postcondition of `decide`, for any input: a start neither reuses an ID that may have voted, nor
/// abandons a member's files, nor votes with files that lack data.
fn is_safe(start: &Start, flags: &Flags, directory: Directory<'_>, peers: &[Peer]) -> bool {
    let is_unused = |me: MemberId| !clusters(peers).any(|cluster| has_started(cluster, me));
    match (start, directory) {
        (Start::Found(first, me), Directory::Empty) => {
            let holds_data = |peer: &Peer| match peer {
                Peer::Runs { cluster, has_data, .. } => *has_data && cluster.id == first.id,
                _ => false,
            };
            is_unused(*me) && !is_pending(peers) && !peers.iter().any(holds_data)
        }
        (Start::Join(_, me), Directory::Empty) => is_unused(*me),
        (Start::Apply, Directory::Empty | Directory::Removed(_)) => flags.rejoins && !peers.is_empty(),
        (Start::Resume, Directory::Read { is_corrupt, defect }) => {
            !is_corrupt && (defect.is_none() || flags.is_survivor)
        }
        (Start::Repair(repair), Directory::Read { defect, .. }) => {
            match defect.filter(|_| !flags.is_survivor) {
                Some(Defect::Conflict | Defect::Duplicate) => false,
                Some(Defect::LostEntries) => *repair == Repair::Log,
                Some(Defect::NeedsState) | None => true,
            }
        }
        (Start::Isolate, Directory::Read { defect, .. }) => defect == Some(Defect::Conflict),
        (Start::Resume, Directory::Replayed(..)) | (Start::Refuse(_), _) => true,
        _ => false,
    }
}

fn open(flags: &Flags, is_corrupt: bool, defect: Option<Defect>) -> Start {
    // An operator who passes `--force-new-cluster` accepts this member's data loss.
    match (defect.filter(|_| !flags.is_survivor), is_corrupt) {
        (Some(Defect::Duplicate), _) => Start::Refuse(Refusal::Duplicate),
        (Some(Defect::Conflict), _) => Start::Isolate,
        (Some(Defect::LostEntries), _) => Start::Repair(Repair::Log),
        (_, true) => Start::Repair(Repair::Files),
        (Some(Defect::NeedsState), false) => Start::Repair(Repair::State),
        (None, false) => Start::Resume,
    }
}

/// Refuses to start from a copy of another member's directory, because votes requested by the copy would be
/// counted by the original member. A mismatch of only the name or only the URLs is allowed.
fn check_owner(flags: &Flags, me: MemberId, members: &BTreeMap<MemberId, Member>) -> Start {
    let is_here = |member: &Member| member.peer_urls.iter().any(|url| flags.peer_urls.contains(url));
    let is_elsewhere = members.get(&me).is_some_and(|own| !is_here(own) && own.name != flags.name);
    match members.values().find(|other| is_elsewhere && is_here(other) && other.name == flags.name) {
        Some(other) => Start::Refuse(Refusal::OtherMember { owner: me, configured: other.id }),
        None => Start::Resume,
    }
}

fn found(flags: &Flags, first: &InitialCluster, me: MemberId, peers: &[Peer]) -> Option<Start> {
    if clusters(peers).any(|cluster| has_started(cluster, me)) {
        return Some(if flags.rejoins { Start::Apply } else { Start::Refuse(Refusal::HasStarted(me)) });
    }
    if clusters(peers).any(|cluster| must_join(flags, (first.id, me), cluster)) {
        return join(flags, peers);
    }
    // Even a strict bootstrap tolerates one unreachable peer per removed initial member, because those never
    // respond.
    let removed = |cluster: &InitialCluster| {
        first.members.keys().filter(|id| !cluster.members.contains_key(id)).count()
    };
    let unreachable = peers.iter().filter(|peer| matches!(peer, Peer::Unreachable)).count();
    let is_complete = !is_pending(peers)
        && (!flags.is_strict || unreachable <= clusters(peers).map(removed).max().unwrap_or(0));
    let with_data = peers.iter().find_map(|peer| match peer {
        Peer::Runs { cluster, has_data: true, .. } if cluster.id == first.id => Some(cluster),
        _ => None,
    });
    // A quorum has recorded whether this member has started, so request an ID instead of waiting for a peer
    // that may never return.
    let has_quorum = clusters(peers).any(|cluster| 2 * clusters(peers).count() > cluster.members.len());
    if flags.rejoins && has_quorum && !is_complete && !is_pending(peers) {
        return Some(Start::Apply);
    }
    // A restored cluster's log does not start from an empty state, so members must fetch the leader's state.
    let Some(cluster) = with_data else { return is_complete.then(|| Start::Found(first.clone(), me)) };
    // If no member has started yet, do not wait for all peers: those that have already joined the restored
    // member cannot respond until it has a quorum.
    let is_new = !clusters(peers).any(|cluster| cluster.members.values().any(Member::has_started));
    (is_complete || is_new).then(|| Start::Join(cluster.clone(), me))
}

fn must_join(flags: &Flags, (derived, me): (ClusterId, MemberId), cluster: &InitialCluster) -> bool {
    if cluster.id == derived {
        // If the cluster no longer lists this ID, a replacement is starting with the old member's flags.
        return !cluster.members.contains_key(&me);
    }
    // A restored cluster's ID differs from the one derived from the flags, and it may have added or replaced
    // this member since.
    let has_changed = cluster_id(cluster.members.keys().copied()) != cluster.id;
    flags.is_strict
        || has_changed && member_at(cluster, &flags.peer_urls).is_some_and(|place| !place.has_started())
}

/// Joins if any peer lists this member, because a lagging peer may not have applied its addition.
fn join(flags: &Flags, peers: &[Peer]) -> Option<Start> {
    if flags.rejoins && !peers.is_empty() {
        return rejoin(flags, peers);
    }
    let place = peers.iter().find_map(|peer| match peer {
        Peer::Runs { cluster, listed_as: Some(me), .. } => Some((cluster, *me)),
        _ => None,
    });
    match place {
        Some((_, me)) if clusters(peers).any(|cluster| has_started(cluster, me)) => {
            Some(Start::Refuse(Refusal::HasStarted(me)))
        }
        Some((cluster, me)) => Some(Start::Join(cluster.clone(), me)),
        None => (!is_pending(peers)).then_some(Start::Refuse(Refusal::Unlisted)),
    }
}

/// Decides how an empty member starts with `--auto-rejoin`. It normally requests an ID, which needs a quorum.
/// A newly restored cluster has no quorum yet, so there it joins directly with the ID that is registered at
/// its URLs.
fn rejoin(flags: &Flags, peers: &[Peer]) -> Option<Start> {
    let reserved = peers.iter().find_map(|peer| match peer {
        Peer::Runs { cluster, has_data: true, .. } => Some((cluster, member_at(cluster, &flags.peer_urls)?)),
        _ => None,
    });
    let is_new = !clusters(peers).any(|cluster| cluster.members.values().any(Member::has_started));
    match reserved.filter(|_| is_new) {
        // A peer that has not responded yet may report that the cluster has already served clients.
        Some((cluster, place)) => (!is_pending(peers)).then(|| Start::Join(cluster.clone(), place.id)),
        None => clusters(peers).next().map(|_| Start::Apply),
    }
}

/// Decides whether a removed member requests a new ID, which it does if a peer lists another member at its
/// URLs. A lagging peer may list an earlier member there. This is harmless, because only a quorum grants an
/// ID.
fn return_after_removal(flags: &Flags, me: MemberId, peers: &[Peer]) -> Option<Start> {
    let refusal = Start::Refuse(Refusal::Removed(me));
    if !flags.rejoins || flags.is_survivor || peers.is_empty() {
        return Some(refusal);
    }
    let places = || clusters(peers).map(|cluster| member_at(cluster, &flags.peer_urls));
    if places().flatten().any(|place| place.id != me) {
        return Some(Start::Apply);
    }
    // Refuse only once a peer lists no member at these URLs. An unreachable peer, or one that still lists
    // this member, does not rule out a replacement.
    (places().any(|place| place.is_none()) && !is_pending(peers)).then_some(refusal)
}

fn clusters(peers: &[Peer]) -> impl Iterator<Item = &InitialCluster> {
    peers.iter().filter_map(|peer| match peer {
        Peer::Runs { cluster, .. } => Some(cluster),
        _ => None,
    })
}

fn is_pending(peers: &[Peer]) -> bool {
    peers.iter().any(|peer| matches!(peer, Peer::Pending))
}

fn has_started(cluster: &InitialCluster, member: MemberId) -> bool {
    cluster.members.get(&member).is_some_and(Member::has_started)
}

/// The member that has one of these peer URLs, or has reserved one.
pub fn member_at<'a>(cluster: &'a InitialCluster, peer_urls: &[String]) -> Option<&'a Member> {
    cluster.members.values().find(|member| final_urls(member).iter().any(|url| peer_urls.contains(url)))
}

#[cfg(test)]
mod tests;
