//! The archiver's Prometheus metrics, and the listener that serves them.

use super::time::now_ms;
use crate::remote::error::Error;
use detcd_member::metrics::Names;
use detcd_telemetry::metrics::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use prometheus::{IntCounter, IntGauge, Registry, TextEncoder};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// With the timeout, this keeps idle connections from using up the archiver's file descriptors.
const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Metrics {
    registry: Registry,
    /// The times that the two ages count from. They start at 0, so that alerts fire until a backup exists.
    pub(super) restorable_ms: AtomicI64,
    pub(super) snapshot_ms: AtomicI64,
    ages: [IntGauge; 2],
    pub(super) revision: IntGauge,
    pub(super) failures: IntCounter,
    pub(super) gaps: IntCounter,
}

impl Metrics {
    pub(super) fn new() -> Metrics {
        let registry = Registry::new();
        let names = Names(&registry);
        Metrics {
            restorable_ms: AtomicI64::new(0),
            snapshot_ms: AtomicI64::new(0),
            ages: [
                names.gauge(
                    "detcd_backup_age_seconds",
                    "Age of the newest state that the archive can restore.",
                ),
                names
                    .gauge("detcd_backup_snapshot_age_seconds", "Age of the newest snapshot in the archive."),
            ],
            revision: names
                .gauge("detcd_backup_revision", "The newest revision that the archive can restore."),
            failures: names.counter(
                "detcd_backup_failures_total",
                "Total failures to archive changes or snapshots, or to trim.",
            ),
            gaps: names
                .counter("detcd_backup_gaps_total", "Total new chains begun because changes were lost."),
            registry,
        }
    }

    fn respond<B>(&self, request: &Request<B>) -> Result<Response<String>, hyper::http::Error> {
        if request.uri().path() != "/metrics" {
            return Response::builder().status(404).body("404 page not found\n".to_owned());
        }
        for (age, since_ms) in self.ages.iter().zip([&self.restorable_ms, &self.snapshot_ms]) {
            age.set((now_ms() - since_ms.load(Ordering::Relaxed)).max(0) / 1000);
        }
        let text = TextEncoder::new().encode_to_string(&self.registry.gather()).expect("the names are valid");
        Response::builder().header("content-type", CONTENT_TYPE).body(text)
    }

    /// Serves until the runtime ends.
    pub(super) async fn listen(self: Arc<Metrics>, address: SocketAddr) -> Result<(), Error> {
        let listener = TcpListener::bind(address).await;
        let listener =
            listener.map_err(|error| Error::Fatal(format!("cannot listen on {address}: {error}")))?;
        tokio::spawn(async move {
            let mut connections = JoinSet::new();
            loop {
                if connections.len() >= CONNECTIONS_MAX {
                    connections.join_next().await;
                }
                let Ok((socket, _)) = listener.accept().await else {
                    sleep(Duration::from_millis(100)).await;
                    continue;
                };
                let metrics = Arc::clone(&self);
                let service = service_fn(move |request| std::future::ready(metrics.respond(&request)));
                let served =
                    http1::Builder::new().keep_alive(false).serve_connection(TokioIo::new(socket), service);
                connections.spawn(timeout(CONNECTION_TIMEOUT, served));
            }
        });
        Ok(())
    }
}
