//! The archiver's Prometheus metrics, and the listener that serves them.

use detcd_archive::{Clock, Succession};
use detcd_member::metrics::Names;
use detcd_telemetry::metrics::CONTENT_TYPE;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use prometheus::{Registry, TextEncoder};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// With the timeout, this keeps idle connections from using up the archiver's file descriptors.
const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);

fn render(archiver: &Succession, clock: &dyn Clock) -> String {
    let (status, registry) = (archiver.status(), Registry::new());
    // An unknown age counts from 1970, so that alerts fire.
    let age_secs = |at_ms: Option<i64>| {
        at_ms.map_or(clock.wall_ms(), |at_ms| clock.monotonic_ms() - at_ms).max(0) / 1000
    };
    let (names, (revision, restorable_at_ms)) = (Names(&registry), status.restorable.unzip());
    let gauge = |name, help, value| names.gauge(name, help).set(value);
    gauge(
        "detcd_backup_age_seconds",
        "Age of the newest state that the archive can restore.",
        age_secs(restorable_at_ms),
    );
    gauge(
        "detcd_backup_snapshot_age_seconds",
        "Age of the newest snapshot in the archive.",
        age_secs(status.snapshot_at_ms),
    );
    gauge(
        "detcd_backup_revision",
        "The newest revision that the archive can restore.",
        revision.unwrap_or(0),
    );
    let counter = |name, help, value| names.counter(name, help).inc_by(value);
    counter(
        "detcd_backup_failures_total",
        "Total failed operations, damaged objects and clock faults.",
        status.failures,
    );
    counter("detcd_backup_gaps_total", "Total new chains begun because changes were lost.", status.gaps);
    counter(
        "detcd_backup_evictions_total",
        "Total early deletions because the storage was full.",
        status.evictions,
    );
    TextEncoder::new().encode_to_string(&registry.gather()).expect("the names are valid")
}

/// Serves until the runtime ends.
pub(super) async fn listen(
    address: SocketAddr,
    archiver: Arc<Succession>,
    clock: Arc<dyn Clock>,
) -> Result<(), String> {
    let listener =
        TcpListener::bind(address).await.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let respond = move |request: Request<_>| {
        std::future::ready(match request.uri().path() {
            "/metrics" => {
                Response::builder().header("content-type", CONTENT_TYPE).body(render(&archiver, &*clock))
            }
            _ => Response::builder().status(404).body("404 page not found\n".to_owned()),
        })
    };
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
            let (socket, service) = (TokioIo::new(socket), service_fn(respond.clone()));
            let served = http1::Builder::new().keep_alive(false).serve_connection(socket, service);
            connections.spawn(timeout(CONNECTION_TIMEOUT, served));
        }
    });
    Ok(())
}
