//! The HTTP endpoints, for clients without gRPC such as load balancers, Kubernetes probes and curl.
//!
//! Statuses, headers and bodies match etcd's, which come from Go's net/http and its gateway library.

mod access;
mod console;
mod gateway;
mod health;
mod members;
mod others;
mod profiles;
mod proxy;
mod releases;
mod remote_console;
mod reply;
mod vars;

pub use gateway::Gateway;
pub use others::Others;
pub use profiles::PATH as PROFILES;
pub use proxy::ProxyPages;
#[doc(hidden)]
pub use remote_console::RemoteConsole;

use crate::standby::{self, Standby};
use bytes::Bytes;
use detcd_flags::Access;
use detcd_member::clock::{Clock, RealClock};
use detcd_member::handle::MemberHandle;
use detcd_member::line_limit::LineLimit;
use detcd_telemetry::metrics::{self, ServingMetrics};
use http::HeaderValue;
use http::request::Parts;
use http::{Method, Response};
use http_body_util::Full;
use hyper::upgrade::Upgraded;
use std::sync::Arc;
use tonic::body::Body;

/// Who answers HTTP on a port.
#[derive(Debug)]
pub enum Site {
    Member(Box<Http>),
    Proxy(ProxyPages),
    /// The peer port of a member that has no data yet.
    Bootstrap,
}

impl Site {
    /// Answers a request. `is_tls` says how it came.
    pub async fn answer(&self, request: &Parts, body: Body, is_tls: bool) -> Response<Body> {
        match self {
            Site::Member(http) => http.answer(request, body, is_tls).await,
            Site::Proxy(pages) => pages.answer(request).await.map(whole),
            Site::Bootstrap if request.uri.path() == "/members" => reply::json("[]".to_owned()).map(whole),
            Site::Bootstrap => reply::error(503, "the member is bootstrapping").map(whole),
        }
    }

    /// Goes on with what `answer` switched to another protocol.
    pub(crate) async fn serve_upgraded(&self, request: Parts, socket: Upgraded) {
        if let Site::Member(http) = self {
            http.serve_upgraded(request, socket).await;
        }
    }
}

/// What HTTP a member serves on a port.
#[derive(Debug)]
pub struct Http {
    paths: Paths,
    access: Access,
    member: MemberHandle,
    metrics: Arc<ServingMetrics>,
    /// `--enable-grpc-gateway`.
    gateway: Option<Gateway>,
    /// `--enable-pprof`.
    has_profiles: bool,
    /// For `--console`, which lives on the gateway.
    console: Option<Arc<Others>>,
    standby: Option<Arc<Standby>>,
    v2_requests: (RealClock, LineLimit),
}

/// Which of a member's paths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Paths {
    /// Those for clients.
    Clients,
    /// Health and metrics alone, as on `--listen-metrics-urls`.
    Monitoring,
    /// Those for other members.
    Peers,
}

impl Http {
    pub fn new(
        paths: Paths,
        access: Access,
        member: MemberHandle,
        metrics: Arc<ServingMetrics>,
        gateway: Option<Gateway>,
    ) -> Http {
        Http {
            paths,
            access,
            member,
            metrics,
            gateway,
            has_profiles: false,
            console: None,
            standby: None,
            v2_requests: (RealClock::start(), LineLimit::new()),
        }
    }

    /// With profiles of the process, if so.
    pub fn with_profiles(self, has_profiles: bool) -> Http {
        Http { has_profiles, ..self }
    }

    pub fn with_standby(self, standby: Arc<Standby>) -> Http {
        Http { standby: Some(standby), ..self }
    }

    /// With the console, which asks these, if so.
    pub fn with_console(self, console: Option<Arc<Others>>) -> Http {
        Http { console, ..self }
    }

