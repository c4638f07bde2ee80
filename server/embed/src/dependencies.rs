//! Builds a member's real disk, clock, transport and authentication.

use crate::jwt::signed_tokens;
use crate::passwords::Bcrypt;
use crate::reader_threads::{Priority, ReaderThreads};
use detcd_flags::{AuthSettings, Settings};
use detcd_member::audit::Audit;
use detcd_member::callers::Callers;
use detcd_member::clock::{Clock, RealClock};
use detcd_member::config::ServerConfig;
use detcd_member::disk::Disk;
use detcd_member::disk::real::RealDisk;
use detcd_member::member::Deps;
use detcd_member::metrics::Metrics;
use detcd_member::peer::grpc::{GrpcTransport, StartingService};
use detcd_member::wire;
use detcd_net::dial::DialPeers;
use detcd_net::tls::Tls;
use detcd_telemetry::audit_log::AuditLog;
use std::error::Error;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tracing::warn;

/// With the dialer of the peers, and the service that they can call before the member has started.
pub(crate) type Dependencies = (Deps, Arc<DialPeers>, StartingService);

pub(crate) fn disk(config: &ServerConfig, metrics: &Metrics) -> io::Result<RealDisk> {
    let disk = RealDisk::start(Arc::clone(&metrics.disk))?.with_log_dir(config.wal_dir.clone());
    if !config.is_without_syncs {
        return Ok(disk);
    }
    warn!("--unsafe-no-fsync: acknowledged writes may be lost if this machine fails");
    Ok(disk.without_syncs())
}

pub(crate) fn dialer(settings: &Settings, peer_tls: &Arc<Tls>) -> Result<DialPeers, String> {
    let dialer = DialPeers::new(Arc::clone(peer_tls), settings.local_address)?;
    Ok(dialer.with_election_timeout(Duration::from_millis(settings.server.election_timeout_ms)))
}

pub(crate) fn dependencies(
    settings: &Settings,
    disk: Arc<dyn Disk>,
    metrics: Metrics,
    peer_tls: &Arc<Tls>,
) -> Result<Dependencies, Box<dyn Error>> {
    let config = &settings.server;
    let clock: Arc<dyn Clock> = Arc::new(RealClock::start());
    let dialer = Arc::new(dialer(settings, peer_tls)?);
    let callers = Arc::new(callers(&settings.auth, Arc::clone(&clock))?);
    metrics.tasks.call_slow_after(settings.slow_turn_after);
    let transport =
        GrpcTransport::new(Arc::clone(&clock), Arc::<DialPeers>::clone(&dialer), Arc::clone(&metrics.peers));
    let starting = transport.starting_service();
    let others = config.initial_cluster.iter().filter(|(name, _)| **name != config.name);
    let peer_urls = others.map(|(_, urls)| urls.iter().map(ToString::to_string).collect());
    let deps = Deps {
        disk,
        clock,
        transport: Arc::new(transport.with_configured_peers(peer_urls)),
        encode_events: wire::encode_batch,
        readers: Arc::new(ReaderThreads::start("reads", Priority::Low)?),
        callers,
        metrics,
        observer: None,
    };
    Ok((deps, dialer, starting))
}

fn callers(settings: &AuthSettings, clock: Arc<dyn Clock>) -> Result<Callers, Box<dyn Error>> {
    let passwords = Arc::new(Bcrypt::start(settings.bcrypt_cost)?);
    let callers = Callers::new(clock, passwords, settings.token_ttl_secs, signed_tokens(&settings.tokens)?);
    let audit = settings.is_audited.then(|| Arc::new(AuditLog) as Arc<dyn Audit>);
    Ok(callers.with_lockout(settings.lockout_ms).with_audit(audit))
}

/// A new seed for each call. The standard library's hasher takes its keys from the operating system.
pub fn seed() -> u64 {
    RandomState::new().build_hasher().finish()
}
