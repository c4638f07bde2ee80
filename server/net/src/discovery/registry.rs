//! etcd's `v3discovery` protocol: each initial member registers itself in another etcd cluster and waits for the
//! others.
//!
//! ```text
//!   /_etcd/registry/TOKEN/_config/size        the cluster size, written by the operator
//!   /_etcd/registry/TOKEN/members/MEMBER-ID   NAME=PEER-URL[,NAME=PEER-URL], written by each member
//! ```
//!
//! The first `size` members, in order of registration revision, form the cluster. Later members are rejected.

use super::service::{Service, ServiceError};
use bytes::Bytes;
use detcd_engine::ids::MemberId;
use detcd_member::pb::kv_client::KvClient;
use detcd_member::pb::watch_client::WatchClient;
use detcd_member::pb::{
    PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, watch_request,
};
use detcd_member::url::Url;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::sleep;
use tokio_stream::StreamExt;
use tracing::{info, warn};

const PREFIX: &str = "_etcd/registry";
/// Before members are listed again whose watch ended by itself.
const WATCH_AGAIN: Duration = Duration::from_secs(1);

/// Why registering found no cluster. etcd's words come first; keys are told without the token.
#[derive(Debug, thiserror::Error)]
pub enum RegistryError {
    #[error(transparent)]
    Service(#[from] ServiceError),
    #[error(
        "discovery: size key not found: write the number of members to /_etcd/registry/TOKEN/_config/size \
         first, where TOKEN is the value of --discovery-token"
    )]
    SizeNotFound,
    #[error(
        "discovery: size key is bad: /_etcd/registry/TOKEN/_config/size is {found:?}; expected a number \
         of members above 0"
    )]
    BadSize { found: String },
    #[error(
        "discovery: cluster is full: {size} other members have registered; join them with etcdctl member \
         add, or use a new --discovery-token for a new cluster"
    )]
    Full { size: usize },
    #[error(
        "discovery: invalid peer URL: member {member} registered {found:?}, expected \
         name=http://host:port; delete that key or use a new --discovery-token"
    )]
    InvalidUrl { member: String, found: String },
    #[error(
        "discovery: members {first} and {second} both have {what}: each needs a unique --name and \
         --initial-advertise-peer-urls; if both have registered, use a new --discovery-token"
    )]
    Twice { first: String, second: String, what: String },
}

/// A member that has registered.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Registered {
    /// Its id, as its key has it.
    id: String,
    value: String,
    create_revision: i64,
}

/// What the keys say at a revision.
struct Found {
    size: usize,
    /// The first to register first.
    members: Vec<Registered>,
    revision: i64,
}

/// The keys of one token.
struct Registry<'a> {
    service: &'a Service<'a>,
    prefix: String,
    me: MemberId,
}

/// Registers this member, and waits until as many have as are to found the cluster.
pub(super) async fn join(
    service: &Service<'_>,
    token: &str,
    me: MemberId,
    (name, urls): (&str, &[String]),
) -> Result<BTreeMap<String, Vec<Url>>, RegistryError> {
    let registry = Registry { service, prefix: path(&format!("{PREFIX}/{token}")), me };
    let own = urls.iter().map(|url| format!("{name}={url}")).collect::<Vec<_>>().join(",");
    // What nobody could read would keep the others from starting too.
    let mut all = registry.look().await?.first();
    all.retain(|member| member.id != me.to_string());
    all.push(Registered { id: me.to_string(), value: own.clone(), create_revision: i64::MAX });
    cluster(&all)?;
    registry.register(own).await?;
    let mut known = 0;
    loop {
        let found = registry.look().await?;
        for Registered { id, value, .. } in found.members.iter().skip(known) {
            info!(member = id, member_info = value, "found peer from discovery service");
        }
        known = found.members.len();
        if known >= found.size {
            return cluster(&found.first());
        }
        info!(cluster_size = found.size, found_peers = known, "waiting for peers from discovery service");
        registry.change_after(found.revision).await?;
    }
}

