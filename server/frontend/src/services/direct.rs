//! The methods that are served without tonic: the most frequent ones, and those whose responses can be too large to
//! hold in memory. `LeaseKeepAlive` is among them because many clients open a stream for each renewal, and the
//! peers' log stream because tonic would copy every entry.

use super::{Others, Services, decoded};
use bytes::Bytes;
use detcd_codec::frame::Framed;
use detcd_member::peer::grpc::check_field_count;
use detcd_telemetry::metrics::Call;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream};
use futures_util::{Stream, StreamExt};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use tonic::metadata::MetadataMap;
use tonic::{Code, Extensions, Request, Status};

const PEER_LOG_PATH: &str = "/detcd.peer.Peer/Messages";

/// The messages of a streamed response. An error is the last.
pub(crate) type Responses = BoxStream<'static, Result<Framed, Status>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Handler {
    Unary(UnaryHandler),
    Stream(StreamHandler),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnaryHandler {
    Range,
    Put,
    DeleteRange,
    Txn,
    TimeToLive,
}

impl UnaryHandler {
    pub(crate) fn may_write(self) -> bool {
        matches!(self, UnaryHandler::Put | UnaryHandler::DeleteRange | UnaryHandler::Txn)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamHandler {
    Range,
    KeepAlive,
    Watch,
    PeerLog,
}

impl Services {
    /// The direct handler of a path that `find` accepts. A proxy has none.
    pub(crate) fn handler(&self, path: &str) -> Option<Handler> {
        if matches!(self.others, Others::Peers(_, Some(_))) && path == PEER_LOG_PATH {
            return Some(Handler::Stream(StreamHandler::PeerLog));
        }
        self.direct.as_ref()?;
        Some(match path.strip_prefix('/').unwrap_or(path).strip_prefix("etcdserverpb.")? {
            "KV/Range" => Handler::Unary(UnaryHandler::Range),
            "KV/RangeStream" => Handler::Stream(StreamHandler::Range),
            "KV/Put" => Handler::Unary(UnaryHandler::Put),
            "KV/DeleteRange" => Handler::Unary(UnaryHandler::DeleteRange),
            "KV/Txn" => Handler::Unary(UnaryHandler::Txn),
            "Lease/LeaseTimeToLive" => Handler::Unary(UnaryHandler::TimeToLive),
            "Lease/LeaseKeepAlive" => Handler::Stream(StreamHandler::KeepAlive),
            "Watch/Watch" => Handler::Stream(StreamHandler::Watch),
            _ => return None,
        })
    }

    /// The future is boxed, because it is most of a call's memory. A client can open thousands of calls before it sends their messages.
    pub(crate) fn answer_unary<'a>(
        &'a self,
        handler: UnaryHandler,
        metadata: &'a MetadataMap,
        message: Bytes,
    ) -> BoxFuture<'a, Result<Framed, Status>> {
        let service = self.direct.as_ref().expect("only a member has handlers");
        match handler {
            UnaryHandler::Range => Box::pin(async move {
                Framed::in_pieces(service.range_answer(metadata, decoded(message)?).await?)
            }),
            UnaryHandler::Put => {
                Box::pin(async move { Framed::of(service.put_answer(metadata, decoded(message)?).await?) })
            }
            UnaryHandler::DeleteRange => Box::pin(async move {
                Framed::of(service.delete_range_answer(metadata, decoded(message)?).await?)
            }),
            UnaryHandler::TimeToLive => Box::pin(async move {
                Framed::in_pieces(service.time_to_live_answer(metadata, decoded(message)?).await?)
            }),
            UnaryHandler::Txn => {
                Box::pin(async move { Framed::of(service.txn_answer(metadata, decoded(message)?).await?) })
            }
        }
    }

    /// Opens a stream, and counts its messages and its end.
    pub(crate) async fn answer_stream(
        &self,
        handler: StreamHandler,
        metadata: &MetadataMap,
        requests: impl Stream<Item = Result<Bytes, Status>> + Send + 'static,
        call: Arc<Call>,
    ) -> Result<Responses, Status> {
        let (service, counted) =
            (|| self.direct.as_ref().expect("only a member has handlers"), Arc::clone(&call));
        let requests = requests.inspect(move |message| {
            if let Ok(message) = message
                && handler != StreamHandler::PeerLog
            {
                counted.received(message.len());
                counted.keep_request(|| message.clone());
            }
        });
        Ok(match handler {
            StreamHandler::Range => {
                let request = pin!(requests).next().await.unwrap_or_else(|| Err(Status::unknown("EOF")))?;
                let chunks = service().range_stream_answers(metadata, decoded(request)?);
                let chunks = call.metered(pin!(chunks)).await?;
                count(chunks.map(|chunk| Framed::in_pieces(chunk?)), call)
            }
            StreamHandler::KeepAlive => {
                let responses =
                    Arc::clone(service()).keep_alives(metadata, requests.map(|message| decoded(message?)))?;
                count(responses.map(|response| Framed::whole(&response?)), call)
            }
            StreamHandler::Watch => {
                let address =
                    call.remote().map(|remote| SocketAddr::new(remote.ip().to_canonical(), remote.port()));
                let address = address.map(|address| address.to_string()).unwrap_or_default();
                let requests = requests.map(|message| decoded(message?)).boxed();
                let responses = service().watch_answers(metadata, address, requests).await?;
                count(responses.map(|response| Framed::of(response?)), call)
            }
            StreamHandler::PeerLog => {
                let Others::Peers(_, Some(peers)) = &self.others else {
                    unreachable!("only the peer port has this handler")
                };
                let frames = requests.map(|message| {
                    let message = message?;
                    check_field_count(PEER_LOG_PATH, &message)?;
                    decoded(message)
                });
                let request = Request::from_parts(metadata.clone(), Extensions::new(), frames.boxed());
                count(stream::iter([Framed::whole(&peers.receive_log(request).await?)]), call)
            }
        })
    }
}

fn count(
    mut responses: impl Stream<Item = Result<Framed, Status>> + Send + Unpin + 'static,
    call: Arc<Call>,
) -> Responses {
    stream::poll_fn(move |cx| {
        let response = ready!(responses.poll_next_unpin(cx));
        match &response {
            Some(Ok(framed)) => call.sent(1, framed.message_bytes()),
            Some(Err(status)) => call.ended(status.code()),
            None => call.ended(Code::Ok),
        }
        Poll::Ready(response)
    })
    .boxed()
}
