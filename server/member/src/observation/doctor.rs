//! Diagnoses the cluster for `detcd doctor` and the console (docs/doctor.md).
//!
//! The member that receives the request has every member measure itself over the same interval. It collects
//! the reports over the peer connections, which need no quorum, and applies the checks to them.

mod finding;
mod health;
mod measure;
mod safety;
mod split;
#[cfg(test)]
mod tests;

pub use crate::observation::diagnostics::{Describe, OtherListeners};
pub use finding::{HEALTH_CHECKS, SAFETY_CHECKS, merge};
pub(crate) use measure::{INTERVALS_MS, report};
pub use safety::expiry;
pub use split::between as split_between;

use crate::clock::unix_ms;
use crate::handle::MemberHandle;
use crate::pb::detcdpb::{DiagnoseRequest, DiagnoseResponse, ExaminedMember, Finding};
use crate::storage::at_rest::FilesAtRest;
use detcd_engine::membership::Member;
use detcd_engine::request::RequestError;
use futures_util::future::join_all;
use std::io;
use std::sync::Weak;

/// Adds the flags, the certificates and the free disk space to a member's reports.
pub fn attach(member: &MemberHandle, host: Box<dyn Describe>, files: FilesAtRest) {
    member.diagnostics.host.get_or_init(|| (host, files));
}

pub(crate) async fn diagnose(
    member: &MemberHandle,
    request: DiagnoseRequest,
) -> Result<DiagnoseResponse, RequestError> {
    let membership = member.state().await?.members().clone();
    let mut members =
        join_all(membership.values().map(|other| examine(member, other, request.interval_ms))).await;
    let own_name = membership.get(&member.me).map_or("", |own| &own.name);
    for failed in members.iter_mut().filter(|other| other.report.is_none()) {
        failed.error += &format!(" (seen from {own_name})");
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let mut findings = Vec::from_iter(split::from_configured(&members, &membership));
    findings.extend(check(&members, request.backup_age_max_ms));
    Ok(DiagnoseResponse { cluster_id: member.cluster.0, members, findings })
}

fn check(members: &[ExaminedMember], backup_age_max_ms: u64) -> Vec<Finding> {
    merge([health::check(members), safety::check(members, backup_age_max_ms)].concat())
}

async fn examine(local: &MemberHandle, member: &Member, interval_ms: u32) -> ExaminedMember {
    let report = match local.diagnostics.peers.get().and_then(Weak::upgrade) {
        _ if member.id == local.me => Ok(report(local, interval_ms).await),
        Some(peers) => peers.report_of(member, interval_ms).await,
        None => Err(io::Error::other(RequestError::Stopped)),
    };
    let leader =
        report.as_ref().map_or(local.status().leader.map(|leader| leader.0), |report| Some(report.leader));
    let role = match member {
        // Check for learners first: a witness slot reserved by a recovery is a learner, and cannot vote yet.
        _ if member.is_learner => "learner",
        _ if member.id.is_witness() => "witness",
        _ if leader == Some(member.id.0) => "leader",
        _ => "follower",
    };
    ExaminedMember {
        id: member.id.0,
        name: if member.name.is_empty() { member.id.to_string() } else { member.name.clone() },
        incarnation: member.incarnation.map_or(0, |incarnation| incarnation.0),
        role: role.to_owned(),
        client_urls: member.client_urls.clone(),
        error: report.as_ref().err().map(ToString::to_string).unwrap_or_default(),
        is_earlier_release: report.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::Unsupported),
        clock_offset_ms: report.as_ref().map_or(0, |report| report.unix_ms.saturating_sub(unix_ms())),
        report: report.ok(),
    }
}
