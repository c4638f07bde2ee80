//! Fetches a running cluster's membership with `GET /members` on a peer URL, over HTTP/1.1 as in etcd.

use crate::dial::DialPeers;
use crate::fetch::{HTTP1, fetch};
use detcd_engine::cluster::start::Peer;
use detcd_engine::ids::{ClusterId, MemberId};
use detcd_engine::membership::{InitialCluster, Member};
use detcd_member::url::Url;
use http::HeaderMap;
use serde_json::Value;
use std::collections::BTreeMap;
use std::error::Error;

/// Says of which cluster the members are.
pub const CLUSTER_ID: &str = "x-etcd-cluster-id";
/// Present if the member's state has more than a new cluster's.
#[doc(hidden)]
pub const HAS_DATA: &str = "x-detcd-has-data";
/// Of an answer: thousands of members.
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// What whoever listens at this URL says; `None` if that member has no data yet. The caller limits its time.
pub async fn members_at(
    url: Url,
    dialer: &DialPeers,
) -> Result<Option<InitialCluster>, Box<dyn Error + Send + Sync>> {
    Ok(match peer_at(url, dialer).await? {
        Peer::Runs { cluster, .. } => Some(cluster),
        _ => None,
    })
}

/// Like [`members_at`], as evidence for a start.
#[doc(hidden)]
pub async fn peer_at(url: Url, dialer: &DialPeers) -> Result<Peer, Box<dyn Error + Send + Sync>> {
    let connection = dialer.connect(url.clone(), HTTP1).await?;
    let (headers, body) = fetch(connection, &url, "/members", ANSWER_BYTES_MAX).await?;
    if body.trim_ascii() == b"[]" {
        return Ok(Peer::Empty);
    }
    let cluster = read(&headers, &body).ok_or("the response is not a member list")?;
    Ok(Peer::Runs { cluster, has_data: headers.contains_key(HAS_DATA), listed_as: None })
}

fn read(headers: &HeaderMap, body: &[u8]) -> Option<InitialCluster> {
    let id = u64::from_str_radix(headers.get(CLUSTER_ID)?.to_str().ok()?, 16).ok()?;
    let Value::Array(members) = serde_json::from_slice(body).ok()? else { return None };
    let members: BTreeMap<MemberId, Member> =
        members.iter().map(|told| member(told).map(|member| (member.id, member))).collect::<Option<_>>()?;
    (!members.is_empty()).then_some(InitialCluster { members, id: ClusterId(id) })
}

fn member(told: &Value) -> Option<Member> {
    // What is empty is left out.
    let urls = |key: &str| match told.get(key) {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(urls) => urls.as_array()?.iter().map(|url| Some(url.as_str()?.to_owned())).collect(),
    };
    let mut peer_urls: Vec<String> = urls("peerURLs")?;
    peer_urls.sort();
    let id = MemberId(told.get("id")?.as_u64()?);
    let is_learner = told.get("isLearner").and_then(Value::as_bool).unwrap_or_default();
    Some(Member {
        name: told.get("name").and_then(Value::as_str).unwrap_or_default().to_owned(),
        client_urls: urls("clientURLs")?,
        ..Member::new(id, peer_urls, is_learner)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(cluster: &'static str, body: &str) -> Option<InitialCluster> {
        let headers =
            HeaderMap::from_iter([(http::HeaderName::from_static(CLUSTER_ID), cluster.parse().unwrap())]);
        read(&headers, body.as_bytes())
    }

    #[test]
    fn etcd_members_response_is_parsed() {
        let body = "[{\"id\":10501334649042878790,\"peerURLs\":[\"http://b:2380\",\"http://a:2380\"],\"name\":\"m\",\
                    \"clientURLs\":[\"http://a:2379\"]},{\"id\":2,\"peerURLs\":[\"http://c:2380\"],\"isLearner\":true}]\n";
        let InitialCluster { members, id } = said("cdf818194e3a8c32", body).unwrap();
        assert_eq!(id.to_string(), "cdf818194e3a8c32");
        let [learner, member] = members.into_values().collect::<Vec<_>>().try_into().unwrap();
        assert_eq!((member.id.to_string().as_str(), member.name.as_str()), ("91bc3c398fb3c146", "m"));
        assert_eq!(member.peer_urls, ["http://a:2380", "http://b:2380"]);
        assert!(learner.is_learner && learner.name.is_empty() && learner.client_urls.is_empty());
    }

    #[test]
    fn invalid_members_response_is_rejected() {
        for (cluster, body) in [
            ("x", "[{\"id\":1,\"peerURLs\":[]}]"),
            ("1", "[]"),
            ("1", "{}"),
            ("1", "404 page not found"),
            ("1", "[{\"peerURLs\":[]}]"),
            ("1", "[{\"id\":1,\"peerURLs\":[1]}]"),
        ] {
            assert_eq!(said(cluster, body), None, "{cluster} {body}");
        }
    }
}
