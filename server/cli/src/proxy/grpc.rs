//! The gRPC proxy server: forwards each request to the cluster (`forward`), and serves health and metrics endpoints.

use crate::signals::asked_to_stop;
use crate::systemd;
use detcd_frontend::acceptor::Port;
use detcd_frontend::acceptor::handshake::{Handshake, Side};
use detcd_frontend::connection::Pings;
use detcd_frontend::forward::{self, Forward};
use detcd_frontend::http::{ProxyPages, Site};
use detcd_frontend::services::Services;
use detcd_frontend::workers::{self, Workers};
use detcd_member::url::Url;
use detcd_net::listen::{self, Bound};
use detcd_net::resources::ConnectionLimits;
use detcd_net::tls::Tls;
use detcd_telemetry::metrics::{CallMetrics, tell_tasks};
use prometheus::Registry;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tracing::{info, warn};

/// How long open calls may take to end once a signal has come.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// See the module.
pub(crate) struct Settings {
    pub(crate) listen: Url,
    /// `--metrics-addr`.
    pub(crate) listen_metrics: Option<Url>,
    /// With clients.
    pub(crate) tls: Arc<Tls>,
    pub(crate) pings: Option<Pings>,
    pub(crate) calls_max: u32,
    /// The largest message of a request.
    pub(crate) request_bytes_max: usize,
    pub(crate) has_profiles: bool,
    /// Between two looks at who the cluster's members are.
    pub(crate) sync_interval: Option<Duration>,
    pub(crate) cluster: forward::Settings,
}

/// Serves until a signal asks to stop.
pub(crate) async fn serve(settings: Settings) -> Result<(), Box<dyn Error>> {
    let address = settings.listen.address();
    let clients = listen::bind("listen-addr", &[settings.listen], false).await?;
    let metrics = listen::bind("metrics-addr", settings.listen_metrics.as_slice(), false).await?;
    info!(address, "listening for gRPC proxy client requests");
    for tls in [&settings.tls, &settings.cluster.tls] {
        tokio::spawn(Arc::clone(tls).keep_current());
    }
    let cluster = Forward::new(settings.cluster);
    let counted = Registry::new();
    let calls = CallMetrics::new(&counted, false, Duration::MAX, None);
    let services = Arc::new(Services::of_cluster(cluster.clone(), settings.request_bytes_max, &calls));
    let (stop, stopping) = watch::channel(false);
    let workers = Workers::start(&stopping)?;
    tell_tasks(&counted, workers.runtimes());
    let pages = ProxyPages { cluster: cluster.clone(), counted, has_profiles: settings.has_profiles };
    let site = Arc::new(Site::Proxy(pages));
    let limits = workers::limits(settings.calls_max, settings.pings);
    let connections = ConnectionLimits::of_process();
    let clients = clients.into_iter().map(|bound| (bound, Some(Arc::clone(&services))));
    for (bound, services) in clients.chain(metrics.into_iter().map(|bound| (bound, None))) {
        let (handshake, http) = (handshake(&bound, &settings.tls), Some(Arc::clone(&site)));
        let slots =
            Semaphore::new(if services.is_some() { connections.clients } else { connections.monitoring });
        let port = Port { handshake, services, http, limits, is_audited: false };
        workers.accept(bound.listener, Arc::new(port), Arc::new(slots), stopping.clone());
    }
    if let Some(interval) = settings.sync_interval {
        tokio::spawn(cluster.clone().follow_members(interval));
    }
    tokio::spawn(cluster.stay_registered());
    info!(address, "started gRPC proxy");
    systemd::ready();
    let signal = asked_to_stop().await?;
    info!(signal, "received signal; shutting down");
    systemd::stopping();
    stop.send_replace(true);
    match timeout(DRAIN_MAX, workers.ended()).await {
        Ok(true) => {}
        Ok(false) => return Err("a worker thread did not shut down cleanly".into()),
        Err(_) => warn!("timed out waiting for in-flight requests to finish"),
    }
    info!(address, "stop listening gRPC proxy client requests");
    Ok(())
}

fn handshake(bound: &Bound, tls: &Arc<Tls>) -> Handshake {
    Handshake::new(Side::Client, bound.is_plain(), bound.is_tls().then(|| Arc::clone(tls)))
}
