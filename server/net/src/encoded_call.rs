//! Makes a streaming gRPC call whose request messages are already encoded, so that tonic does not copy them.

use detcd_member::peer::grpc::{FrameBatches, FrameCall, FrameResponses};
use detcd_member::peer::pb::control_client::ControlClient;
use detcd_member::peer::pb::peer_client::PeerClient;
use futures_util::{StreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use std::convert::Infallible;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Channel;
use tower::ServiceExt;

/// See `Dial::send_frames`.
pub(crate) async fn send_frames(
    channel: Channel,
    call: FrameCall,
    batches: FrameBatches,
) -> Result<FrameResponses, Status> {
    let mut body =
        Some(Body::new(StreamBody::new(batches.map(|batch| Ok::<_, Infallible>(Frame::data(batch))))));
    let channel = channel.map_request(move |request: http::Request<Body>| {
        request.map(|_| body.take().expect("the channel makes one call"))
    });
    match call {
        FrameCall::Log => PeerClient::new(channel).messages(stream::empty()).await.map(|_| None),
        FrameCall::Control => Ok(Some(ControlClient::new(channel).open(stream::empty()).await?.into_inner())),
    }
}
