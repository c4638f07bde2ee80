//! The gRPC methods that applications can call, with conversions between their bytes and the simulated server's values.

use bytes::Bytes;
use prost::Message;
use server_sim::pb::{self, v3electionpb as election, v3lockpb as lock};
use server_sim::wire::EncodedTxn;
use std::fmt::{self, Debug, Display};
use tonic::Status;
use tonic::codegen::BoxMessage;

const TEXT_CHARS_MAX: usize = 300;

pub(super) struct Method {
    pub(super) path: &'static str,
    pub(super) decode_request: fn(Bytes) -> Result<BoxMessage, Status>,
    pub(super) encode_response: fn(BoxMessage) -> Bytes,
    pub(super) describe_request: fn(&[u8]) -> String,
    pub(super) describe_response: fn(&[u8]) -> String,
}

const fn method<Q, R>(path: &'static str) -> Method
where
    Q: Message + Debug + Default + 'static,
    R: Message + Debug + Default + 'static,
{
    Method {
        path,
        decode_request: decode::<Q>,
        encode_response: encode::<R>,
        describe_request: describe::<Q>,
        describe_response: describe::<R>,
    }
}

static METHODS: [Method; 19] = [
    method::<pb::RangeRequest, pb::RangeResponse>("/etcdserverpb.KV/Range"),
    method::<pb::RangeRequest, pb::RangeStreamResponse>("/etcdserverpb.KV/RangeStream"),
    method::<pb::PutRequest, pb::PutResponse>("/etcdserverpb.KV/Put"),
    method::<pb::DeleteRangeRequest, pb::DeleteRangeResponse>("/etcdserverpb.KV/DeleteRange"),
    Method {
        decode_request: decode::<EncodedTxn>,
        ..method::<pb::TxnRequest, pb::TxnResponse>("/etcdserverpb.KV/Txn")
    },
    method::<pb::CompactionRequest, pb::CompactionResponse>("/etcdserverpb.KV/Compact"),
    method::<pb::WatchRequest, pb::WatchResponse>("/etcdserverpb.Watch/Watch"),
    method::<pb::LeaseGrantRequest, pb::LeaseGrantResponse>("/etcdserverpb.Lease/LeaseGrant"),
    method::<pb::LeaseRevokeRequest, pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke"),
    method::<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse>("/etcdserverpb.Lease/LeaseKeepAlive"),
    method::<pb::LeaseTimeToLiveRequest, pb::LeaseTimeToLiveResponse>("/etcdserverpb.Lease/LeaseTimeToLive"),
    method::<pb::LeaseLeasesRequest, pb::LeaseLeasesResponse>("/etcdserverpb.Lease/LeaseLeases"),
    method::<lock::LockRequest, lock::LockResponse>("/v3lockpb.Lock/Lock"),
    method::<lock::UnlockRequest, lock::UnlockResponse>("/v3lockpb.Lock/Unlock"),
    method::<election::CampaignRequest, election::CampaignResponse>("/v3electionpb.Election/Campaign"),
    method::<election::ProclaimRequest, election::ProclaimResponse>("/v3electionpb.Election/Proclaim"),
    method::<election::LeaderRequest, election::LeaderResponse>("/v3electionpb.Election/Leader"),
    method::<election::LeaderRequest, election::LeaderResponse>("/v3electionpb.Election/Observe"),
    method::<election::ResignRequest, election::ResignResponse>("/v3electionpb.Election/Resign"),
];

pub(super) fn find(path: &str) -> Result<&'static Method, Status> {
    METHODS
        .iter()
        .find(|method| method.path == path)
        .ok_or_else(|| Status::unimplemented(format!("{path} is not simulated")))
}

fn decode<M: Message + Default + 'static>(bytes: Bytes) -> Result<BoxMessage, Status> {
    Ok(Box::new(M::decode(bytes).map_err(|error| Status::internal(error.to_string()))?))
}

fn encode<M: Message + 'static>(message: BoxMessage) -> Bytes {
    message.downcast::<M>().expect("the table has each method's response type").encode_to_vec().into()
}

fn describe<M: Message + Debug + Default>(bytes: &[u8]) -> String {
    let mut text = M::decode(bytes).map_or_else(|error| error.to_string(), |message| format!("{message:?}"));
    if let (Some(start), Some(end)) = (text.find("ResponseHeader { cluster_id"), text.find(" revision: ")) {
        text.replace_range(start + "ResponseHeader {".len()..end.max(start + "ResponseHeader {".len()), "");
    }
    text.chars().take(TEXT_CHARS_MAX).collect()
}

/// Decodes a message only if the trace keeps its text.
pub(super) struct Described<'a>(pub(super) fn(&[u8]) -> String, pub(super) &'a [u8]);

impl Display for Described<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0(self.1))
    }
}
