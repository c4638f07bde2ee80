//! Serves a started member on its sockets, and drains them when it stops.
//!
//! ```text
//!    bind ── start the member ── serve peers and metrics ── ready ── serve clients ── stop requested ── drain ── stop
//! ```
//!
//! Sockets are bound first, so that a port in use changes nothing on disk. Until the member is ready, client connections
//! wait in the listen queue, as with etcd.

use crate::memory_budget;
use crate::take_over::TakenAddresses;
use detcd_flags::{Access, Settings, SideTls};
use detcd_frontend::acceptor::Port;
use detcd_frontend::acceptor::handshake::{Handshake, Side};
use detcd_frontend::connection::{Pings, Spill};
use detcd_frontend::http::{Gateway, Http, Others, PROFILES, Paths, Site};
use detcd_frontend::peers;
use detcd_frontend::services::Services;
use detcd_frontend::standby::Standby;
use detcd_frontend::workers::{self, Dealer, Workers};
use detcd_member::config::ServerConfig;
use detcd_member::disk::data_dir::DataDir;
use detcd_member::grpc::{self, ServiceConfig};
use detcd_member::handle::MemberHandle;
use detcd_member::peer::grpc::PeerService;
use detcd_member::url::Url;
use detcd_net::dial::DialPeers;
use detcd_net::listen::{self, Bound, Listener};
use detcd_net::resources::ConnectionLimits;
use detcd_net::tls::{Tls, self_signed};
use detcd_telemetry::metrics::{ServingMetrics, register_certificates, tell_gates, tell_tasks};
use detcd_telemetry::traces;
use std::error::Error;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::task::{JoinHandle, JoinSet};
use tracing::{info, warn};

/// How long open calls may take to end once the member has stopped.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the member keeps running for requests that were sent before their client received GOAWAY.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a stopping member waits for its disk. Giving up is as safe as a crash.
const DISK_TIMEOUT: Duration = Duration::from_secs(15);
/// How long no request must be running before it stops. This covers requests that are still in the network.
const QUIET: Duration = Duration::from_millis(25);

/// The program that runs the member.
pub trait Host {
    /// Whether it starts the member again after a `MemberError::planned_restart`.
    #[doc(hidden)]
    fn can_restart(&self) -> bool {
        false
    }
    /// The member has opened its data directory and serves its peers.
    fn started(&self) {}
    /// The member serves clients.
    fn ready(&self, member: &MemberHandle);
    /// The member is about to disconnect its clients.
    fn stopping(&self) {}
    /// Resolves when the member should stop gracefully. It is first polled after [`Host::started`].
    fn stop_requested(&self) -> impl Future<Output = io::Result<()>>;
}

/// All sockets of a member.
#[derive(Debug)]
pub(crate) struct Listeners {
    clients: Vec<Bound>,
    /// `--listen-client-http-urls`: HTTP then has ports of its own.
    http: Vec<Bound>,
    metrics: Vec<Bound>,
    pub peers: Vec<Bound>,
    taken: TakenAddresses,
}

/// TLS of both sides.
#[derive(Clone, Debug)]
pub(crate) struct Encryption {
    pub clients: Arc<Tls>,
    pub peers: Arc<Tls>,
}

/// A member that was started.
pub(crate) struct Started<Ready, Stop> {
    /// For the services.
    pub handle: MemberHandle,
    /// What other members call.
    pub peer_service: PeerService,
    /// Dials the other members.
    pub dialer: Arc<DialPeers>,
    /// Resolves once the member can serve.
    pub ready: Ready,
    /// Told when the member was removed from its cluster: it then stops as if on request.
    pub removed: oneshot::Receiver<()>,
    /// When polled, transfers leadership and stops the member; resolves to its directory, which is still open.
    pub stop: Stop,
}

