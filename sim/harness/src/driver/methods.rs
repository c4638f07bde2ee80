//! The gRPC methods that applications can call, with conversions between their bytes and the simulated server's values.

use bytes::Bytes;
use prost::Message;
use server_sim::pb::{self, v3electionpb as election, v3lockpb as lock};
use server_sim::wire::EncodedTxn;
use tonic::Status;
use tonic::codegen::BoxMessage;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Write,
    /// A write that then waits for other clients.
    Wait,
    Txn,
    Stream,
    Watch,
}

pub(crate) struct Method {
    pub(super) path: &'static str,
    pub(super) kind: Kind,
    pub(super) decode_request: fn(Bytes) -> Result<BoxMessage, Status>,
    pub(super) encode_response: fn(BoxMessage) -> Bytes,
}

impl Method {
    pub(super) fn name(&self) -> &'static str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    pub(super) fn is_write(&self, request: &[u8]) -> bool {
        let is_range =
            |op: &pb::RequestOp| matches!(op.request, Some(pb::request_op::Request::RequestRange(_)));
        match self.kind {
            Kind::Txn => pb::TxnRequest::decode(request)
                .is_ok_and(|txn| !txn.success.iter().chain(&txn.failure).all(is_range)),
            kind => matches!(kind, Kind::Write | Kind::Wait),
        }
    }
}

const fn method<Q: Message + Default + 'static, R: Message + 'static>(
    path: &'static str,
    kind: Kind,
) -> Method {
    Method { path, kind, decode_request: decode::<Q>, encode_response: encode::<R> }
}

static METHODS: [Method; 21] = [
    method::<pb::RangeRequest, pb::RangeResponse>("/etcdserverpb.KV/Range", Kind::Read),
    method::<pb::RangeRequest, pb::RangeStreamResponse>("/etcdserverpb.KV/RangeStream", Kind::Stream),
    method::<pb::PutRequest, pb::PutResponse>("/etcdserverpb.KV/Put", Kind::Write),
    method::<pb::DeleteRangeRequest, pb::DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange", Kind::Write),
    method::<EncodedTxn, pb::TxnResponse>("/etcdserverpb.KV/Txn", Kind::Txn),
    method::<pb::CompactionRequest, pb::CompactionResponse>("/etcdserverpb.KV/Compact", Kind::Write),
    method::<pb::WatchRequest, pb::WatchResponse>("/etcdserverpb.Watch/Watch", Kind::Watch),
    method::<pb::LeaseGrantRequest, pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant", Kind::Write),
    method::<pb::LeaseRevokeRequest, pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", Kind::Write),
    method::<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse>(
        "/etcdserverpb.Lease/LeaseKeepAlive",
        Kind::Stream,
    ),
    method::<pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse>(
        "/etcdserverpb.Lease/LeaseTimeToLive",
        Kind::Read,
    ),
    method::<pb::LeaseLeasesRequest, pb::LeaseLeasesResponse>("/etcdserverpb.Lease/LeaseLeases", Kind::Read),
    method::<lock::LockRequest, lock::LockResponse>("/v3lockpb.Lock/Lock", Kind::Wait),
    method::<lock::UnlockRequest, lock::UnlockResponse>("/v3lockpb.Lock/Unlock", Kind::Write),
    method::<election::CampaignRequest, election::CampaignResponse>(
        "/v3electionpb.Election/Campaign",
        Kind::Wait,
    ),
    method::<election::ProclaimRequest, election::ProclaimResponse>(
        "/v3electionpb.Election/Proclaim",
        Kind::Write,
    ),
    method::<election::LeaderRequest, election::LeaderResponse>("/v3electionpb.Election/Leader", Kind::Read),
    method::<election::LeaderRequest, election::LeaderResponse>(
        "/v3electionpb.Election/Observe",
        Kind::Stream,
    ),
    method::<election::ResignRequest, election::ResignResponse>("/v3electionpb.Election/Resign", Kind::Write),
    method::<pb::MemberListRequest, pb::MemberListResponse>("/etcdserverpb.Cluster/MemberList", Kind::Read),
    method::<pb::StatusRequest, pb::StatusResponse>("/etcdserverpb.Maintenance/Status", Kind::Read),
];

/// Panics for another method, because an application that ignored an error would pass untested.
pub(crate) fn find(path: &str) -> &'static Method {
    let method = METHODS.iter().find(|method| method.path == path);
    method.unwrap_or_else(|| {
        panic!("the harness does not simulate {path}; leave that call out with `#[cfg(not(madsim))]`")
    })
}

fn decode<M: Message + Default + 'static>(bytes: Bytes) -> Result<BoxMessage, Status> {
    Ok(Box::new(M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?))
}

fn encode<M: Message + 'static>(message: BoxMessage) -> Bytes {
    message.downcast::<M>().expect("the table has each method's response type").encode_to_vec().into()
}
