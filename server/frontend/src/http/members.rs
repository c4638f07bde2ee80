//! Serves `/members` on the peer URLs: the member list, for members that are joining.

use super::reply;
use bytes::Bytes;
use detcd_engine::membership::Member;
use detcd_member::handle::MemberHandle;
use detcd_net::members::{CLUSTER_ID, HAS_DATA};
use http::request::Parts;
use http::{HeaderValue, Response};
use serde_json::{Map, Value};

/// Answers as etcd does. A member that is joining itself knows no more than it was told, and leaves it to the others.
pub(super) async fn members(member: &MemberHandle, request: &Parts) -> Response<Bytes> {
    if let Some(refusal) = reply::only_get(&request.method) {
        return refusal;
    }
    let Some(members) = member.members().await else {
        return reply::error(503, "this member has no cluster state");
    };
    let members: Value = members.values().map(told).collect();
    let mut response = reply::json(format!("{members}\n"));
    let cluster = HeaderValue::try_from(member.cluster_id().to_string()).expect("hexadecimal");
    response.headers_mut().insert(CLUSTER_ID, cluster);
    if !member.is_unused().await {
        response.headers_mut().insert(HAS_DATA, HeaderValue::from_static("true"));
    }
    response
}

/// What is empty is left out, but for the peer URLs.
fn told(member: &Member) -> Value {
    let mut told = Map::new();
    told.insert("id".to_owned(), member.id.0.into());
    told.insert("peerURLs".to_owned(), member.peer_urls.clone().into());
    if member.is_learner {
        told.insert("isLearner".to_owned(), true.into());
    }
    if !member.name.is_empty() {
        told.insert("name".to_owned(), member.name.clone().into());
    }
    if !member.client_urls.is_empty() {
        told.insert("clientURLs".to_owned(), member.client_urls.clone().into());
    }
    Value::Object(told)
}