impl Encryption {
    /// Reads what the flags name, and makes the certificates that they ask for.
    pub(crate) fn of(settings: &Settings) -> Result<Encryption, Box<dyn Error>> {
        let config = &settings.server;
        let for_clients =
            [&config.listen_client_urls, &settings.listen_client_http_urls, &settings.take_over_client_urls];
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
    pub(crate) async fn bind(settings: &Settings) -> Result<Listeners, Box<dyn Error>> {
        let (config, is_shared) = (&settings.server, settings.shares_ports);
        Ok(Listeners {
            peers: listen::bind("listen-peer-urls", &config.listen_peer_urls, is_shared).await?,
            clients: listen::bind("listen-client-urls", &config.listen_client_urls, is_shared).await?,
            http: listen::bind("listen-client-http-urls", &settings.listen_client_http_urls, is_shared)
                .await?,
            metrics: listen::bind("listen-metrics-urls", &settings.listen_metrics_urls, is_shared).await?,
            taken: TakenAddresses::before_start(settings).await?,
        })
    }
}

/// Serves until the host requests a stop or the member is removed. An error means that a socket could not be served any more.
pub(crate) async fn serve<Ready, Stop>(
    settings: &Settings,
    listeners: Listeners,
    encryption: Encryption,
    member: Started<Ready, Stop>,
    host: &impl Host,
) -> Result<(), Box<dyn Error>>
where
    Ready: Future<Output = ()>,
    Stop: Future<Output = Option<DataDir>>,
{
    let Started { handle, peer_service, dialer, ready, removed, stop } = member;
    let ((stop_clients, stopping), (stop_peers, peers_stopping)) =
        (watch::channel(false), watch::channel(false));
    let sides = [&encryption.clients, &encryption.peers].map(Arc::clone);
    sides.iter().for_each(|tls| tls.log_warnings());
    register_certificates(handle.metrics().registry(), sides.clone());
    let budget = settings.memory_budget_bytes.is_none().then(|| memory_budget::follower(handle.clone()));
    // Dropping the set ends the task, which would otherwise keep an embedded member's memory.
    let mut following = JoinSet::new();
    if let Some(follower) = budget.clone() {
        following.spawn(memory_budget::follow_writes(follower));
    }
    following.spawn(detcd_net::reload::every_second(move || {
        sides.iter().for_each(|tls| tls.look());
        budget.iter().for_each(|follow| follow());
    }));
    let (traces, exporter) = settings.traces.as_ref().map(traces::start).unzip();
    let metrics = Arc::new(ServingMetrics::new(
        handle.metrics().registry(),
        settings.has_extensive_metrics,
        settings.slow_call_after,
        traces,
    ));
    tell_gates(handle.metrics().registry(), &settings.gates);
    let http = Http::new(Paths::Peers, Access::default(), handle.clone(), Arc::clone(&metrics), None);
    let standby = Standby::start(&settings.server.data_dir, &handle, &dialer);
    let peer_ports = peer_ports(listeners.peers, &encryption, peer_service, http.with_standby(standby));
    let (ports, workers) =
        ClientPorts::start(settings, encryption.clients, (handle, dialer), metrics, stopping).await?;
    let limits = ConnectionLimits::of_process();
    let peers = tokio::spawn(peers::serve(peer_ports, limits.peers, peers_stopping));
    let monitoring_slots = Arc::new(Semaphore::new(limits.monitoring));
    ports.accept(listeners.metrics, Traffic::Monitoring, &monitoring_slots);
    host.started();
    let (end, mut taken) = (stop_requested(host, removed), listeners.taken);
    tokio::pin!(end);
    let is_ready = tokio::select! {
        biased;
        told = &mut end => {
            told?;
            false
        }
        error = taken.follow(&ports.handle, None) => return Err(error.into()),
        () = ready => true,
    };
    let mut clients = tokio::spawn(workers.ended());
    if is_ready {
        let slots = ports.serve_clients(listeners.clients, listeners.http, limits.clients);
        host.ready(&ports.handle);
        let serve_taken = |bound: &Bound, cut| ports.accept_until(bound, [&slots, &monitoring_slots], cut);
        tokio::select! {
            biased;
            told = &mut end => told?,
            error = taken.follow(&ports.handle, Some(&serve_taken)) => return Err(error.into()),
            _ = &mut clients => return Err("the client worker threads exited unexpectedly".into()),
        }
    }
    taken.stop_listening();
    drop(ports.dealer);
    host.stopping();
    // Clients do not retry a write that fails, so they are sent away while the member can still respond.
    stop_clients.send_replace(true);
    _ = tokio::time::timeout(FINISH_TIMEOUT, requests_finished(&ports.services)).await;
    shut_down(&settings.server, stop, drain(clients, stop_peers, peers)).await?;
    if let Some(exporter) = exporter {
        exporter.end().await;
    }
    info!("closed etcd server");
    Ok(())
}

/// The directory closes last, because a large response reads its values as it is sent.
async fn shut_down(
    config: &ServerConfig,
    stop: impl Future<Output = Option<DataDir>>,
    drain: impl Future<Output = Result<(), Box<dyn Error>>>,
) -> Result<(), Box<dyn Error>> {
    let data_dir = within_disk_timeout(config, stop).await?;
    drain.await?;
    if let Some(data_dir) = data_dir {
        within_disk_timeout(config, data_dir.release()).await?;
    }
    Ok(())
}

async fn within_disk_timeout<T>(config: &ServerConfig, work: impl Future<Output = T>) -> Result<T, String> {
    let limit = Duration::from_millis(config.engine().election_timeout_ms) + DISK_TIMEOUT;
    tokio::time::timeout(limit, work).await.map_err(|_| {
        let dir = config.data_dir.display();
        format!("writes to {dir} did not complete within {limit:?} of the shutdown; check the disk")
    })
}

/// Waits for the connections to close, but not for a frozen client.
async fn drain(
    clients: JoinHandle<bool>,
    stop_peers: watch::Sender<bool>,
    peers: JoinHandle<()>,
) -> Result<(), Box<dyn Error>> {
    stop_peers.send_replace(true);
    let drained = async {
        if !clients.await? {
            return Err("a client worker thread panicked".into());
        }
        peers.await?;
        Ok::<(), Box<dyn Error>>(())
    };
    match tokio::time::timeout(DRAIN_TIMEOUT, drained).await {
        Ok(ended) => ended?,
        Err(_) => warn!("timed out waiting for open requests to finish"),
    }
    Ok(())
}

async fn stop_requested(host: &impl Host, removed: oneshot::Receiver<()>) -> io::Result<()> {
    tokio::select! {
        biased;
        requested = host.stop_requested() => requested?,
        Ok(()) = removed => {}
    }
    Ok(())
}

async fn requests_finished(services: &Services) {
    loop {
        let was_busy = services.has_short_calls();
        tokio::time::sleep(QUIET).await;
        if !was_busy && !services.has_short_calls() {
            return;
        }
    }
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
    settings: &'a Settings,
    tls: Arc<Tls>,
    dealer: Dealer,
    memory: workers::RequestMemory,
    stopping: watch::Receiver<bool>,
}

impl<'a> ClientPorts<'a> {
    async fn start(
        settings: &'a Settings,
        tls: Arc<Tls>,
        (handle, dialer): (MemberHandle, Arc<DialPeers>),
        metrics: Arc<ServingMetrics>,
        stopping: watch::Receiver<bool>,
    ) -> io::Result<(ClientPorts<'a>, Workers)> {
        let ServerConfig { txn_ops_max, learner_serves_reads, request_bytes_max, .. } = settings.server;
        let service = grpc::service(handle.clone(), ServiceConfig { txn_ops_max, learner_serves_reads });
        let services = Arc::new(Services::of_clients(service, request_bytes_max, &metrics.calls).await);
        let memory = workers::RequestMemory::within(Arc::clone(handle.memory()));
        let spill = Spill::new(settings.server.data_dir.clone());
        let workers = Workers::start_within(&stopping, memory.clone(), Some(spill))?;
        let others = Arc::new(Others::new(dialer));
        tell_tasks(handle.metrics().registry(), workers.runtimes());
        let dealer = workers.dealer();
        Ok((
            ClientPorts { services, handle, others, metrics, settings, tls, dealer, memory, stopping },
            workers,
        ))
    }

