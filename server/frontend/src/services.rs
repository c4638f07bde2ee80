//! Routes gRPC methods to their handlers.
//!
//! The calls in `direct` go from the message to the handler; the others go through tonic's services. An
//! unimplemented method is rejected with grpc-go's message, because clients show it to users.

mod direct;

pub(crate) use direct::{Handler, Responses, StreamHandler, UnaryHandler};

use crate::forward::Forward;
use crate::probe;
use bytes::Bytes;
use detcd_codec::frame::PREFIX_BYTES;
use detcd_engine::request::RequestError;
use detcd_member::grpc::Service;
use detcd_member::pb;
use detcd_member::pb::auth_server::AuthServer;
use detcd_member::pb::cluster_server::ClusterServer;
use detcd_member::pb::detcdpb::operations_server::OperationsServer;
use detcd_member::pb::kv_server::KvServer;
use detcd_member::pb::lease_server::LeaseServer;
use detcd_member::pb::maintenance_server::MaintenanceServer;
use detcd_member::pb::v3electionpb::election_server::ElectionServer;
use detcd_member::pb::v3lockpb::lock_server::LockServer;
use detcd_member::peer::grpc::{FRAME_BYTES_MAX, PeerService, StartingService, check_field_count};
use detcd_member::peer::pb::control_server::ControlServer;
use detcd_member::peer::pb::fallback_server::FallbackServer;
use detcd_member::peer::pb::fallback_snapshots_server::FallbackSnapshotsServer;
use detcd_member::peer::pb::peer_server::PeerServer;
use detcd_member::peer::pb::probe_server::ProbeServer;
use detcd_member::peer::pb::repair_server::RepairServer;
use detcd_telemetry::metrics::{Call, CallMetrics, MethodMetrics, counted};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prometheus::Registry;
use prost::Message;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tonic_health::ServingStatus;

/// What etcd adds to `--max-request-bytes` for the message around the request.
const OVERHEAD_BYTES: usize = 512 * 1024;

/// Who answers a method.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// Its handler, with no tonic in between.
    Direct(Direct),
    /// A tonic service, which reads one message.
    Unary,
    /// A tonic service, which reads one message and answers with a stream of them.
    ServerStream,
    /// A tonic service, which reads a stream of messages.
    Streaming,
}

/// A method that `Services::answer` serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direct {
    Range,
    Put,
    Txn,
}

use Method::{ServerStream, Streaming, Unary};

/// Full names of services, each with its methods.
type Methods = &'static [(&'static str, &'static [(&'static str, Method)])];

/// What a proxy forwards: all but detcd's own service, which is about one member and would escape a proxy's namespace.
const PROXY_METHODS: Methods = CLIENT_METHODS.split_at(1).1;

