//! From a started member to a process that serves it, and back to nothing.
//!
//! ```text
//!    bind all ── start the member ── serve peers ── ready? ── serve clients ── signal? ── transfer leadership, stop ── end
//! ```
//!
//! Sockets are bound first, so that a port in use changes nothing on disk. Clients are served only once the member
//! can serve them: until then their connections wait in the listen queue, as with etcd.

use super::connection::{Limits, Pings};
use super::dial::DialPeers;
use super::door::{Door, Side};
use super::flags::{Access, Settings, SideTls};
use super::http::{Gateway, Http, Others, PROFILES, Paths, Site};
use super::listen::{self, BindError, Bound, Listener};
use super::metrics::{ServingMetrics, register_certificates, tell_gates, tell_tasks};
use super::port::Port;
use super::services::Services;
use super::tls::{Tls, self_signed};
use super::traces;
use super::workers::{self, Workers};
use super::{peers, signals, systemd};
use detcd::config::ServerConfig;
use detcd::grpc::{self, ServiceConfig};
use detcd::handle::MemberHandle;
use detcd::peer::grpc::PeerService;
use detcd::url::Url;
use std::error::Error;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tracing::{info, warn};

/// How long open calls may take to end once the member has stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// All sockets of a member.
#[derive(Debug)]
pub(crate) struct Listeners {
    clients: Vec<Bound>,
    /// `--listen-client-http-urls`: HTTP then has ports of its own.
    http: Vec<Bound>,
    metrics: Vec<Bound>,
    peers: Vec<Bound>,
}

/// TLS of both sides.
#[derive(Clone, Debug)]
pub(crate) struct Encryption {
    pub(crate) clients: Arc<Tls>,
    pub(crate) peers: Arc<Tls>,
}

/// A member that was started.
pub(crate) struct Started<Ready, Stop> {
    /// For the services.
    pub(crate) handle: MemberHandle,
    /// What other members call.
    pub(crate) peer_service: PeerService,
    /// Dials the other members.
    pub(crate) dialer: Arc<DialPeers>,
    /// Resolves once the member can serve.
    pub(crate) ready: Ready,
    /// Told when the member was removed from its cluster: the process ends as if it were asked to.
    pub(crate) removed: oneshot::Receiver<()>,
    /// When polled, transfers leadership and stops the member; resolves when that is done.
    pub(crate) stop: Stop,
}

impl Encryption {
    /// Reads what the flags name, and makes the certificates that they ask for.
    pub(crate) fn of(settings: &Settings) -> Result<Encryption, Box<dyn Error>> {
        let config = &settings.server;
        let for_clients = [&config.listen_client_urls, &settings.listen_client_http_urls];
        let side = |tls: &SideTls, name: &str, urls: Vec<&Url>| -> Result<Arc<Tls>, Box<dyn Error>> {
            let mut tls = tls.clone();
            if tls.is_automatic && tls.settings.certificate.is_none() {
                let hosts = urls.iter().filter_map(|url| url.host().map(str::to_owned)).collect();
                let dir = config.data_dir.join("fixtures").join(name);
                let made = self_signed(&dir, hosts, settings.self_signed_years)?;
                tls.settings.certificate = Some(made);
                tls.settings.is_self_signed = true;
            }
            Ok(Arc::new(Tls::new(tls.settings)?))
        };
        Ok(Encryption {
            clients: side(&settings.client_tls, "client", for_clients.into_iter().flatten().collect())?,
            peers: side(&settings.peer_tls, "peer", config.listen_peer_urls.iter().collect())?,
        })
    }
}

impl Listeners {
    /// Binds every listen URL.
    pub(crate) async fn bind(settings: &Settings) -> Result<Listeners, BindError> {
        let (config, is_shared) = (&settings.server, settings.shares_ports);
        Ok(Listeners {
            peers: listen::bind("listen-peer-urls", &config.listen_peer_urls, is_shared).await?,
            clients: listen::bind("listen-client-urls", &config.listen_client_urls, is_shared).await?,
            http: listen::bind("listen-client-http-urls", &settings.listen_client_http_urls, is_shared)
                .await?,
            metrics: listen::bind("listen-metrics-urls", &settings.listen_metrics_urls, is_shared).await?,
        })
    }
}

