//! Detects members that serve separate clusters. Equal cluster IDs do not rule this out, because IDs are
//! derived from the flags.

use super::finding::reports;
use crate::pb::detcdpb::{DiagnoseResponse, ExaminedMember, Finding};
use detcd_engine::ids::MemberId;
use detcd_engine::membership::Member;
use std::collections::{BTreeMap, BTreeSet};

const REMEDY: &str =
    "if these should be one cluster, stop the clients; see docs/disaster-recovery.md#split-cluster";

/// Returns a finding if these diagnoses come from endpoints of different clusters.
pub fn between(diagnoses: &[(&str, &DiagnoseResponse)]) -> Option<Finding> {
    let mut groups: Vec<Vec<(&str, &DiagnoseResponse)>> = Vec::new();
    for &(endpoint, diagnosis) in diagnoses {
        match groups.iter_mut().find(|group| group.iter().all(|(_, other)| !are_separate(diagnosis, other))) {
            Some(group) => group.push((endpoint, diagnosis)),
            None => groups.push(vec![(endpoint, diagnosis)]),
        }
    }
    let describe = |group: &Vec<(&str, &DiagnoseResponse)>| {
        let endpoints = Vec::from_iter(group.iter().map(|(endpoint, _)| *endpoint));
        format!("{} (ID {:x})", endpoints.join(", "), group[0].1.cluster_id)
    };
    let listed = Vec::from_iter(groups.iter().map(describe)).join("; ");
    let cause = format!("the endpoints belong to {} different clusters: {listed}", groups.len());
    (groups.len() > 1).then(|| Finding::critical("split_cluster", &cause, REMEDY))
}

fn are_separate(one: &DiagnoseResponse, other: &DiagnoseResponse) -> bool {
    let has_twin = |member: &ExaminedMember| {
        other.members.iter().filter(|twin| twin.id == member.id).any(|twin| {
            match (member.incarnation, twin.incarnation) {
                // Release c29e6e2c reports no incarnation.
                (0, _) | (_, 0) => one.members.len() + other.members.len() == 2 && twin.name != member.name,
                (own, twins) => own != twins,
            }
        })
    };
    // Any two quorums of one cluster overlap, so disjoint quorums imply separate clusters.
    let has_two_quorums = quorum(one).zip(quorum(other)).is_some_and(|(one, other)| one.is_disjoint(&other));
    one.cluster_id != other.cluster_id || one.members.iter().any(has_twin) || has_two_quorums
}

/// The voters that reported, if they are a majority.
fn quorum(diagnosis: &DiagnoseResponse) -> Option<BTreeSet<u64>> {
    let voters = || diagnosis.members.iter().filter(|member| member.role != "learner");
    let reported = BTreeSet::from_iter(voters().filter(|voter| voter.report.is_some()).map(|voter| voter.id));
    (2 * reported.len() > voters().count()).then_some(reported)
}

/// Returns a finding if the only member of a cluster has an `--initial-cluster` that lists several members
/// but none of its own peer URLs.
pub(super) fn from_configured(
    members: &[ExaminedMember],
    membership: &BTreeMap<MemberId, Member>,
) -> Option<Finding> {
    let (member, report) = reports(members).next().filter(|_| members.len() == 1)?;
    let configured = report.configuration.as_ref()?.flags.get("initial-cluster")?;
    let (names, urls): (BTreeSet<&str>, BTreeSet<&str>) =
        configured.split(',').filter_map(|pair| pair.split_once('=')).unzip();
    let is_listed = membership.values().flat_map(|own| &own.peer_urls).any(|url| urls.contains(url.as_str()));
    let cause = format!(
        "it is configured as one of {} members, but its data directory holds a standalone cluster",
        names.len()
    );
    (names.len() > 1 && !is_listed)
        .then(|| Finding::critical("split_cluster", &cause, REMEDY).on(&member.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Builds a diagnosis from `(ID, incarnation, has a report)` tuples, one per member.
    fn diagnosis(members: &[(u64, u64, bool)]) -> DiagnoseResponse {
        let member = |&(id, incarnation, has_report): &(u64, u64, bool)| ExaminedMember {
            id,
            incarnation,
            report: has_report.then(Default::default),
            ..Default::default()
        };
        DiagnoseResponse { members: members.iter().map(member).collect(), ..Default::default() }
    }

    #[test]
    fn second_quorum_or_directory_is_split_but_partition_is_not() {
        let majority = diagnosis(&[(1, 7, false), (2, 8, true), (3, 9, true)]);
        for (other, is_split) in [
            (majority.clone(), false),
            (diagnosis(&[(1, 7, true), (2, 8, false), (3, 0, false)]), false),
            (diagnosis(&[(1, 7, true)]), true),
            (diagnosis(&[(1, 7, true), (2, 5, true), (3, 9, false)]), true),
            (DiagnoseResponse { cluster_id: 1, ..majority.clone() }, true),
        ] {
            assert_eq!(between(&[("a", &majority), ("b", &other)]).is_some(), is_split, "{other:?}");
        }
    }
}