/// What clients may call.
const CLIENT_METHODS: Methods = &[
    (
        "detcdpb.Operations",
        &[
            ("Usage", Unary),
            ("Top", ServerStream),
            ("History", Unary),
            ("List", Unary),
            ("Sample", Streaming),
            ("AddWitness", Unary),
            ("ReplaceMember", Unary),
            ("Diagnose", Unary),
            ("RevisionAt", Unary),
            ("Gate", Unary),
            ("HoldAddresses", ServerStream),
        ],
    ),
    (
        "etcdserverpb.KV",
        &[
            ("Range", Method::Direct(Direct::Range)),
            ("RangeStream", ServerStream),
            ("Put", Method::Direct(Direct::Put)),
            ("DeleteRange", Unary),
            ("Txn", Method::Direct(Direct::Txn)),
            ("Compact", Unary),
        ],
    ),
    ("etcdserverpb.Watch", &[("Watch", Streaming)]),
    (
        "etcdserverpb.Lease",
        &[
            ("LeaseGrant", Unary),
            ("LeaseRevoke", Unary),
            ("LeaseKeepAlive", Streaming),
            ("LeaseTimeToLive", Unary),
            ("LeaseLeases", Unary),
        ],
    ),
    (
        "etcdserverpb.Cluster",
        &[
            ("MemberAdd", Unary),
            ("MemberRemove", Unary),
            ("MemberUpdate", Unary),
            ("MemberList", Unary),
            ("MemberPromote", Unary),
        ],
    ),
    (
        "etcdserverpb.Maintenance",
        &[
            ("Alarm", Unary),
            ("Status", Unary),
            ("HashKV", Unary),
            ("Hash", Unary),
            ("Snapshot", ServerStream),
            ("Defragment", Unary),
            ("MoveLeader", Unary),
            ("Downgrade", Unary),
        ],
    ),
    (
        "etcdserverpb.Auth",
        &[
            ("AuthEnable", Unary),
            ("AuthDisable", Unary),
            ("AuthStatus", Unary),
            ("Authenticate", Unary),
            ("UserAdd", Unary),
            ("UserGet", Unary),
            ("UserList", Unary),
            ("UserDelete", Unary),
            ("UserChangePassword", Unary),
            ("UserGrantRole", Unary),
            ("UserRevokeRole", Unary),
            ("RoleAdd", Unary),
            ("RoleGet", Unary),
            ("RoleList", Unary),
            ("RoleDelete", Unary),
            ("RoleGrantPermission", Unary),
            ("RoleRevokePermission", Unary),
        ],
    ),
    ("v3lockpb.Lock", &[("Lock", Unary), ("Unlock", Unary)]),
    (
        "v3electionpb.Election",
        &[
            ("Campaign", Unary),
            ("Proclaim", Unary),
            ("Leader", Unary),
            ("Observe", ServerStream),
            ("Resign", Unary),
        ],
    ),
    ("grpc.health.v1.Health", &[("Check", Unary), ("Watch", ServerStream)]),
    ("grpc.reflection.v1.ServerReflection", &[("ServerReflectionInfo", Streaming)]),
    ("grpc.reflection.v1alpha.ServerReflection", &[("ServerReflectionInfo", Streaming)]),
];

/// What other members may call.
const PEER_METHODS: Methods = &[
    ("detcd.peer.Peer", &[("Messages", Streaming), ("Snapshot", Unary), ("Inspect", Unary)]),
    ("detcd.peer.Control", &[("Open", Streaming)]),
    ("detcd.peer.Fallback", &[("Subscribe", ServerStream)]),
    ("detcd.peer.FallbackSnapshots", &[("Pull", Streaming)]),
    ("detcd.peer.Probe", &[("Ping", Unary)]),
    ("detcd.peer.Repair", &[("Fetch", ServerStream)]),
];

/// Everything that is served on one port.
#[derive(Debug)]
pub struct Services {
    methods: Methods,
    /// Answers the direct methods.
    direct: Option<Arc<Service>>,
    others: Others,
    message_bytes_max: usize,
    /// Of each service's methods, in the order of `methods`.
    metrics: Vec<Vec<Arc<MethodMetrics>>>,
}

/// Who answers the methods that are not direct.
#[derive(Debug)]
enum Others {
    /// Services of tonic's.
    Here(Routes),
    /// The same, for the peer port. A member that has started also has the service that receives the log.
    Peers(Routes, Option<Box<PeerService>>),
    /// The cluster that this process is a proxy of.
    Cluster(Forward),
}

/// A method that is there.
#[derive(Clone, Copy, Debug)]
pub struct Found<'a> {
    /// Who answers.
    pub method: Method,
    /// Where its calls are counted.
    pub metrics: &'a Arc<MethodMetrics>,
}

impl Method {
    /// Whether one request message is read, and not a stream of them.
    pub(crate) fn is_unary(self) -> bool {
        self != Streaming
    }

    /// grpc-go's word for it, in metrics.
    fn kind(self) -> &'static str {
        match self {
            Method::Direct(_) | Unary => "unary",
            ServerStream => "server_stream",
            Streaming => "bidi_stream",
        }
    }
}