    /// Opens the client ports and announces that the member is ready. Returns the limit on their connections.
    fn serve_clients(&self, clients: Vec<Bound>, http: Vec<Bound>, connections_max: usize) -> Arc<Semaphore> {
        if self.settings.has_profiles {
            info!(path = PROFILES, "pprof is enabled");
        }
        info!("ready to serve client requests");
        let slots = Arc::new(Semaphore::new(connections_max));
        self.accept(clients, if http.is_empty() { Traffic::All } else { Traffic::Grpc }, &slots);
        self.accept(http, Traffic::Http, &slots);
        info!(service = "", status = "SERVING", "grpc service status changed");
        slots
    }

    fn accept(&self, listeners: Vec<Bound>, traffic: Traffic, slots: &Arc<Semaphore>) {
        for bound in listeners {
            let port = Arc::new(self.port(&bound, traffic));
            self.dealer.accept(bound.listener, port, Arc::clone(slots), (self.stopping.clone(), None));
        }
    }

    /// Serves a socket that stays bound after `cut`.
    fn accept_until(
        &self,
        bound: &Bound,
        [client_slots, monitoring_slots]: [&Arc<Semaphore>; 2],
        cut: watch::Receiver<bool>,
    ) -> io::Result<JoinHandle<()>> {
        let (traffic, slots) =
            match bound.urls.iter().any(|url| self.settings.take_over_metrics_urls.contains(url)) {
                true => (Traffic::Monitoring, monitoring_slots),
                false => (Traffic::All, client_slots),
            };
        let (port, ends) = (Arc::new(self.port(bound, traffic)), (self.stopping.clone(), Some(cut)));
        Ok(self.dealer.accept(bound.duplicate()?, port, Arc::clone(slots), ends))
    }

