//! The Lease service.

use super::renewals::renewals;
use super::{CallMetadata, Service};
use crate::callers::Proof;
use crate::handle::WatchStream;
use crate::pb;
use crate::reads::{Outgoing, StreamedResponse};
use crate::wire::error::status;
use crate::wire::lease;
use detcd_engine::request::{LeaseId, LeaseKeepAlive, LeaseLeases, LeaseRevoke, Reply, RequestError};
use detcd_engine::watch::WatchResponse;
use futures_util::{StreamExt, stream};
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use tokio_stream::Stream;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

/// The responses to a stream of renewals, in order. An error ends the stream.
pub type KeepAliveStream = Pin<Box<dyn Stream<Item = Result<pb::LeaseKeepAliveResponse, Status>> + Send>>;

impl Service {
    /// Handles a `LeaseTimeToLive` on any transport. The response can list any number of keys.
    ///
    /// # Errors
    /// Returns etcd's status codes and messages; see `wire::error`.
    #[doc(hidden)]
    pub async fn time_to_live_answer(
        &self,
        metadata: &MetadataMap,
        request: pb::LeaseTimeToLiveRequest,
    ) -> Result<StreamedResponse, Status> {
        let metadata = self.call_metadata(metadata)?;
        let Reply { revision, term, response } =
            self.call(metadata, lease::time_to_live_request(request)).await?;
        Ok(StreamedResponse::of_lease(lease::time_to_live_response(self.header(revision, term), response)))
    }

    /// Handles `LeaseKeepAlive` for a server that bypasses tonic.
    #[doc(hidden)]
    pub fn keep_alives(
        self: Arc<Service>,
        metadata: &MetadataMap,
        requests: impl Stream<Item = Result<pb::LeaseKeepAliveRequest, Status>> + Send + 'static,
    ) -> Result<KeepAliveStream, Status> {
        let metadata = self.call_metadata(metadata)?;
        let leader_watch = metadata.require_leader.then(|| self.member.open_watch(true));
        let service = Arc::clone(&self);
        // Pin the token only after the first renewal, because until then this member may not have applied the
        // login.
        let token = matches!(metadata.proof, Proof::Token(_)).then(|| Arc::new(OnceLock::new()));
        let renew = move |id| {
            let (service, metadata, token) = (Arc::clone(&service), metadata.clone(), token.clone());
            // Boxed, because the future is moved several times.
            Box::pin(async move {
                let unheld =
                    token.filter(|token| token.get().is_none()).map(|token| (token, metadata.proof.clone()));
                let response = keep_alive(&service, metadata, id).await?;
                if let Some((token, proof)) = unheld {
                    token.get_or_init(|| service.member.callers.hold(&proof));
                }
                Ok(response)
            })
        };
        let requests = Box::pin(requests.map(|request| Ok(LeaseId(request?.id))));
        let open = KeepAlives { service: self, leader_watch, responses: Box::pin(renewals(requests, renew)) };
        Ok(Box::pin(stream::unfold(Some(Box::new(open)), |open| async move {
            let mut open = open?;
            let item = open.next().await?;
            let rest = item.is_ok().then_some(open);
            Some((item, rest))
        })))
    }
}

#[tonic::async_trait]
impl pb::lease_server::Lease for Service {
    type LeaseKeepAliveStream = KeepAliveStream;

    async fn lease_grant(
        &self,
        request: Request<pb::LeaseGrantRequest>,
    ) -> Result<Response<pb::LeaseGrantResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let grant = lease::grant_request(request.into_inner());
        let Reply { revision, term, response } = self.call(metadata, grant).await?;
        Ok(Response::new(lease::grant_response(self.header(revision, term), response)))
    }

    async fn lease_revoke(
        &self,
        request: Request<pb::LeaseRevokeRequest>,
    ) -> Result<Response<pb::LeaseRevokeResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let id = LeaseId(request.into_inner().id);
        let Reply { revision, term, response: () } = self.call(metadata, LeaseRevoke(id)).await?;
        Ok(Response::new(pb::LeaseRevokeResponse { header: self.header(revision, term) }))
    }

    async fn lease_keep_alive(
        &self,
        request: Request<Streaming<pb::LeaseKeepAliveRequest>>,
    ) -> Result<Response<Self::LeaseKeepAliveStream>, Status> {
        let metadata = request.metadata().clone();
        Arc::new(self.clone()).keep_alives(&metadata, request.into_inner()).map(Response::new)
    }

    async fn lease_time_to_live(
        &self,
        request: Request<pb::LeaseTimeToLiveRequest>,
    ) -> Result<Response<pb::LeaseTimeToLiveResponse>, Status> {
        let (metadata, _, request) = request.into_parts();
        let answer = self.time_to_live_answer(&metadata, request).await?;
        Outgoing::Streamed(Box::new(answer)).into_message().await.map(Response::new)
    }

    async fn lease_leases(
        &self,
        request: Request<pb::LeaseLeasesRequest>,
    ) -> Result<Response<pb::LeaseLeasesResponse>, Status> {
        let metadata = self.call_metadata(request.metadata())?;
        let Reply { revision, term, response } = self.call(metadata, LeaseLeases).await?;
        Ok(Response::new(lease::leases_response(self.header(revision, term), response)))
    }
}

/// One stream of keepalives.
struct KeepAlives {
    service: Arc<Service>,
    /// An empty watch stream that detects leader loss: the member ends it after too long without a leader.
    /// Set only with `hasleader`.
    leader_watch: Option<WatchStream>,
    /// The renewal responses. Dropping this stream cancels the renewals in flight.
    responses: KeepAliveStream,
}

impl KeepAlives {
    /// Returns the next response, or `None` after the client has closed its side and all responses are sent.
    async fn next(&mut self) -> Option<Result<pb::LeaseKeepAliveResponse, Status>> {
        tokio::select! {
            biased;
            response = self.responses.next() => response,
            error = ended_by_member(&self.service, &mut self.leader_watch) => Some(Err(status(error))),
        }
    }
}

/// Renews a lease. The header has the revision from before the renewal, because a successful response must
/// not report a revision at which the lease was already gone.
async fn keep_alive(
    service: &Service,
    metadata: CallMetadata,
    id: LeaseId,
) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let before = service.member.status();
    let reply = service.call(metadata, LeaseKeepAlive(id)).await?;
    let header = service.header(before.revision, before.term);
    Ok(pb::LeaseKeepAliveResponse { header, id: id.0, ttl: reply.response })
}

/// Completes when the member ends the stream, because it has stopped or has no leader.
async fn ended_by_member(service: &Service, leader_watch: &mut Option<WatchStream>) -> RequestError {
    let Some(watch) = leader_watch else {
        service.member.stopped().await;
        return RequestError::Stopped;
    };
    loop {
        match watch.recv().await {
            Some(WatchResponse::NoLeader) => return RequestError::NoLeader,
            Some(_) => {}
            None => return RequestError::Stopped,
        }
    }
}