/// Serves until a signal asks to stop, or the member is removed. An error means that a socket could not be served any more.
pub(crate) async fn serve<Ready, Stop>(
    settings: &Settings,
    mut listeners: Listeners,
    encryption: Encryption,
    member: Started<Ready, Stop>,
) -> Result<(), Box<dyn Error>>
where
    Ready: Future<Output = ()>,
    Stop: Future<Output = ()>,
{
    let Started { handle, peer_service, dialer, ready, removed, stop } = member;
    let (stop_serving, stopping) = watch::channel(false);
    let sides = [&encryption.clients, &encryption.peers].map(Arc::clone);
    for tls in sides.clone() {
        tokio::spawn(tls.keep_current());
    }
    register_certificates(handle.metrics().registry(), sides);
    let (traces, exporter) = settings.traces.as_ref().map(traces::start).unzip();
    let metrics = Arc::new(ServingMetrics::new(
        handle.metrics().registry(),
        settings.has_extensive_metrics,
        settings.slow_call_after,
        traces,
    ));
    tell_gates(handle.metrics().registry(), &settings.gates);
    let http = Http::new(Paths::Peers, Access::default(), handle.clone(), Arc::clone(&metrics), None);
    let peer_ports = peer_ports(std::mem::take(&mut listeners.peers), &encryption, peer_service, http);
    let peers = tokio::spawn(peers::serve(peer_ports, stopping.clone()));
    let end = told_to_end(removed);
    tokio::pin!(end);
    let is_ready = tokio::select! {
        biased;
        told = &mut end => {
            told?;
            false
        }
        () = ready => true,
    };
    let clients = match is_ready {
        false => None,
        true => {
            let (tls, others) = (&encryption.clients, Arc::new(Others::new(dialer)));
            let workers =
                serve_clients(settings, listeners, tls, (handle, others), metrics, &stopping).await?;
            let mut clients = tokio::spawn(workers.ended());
            tokio::select! {
                biased;
                told = &mut end => {
                    told?;
                    Some(clients)
                }
                _ = &mut clients => return Err("the threads that serve clients ended on their own".into()),
            }
        }
    };
    systemd::stopping();
    stop.await;
    stop_serving.send_replace(true);
    let drained = async {
        if let Some(clients) = clients
            && !clients.await?
        {
            return Err("a thread that serves clients did not end in order".into());
        }
        peers.await?;
        Ok::<(), Box<dyn Error>>(())
    };
    match tokio::time::timeout(DRAIN_TIMEOUT, drained).await {
        Ok(ended) => ended?,
        Err(_) => warn!("open calls did not end in time"),
    }
    if let Some(exporter) = exporter {
        exporter.end().await;
    }
    info!("closed etcd server");
    Ok(())
}

/// Returns when the process is to end.
async fn told_to_end(removed: oneshot::Receiver<()>) -> io::Result<()> {
    tokio::select! {
        biased;
        signal = signals::asked_to_stop() => info!(signal = signal?, "received signal; shutting down"),
        Ok(()) = removed => {}
    }
    Ok(())
}

/// Accepts clients on every port that they have, and says so.
async fn serve_clients(
    settings: &Settings,
    listeners: Listeners,
    tls: &Arc<Tls>,
    (handle, others): (MemberHandle, Arc<Others>),
    metrics: Arc<ServingMetrics>,
    stopping: &watch::Receiver<bool>,
) -> Result<Workers, Box<dyn Error>> {
    let ServerConfig { txn_ops_max, learner_serves_reads, .. } = settings.server;
    let config = ServiceConfig { txn_ops_max, learner_serves_reads };
    let service = grpc::service(handle.clone(), config);
    let services = Services::of_clients(service, settings.server.request_bytes_max, &metrics.calls).await;
    let ports = ClientPorts {
        services: Arc::new(services),
        handle,
        others,
        metrics,
        access: &settings.access,
        limits: workers::limits(settings.calls_max, pings(settings)),
        has_gateway: settings.has_gateway,
        has_profiles: settings.has_profiles,
        is_audited: settings.auth.is_audited,
    };
    if settings.has_profiles {
        info!(path = PROFILES, "pprof is enabled");
    }
    info!("ready to serve client requests");
    let workers = Workers::start(stopping)?;
    tell_tasks(ports.handle.metrics().registry(), workers.runtimes());
    let is_split = !listeners.http.is_empty();
    let kinds = [
        (listeners.clients, if is_split { Traffic::Grpc } else { Traffic::All }),
        (listeners.http, Traffic::Http),
        (listeners.metrics, Traffic::Monitoring),
    ];
    for (bound, traffic) in kinds {
        for one in bound {
            let port = ports.port(&one, traffic, tls);
            workers.accept(one.listener, Arc::new(port), stopping.clone());
        }
    }
    systemd::ready();
    tokio::spawn(systemd::keep_alive(ports.handle));
    Ok(workers)
}

