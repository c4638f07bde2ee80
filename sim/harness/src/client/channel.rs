//! Stands in for tonic's balanced channel, with its behavior: each call goes to a random endpoint, and is never retried.

use super::ConnectOptions;
use crate::driver::call::{Call, Lost, Responses};
use crate::driver::network::{Frame, Route};
use crate::driver::world::World;
use crate::driver::{lock, methods};
use bytes::{Buf, BufMut, Bytes};
use futures_util::{Stream, StreamExt, stream};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tower::BoxError;

/// A compression flag and a length.
const PREFIX_BYTES: usize = 5;
const RESET: &str = "transport error: connection reset";
const KEEP_ALIVE: &str = "http2 error: keep-alive timed out";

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
        let ((head, body), options) = (request.into_parts(), &self.options);
        let (method, requires_leader) = (methods::find(head.uri.path()), options.requires_leader);
        let call = Call { route: route.clone(), method, requires_leader, keep_alive: options.keep_alive };
        let mut responses = call.start(messages(body).boxed());
        // The timeout covers the response headers, and so not the rest of a stream.
        let first = within(options.timeout, self.receive(index, &mut responses)).await;
        match first.ok_or_else(|| Status::cancelled("Timeout expired"))? {
            Ok(Frame::End(Err(status))) => return Ok(status.into_http()),
            Ok(_) => {}
            Err(Lost::Reset) => return Err(Status::unknown(RESET).into()),
            Err(Lost::KeepAlive) => return Err(Status::unavailable(KEEP_ALIVE).into()),
        }
        let frames = stream::unfold(Some((self, responses)), move |open| async move {
            let (balancer, mut responses) = open?;
            Some(match balancer.receive(index, &mut responses).await {
                Ok(Frame::Message(message)) => {
                    (Ok(http_body::Frame::data(prefixed(&message))), Some((balancer, responses)))
                }
                Ok(Frame::End(ended)) => {
                    let mut trailers = HeaderMap::new();
                    let added = ended.err().unwrap_or_else(|| Status::ok("")).add_header(&mut trailers);
                    (added.map(|()| http_body::Frame::trailers(trailers)), None)
                }
                Ok(Frame::Headers) => unreachable!("the headers come first"),
                Err(Lost::Reset) => (Err(Status::unknown(RESET)), None),
                Err(Lost::KeepAlive) => (Err(Status::unknown(KEEP_ALIVE)), None),
            })
        });
        // tonic polls the body again after an error.
        Ok(Response::new(Body::new(StreamBody::new(frames.fuse()))))
    }

    async fn receive(&self, index: usize, responses: &mut Responses) -> Result<Frame, Lost> {
        responses
            .recv()
            .await
            .unwrap_or(Err(Lost::Reset))
            .inspect_err(|_| *lock(&self.routes[index].1) = None)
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
