//! Serves `/version`, and `/downgrade/enabled` on the peer URLs: the versions that the member and the cluster run
//! as.

use super::reply;
use crate::probe;
use bytes::Bytes;
use detcd_member::handle::MemberHandle;
use detcd_member::wire::maintenance::ETCD_VERSION;
use detcd_net::members::CLUSTER_ID;
use http::request::Parts;
use http::{HeaderValue, Response};

/// `/version`.
pub(super) fn version(member: &MemberHandle, request: &Parts) -> Response<Bytes> {
    if let Some(refusal) = reply::only_get(&request.method) {
        return refusal;
    }
    let status = member.status();
    // Those of a cluster are decided with its first leader.
    let (cluster, storage) = match status.is_ready {
        true => (status.cluster_version.version(), status.storage_version.version()),
        false => ("not_decided".to_owned(), "unknown".to_owned()),
    };
    reply::json(format!(
        "{{\"etcdserver\":\"{ETCD_VERSION}\",\"etcdcluster\":\"{cluster}\",\"storage\":\"{storage}\"}}"
    ))
}

/// Whether the cluster goes back to an earlier release, as a quorum knows it.
pub(super) async fn is_downgraded(member: &MemberHandle, request: &Parts) -> Response<Bytes> {
    if let Some(refusal) = reply::only_get(&request.method) {
        return refusal;
    }
    if let Err(error) = probe::read(member, false).await {
        return reply::error(500, &format!("failed linearized read: {error}"));
    }
    let is_downgraded = member.status().downgrade.is_some();
    let mut response = reply::typed(HeaderValue::from_static("text/plain"), is_downgraded.to_string());
    let cluster = HeaderValue::try_from(member.cluster_id().to_string()).expect("hexadecimal");
    response.headers_mut().insert(CLUSTER_ID, cluster);
    response
}