/// What a port is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Traffic {
    All,
    Grpc,
    Http,
    Monitoring,
}

/// Where either time is 0, no client is pinged; a second is the least between two pings, as gRPC has it.
fn pings(settings: &Settings) -> Option<Pings> {
    let (interval_ms, answer_max_ms) = (settings.ping_interval_ms, settings.ping_answer_max_ms);
    (interval_ms > 0 && answer_max_ms > 0).then(|| Pings {
        interval: Duration::from_millis(interval_ms.max(1000)),
        answer_max: Duration::from_millis(answer_max_ms),
    })
}

/// What the ports for clients have in common.
struct ClientPorts<'a> {
    services: Arc<Services>,
    handle: MemberHandle,
    others: Arc<Others>,
    metrics: Arc<ServingMetrics>,
    access: &'a Access,
    limits: Limits,
    /// `--enable-grpc-gateway`.
    has_gateway: bool,
    /// `--enable-pprof`.
    has_profiles: bool,
    /// `--auth-audit`.
    is_audited: bool,
}

impl ClientPorts<'_> {
    fn port(&self, bound: &Bound, traffic: Traffic, tls: &Arc<Tls>) -> Port {
        announce(bound, traffic);
        let paths = match traffic {
            Traffic::All | Traffic::Http => Some(Paths::Clients),
            Traffic::Monitoring => Some(Paths::Monitoring),
            Traffic::Grpc => None,
        };
        let has_grpc = matches!(traffic, Traffic::All | Traffic::Grpc);
        Port {
            door: door(Side::Client, bound, tls),
            services: has_grpc.then(|| Arc::clone(&self.services)),
            http: paths.map(|paths| {
                let has_gateway = self.has_gateway && paths == Paths::Clients;
                let gateway = has_gateway.then(|| Gateway::new(Arc::clone(&self.services)));
                let (access, metrics) = (self.access.clone(), Arc::clone(&self.metrics));
                let http = Http::new(paths, access, self.handle.clone(), metrics, gateway);
                let has_console = has_gateway && self.access.console.is_served(bound.is_loopback());
                let console = has_console.then(|| Arc::clone(&self.others));
                let has_profiles = self.has_profiles && paths == Paths::Clients;
                Arc::new(Site::Member(Box::new(http.with_profiles(has_profiles).with_console(console))))
            }),
            limits: self.limits,
            is_audited: self.is_audited,
        }
    }
}

fn peer_ports(
    listeners: Vec<Bound>,
    encryption: &Encryption,
    service: PeerService,
    http: Http,
) -> Vec<(Listener, Arc<Port>)> {
    let (services, http) = (Services::of_peers(service), Site::Member(Box::new(http)));
    let (services, http) = (Arc::new(services), Arc::new(http));
    let port = |bound: Bound| {
        let door = door(Side::Peer, &bound, &encryption.peers);
        let (services, http) = (Some(Arc::clone(&services)), Some(Arc::clone(&http)));
        (bound.listener, Arc::new(Port { door, services, http, limits: peers::LIMITS, is_audited: false }))
    };
    listeners.into_iter().map(port).collect()
}

fn door(side: Side, bound: &Bound, tls: &Arc<Tls>) -> Door {
    Door::new(side, bound.is_plain(), bound.is_tls().then(|| Arc::clone(tls)))
}

/// The lines that operators and test frameworks wait for.
fn announce(bound: &Bound, traffic: Traffic) {
    let traffic = match traffic {
        Traffic::All => "grpc+http",
        Traffic::Grpc => "grpc",
        Traffic::Http => "http",
        Traffic::Monitoring => {
            info!(urls = ?bound.urls.iter().map(|url| &url.text).collect::<Vec<_>>(), "serving metrics");
            return;
        }
    };
    let address = bound.urls.first().map(|url| url.address()).unwrap_or_default();
    if bound.is_plain() {
        warn!(traffic, address, "serving client traffic insecurely; this is strongly discouraged!");
    }
    if bound.is_tls() {
        info!(traffic, address, "serving client traffic securely");
    }
}
