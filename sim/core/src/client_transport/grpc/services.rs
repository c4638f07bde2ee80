//! Calls to the Lock and Election services.

use super::super::CallMetadata;
use super::messages::{encoded_and_decoded, with_metadata};
use super::replies::Headers;
use crate::history::KeyValue;
use crate::watch_response::key_value;
use bytes::Bytes;
use detcd_engine::request::LeaseId;
use futures_util::{Stream, StreamExt};
use prost::Message;
use server_sim::pb::v3electionpb::election_client::ElectionClient;
use server_sim::pb::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ResignRequest,
};
use server_sim::pb::v3lockpb::lock_client::LockClient;
use server_sim::pb::v3lockpb::{LockRequest, UnlockRequest};
use tonic::transport::Channel;
use tonic::{Request, Response, Status};

/// One call to the Lock or Election service of a member. Every result includes the revision of the response
/// header.
pub struct Services {
    pub(super) channel: Channel,
    pub(super) headers: Headers,
    pub(super) metadata: CallMetadata,
}

impl Services {
    /// Returns the key that holds the lock.
    pub(crate) async fn lock(self, name: Bytes, lease: LeaseId) -> Result<(i64, Bytes), Status> {
        let request = self.request(LockRequest { name, lease: lease.0 });
        let response = decoded(LockClient::new(self.channel).lock(request).await)?;
        Ok((self.headers.read(response.header).0, response.key))
    }

    pub(crate) async fn unlock(self, key: Bytes) -> Result<i64, Status> {
        let request = self.request(UnlockRequest { key });
        let response = decoded(LockClient::new(self.channel).unlock(request).await)?;
        Ok(self.headers.read(response.header).0)
    }

    pub(crate) async fn campaign(
        self,
        name: Bytes,
        lease: LeaseId,
        value: Bytes,
    ) -> Result<(i64, LeaderKey), Status> {
        let request = self.request(CampaignRequest { name, lease: lease.0, value });
        let response = decoded(ElectionClient::new(self.channel).campaign(request).await)?;
        Ok((self.headers.read(response.header).0, response.leader.expect("a campaign returns a leader key")))
    }

    pub(crate) async fn proclaim(self, leader: LeaderKey, value: Bytes) -> Result<i64, Status> {
        let request = self.request(ProclaimRequest { leader: Some(leader), value });
        let response = decoded(ElectionClient::new(self.channel).proclaim(request).await)?;
        Ok(self.headers.read(response.header).0)
    }

    pub(crate) async fn resign(self, leader: LeaderKey) -> Result<i64, Status> {
        let request = self.request(ResignRequest { leader: Some(leader) });
        let response = decoded(ElectionClient::new(self.channel).resign(request).await)?;
        Ok(self.headers.read(response.header).0)
    }

    pub(crate) async fn leader(self, name: Bytes) -> Result<(i64, KeyValue), Status> {
        let request = self.request(LeaderRequest { name });
        let response = decoded(ElectionClient::new(self.channel).leader(request).await)?;
        Ok(leader(self.headers, &response))
    }

    /// The stream ends at the first error.
    pub(crate) async fn observe(self, name: Bytes) -> Result<impl Stream<Item = (i64, KeyValue)>, Status> {
        let (request, headers) = (self.request(LeaderRequest { name }), self.headers);
        let responses = ElectionClient::new(self.channel).observe(request).await?;
        Ok(responses.into_inner().scan((), move |(), response| {
            std::future::ready(response.ok().map(|response| leader(headers, &encoded_and_decoded(response))))
        }))
    }

    fn request<M: Message + Default>(&self, message: M) -> Request<M> {
        with_metadata(encoded_and_decoded(message), &self.metadata)
    }
}

fn decoded<M: Message + Default>(response: Result<Response<M>, Status>) -> Result<M, Status> {
    response.map(|response| encoded_and_decoded(response.into_inner()))
}

fn leader(headers: Headers, response: &LeaderResponse) -> (i64, KeyValue) {
    (headers.read(response.header).0, key_value(response.kv.as_ref().expect("a leader has a key")))
}
