//! Stands in for tonic's balanced channel, with its behavior: each call goes to a random endpoint, and is never retried.

use super::ConnectOptions;
use crate::driver::lock;
use crate::driver::network::{Call, Frame, Route};
use crate::driver::world::World;
use bytes::{Buf, BufMut, Bytes};
use futures_util::{Stream, StreamExt, stream};
use http::{HeaderMap, HeaderValue, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use std::future::{pending, ready};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tower::BoxError;

/// A compression flag and a length.
const PREFIX_BYTES: usize = 5;

pub(super) struct Balancer {
    world: Arc<World>,
    /// Each with the member's process that it is connected to.
    routes: Vec<(Route, Mutex<Option<u32>>)>,
    options: ConnectOptions,
}

async fn within<T>(limit: Option<Duration>, work: impl Future<Output = T>) -> Option<T> {
    match limit {
        Some(limit) => madsim::time::timeout(limit, work).await.ok(),
        None => Some(work.await),
    }
}

impl Balancer {
    pub(super) fn new(world: Arc<World>, routes: Vec<Route>, options: ConnectOptions) -> Arc<Balancer> {
        Arc::new(Balancer {
            world,
            routes: routes.into_iter().map(|route| (route, Mutex::default())).collect(),
            options,
        })
    }

    pub(super) async fn call(self: Arc<Self>, request: Request<Body>) -> Result<Response<Body>, BoxError> {
        let index = self.world.random(|random| random.index(self.routes.len()));
        let (route, connected) = &self.routes[index];
        if route.process().is_none() || *lock(connected) != route.process() {
            let answered = within(self.options.connect_timeout, route.round_trip()).await;
            *lock(connected) =
                Some(answered.and(route.process()).ok_or_else(|| Status::unavailable("tcp connect error"))?);
        }
        let (head, body) = request.into_parts();
        let mut call = route.call(head.uri.path(), self.options.requires_leader, messages(body))?;
        // The timeout covers the response headers, and so not the rest of a stream.
        let first = within(self.options.timeout, self.receive(index, &mut call)).await;
        if let Frame::End(Err(status)) = first.ok_or_else(|| Status::cancelled("Timeout expired"))? {
            return Err(status.into());
        }
        let frames = stream::unfold(Some((self, call)), move |open| async move {
            let (balancer, mut call) = open?;
            Some(match balancer.receive(index, &mut call).await {
                Frame::Message(message) => {
                    (Ok(http_body::Frame::data(prefixed(&message))), Some((balancer, call)))
                }
                Frame::End(Err(status)) => (Err(status), None),
                Frame::End(Ok(())) | Frame::Headers => {
                    let trailers =
                        HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
                    (Ok(http_body::Frame::trailers(trailers)), None)
                }
            })
        });
        Ok(Response::new(Body::new(StreamBody::new(frames))))
    }

    /// A lost connection ends the call with an error.
    async fn receive(&self, index: usize, call: &mut Call) -> Frame {
        let (route, connected) = &self.routes[index];
        let keepalive_fails = async {
            let Some((interval, timeout)) = self.options.keep_alive else { return pending().await };
            route.keepalive_fails(interval, timeout).await;
        };
        let status = tokio::select! {
            biased;
            frame = call.responses.receive() => match frame {
                Some(frame) => return frame,
                None => Status::unknown("transport error: connection reset"),
            },
            () = keepalive_fails => Status::unavailable("http2 error: keep-alive timed out"),
        };
        *lock(connected) = None;
        Frame::End(Err(status))
    }
}

/// tonic's encoder yields whole messages.
fn messages(body: Body) -> impl Stream<Item = Bytes> + Send {
    let chunks = body.into_data_stream().take_while(|chunk| ready(chunk.is_ok())).flat_map(stream::iter);
    chunks.flat_map(|mut chunk| {
        stream::iter(std::iter::from_fn(move || {
            chunk.try_get_u8().ok()?;
            let length = chunk.get_u32() as usize;
            Some(chunk.split_to(length))
        }))
    })
}

fn prefixed(message: &[u8]) -> Bytes {
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + message.len());
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(message.len()).expect("a message is below 4 GiB"));
    bytes.extend_from_slice(message);
    bytes.into()
}