impl Found {
    /// The members of the cluster, as far as they are there.
    fn first(&self) -> Vec<Registered> {
        self.members.iter().take(self.size).cloned().collect()
    }
}

impl Registry<'_> {
    /// What is there now. Refused where the cluster has its members and this is none of them.
    async fn look(&self) -> Result<Found, RegistryError> {
        let size =
            self.range(RangeRequest { key: self.key("/_config/size"), ..RangeRequest::default() }).await?;
        let size = size.kvs.first().ok_or(RegistryError::SizeNotFound)?;
        let size = size_of(&String::from_utf8_lossy(size.value()))?;
        // The prefix of etcd's, without a slash at its end; `t` follows `s`.
        let (key, range_end) = (self.key("/members"), self.key("/membert"));
        let answer = self.range(RangeRequest { key, range_end, ..RangeRequest::default() }).await?;
        let members = answer.kvs.iter().filter_map(|kv| {
            let (key, value) = (String::from_utf8_lossy(kv.key()), String::from_utf8_lossy(kv.value()));
            let id = key.trim().rsplit('/').next().unwrap_or_default().to_owned();
            let value = value.trim().to_owned();
            if !value.contains('=') {
                warn!(member = id, member_info = value, "invalid peer info returned from discovery service");
                return None;
            }
            Some(Registered { id, value, create_revision: kv.create_revision() })
        });
        let mut members: Vec<Registered> = members.collect();
        members.sort_by_key(|member| member.create_revision);
        let me = self.me.to_string();
        if members.len() >= size && !members[..size].iter().any(|member| member.id == me) {
            return Err(RegistryError::Full { size });
        }
        Ok(Found { size, members, revision: answer.header.unwrap_or_default().revision })
    }

    async fn range(&self, request: RangeRequest) -> Result<RangeResponse, ServiceError> {
        let range = async |channel, request| Ok(KvClient::new(channel).range(request).await?.into_inner());
        self.service.ask(request, range).await
    }

    async fn register(&self, value: String) -> Result<(), ServiceError> {
        let key = self.key(&format!("/members/{}", self.me));
        let request = PutRequest { key, value: value.into(), ..PutRequest::default() };
        self.service.ask(request, async |channel, request| KvClient::new(channel).put(request).await).await?;
        info!(member = %self.me, "register member itself successfully");
        Ok(())
    }

    /// Returns when a member may have registered after that revision.
    async fn change_after(&self, revision: i64) -> Result<(), ServiceError> {
        let create = WatchCreateRequest {
            key: self.key("/members"),
            range_end: self.key("/membert"),
            start_revision: revision + 1,
            ..WatchCreateRequest::default()
        };
        let watch = async |channel, request: tonic::Request<WatchCreateRequest>| {
            let request = request.map(|create| {
                let request_union = Some(watch_request::RequestUnion::CreateRequest(create));
                // The stream stays open for as long as answers are waited for.
                tokio_stream::once(WatchRequest { request_union }).chain(tokio_stream::pending())
            });
            let mut answers = WatchClient::new(channel).watch(request).await?.into_inner();
            let is_watched = answers.message().await?.is_some_and(|created| !created.canceled);
            Ok((answers, is_watched))
        };
        let (mut answers, mut is_watched) = self.service.ask(create, watch).await?;
        while is_watched && let Ok(Some(answer)) = answers.message().await {
            if !answer.events.is_empty() {
                return Ok(());
            }
            is_watched = !answer.canceled;
        }
        // Its server went away, or has forgotten that revision: the members are listed again.
        sleep(WATCH_AGAIN).await;
        Ok(())
    }

    fn key(&self, rest: &str) -> Bytes {
        format!("{}{rest}", self.prefix).into()
    }
}

