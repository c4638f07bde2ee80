//! The endpoints that a proxy advertises instead of the cluster's members: itself and, with `--resolver-prefix`,
//! all proxies of the same cluster. Proxies register under leased keys in the format that etcd's proxies and
//! clients read.

use super::Forward;
use bytes::Bytes;
use detcd_codec::frame::Framed;
use detcd_member::pb::kv_client::KvClient;
use detcd_member::pb::lease_client::LeaseClient;
use detcd_member::pb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, Member, MemberListResponse, PutRequest, RangeRequest,
};
use detcd_member::wire::KeyValue;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::Frame;
use http_body_util::StreamBody;
use serde_json::{Value, json};
use std::convert::Infallible;
use std::time::Duration;
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};
use tracing::{debug, info, warn};

/// What is answered here.
pub(super) const MEMBER_LIST: &str = "/etcdserverpb.Cluster/MemberList";
/// After a registration that failed or was lost, so long until the next.
const REGISTER_AGAIN: Duration = Duration::from_secs(1);

/// Where clients find this proxy.
#[derive(Debug)]
pub struct Advertised {
    /// `--advertise-client-url`, as it was written.
    pub address: String,
    pub registered: Option<Registered>,
}

/// Where proxies find each other.
#[derive(Debug)]
pub struct Registered {
    /// `--resolver-prefix`.
    pub prefix: String,
    /// `--resolver-ttl`.
    pub ttl_secs: i64,
}

/// Answers a MemberList, with what the caller may read.
pub(super) async fn answer(forward: &Forward, advertised: &Advertised, caller: HeaderMap) -> Response<Body> {
    let mut members = match &advertised.registered {
        Some(registered) => all(forward, registered, caller).await,
        None => Vec::new(),
    };
    if members.is_empty() {
        members.push(member(host_name(), advertised.address.clone()));
    }
    match Framed::whole(&MemberListResponse { header: None, members }) {
        Ok(list) => of_message(list.first),
        Err(status) => status.into_http(),
    }
}

fn member(name: String, address: String) -> Member {
    Member { name, client_ur_ls: vec![address], ..Member::default() }
}

fn of_message(framed: Bytes) -> Response<Body> {
    let status = (HeaderName::from_static("grpc-status"), HeaderValue::from_static("0"));
    let frames = [Frame::data(framed), Frame::trailers(HeaderMap::from_iter([status]))];
    let frames = tokio_stream::iter(frames.map(Ok::<Frame<Bytes>, Status>));
    let mut response = Response::new(Body::new(StreamBody::new(frames)));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    response
}

async fn all(forward: &Forward, registered: &Registered, caller: HeaderMap) -> Vec<Member> {
    let prefix = &registered.prefix;
    // Behind a slash comes a zero.
    let (key, range_end) = (format!("{prefix}/").into(), format!("{prefix}0").into());
    let mut request = Request::new(RangeRequest { key, range_end, ..RangeRequest::default() });
    *request.metadata_mut() = MetadataMap::from_headers(caller);
    match KvClient::new(forward.clone()).range(request).await {
        Ok(found) => found.into_inner().kvs.iter().filter_map(read).collect(),
        Err(status) => {
            // Any caller can cause it, as often as they like.
            debug!(prefix, error = status.message(), "failed to list the other proxies");
            Vec::new()
        }
    }
}

fn read(pair: &KeyValue) -> Option<Member> {
    let told: Value = serde_json::from_slice(pair.value()).ok()?;
    let more: Value = serde_json::from_str(told["Metadata"].as_str().unwrap_or_default()).unwrap_or_default();
    let name = more["name"].as_str().unwrap_or_default();
    Some(member(name.to_owned(), told["Addr"].as_str()?.to_owned()))
}

/// For as long as it is polled.
pub(super) async fn stay_registered(forward: &Forward, advertised: &Advertised) {
    let Some(registered) = &advertised.registered else { return };
    loop {
        let Err(status) = register(forward, &advertised.address, registered).await;
        warn!(error = status.message(), "failed to register this proxy; retrying");
        tokio::time::sleep(REGISTER_AGAIN).await;
    }
}

/// Ends when the registration is lost.
async fn register(
    forward: &Forward,
    address: &str,
    Registered { prefix, ttl_secs }: &Registered,
) -> Result<Infallible, Status> {
    let mut leases = LeaseClient::new(forward.clone());
    let lease = leases.lease_grant(LeaseGrantRequest { ttl: *ttl_secs, id: 0 }).await?.into_inner();
    let more = json!({ "name": host_name() }).to_string();
    let value = json!({ "Op": 0, "Addr": address, "Metadata": more }).to_string();
    let key = format!("{prefix}/{address}").into();
    let put = PutRequest { key, value: value.into(), lease: lease.id, ..PutRequest::default() };
    KvClient::new(forward.clone()).put(put).await?;
    info!(addr = address, lease_ttl = lease.ttl, "registered session with lease");
    loop {
        tokio::time::sleep(Duration::from_millis(lease.ttl.max(1).unsigned_abs() * 1000 / 3)).await;
        let request = tokio_stream::once(LeaseKeepAliveRequest { id: lease.id });
        let answer = leases.lease_keep_alive(request).await?.into_inner().message().await?;
        if answer.is_none_or(|answer| answer.ttl <= 0) {
            return Err(Status::not_found("the registration lease expired"));
        }
    }
}

fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}
