//! Serves `LeaseKeepAlive` without tonic. Many clients open a stream for each renewal, so the cost of a stream matters as
//! much as that of a unary call.

use super::messages::Messages;
use crate::services::decoded;
use bytes::Bytes;
use detcd_codec::frame::Framed;
use detcd_member::grpc::{KeepAliveStream, Service};
use detcd_member::pb::LeaseKeepAliveResponse;
use detcd_telemetry::metrics::Call;
use futures_util::{StreamExt, stream};
use http_body::Frame;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use tonic::body::Body;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

/// The body of the response. If a request came with the headers, this waits for its response, so that both are sent in
/// one write. Otherwise it returns at once, because the client may be waiting for the headers.
pub(super) async fn respond(
    service: &Arc<Service>,
    metadata: &MetadataMap,
    messages: Arc<Mutex<Messages>>,
    call: Arc<Call>,
) -> Result<Body, Status> {
    let (has_request, counted) = (Messages::lock(&messages).held_bytes() > 0, Arc::clone(&call));
    let requests = stream::poll_fn(move |cx| Messages::lock(&messages).poll_message(cx));
    let requests =
        requests.map(move |message| decoded(message.inspect(|bytes| counted.received(bytes.len()))?));
    let mut rest = Arc::clone(service).keep_alives(metadata, requests)?;
    let first = if has_request { Some(rest.next().await) } else { None };
    Ok(Body::new(Responses { first, rest, call }))
}

struct Responses {
    /// What `rest` has yielded already.
    first: Option<Option<Result<LeaseKeepAliveResponse, Status>>>,
    rest: KeepAliveStream,
    call: Arc<Call>,
}

impl http_body::Body for Responses {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let response = match self.first.take() {
            Some(first) => first,
            None => ready!(self.rest.poll_next_unpin(cx)),
        };
        let framed = response.map(|response| Framed::whole(&response?));
        match &framed {
            Some(Ok(framed)) => self.call.sent(1, framed.message_bytes()),
            Some(Err(status)) => self.call.ended(status.code()),
            None => self.call.ended(Code::Ok),
        }
        Poll::Ready(framed.map(|framed| Ok(Frame::data(framed?.first))))
    }
}