    fn port(&self, bound: &Bound, traffic: Traffic) -> Port {
        let ClientPorts { settings, tls, .. } = self;
        announce(bound, traffic);
        let paths = match traffic {
            Traffic::All | Traffic::Http => Some(Paths::Clients),
            Traffic::Monitoring => Some(Paths::Monitoring),
            Traffic::Grpc => None,
        };
        let has_grpc = matches!(traffic, Traffic::All | Traffic::Grpc);
        Port {
            handshake: handshake(Side::Client, bound, tls),
            services: has_grpc.then(|| Arc::clone(&self.services)),
            http: paths.map(|paths| {
                let has_gateway = settings.has_gateway && paths == Paths::Clients;
                let gateway = has_gateway
                    .then(|| Gateway::new(Arc::clone(&self.services)).with_memory(self.memory.clone()));
                let (access, metrics) = (settings.access.clone(), Arc::clone(&self.metrics));
                let http = Http::new(paths, access, self.handle.clone(), metrics, gateway);
                let has_console = has_gateway && settings.access.console.is_served(bound.is_loopback());
                let console = has_console.then(|| Arc::clone(&self.others));
                let has_profiles = settings.has_profiles && paths == Paths::Clients;
                Arc::new(Site::Member(Box::new(http.with_profiles(has_profiles).with_console(console))))
            }),
            limits: workers::limits(settings.calls_max, pings(settings)),
            is_audited: settings.auth.is_audited,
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
        let handshake = handshake(Side::Peer, &bound, &encryption.peers);
        let (services, http) = (Some(Arc::clone(&services)), Some(Arc::clone(&http)));
        (
            bound.listener,
            Arc::new(Port { handshake, services, http, limits: peers::LIMITS, is_audited: false }),
        )
    };
    listeners.into_iter().map(port).collect()
}

fn handshake(side: Side, bound: &Bound, tls: &Arc<Tls>) -> Handshake {
    Handshake::new(side, bound.is_plain(), bound.is_tls().then(|| Arc::clone(tls)))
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
    let address = bound.address();
    if bound.is_plain() {
        warn!(traffic, address, "serving client traffic insecurely; this is strongly discouraged!");
    }
    if bound.is_tls() {
        info!(traffic, address, "serving client traffic securely");
    }
}
