//! `detcd`: one member as a process.

use crate::{check_config, ctl, migrate, restore};
use detcd_embed::bootstrap::first_start;
use detcd_embed::jwt::signed_tokens;
use detcd_embed::passwords::Bcrypt;
use detcd_embed::reader_threads::ReaderThreads;
use detcd_embed::serve::{self, Encryption, Listeners, Started};
use detcd_embed::{initial_flags, notices, start_line};
use detcd_flags::{self as flags, AuthSettings, FirstMembers, Invocation, Settings};
use detcd_member::audit::Audit;
use detcd_member::callers::Callers;
use detcd_member::clock::{Clock, RealClock};
use detcd_member::config::ServerConfig;
use detcd_member::disk::log_dir;
use detcd_member::disk::real::RealDisk;
use detcd_member::disk::wal::SEGMENT_BYTES;
use detcd_member::handle::MemberHandle;
use detcd_member::member::{self, Deps, Member, MemberError, StartError};
use detcd_member::metrics::Metrics;
use detcd_member::peer::grpc::{GrpcTransport, PeerService};
use detcd_member::scrub;
use detcd_member::wire;
use detcd_net::dial::DialPeers;
use detcd_net::{peer_urls, resources};
use detcd_telemetry::audit_log::AuditLog;
use detcd_telemetry::logging::{self, LeastLevel};
use std::error::Error;
use std::fs::File;
use std::hash::{BuildHasher, Hasher, RandomState};
use std::io::{self, Read};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::{error, warn};

/// How often a member that is not ready logs what it waits for.
const WAITING_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    if let Some(ended) = ctl::run_if_called(std::env::args_os(), seed) {
        return ended;
    }
    let mut arguments = std::env::args().skip(1).peekable();
    if arguments.next_if(|first| first == "restore").is_some() {
        return restore::run(arguments, seed());
    }
    if arguments.next_if(|first| first == "migrate").is_some() {
        return migrate::run(arguments);
    }
    if arguments.next_if(|first| first == "verify").is_some() {
        return migrate::run_verify(arguments);
    }
    // A variable that is not UTF-8 can be no flag's: its name would be unknown either way.
    let environment = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.to_string_lossy().into_owned())));
    let settings = match flags::parse(arguments, environment, read_config_file) {
        Ok(Invocation::Run(settings)) => *settings,
        Ok(Invocation::Print(text)) => {
            print!("{text}");
            return ExitCode::SUCCESS;
        }
        Ok(Invocation::Check(settings)) => return check_config::run(*settings),
        Err(refusal) => {
            for notice in &refusal.notices {
                eprintln!("{notice}");
            }
            eprintln!("{refusal}");
            if let Some(name) = std::env::args().nth(1).and_then(|word| ctl::command_named(&word)) {
                eprintln!("did you mean `detcd ctl {name}`?");
            }
            return ExitCode::from(refusal.exit_code);
        }
    };
    let level = match logging::start(&settings.log) {
        Ok(level) => level,
        Err(error) => {
            eprintln!("{error}");
            return ExitCode::FAILURE;
        }
    };
    let ended = serve(settings, level);
    logging::finish();
    ended
}

fn serve(settings: Settings, level: LeastLevel) -> ExitCode {
    start_line::log(&settings);
    for notice in &settings.notices {
        notices::log(notice);
    }
    resources::raise_descriptor_limit();
    resources::check_memory_limit(settings.server.quota_bytes);
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            error!(%error, "failed to start the runtime");
            return ExitCode::FAILURE;
        }
    };
    let _level = runtime.spawn(level.follow_signals());
    match runtime.block_on(run(settings)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            error!(%error, "failed to run the member");
            ExitCode::FAILURE
        }
    }
}