impl Services {
    /// For clients, within `--max-request-bytes`.
    pub fn of_clients(
        service: Service,
        request_bytes_max: usize,
        metrics: &Arc<CallMetrics>,
    ) -> BoxFuture<'_, Services> {
        Box::pin(async move {
            metrics.resolve_users_with(&service);
            let (health, health_service) = tonic_health::server::health_reporter();
            health.set_service_status("", ServingStatus::Serving).await;
            let direct = Arc::new(service.clone());
            tokio::spawn(probe::report_health(Arc::downgrade(&direct), health));
            let mut routes = Routes::builder();
            // The size of a message is bounded before tonic sees it.
            routes
                .add_service(KvServer::new(service.clone()).max_decoding_message_size(usize::MAX))
                .add_service(LeaseServer::new(service.clone()).max_decoding_message_size(usize::MAX))
                .add_service(ClusterServer::new(service.clone()).max_decoding_message_size(usize::MAX))
                .add_service(MaintenanceServer::new(service.clone()).max_decoding_message_size(usize::MAX))
                .add_service(AuthServer::new(service.clone()).max_decoding_message_size(usize::MAX))
                .add_service(LockServer::new(service.clone()).max_decoding_message_size(usize::MAX))
                .add_service(ElectionServer::new(service.clone()).max_decoding_message_size(usize::MAX))
                .add_service(OperationsServer::new(service.clone()).max_decoding_message_size(usize::MAX))
                .add_service(health_service);
            Services {
                methods: CLIENT_METHODS,
                direct: Some(direct),
                others: Others::Here(routes.routes().prepare()),
                message_bytes_max: request_bytes_max + OVERHEAD_BYTES,
                metrics: counted_methods(CLIENT_METHODS, metrics),
            }
        })
    }

    /// Those of the cluster that this process is a proxy of.
    pub fn of_cluster(cluster: Forward, message_bytes_max: usize, metrics: &Arc<CallMetrics>) -> Services {
        Services {
            methods: PROXY_METHODS,
            direct: None,
            others: Others::Cluster(cluster),
            message_bytes_max,
            metrics: counted_methods(PROXY_METHODS, metrics),
        }
    }

    /// Like `of_cluster`, but with detcd's own service, so `member` must lead to a single member.
    pub(crate) fn of_member(member: Forward, message_bytes_max: usize) -> Services {
        let metrics =
            counted_methods(CLIENT_METHODS, &CallMetrics::new(&Registry::new(), false, Duration::MAX, None));
        Services {
            methods: CLIENT_METHODS,
            direct: None,
            others: Others::Cluster(member),
            message_bytes_max,
            metrics,
        }
    }

    /// For other members.
    pub fn of_peers(service: PeerService) -> Services {
        let mut routes = Routes::builder();
        routes.add_service(ControlServer::new(service.clone()).max_decoding_message_size(usize::MAX));
        routes.add_service(FallbackServer::new(service.clone()));
        routes.add_service(FallbackSnapshotsServer::new(service.clone()));
        routes.add_service(ProbeServer::new(service.clone()));
        routes.add_service(RepairServer::new(service.clone()).max_decoding_message_size(usize::MAX));
        routes.add_service(PeerServer::new(service.clone()).max_decoding_message_size(usize::MAX));
        Services::of_peer_routes(routes.routes(), Some(Box::new(service)))
    }

    /// For other members, while this one repairs its files.
    pub(crate) fn of_starting_peer(service: StartingService) -> Services {
        Services::of_peer_routes(
            Routes::new(ProbeServer::new(service.clone())).add_service(RepairServer::new(service)),
            None,
        )
    }

    fn of_peer_routes(routes: Routes, service: Option<Box<PeerService>>) -> Services {
        Services {
            methods: PEER_METHODS,
            direct: None,
            others: Others::Peers(routes.prepare(), service),
            message_bytes_max: FRAME_BYTES_MAX,
            // etcd's members do not talk in gRPC: nobody asks for these.
            metrics: counted_methods(
                PEER_METHODS,
                &CallMetrics::new(&Registry::new(), false, Duration::MAX, None),
            ),
        }
    }

    /// Whether a call is running that will end by itself. Streams, locks and campaigns can last indefinitely.
    pub fn has_short_calls(&self) -> bool {
        let mut all =
            self.methods.iter().flat_map(|(_, methods)| *methods).zip(self.metrics.iter().flatten());
        all.any(|((name, method), calls)| {
            method.kind() == "unary" && !["Lock", "Campaign"].contains(name) && calls.has_open_calls()
        })
    }

    /// Records the start of a call of `path`.
    pub fn begin(
        &self,
        path: &str,
        metadata: &HeaderMap,
        remote: Option<SocketAddr>,
    ) -> Result<(Method, Arc<Call>), Status> {
        let Found { method, metrics } = self.find(path)?;
        Ok((method, metrics.begin(metadata, remote)))
    }

    /// The largest message of a request.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.message_bytes_max
    }

    /// Who answers calls of `path`, which is `/service/method`.
    pub fn find(&self, path: &str) -> Result<Found<'_>, Status> {
        let Some((service, method)) = path.strip_prefix('/').unwrap_or(path).rsplit_once('/') else {
            return Err(Status::unimplemented(format!("malformed method name: {path:?}")));
        };
        let mut services = self.methods.iter().zip(&self.metrics);
        let Some(((_, methods), metrics)) = services.find(|((name, _), _)| *name == service) else {
            return Err(Status::unimplemented(format!("unknown service {service}")));
        };
        match methods.iter().zip(metrics).find(|((name, _), _)| *name == method) {
            // A proxy has no handler of its own.
            Some(((_, Method::Direct(_)), metrics)) if self.direct.is_none() => {
                Ok(Found { method: Unary, metrics })
            }
            Some(((_, method), metrics)) => Ok(Found { method: *method, metrics }),
            None => Err(Status::unimplemented(format!("unknown method {method} for service {service}"))),
        }
    }

    /// The health service is tonic's, and does not know `hasleader`.
    fn is_leaderless_health_check(&self, request: &http::Request<Body>) -> bool {
        request.uri().path() == "/grpc.health.v1.Health/Check"
            && request.headers().get("hasleader").is_some_and(|value| value == "true")
            && self.direct.as_ref().is_some_and(|service| service.member().status().leader.is_none())
    }

    /// Answers a call that is not direct, and counts what goes in and comes out.
    pub(crate) async fn route(&self, request: http::Request<Body>, call: Arc<Call>) -> http::Response<Body> {
        let request = counted::request(request, &call);
        let response = match &self.others {
            Others::Here(_) if self.is_leaderless_health_check(&request) => {
                detcd_member::wire::error::status(RequestError::NoLeader).into_http()
            }
            Others::Here(routes) => {
                let is_reflection = request.uri().path().starts_with("/grpc.reflection.");
                let routes = if is_reflection { &*REFLECTION } else { routes };
                let Ok(response) =
                    call.metered(pin!(tower::Service::call(&mut routes.clone(), request))).await;
                response
            }
            Others::Peers(routes, _) => {
                let Ok(response) =
                    tower::Service::call(&mut routes.clone(), with_bounded_lists(request)).await;
                response
            }
            Others::Cluster(cluster) => cluster.answer(request).await,
        };
        counted::response(response, call)
    }
}

