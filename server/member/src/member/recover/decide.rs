//! Evaluates the findings of a recovery command. These functions do no I/O.

use super::{Peer, Target};
use crate::config::listed;
use crate::member::StartError;
use crate::member::offline::{Comparison, Summary};
use crate::storage::data_dir::DataDirError;
use crate::url::Url;
use detcd_engine::cluster::start::member_at;
use detcd_engine::membership::{InitialCluster, Member};
use detcd_engine::replacement::final_urls;

/// A reason to stop, unless the operator accepts it with `--force`.
#[derive(Debug)]
pub(super) struct Risk {
    pub(super) finding: String,
    pub(super) remedy: &'static str,
}

fn risk(finding: impl Into<String>, remedy: &'static str) -> Option<Risk> {
    Some(Risk { finding: finding.into(), remedy })
}

/// Returns the result of `recover check`: whether the member can start from this directory.
pub(super) fn can_start(
    target: &Target,
    found: &Result<Summary, StartError>,
) -> Result<&'static str, String> {
    let found = match found {
        Ok(found) => found,
        Err(StartError::NotBegun { .. }) => {
            return Ok(
                "To join a running cluster, run `detcd recover join`. A new cluster needs only a start.",
            );
        }
        Err(StartError::DataDir(DataDirError::Incomplete { missing, .. }))
            if missing.contains("WAL") && target.wal_dir.is_none() =>
        {
            return Err("if the WAL is in another directory, name that with --wal-dir; otherwise see docs/disaster-recovery.md#member-data-loss".into());
        }
        Err(_) => {
            return Err("the member cannot start from this directory alone; see docs/disaster-recovery.md#member-data-loss".into());
        }
    };
    if let Some(Risk { finding, remedy }) = misplaced(target, found).or_else(|| removed(found)) {
        Err(format!("{finding}; {remedy}"))
    } else if found.is_duplicate {
        Err("this directory is a copy that has run beside its original; see docs/disaster-recovery.md#volumes-and-disk-images".into())
    } else if found.has_conflict {
        Err("this member has met a second history; see docs/disaster-recovery.md#two-histories".into())
    } else if found.has_lost_entries {
        Ok("It lacks entries that it acknowledged, so it starts only once it has the leader's state.")
    } else if found.is_leaving {
        Ok(
            "Its log has its own removal. If the remaining members have no quorum, `detcd recover quorum` can revert that.",
        )
    } else {
        Ok("The member can start from this directory.")
    }
}

/// Returns a risk if the configured peer URLs belong to a different member of the directory's cluster.
pub(super) fn misplaced(target: &Target, found: &Summary) -> Option<Risk> {
    let stored = found.cluster.members.get(&found.member)?;
    let configured =
        member_at(&found.cluster, &target.peer_urls).filter(|it| final_urls(it) != final_urls(stored))?;
    let [stored, configured] = [stored, configured].map(|member| listed([member].into_iter()));
    risk(
        format!("this directory belongs to {stored}, but the configuration is that of {configured}"),
        "correct the configuration or the mount",
    )
}

pub(super) fn removed(found: &Summary) -> Option<Risk> {
    let remedy = "run `detcd recover join`, or see docs/disaster-recovery.md#undoing-a-recovery if it has the better data";
    risk("this member was removed from its cluster", remedy).filter(|_| found.is_removed)
}

/// Whether the member can serve alone without a quorum recovery.
pub(super) fn is_recovered(found: &Summary) -> bool {
    found.is_only_voter
        && !(found.is_removed || found.has_lost_entries || found.has_conflict)
        && !found.cluster.members.values().any(|other| other.id != found.member && other.has_started())
}

/// Returns the risk of beginning a new history while another member may be running.
pub(super) fn running_peer_risk(peers: &[(Url, Peer)]) -> Option<Risk> {
    let remedy = "if it has a quorum or was already recovered, run `detcd recover join` here; otherwise stop it first. --force \
                  skips this check";
    let may_run = peers.iter().any(|(_, peer)| matches!(peer, Peer::Runs(_) | Peer::Unknown(_)));
    risk("another member is running", remedy).filter(|_| may_run)
}

