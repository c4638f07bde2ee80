//! Both sides of the Repair service.

use super::link::cause;
use super::{Dial, FRAME_BYTES_MAX, PeerService};
use crate::peer::Fetched;
use crate::peer::pb::repair_client::RepairClient;
use crate::peer::pb::repair_server::Repair;
use crate::peer::pb::{FetchRequest, FetchResponse};
use futures_util::stream::{self, BoxStream, StreamExt, TryStreamExt};
use std::io;
use std::sync::Arc;
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

#[doc(hidden)]
#[tonic::async_trait]
impl Repair for PeerService {
    type FetchStream = BoxStream<'static, Result<FetchResponse, Status>>;

    async fn fetch(&self, request: Request<FetchRequest>) -> Result<Response<Self::FetchStream>, Status> {
        let responses = self.inbox.serve_fetch(request.into_inner());
        Ok(Response::new(responses.map_err(|error| Status::unavailable(error.to_string())).boxed()))
    }
}

/// Connects to the first of the URLs that accepts a connection.
pub(super) async fn connect(dialer: Arc<dyn Dial>, urls: Vec<String>) -> io::Result<Channel> {
    let mut failure = io::Error::other("the member has no peer URL");
    for url in urls {
        match dialer.open(&url).await {
            Ok(channel) => return Ok(channel),
            Err(error) => failure = error,
        }
    }
    Err(failure)
}

pub(super) fn fetch(
    channel: impl Future<Output = io::Result<Channel>> + Send + 'static,
    request: FetchRequest,
) -> Fetched {
    let call = async move {
        let mut client = RepairClient::new(channel.await?).max_decoding_message_size(FRAME_BYTES_MAX);
        let responses = client.fetch(Request::new(request)).await.map_err(error)?.into_inner();
        io::Result::Ok(stream::try_unfold(responses, |mut responses| async move {
            Ok(responses.message().await.map_err(error)?.map(|response| (response, responses)))
        }))
    };
    stream::once(call).try_flatten().boxed()
}

fn error(status: Status) -> io::Error {
    match status.code() {
        Code::Unimplemented => io::Error::new(io::ErrorKind::Unsupported, "it runs an older release"),
        _ => io::Error::other(cause(&status)),
    }
}
