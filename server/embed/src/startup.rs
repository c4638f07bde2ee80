//! Builds a member's real dependencies and starts it from its data directory.

use crate::bootstrap::first_start;
use crate::jwt::signed_tokens;
use crate::passwords::Bcrypt;
use crate::reader_threads::{Priority, ReaderThreads};
use crate::{initial_flags, restore};
use detcd_flags::{AuthSettings, FirstMembers, Settings};
use detcd_frontend::peers::serve_repair;
use detcd_member::audit::Audit;
use detcd_member::callers::Callers;
use detcd_member::clock::{Clock, RealClock};
use detcd_member::config::ServerConfig;
use detcd_member::disk::real::RealDisk;
use detcd_member::disk::wal::SEGMENT_BYTES;
use detcd_member::disk::{Disk, log_dir};
use detcd_member::member::{Deps, Member, Options, StartError};
use detcd_member::metrics::Metrics;
use detcd_member::peer::grpc::GrpcTransport;
use detcd_member::wire;
use detcd_net::dial::DialPeers;
use detcd_net::listen::Bound;
use detcd_net::tls::Tls;
use detcd_net::{peer_urls, resources};
use detcd_telemetry::audit_log::AuditLog;
use futures_util::future::LocalBoxFuture;
use std::error::Error;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tracing::{info, warn};

pub(crate) fn disk(config: &ServerConfig, metrics: &Metrics) -> io::Result<RealDisk> {
    let disk = RealDisk::start(Arc::clone(&metrics.disk))?.with_log_dir(config.wal_dir.clone());
    if !config.is_without_syncs {
        return Ok(disk);
    }
    warn!("--unsafe-no-fsync: acknowledged writes may be lost if this machine fails");
    Ok(disk.without_syncs())
}

type MemberWithDialer = (Member, Arc<DialPeers>);

/// Starts the member, and returns it with the dialer of its peers.
pub(crate) fn start<'a>(
    settings: &'a mut Settings,
    disk: Arc<dyn Disk>,
    metrics: Metrics,
    peer_tls: &'a Arc<Tls>,
    peer_listeners: &'a [Bound],
) -> LocalBoxFuture<'a, Result<MemberWithDialer, Box<dyn Error>>> {
    Box::pin(async move {
        if !settings.server.data_dir.join("member/meta").exists() {
            peer_urls::match_advertised(&mut settings.server, peer_urls::RESOLVE_MAX).await;
        }
        let config = &settings.server;
        Box::pin(restore::take_over(config, seed())).await?;
        let clock: Arc<dyn Clock> = Arc::new(RealClock::start());
        let dialer = DialPeers::new(Arc::clone(peer_tls), settings.local_address)?;
        let dialer =
            Arc::new(dialer.with_election_timeout(Duration::from_millis(config.election_timeout_ms)));
        let callers = Arc::new(callers(&settings.auth, Arc::clone(&clock))?);
        metrics.tasks.call_slow_after(settings.slow_turn_after);
        let transport = GrpcTransport::new(
            Arc::clone(&clock),
            Arc::<DialPeers>::clone(&dialer),
            Arc::clone(&metrics.peers),
        );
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
        let member = tokio::select! {
            biased;
            member = Box::pin(restart_or_bootstrap(settings, deps, &dialer, peer_listeners)) => member?,
            () = serve_repair(peer_listeners, peer_tls, starting) => unreachable!("it serves until it is dropped"),
        };
        let ids = (member.handle().cluster_id(), member.handle().member_id());
        for ignored in initial_flags::ignored(config, &settings.flags_given, ids, member.membership()) {
            ignored.warn();
        }
        if ids.1.is_witness() {
            info!("this member is a witness: it votes, but stores no data and serves no clients");
        } else if settings.initial_witness.as_ref() == Some(&config.name) {
            warn!(
                "--initial-cluster-witness is ignored: this is a data member; remove it, and add a witness instead"
            );
        }
        let wal_dir = config.wal_dir.as_deref();
        if let Some(found) = wal_dir.and_then(|wal_dir| log_dir::found_elsewhere(&config.data_dir, wal_dir)) {
            warn!(wal_dir = %found.display(), "--wal-dir is ignored: this member's WAL is already in another directory");
        }
        Ok((member, dialer))
    })
}

fn member_options(settings: &Settings) -> Options {
    let (budget_bytes, available_bytes) = (settings.memory_budget_bytes, resources::available_memory_bytes());
    if budget_bytes.zip(available_bytes).is_some_and(|(budget, available)| budget > available) {
        warn!(
            budget_bytes,
            available_bytes, "--memory-budget-bytes exceeds the cgroup limit or the host's memory"
        );
    }
    let mut options = Options::default();
    options.memory_budget_bytes = budget_bytes.or(available_bytes);
    options.catch_up_entries =
        settings.flags_given.contains("snapshot-catchup-entries").then_some(settings.catchup_entries);
    options.leader_priority = settings.leader_priority;
    options.is_on_standby = detcd_frontend::standby::is_marked(&settings.server.data_dir);
    info!(budget_bytes = options.memory_budget_bytes, "set the memory budget");
    options
}

/// The bootstrap flags apply only if the data directory is empty.
async fn restart_or_bootstrap(
    settings: &Settings,
    deps: Deps,
    dialer: &DialPeers,
    peer_listeners: &[Bound],
) -> Result<Member, Box<dyn Error>> {
    let (engine, data_dir) = (settings.server.engine(), settings.server.data_dir.clone());
    let options = member_options(settings);
    let started = match settings.is_survivor {
        false => options.restart(engine, data_dir, SEGMENT_BYTES, deps.clone(), seed()).await,
        true => options.survive(engine, data_dir, SEGMENT_BYTES, deps.clone(), seed()).await,
    };
    match started {
        Err(StartError::NotBegun { dir }) => {
            if settings.is_survivor {
                warn!(data_dir = %dir.display(), "--force-new-cluster is ignored: the data directory is empty");
            }
            Box::pin(first_start(settings, options, deps, dialer, peer_listeners, seed())).await
        }
        restarted => {
            let restarted = restarted?;
            if matches!(settings.first_members, FirstMembers::Registered(_)) {
                warn!("discovery token is ignored since cluster already initialized; valid logs are found");
            }
            Ok(restarted)
        }
    }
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