/// Each frame of a request's body is one whole message.
fn with_bounded_lists(request: http::Request<Body>) -> http::Request<Body> {
    let uri = request.uri().clone();
    let check = move |framed: Result<Bytes, Status>| {
        let framed = framed?;
        check_field_count(uri.path(), &framed[PREFIX_BYTES..]).map(|()| Frame::data(framed))
    };
    request.map(|body| Body::new(StreamBody::new(body.into_data_stream().map(check))))
}

fn counted_methods(methods: Methods, metrics: &Arc<CallMetrics>) -> Vec<Vec<Arc<MethodMetrics>>> {
    let of_service = |(service, methods): &(&str, &[(&str, Method)])| {
        methods.iter().map(|(name, method)| metrics.method(method.kind(), service, name)).collect()
    };
    methods.iter().map(of_service).collect()
}

pub(crate) fn decoded<M: Message + Default>(message: Bytes) -> Result<M, Status> {
    M::decode(message).map_err(|error| match error.to_string() {
        // prost allows 100 levels, two per transaction, and its error lists them all.
        text if text.ends_with("recursion limit reached") && text.contains("RequestOp") => {
            Status::invalid_argument("etcdserver: txn request is nested too deeply; the limit is 188 levels")
        }
        text => Status::internal(format!("grpc: error unmarshalling request: {text}")),
    })
}

/// Built on first use: few clients ask for it, and the decoded descriptors are a large part of an idle member's memory.
static REFLECTION: LazyLock<Routes> = LazyLock::new(|| {
    Routes::new(reflection().build_v1().expect("the descriptors are well formed"))
        .add_service(reflection().build_v1alpha().expect("the descriptors are well formed"))
        .prepare()
});

fn reflection() -> tonic_reflection::server::Builder<'static> {
    tonic_reflection::server::Builder::configure()
        .register_encoded_file_descriptor_set(pb::DESCRIPTORS)
        .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
}

#[cfg(test)]
mod tests;