fn size_of(text: &str) -> Result<usize, RegistryError> {
    let size = text.parse::<i64>().ok().and_then(|size| usize::try_from(size).ok());
    size.filter(|&size| size > 0).ok_or_else(|| RegistryError::BadSize { found: text.to_owned() })
}

/// As Go's `path.Join` has it: a token may have slashes.
fn path(text: &str) -> String {
    let mut parts = Vec::new();
    for part in text.split('/') {
        match part {
            "" | "." => {}
            ".." => _ = parts.pop(),
            part => parts.push(part),
        }
    }
    format!("/{}", parts.join("/"))
}

/// Peer URLs by names. Members have neither in common.
fn cluster(members: &[Registered]) -> Result<BTreeMap<String, Vec<Url>>, RegistryError> {
    let mut cluster = BTreeMap::new();
    let mut taken: BTreeMap<String, &str> = BTreeMap::new();
    for Registered { id, value, .. } in members {
        let invalid = || RegistryError::InvalidUrl { member: id.clone(), found: value.clone() };
        let (name, urls) = name_and_urls(value).ok_or_else(invalid)?;
        for what in urls.iter().map(|url| &url.text).chain([&name]) {
            if let Some(first) = taken.insert(what.clone(), id) {
                let (first, second, what) = (first.to_owned(), id.clone(), what.clone());
                return Err(RegistryError::Twice { first, second, what });
            }
        }
        cluster.insert(name, urls);
    }
    Ok(cluster)
}

fn name_and_urls(value: &str) -> Option<(String, Vec<Url>)> {
    let pairs: Option<Vec<(&str, &str)>> = value.split(',').map(|pair| pair.split_once('=')).collect();
    let pairs = pairs?;
    let name = pairs.first()?.0;
    let urls = pairs.iter().map(|(other, url)| if *other == name { Url::parse(url).ok() } else { None });
    Some((name.to_owned(), urls.collect::<Option<_>>()?)).filter(|(name, _)| !name.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registered(id: &str, value: &str) -> Registered {
        Registered { id: id.to_owned(), value: value.to_owned(), create_revision: 1 }
    }

    #[test]
    fn registrations_in_etcd_format_are_parsed() {
        let members = [registered("1", "b=http://b:1,b=http://c:1"), registered("2", "a=https://a:1")];
        let found = cluster(&members).unwrap();
        let found: Vec<(&str, Vec<&str>)> = found
            .iter()
            .map(|(name, urls)| (name.as_str(), urls.iter().map(|url| url.text.as_str()).collect()))
            .collect();
        assert_eq!(found, [("a", vec!["https://a:1"]), ("b", vec!["http://b:1", "http://c:1"])]);
    }

    #[test]
    fn invalid_registrations_are_reported() {
        for value in [
            "a",
            "a=",
            "=http://a:1",
            "a=http://a",
            "a=http://a:1,b=http://b:1",
            "a=http://a:1,",
            "a,b=http://a:1",
        ] {
            let error = cluster(&[registered("7", value)]).unwrap_err().to_string();
            assert!(
                error.starts_with("discovery: invalid peer URL: member 7 registered"),
                "{value}: {error}"
            );
        }
        for (second, what) in [("a=http://b:1", "a"), ("b=http://a:1", "http://a:1")] {
            let error =
                cluster(&[registered("7", "a=http://a:1"), registered("8", second)]).unwrap_err().to_string();
            assert!(error.starts_with(&format!("discovery: members 7 and 8 both have {what}:")), "{error}");
        }
    }

    #[test]
    fn size_parsing_and_key_paths_match_etcd() {
        assert_eq!(["3", "+3", "03"].map(|text| size_of(text).unwrap()), [3, 3, 3]);
        for text in ["0", "-1", "", " 3", "3.0", "three"] {
            assert!(
                size_of(text).unwrap_err().to_string().starts_with("discovery: size key is bad"),
                "{text:?}"
            );
        }
        assert_eq!(path("_etcd/registry/a//b/./c/../"), "/_etcd/registry/a/b");
    }
}
