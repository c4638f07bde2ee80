//! The gateway: a round-robin TCP proxy in front of the members. It does not inspect traffic or terminate TLS.

use crate::signals::asked_to_stop;
use crate::systemd;
use detcd_member::clock::RealClock;
use detcd_member::peer::race::first_success;
use detcd_member::url::Url;
use detcd_net::dial::DIAL_TIMEOUT;
use detcd_net::listen::{self, Acceptor, Bound};
use detcd_net::stream::Socket;
use detcd_net::tcp;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::io::copy_bidirectional;
use tokio::net::{TcpStream, lookup_host};
use tokio::sync::watch;
use tracing::{info, warn};

/// See the module.
pub(crate) struct Settings {
    pub(crate) listen: Url,
    /// As `host:port`.
    pub(crate) endpoints: Vec<String>,
    /// How long one that could not be reached is passed over.
    pub(crate) retry_delay: Duration,
}

struct Gateway {
    endpoints: Vec<Arc<Endpoint>>,
    next: AtomicUsize,
    retry_delay: Duration,
}

struct Endpoint {
    address: String,
    /// When it could not be reached.
    failed: Mutex<Option<Instant>>,
}

/// Serves until a signal asks to stop, which ends the connections, too.
pub(crate) async fn serve(settings: Settings) -> Result<(), String> {
    let Settings { listen, endpoints, retry_delay } = settings;
    check(&listen.address(), &endpoints).await?;
    let bound = listen::bind("listen-addr", &[listen], false).await.map_err(|error| error.to_string())?;
    info!(?endpoints, "ready to proxy client requests");
    systemd::ready();
    let endpoint = |address| Arc::new(Endpoint { address, failed: Mutex::new(None) });
    let endpoints = endpoints.into_iter().map(endpoint).collect();
    let gateway = Arc::new(Gateway { endpoints, next: AtomicUsize::new(0), retry_delay });
    // Kept for as long as connections are taken.
    let (_stop, stopping) = watch::channel(false);
    for Bound { listener, .. } in bound {
        let (gateway, mut acceptor) = (Arc::clone(&gateway), Acceptor::new(listener, stopping.clone()));
        tokio::spawn(async move {
            while let Some((client, _)) = acceptor.next().await {
                tokio::spawn(Arc::clone(&gateway).pass_on(client));
            }
        });
    }
    let signal = asked_to_stop().await.map_err(|error| error.to_string())?;
    info!(signal, "received signal; shutting down");
    Ok(())
}

/// One that leads back here would call itself for ever.
async fn check(listen: &str, endpoints: &[String]) -> Result<(), String> {
    let here = addresses(listen).await?;
    for endpoint in endpoints {
        if let Some(same) = addresses(endpoint).await?.iter().find(|address| here.contains(address)) {
            return Err(format!(
                "SRV or endpoint ({endpoint}->{same}) should not resolve to the gateway listen addr ({listen})"
            ));
        }
    }
    Ok(())
}

async fn addresses(of: &str) -> Result<Vec<SocketAddr>, String> {
    let found = lookup_host(of).await;
    Ok(found.map_err(|error| format!("failed to resolve {of}: {error}"))?.collect())
}

impl Gateway {
    async fn pass_on(self: Arc<Gateway>, mut client: Socket) {
        if let Some(mut member) = self.reach().await {
            // An error is one side's own: it is gone, and so is the connection.
            _ = copy_bidirectional(&mut client, &mut member).await;
        }
    }

    /// The next endpoint that can be reached. Where all are passed over, one of them may be back.
    async fn reach(&self) -> Option<TcpStream> {
        let first = self.next.fetch_add(1, Ordering::Relaxed);
        let count = self.endpoints.len();
        let in_turn =
            (0..count).map(|number| Arc::clone(&self.endpoints[first.wrapping_add(number) % count]));
        let (well, failed): (Vec<_>, Vec<_>) =
            in_turn.partition(|endpoint| !endpoint.has_failed_within(self.retry_delay));
        let attempt = |endpoint: Arc<Endpoint>| async move {
            // A task of its own, so that an attempt that loses the race still deactivates its endpoint when it times out.
            tokio::spawn(endpoint.connect(self.retry_delay)).await.ok().flatten().ok_or(())
        };
        first_success(&RealClock::start(), well.into_iter().chain(failed).map(attempt).collect()).await.ok()
    }
}

impl Endpoint {
    async fn connect(self: Arc<Endpoint>, retry_delay: Duration) -> Option<TcpStream> {
        let connected = tcp::connect(&self.address, DIAL_TIMEOUT).await;
        let was_active = self.note(connected.is_err().then(Instant::now));
        if was_active && let Err(error) = &connected {
            warn!(address = self.address, interval = ?retry_delay, %error, "deactivated endpoint");
        }
        connected.ok()
    }

    fn has_failed_within(&self, time: Duration) -> bool {
        self.failed.lock().expect("no panic while it is held").is_some_and(|at| at.elapsed() < time)
    }

    /// Records the outcome of an attempt. Returns whether the endpoint was active before it.
    fn note(&self, failed: Option<Instant>) -> bool {
        let before = std::mem::replace(&mut *self.failed.lock().expect("no panic while it is held"), failed);
        before.is_none()
    }
}
