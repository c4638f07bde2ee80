//! Makes a generated client send request messages that are already encoded.

use crate::peer::pb::Frame;
use bytes::Bytes;
use futures_util::stream::{self, Stream, StreamExt};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

pub(super) use backend::{CallChannel, prepare};

#[cfg(not(madsim_tonic))]
mod backend {
    use super::*;
    use http_body_util::StreamBody;
    use std::convert::Infallible;
    use std::task::{Context, Poll};
    use tonic::body::Body;
    use tonic::codegen::{Service, http};

    /// Replaces the request body of one call.
    pub(crate) struct CallChannel {
        channel: Channel,
        body: Option<Body>,
    }

    /// Each batch has whole messages, with their gRPC prefixes. The stream is the argument for the client's method.
    pub(crate) fn prepare(
        channel: Channel,
        batches: ReceiverStream<Bytes>,
    ) -> (CallChannel, impl Stream<Item = Frame>) {
        let data = batches.map(|batch| Ok::<_, Infallible>(http_body::Frame::data(batch)));
        (CallChannel { channel, body: Some(Body::new(StreamBody::new(data))) }, stream::empty())
    }

    impl Service<http::Request<Body>> for CallChannel {
        type Response = http::Response<Body>;
        type Error = tonic::transport::Error;
        type Future = tonic::transport::channel::ResponseFuture;

        fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
            self.channel.poll_ready(cx)
        }

        fn call(&mut self, request: http::Request<Body>) -> Self::Future {
            let body = self.body.take().expect("the channel makes one call");
            self.channel.call(request.map(|_| body))
        }
    }
}

/// madsim's tonic carries messages and no bytes.
#[cfg(madsim_tonic)]
mod backend {
    use super::*;
    use crate::peer::grpc::frame_writer::decode_batch;

    pub(crate) type CallChannel = Channel;

    pub(crate) fn prepare(
        channel: Channel,
        batches: ReceiverStream<Bytes>,
    ) -> (CallChannel, impl Stream<Item = Frame>) {
        (channel, batches.map(decode_batch).flat_map(stream::iter))
    }
}
