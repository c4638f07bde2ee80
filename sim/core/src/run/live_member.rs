//! A final phase: a running member must not be replaced, at the request of either an operator or a second
//! process with its flags.

use super::Run;
use crate::check::Promise;
use crate::network::FrameKind;
use detcd_engine::request::{Request, Response};
use futures_util::StreamExt;
use madsim::time::sleep;
use server_sim::grpc;
use server_sim::pb::detcdpb::ReplaceMemberRequest;
use server_sim::pb::detcdpb::operations_server::Operations;
use server_sim::peer::pb::fetch_request::Wanted;
use server_sim::peer::pb::{Application, FetchRequest};
use std::time::Duration;

impl Run {
    pub(super) async fn live_member_stays(&self) -> Result<(), String> {
        let (cluster, election) = (&self.cluster, self.swarm.knobs.election_timeout());
        let (leader, _) = self.make_steady().await?;
        let target = cluster.id((leader + 1) % cluster.data_members());
        let list = || self.must_succeed(leader, Request::MemberList { linearizable: true });
        let Response::MemberList(before) = list().await?.response else {
            unreachable!("it lists the members")
        };

        let member = cluster.handle(leader).expect("the cluster is steady");
        let service =
            grpc::service(member, grpc::ServiceConfig { txn_ops_max: 0, learner_serves_reads: false });
        let mut request =
            tonic::Request::new(ReplaceMemberRequest { name: target.to_string(), peer_urls: Vec::new() });
        request.metadata_mut().insert(grpc::CERTIFICATE_NAME, "root".parse().expect("it is ASCII"));
        if service.replace_member(request).await.is_ok() {
            return Err(Promise::LiveMemberStays
                .broken(format!("an operator's request to replace {target} was accepted")));
        }

        // Drop the target's frames, so that only a call to its address shows that it is running.
        for kind in FrameKind::ALL.into_iter().filter(|kind| *kind != FrameKind::Piece) {
            cluster.network().lose(target, cluster.id(leader), kind, 1_000_000, Duration::MAX);
        }
        sleep(election * 3).await;
        let peer_urls = before
            .iter()
            .filter(|member| member.id == target)
            .flat_map(|member| member.peer_urls.clone())
            .collect();
        let wanted = Some(Wanted::Place(Application { peer_urls, nonce: 1, old_member: target.0 }));
        let (_, inbox) = cluster.network().inbox(cluster.id(leader)).expect("the leader runs");
        inbox.serve_fetch(FetchRequest { wanted, ..FetchRequest::default() }).next().await;
        match list().await?.response {
            Response::MemberList(after) if after == before => Ok(()),
            after => Err(Promise::LiveMemberStays
                .broken(format!("after an application for {target} the members are {after:?}"))),
        }
    }
}
