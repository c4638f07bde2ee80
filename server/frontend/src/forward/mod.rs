//! Forwards calls from a proxy to a cluster. Each request goes unchanged to one member, and the response and status
//! return unchanged. Streaming calls stay streams.
//!
//! ```text
//!    client ── messages ── (namespace) ──▶ members: round-robin order ── the member
//!           ◀── (namespace) ── messages ──────────────────────────────────┘
//! ```
//!
//! A call that was not sent because its connection had closed is retried on another member. A call that may have
//! been executed is never retried: the client gets the error and decides.

mod endpoint;
mod members;
mod messages;
mod namespace;
mod neighbours;

pub use endpoint::Keeping;
pub use namespace::Namespace;
pub use neighbours::{Advertised, Registered};

use bytes::Bytes;
use detcd_member::clock::{BoxFuture, RealClock};
use detcd_member::pb::MemberListRequest;
use detcd_member::pb::cluster_client::ClusterClient;
use detcd_member::peer::race::first_success;
use detcd_member::url::Url;
use detcd_net::dial;
use detcd_net::fetch::{HTTP1, fetch};
use detcd_net::tls::Tls;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderValue, Method, Request, Response, Version};
use http_body_util::BodyExt;
use members::{Member, Members};
use messages::{Answer, Messages, Upload};
use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tracing::warn;

/// Connections that may end just as a call is to be sent, until it is given up.
const ATTEMPTS_MAX: usize = 3;
/// Nothing was sent: Go's clients know these words, and ask again, also for what may be done only once.
const UNREACHABLE: &str = "there is no connection available";
/// Of what a member says over HTTP.
const PAGE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// What a proxy stands before, and what it makes of it.
pub struct Settings {
    pub urls: Vec<Url>,
    pub tls: Arc<Tls>,
    pub keeping: Keeping,
    pub namespace: Option<Namespace>,
    /// The largest message of an answer.
    pub answer_bytes_max: usize,
    /// What clients are told in place of the cluster's members; `None`: those.
    pub advertised: Option<Advertised>,
}

/// See the module.
#[derive(Clone, Debug)]
pub struct Forward(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    members: Members,
    namespace: Option<Arc<Namespace>>,
    answer_bytes_max: usize,
    advertised: Option<Advertised>,
}

impl Forward {
    pub fn new(settings: Settings) -> Forward {
        let Settings { urls, tls, keeping, namespace, answer_bytes_max, advertised } = settings;
        let members = Members::new(urls, tls, keeping);
        let namespace = namespace.map(Arc::new);
        Forward(Arc::new(Shared { members, namespace, answer_bytes_max, advertised }))
    }

    /// Answers a client's call.
    pub fn answer(&self, request: Request<Body>) -> BoxFuture<'_, Response<Body>> {
        Box::pin(async move {
            if let Some(advertised) = &self.0.advertised
                && request.uri().path() == neighbours::MEMBER_LIST
            {
                return neighbours::answer(self, advertised, request.into_parts().0.headers).await;
            }
            self.relay(request).await
        })
    }

    async fn relay(&self, request: Request<Body>) -> Response<Body> {
        self.relayed(request).await.unwrap_or_else(Status::into_http)
    }

    async fn relayed(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (asked, body) = request.into_parts();
        let path = asked.uri.path();
        let namespace = self.0.namespace.as_ref();
        let (of_requests, of_answers) = namespace.and_then(|namespace| namespace.changes(path)).unzip();
        // What a client may send was bounded where it came in.
        let (body, mut upload) = Upload::of(Messages::new(body, of_requests, usize::MAX));
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.version_mut() = Version::HTTP_2;
        *request.headers_mut() = asked.headers;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
        request.headers_mut().insert(TE, HeaderValue::from_static("trailers"));
        for _ in 0..ATTEMPTS_MAX {
            let Some((member, mut connection)) = self.0.members.reached().await else { break };
            *request.uri_mut() = endpoint::uri(&member.url, path)?;
            let answered = upload.during(connection.try_send_request(request)).await?;
            let mut failure = match answered {
                Ok(answer) => {
                    let (head, body) = answer.into_parts();
                    let body = Body::new(body.map_err(move |error| lost(&member, &error)));
                    let messages = Messages::new(body, of_answers, self.0.answer_bytes_max);
                    return Ok(Response::from_parts(head, Body::new(Answer { messages, upload })));
                }
                Err(failure) => failure,
            };
            match failure.take_message() {
                Some(unsent) => request = unsent,
                None => return Err(lost(&member, failure.error())),
            }
        }
        Err(Status::unavailable(UNREACHABLE))
    }

    /// The body of an HTTP GET from the first member that responds.
    pub fn fetch<'a>(&'a self, path: &'a str) -> BoxFuture<'a, Result<Bytes, String>> {
        Box::pin(async move {
            let get = |member: Arc<Member>| async move {
                let url = &member.url;
                let page = async {
                    let connection =
                        dial::connect(url.clone(), Arc::clone(&self.0.members.tls), None, HTTP1).await?;
                    fetch(connection, url, path, PAGE_BYTES_MAX).await
                };
                page.await.map(|(_, page)| page).map_err(|error| format!("{url}: {error}"))
            };
            let page = first_success(&RealClock::start(), self.0.members.in_turn().map(get).collect()).await;
            page.map_err(|mut errors| errors.pop().unwrap_or_else(|| "no endpoints are available".to_owned()))
        })
    }

    /// Asks the cluster again and again who its members are, and calls those.
    pub fn follow_members(self, interval: Duration) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            loop {
                tokio::time::sleep(interval).await;
                match ClusterClient::new(self.clone())
                    .member_list(MemberListRequest { linearizable: true })
                    .await
                {
                    Ok(list) => {
                        // Without a name it has not started yet, and a learner serves few calls.
                        let members = list.into_inner().members.into_iter();
                        let members = members.filter(|member| !member.name.is_empty() && !member.is_learner);
                        let urls = members.flat_map(|member| member.client_ur_ls);
                        let urls: Vec<Url> = urls.filter_map(|url| Url::parse(&url).ok()).collect();
                        if !urls.is_empty() {
                            self.0.members.replace(urls);
                        }
                    }
                    Err(status) => {
                        warn!(error = status.message(), "failed to fetch the cluster's member list")
                    }
                }
            }
        })
    }

    /// Is among the proxies of its cluster for as long as it is polled, where that is wanted.
    pub fn stay_registered(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Some(advertised) = &self.0.advertised {
                neighbours::stay_registered(&self, advertised).await;
            }
        })
    }
}

/// For clients of this process's own: their calls go to the cluster, in the same namespace.
impl tower::Service<Request<Body>> for Forward {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let forward = self.clone();
        Box::pin(async move { Ok(forward.relay(request).await) })
    }
}

/// The member may have done what was asked or not.
fn lost(member: &Member, error: &hyper::Error) -> Status {
    Status::unavailable(format!("error reading from server {}: {error}", member.url))
}