/// No more than is looked at, and one byte that says whether there is more: the path may be a device.
fn read_config_file(path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(flags::CONFIG_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Starts the member and serves it until a signal asks to stop.
async fn run(mut settings: Settings) -> Result<(), Box<dyn Error>> {
    let listeners = Listeners::bind(&settings).await?;
    let encryption = Encryption::of(&settings)?;
    if !settings.server.data_dir.join("member/meta").exists() {
        peer_urls::match_advertised(&mut settings.server, peer_urls::RESOLVE_MAX).await;
    }
    let config = &settings.server;
    detcd_embed::restore::take_over(config, seed()).await?;
    let clock: Arc<dyn Clock> = Arc::new(RealClock::start());
    let metrics = Metrics::new();
    let dialer = Arc::new(DialPeers::new(Arc::clone(&encryption.peers), settings.local_address)?);
    let callers = Arc::new(callers(&settings.auth, Arc::clone(&clock))?);
    metrics.tasks.call_slow_after(settings.slow_turn_after);
    let deps = Deps {
        disk: Arc::new(disk(config, &metrics)?),
        clock: Arc::clone(&clock),
        transport: Arc::new(GrpcTransport::new(
            clock,
            Arc::<DialPeers>::clone(&dialer),
            Arc::clone(&metrics.peers),
        )),
        encode_events: wire::encode_batch,
        readers: Arc::new(ReaderThreads::start("reads")?),
        callers,
        metrics,
        observer: None,
    };
    let member = start(&settings, deps, &dialer, &listeners).await?;
    let ids = (member.handle().cluster_id(), member.handle().member_id());
    for ignored in initial_flags::ignored(config, &settings.flags_given, ids, member.membership()) {
        ignored.warn();
    }
    let wal_dir = config.wal_dir.as_deref();
    if let Some(found) = wal_dir.and_then(|wal_dir| log_dir::found_elsewhere(&config.data_dir, wal_dir)) {
        warn!(wal_dir = %found.display(), "--wal-dir is ignored: the log of this member is already elsewhere");
    }
    let handle = member.handle();
    let peer_service = PeerService::new(member.peer_inbox());
    let (stop, stop_asked) = oneshot::channel();
    let (tell_removed, removed) = oneshot::channel();
    let damaged = scrub::damage_found(handle.clone(), member.files_at_rest(), settings.scrub_interval_ms);
    let supervisor = tokio::spawn(supervise(member, damaged, stop_asked, tell_removed));
    let started = Started {
        removed,
        ready: wait_until_ready(handle.clone()),
        handle,
        peer_service,
        dialer,
        stop: async move {
            if stop.send(()).is_ok() && supervisor.await.is_err() {
                error!("the member did not stop in order");
            }
        },
    };
    serve::serve(&settings, listeners, encryption, started).await
}

fn disk(config: &ServerConfig, metrics: &Metrics) -> io::Result<RealDisk> {
    let disk = RealDisk::start(Arc::clone(&metrics.disk))?.with_log_dir(config.wal_dir.clone());
    if !config.is_without_syncs {
        return Ok(disk);
    }
    warn!("--unsafe-no-fsync: what was acknowledged may be lost when this machine fails");
    Ok(disk.without_syncs())
}

/// Starts what the data directory holds. Only where that is nothing the flags matter that say what it begins with.
async fn start(
    settings: &Settings,
    deps: Deps,
    dialer: &DialPeers,
    listeners: &Listeners,
) -> Result<Member, Box<dyn Error>> {
    let (engine, data_dir) = (settings.server.engine(), settings.server.data_dir.clone());
    let started = match settings.is_survivor {
        false => member::restart(engine, data_dir, SEGMENT_BYTES, deps.clone(), seed()).await,
        true => member::survive(engine, data_dir, SEGMENT_BYTES, deps.clone(), seed()).await,
    };
    match started {
        Err(StartError::NotBegun { dir }) => {
            if settings.is_survivor {
                let data_dir = dir.display();
                warn!(%data_dir, "--force-new-cluster found no data to go on with: this is a first start, as without it");
            }
            first_start(settings, deps, dialer, &listeners.peers, seed()).await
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

/// How clients prove who they are, by these flags.
fn callers(settings: &AuthSettings, clock: Arc<dyn Clock>) -> Result<Callers, Box<dyn Error>> {
    let passwords = Arc::new(Bcrypt::start(settings.bcrypt_cost)?);
    let callers = Callers::new(clock, passwords, settings.token_ttl_secs, signed_tokens(&settings.tokens)?);
    let audit = settings.is_audited.then(|| Arc::new(AuditLog) as Arc<dyn Audit>);
    Ok(callers.with_lockout(settings.lockout_ms).with_audit(audit))
}

async fn wait_until_ready(handle: MemberHandle) {
    let mut serves = std::pin::pin!(handle.serves());
    let is_ready = loop {
        if let Ok(is_ready) = tokio::time::timeout(WAITING_LOG_INTERVAL, &mut serves).await {
            break is_ready;
        }
        let status = handle.status();
        let error = match status.leader {
            None => {
                "waiting for a leader; a majority of the members must be running and reachable".to_owned()
            }
            Some(leader) => format!("waiting to catch up with leader {leader}"),
        };
        warn!(
            local_member_id = %handle.member_id(),
            applied_index = status.applied,
            error,
            "failed to publish local member to cluster through raft"
        );
    };
    if !is_ready {
        // The member ended first, and its supervisor ends the process.
        std::future::pending::<()>().await;
    }
}

/// Stops the member when asked. One that was removed asks for that, and leaves with 0 as etcd does: whoever starts what
/// failed again is not to start it. One that cannot go on ends the process at once: what its disk holds is read again by
/// the next start, and nothing that happens meanwhile could be believed.
async fn supervise(
    mut member: Member,
    damaged: impl Future<Output = MemberError>,
    mut stop_asked: oneshot::Receiver<()>,
    removed: oneshot::Sender<()>,
) {
    let failure = tokio::select! {
        biased;
        failure = member.failed() => Some(failure),
        failure = damaged => Some(failure),
        _ = &mut stop_asked => None,
    };
    match failure {
        None => {}
        Some(failure @ MemberError::Removed) => {
            warn!(error = %failure, "server error");
            warn!("data-dir used by this member must be removed");
            // Whoever is not there to hear of it is ending the process already.
            if removed.send(()).is_ok() {
                drop(stop_asked.await);
            }
        }
        Some(failure) => {
            error!(%failure, "the member cannot go on");
            logging::finish();
            std::process::exit(1);
        }
    }
    member.stop().await;
}

/// Different at every start: the keys of the standard library's hasher come from the operating system.
fn seed() -> u64 {
    RandomState::new().build_hasher().finish()
}