/// Returns a risk if values are unreadable. The cluster could then neither grow nor be backed up, and the
/// members that have those values would be replaced.
pub(super) fn unreadable(count: Result<u64, String>) -> Option<Risk> {
    let remedy = "choose another member, or start this one beside another so that it repairs its values. If no other is left, see \
                  docs/disaster-recovery.md#salvage";
    match count {
        Ok(0) => None,
        Ok(count) => risk(format!("{count} values are unreadable"), remedy),
        Err(cause) => risk(format!("the values cannot be checked: {cause}"), remedy),
    }
}

/// Whether two memberships belong to different clusters: their IDs differ, or they have no voter in common.
/// The latter results from quorum recoveries on two different members.
fn are_split(one: &InitialCluster, other: &InitialCluster) -> bool {
    let is_shared = |member: &Member| {
        !member.is_learner && other.members.get(&member.id).is_some_and(|twin| !twin.is_learner)
    };
    one.id != other.id || !one.members.values().any(is_shared)
}

/// Returns the membership that each running peer reports. Fails unless they all belong to one cluster.
pub(super) fn one_cluster(peers: &[(Url, Peer)]) -> Result<Vec<&InitialCluster>, &'static str> {
    let running =
        peers.iter().filter_map(|(_, peer)| if let Peer::Runs(it) = peer { Some(it) } else { None });
    let all = Vec::from_iter(running);
    if all.is_empty() {
        Err("no other member responds, so nothing was changed; start one, or see docs/disaster-recovery.md")
    } else if all.iter().any(|one| all.iter().any(|other| are_split(one, other))) {
        Err("the peers run different clusters, so nothing was changed; stop those with the wrong data")
    } else {
        Ok(all)
    }
}

/// Whether the directory's member still belongs to the cluster. A peer that missed a quorum recovery lists
/// the old ID, so all must agree.
pub(super) fn is_member(found: &Summary, clusters: &[&InitialCluster]) -> bool {
    let lists =
        |it: &&InitialCluster| !are_split(it, &found.cluster) && it.members.contains_key(&found.member);
    !(found.is_removed || found.has_lost_entries) && clusters.iter().all(lists)
}

/// Returns the risk of replacing a directory whose member the cluster knows by another one. This one may hold
/// the real data.
pub(super) fn other_directory(found: &Summary) -> Option<Risk> {
    let Summary { member, revision, .. } = found;
    risk(
        format!(
            "the cluster knows member {member} by another data directory, and this one has writes up to revision {revision}"
        ),
        "if a member started without its volume, see docs/disaster-recovery.md#two-histories; to set this data aside, add --force",
    )
    .filter(|_| !found.is_unused)
}

/// Returns the risk of losing data by replacing this directory, given how its history compares with each
/// peer's.
pub(super) fn data_loss_risk(found: &Summary, comparisons: &[Comparison]) -> Option<Risk> {
    let first_missing = comparisons
        .iter()
        .filter_map(|it| if let Comparison::Lacks(index) = it { Some(index) } else { None });
    if let Some(first) = first_missing.min() {
        let Summary { index, revision, .. } = found;
        return risk(
            format!(
                "the cluster lacks this member's entries {first} to {index}, which end at revision {revision} and may hold \
                 acknowledged writes"
            ),
            "to continue from them, see docs/disaster-recovery.md#undoing-a-recovery; to set them aside, add --force",
        );
    }
    let Some(Comparison::Failed(cause)) = comparisons.first() else { return None };
    let have_all_failed = comparisons.iter().all(|it| matches!(it, Comparison::Failed(_)));
    risk(
        format!(
            "no member has sent its history ({cause}), and this one may have writes that the cluster lacks"
        ),
        "repeat the command, or add --force to set its data aside",
    )
    .filter(|_| have_all_failed)
}
