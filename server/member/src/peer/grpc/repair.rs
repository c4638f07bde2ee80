//! Both sides of the Repair service.

use super::link::cause;
use super::{Dial, FRAME_BYTES_MAX, PeerService};
use crate::clock::Clock;
use crate::peer::certificates::Certificate;
use crate::peer::pb::fetch_request::Wanted;
use crate::peer::pb::probe_server::Probe;
use crate::peer::pb::repair_client::RepairClient;
use crate::peer::pb::repair_server::Repair;
use crate::peer::pb::{FetchRequest, FetchResponse, PingRequest, PingResponse};
use crate::peer::race::first_success;
use crate::peer::{Donor, Fetched};
use detcd_engine::ids::MemberId;
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::io;
use std::sync::{Arc, OnceLock, Weak};
use tokio::sync::Notify;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

const STARTING: &str = "the member is repairing its files, or has none";

type Responses = BoxStream<'static, Result<FetchResponse, Status>>;

#[doc(hidden)]
#[tonic::async_trait]
impl Repair for PeerService {
    type FetchStream = Responses;

    async fn fetch(&self, request: Request<FetchRequest>) -> Result<Response<Self::FetchStream>, Status> {
        if let Some(claimed) = claimed_id(request.get_ref()) {
            self.inbox.check_certificate(&Certificate::of(&request), claimed)?;
        }
        Ok(respond(self.inbox.serve_fetch(request.into_inner())))
    }
}

/// The Repair and Probe services of a member that has not started, because its files are corrupt or lost.
#[derive(Clone, Debug, Default)]
pub struct StartingService(Arc<(OnceLock<Weak<dyn Donor>>, Notify)>);

impl StartingService {
    pub(super) fn offer(&self, offered: Weak<dyn Donor>) {
        let (donor, is_set) = &*self.0;
        donor.get_or_init(|| offered);
        is_set.notify_one();
    }

    /// Waits until a `Donor` has been offered, which never happens in an ordinary start.
    pub async fn needed(&self) {
        let (_, is_set) = &*self.0;
        is_set.notified().await;
    }
}

#[tonic::async_trait]
impl Repair for StartingService {
    type FetchStream = Responses;

    async fn fetch(&self, request: Request<FetchRequest>) -> Result<Response<Responses>, Status> {
        let (donor, _) = &*self.0;
        let donor = donor.get().and_then(Weak::upgrade).ok_or_else(|| Status::unavailable(STARTING))?;
        if let Some(claimed) = claimed_id(request.get_ref()) {
            donor.identities().check(&Certificate::of(&request), claimed)?;
        }
        Ok(respond(donor.serve(request.into_inner())))
    }
}

/// Rejects pings while the member is starting. Without this service, peers would mistake it for a running
/// member of an older release.
#[tonic::async_trait]
impl Probe for StartingService {
    async fn ping(&self, _: Request<PingRequest>) -> Result<Response<PingResponse>, Status> {
        Err(Status::unavailable(STARTING))
    }
}

/// The member ID that the caller claims. `None` for a joining node, which has no ID yet.
fn claimed_id(request: &FetchRequest) -> Option<MemberId> {
    (!matches!(request.wanted, Some(Wanted::Place(_)))).then_some(MemberId(request.from))
}

fn respond(responses: Fetched) -> Response<Responses> {
    Response::new(responses.map_err(|error| Status::unavailable(error.to_string())).boxed())
}

/// Sends a fetch request to the first of the URLs that accepts the call.
pub(super) fn dial_and_fetch(
    clock: &Arc<dyn Clock>,
    dialer: &Arc<dyn Dial>,
    urls: &[String],
    request: FetchRequest,
) -> Fetched {
    let attempt = |url: String| {
        let (dialer, request) = (Arc::clone(dialer), request.clone());
        async move { call(dialer.open(&url).await?, request).await }
    };
    let (clock, attempts) = (Arc::clone(clock), urls.iter().cloned().map(attempt).collect());
    let last =
        |mut errors: Vec<_>| errors.pop().unwrap_or_else(|| io::Error::other("the member has no peer URL"));
    stream::once(async move { first_success(&*clock, attempts).await.map_err(last) }).try_flatten().boxed()
}

pub(super) fn fetch(channel: io::Result<Channel>, request: FetchRequest) -> Fetched {
    stream::once(async move { call(channel?, request).await }).try_flatten().boxed()
}

async fn call(channel: Channel, request: FetchRequest) -> io::Result<Fetched> {
    // Do not limit the size of these responses: a value may have been written under a larger
    // `--max-request-bytes`.
    let has_values =
        matches!(request.wanted, Some(Wanted::Values(_) | Wanted::Entries(_) | Wanted::State(_)));
    let bytes_max = if has_values { usize::MAX } else { FRAME_BYTES_MAX };
    let mut client = RepairClient::new(channel).max_decoding_message_size(bytes_max);
    let responses = client.fetch(Request::new(request)).await.map_err(error)?.into_inner();
    let responses = stream::try_unfold(responses, |mut responses| async move {
        Ok(responses.message().await.map_err(error)?.map(|response| (response, responses)))
    });
    Ok(responses.boxed())
}

fn error(status: Status) -> io::Error {
    match status.code() {
        Code::Unimplemented => io::Error::new(io::ErrorKind::Unsupported, "it runs an older release"),
        _ => io::Error::other(cause(&status)),
    }
}
