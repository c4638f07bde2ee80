//! The Cluster service.

use super::Service;
use crate::clock::unix_secs;
use crate::pb;
use crate::wire::cluster;
use crate::wire::error::status;
use detcd_engine::ids::MemberId;
use detcd_engine::request::{Member, MemberList, MembershipChange, Reply};
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status};

impl Service {
    /// Applies a membership change. Returns the response header and the resulting members.
    async fn change_members(
        &self,
        metadata: &MetadataMap,
        change: MembershipChange,
    ) -> Result<(Option<pb::ResponseHeader>, Vec<Member>), Status> {
        let Reply { term, response, .. } = self.call(self.call_metadata(metadata)?, change).await?;
        Ok((self.header(0, term), response))
    }
}

#[tonic::async_trait]
impl pb::cluster_server::Cluster for Service {
    async fn member_add(
        &self,
        request: Request<pb::MemberAddRequest>,
    ) -> Result<Response<pb::MemberAddResponse>, Status> {
        let (metadata, _, asked) = request.into_parts();
        let change = cluster::add_request(asked, unix_secs()).map_err(status)?;
        let added = change.member();
        let (header, members) = self.change_members(&metadata, change).await?;
        Ok(Response::new(cluster::add_response(header, added, members)))
    }

    async fn member_remove(
        &self,
        request: Request<pb::MemberRemoveRequest>,
    ) -> Result<Response<pb::MemberRemoveResponse>, Status> {
        let (metadata, _, asked) = request.into_parts();
        let (header, members) =
            self.change_members(&metadata, MembershipChange::Remove(MemberId(asked.id))).await?;
        Ok(Response::new(pb::MemberRemoveResponse { header, members: cluster::listed(members) }))
    }

    async fn member_update(
        &self,
        request: Request<pb::MemberUpdateRequest>,
    ) -> Result<Response<pb::MemberUpdateResponse>, Status> {
        let (metadata, _, asked) = request.into_parts();
        let (header, members) =
            self.change_members(&metadata, cluster::update_request(asked).map_err(status)?).await?;
        Ok(Response::new(pb::MemberUpdateResponse { header, members: cluster::listed(members) }))
    }

    async fn member_list(
        &self,
        request: Request<pb::MemberListRequest>,
    ) -> Result<Response<pb::MemberListResponse>, Status> {
        let linearizable = request.get_ref().linearizable;
        let metadata = self.read_metadata(request.metadata(), !linearizable)?;
        let Reply { term, response, .. } = self.call(metadata, MemberList { linearizable }).await?;
        let (header, members) = (self.header(0, term), cluster::listed(response));
        Ok(Response::new(pb::MemberListResponse { header, members }))
    }

    async fn member_promote(
        &self,
        request: Request<pb::MemberPromoteRequest>,
    ) -> Result<Response<pb::MemberPromoteResponse>, Status> {
        let (metadata, _, asked) = request.into_parts();
        let promoted = self.change_members(&metadata, MembershipChange::Promote(MemberId(asked.id))).await;
        let outcome = promoted.as_ref().map(|_| ()).map_err(Status::message);
        self.member.metrics().requests.promoted(outcome);
        let (header, members) = promoted?;
        Ok(Response::new(pb::MemberPromoteResponse { header, members: cluster::listed(members) }))
    }
}