    async fn answer(&self, request: &Parts, body: Body, is_tls: bool) -> Response<Body> {
        // Probes address the metrics port by IP.
        if !is_tls
            && self.paths == Paths::Clients
            && let Some(refusal) = access::refuse_host(&self.access, request)
        {
            return refusal.map(whole);
        }
        if let Some(gateway) = self.gateway.as_ref().filter(|_| self.console.is_some())
            && request.uri.path().starts_with(console::API)
        {
            if request.method != Method::POST || !access::is_same_origin(request, is_tls) {
                return reply::error(
                    403,
                    "the console's API accepts only POST requests from the console's own origin",
                )
                .map(whole);
            }
            return gateway.answer(request, body).await;
        }
        let mut response = if request.method == Method::OPTIONS && self.paths == Paths::Clients {
            reply::text(200, "").map(whole)
        } else if let Some(gateway) = &self.gateway
            && ["/v3/", "/v3beta/"].iter().any(|beginning| request.uri.path().starts_with(beginning))
        {
            if !access::allows_origin(&self.access, request, is_tls) {
                return reply::error(403, "origin is not allowed; add it to --cors").map(whole);
            }
            gateway.answer(request, body).await
        } else {
            // A body that nobody wants is read over, or ends the connection.
            drop(body);
            self.route(request).await.map(whole)
        };
        if self.paths == Paths::Clients {
            access::add_cors(&self.access, request, response.headers_mut());
        }
        response
    }

    async fn serve_upgraded(&self, request: Parts, socket: Upgraded) {
        if let Some(gateway) = &self.gateway {
            gateway.serve(request, socket).await;
        }
    }

    async fn route(&self, request: &Parts) -> Response<Bytes> {
        let path = request.uri.path();
        if let Some(name) = path.strip_prefix(PROFILES).filter(|_| self.has_profiles) {
            return profiles::answer(name, request).await;
        }
        if let Some(others) = &self.console
            && let Some(response) = console::answer(request, others, &self.member).await
        {
            return response;
        }
        if let Some(standby) = self.standby.as_ref().filter(|_| path == standby::PATH) {
            return reply::text(200, standby.state().name());
        }
        match (self.paths, path) {
            (Paths::Clients | Paths::Peers, "/version") => releases::version(&self.member, request),
            (Paths::Clients, "/console" | "/console/") => reply::error(
                404,
                "the console is not served on this address; run `detcd console`, or see docs/monitoring.md#web-console",
            ),
            (Paths::Clients, _) if path == "/v2" || path.starts_with("/v2/") => self.reject_v2(),
            (Paths::Clients, "/debug/vars") => vars::vars(&self.member, request),
            (Paths::Peers, "/downgrade/enabled") => releases::is_downgraded(&self.member, request).await,
            (Paths::Peers, "/members") => members::members(&self.member, request).await,
            (Paths::Clients | Paths::Monitoring, "/health") => {
                health::health(&self.member, &self.metrics.health, request).await
            }
            (Paths::Clients | Paths::Monitoring, "/metrics") => reply::typed(
                HeaderValue::from_static(metrics::CONTENT_TYPE),
                metrics::text(&self.member, &self.metrics).await,
            ),
            (Paths::Clients | Paths::Monitoring, _) => {
                match health::probe(&self.member, &self.metrics.health, path, request).await {
                    Some(response) => response,
                    None => reply::not_found(),
                }
            }
            (Paths::Peers, _) => reply::not_found(),
        }
    }

    fn reject_v2(&self) -> Response<Bytes> {
        const CAUSE: &str = "the v2 API was removed in etcd 3.6, and detcd does not serve it; configure the client for the v3 API \
             (in Patroni, `etcd3` instead of `etcd`)";
        if let Some(left_out) = self.v2_requests.1.due(self.v2_requests.0.now()) {
            tracing::warn!(left_out, "rejected a request to /v2/: {CAUSE}");
        }
        reply::error(404, CAUSE)
    }
}

fn whole(body: Bytes) -> Body {
    Body::new(Full::new(body))
}

/// The values of a query's parameter, as often as it is given.
fn query(request: &Parts, name: &str) -> Vec<String> {
    let query = request.uri.query().unwrap_or_default();
    let pairs = form_urlencoded::parse(query.as_bytes());
    pairs.filter(|(given, _)| given == name).map(|(_, value)| value.into_owned()).collect()
}
