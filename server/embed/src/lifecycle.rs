//! Runs one member from its settings until it stops. The binary and [`Cluster`](crate::Cluster) both use this path.

use crate::description::Description;
use crate::serve::{self, Encryption, Listeners, Started};
use crate::{bootstrap, dependencies, notices, start_line, startup};
use detcd_flags::{CONFIG_FILE_BYTES_MAX, Settings};
use detcd_member::disk::Disk;
use detcd_member::disk::data_dir::DataDir;
use detcd_member::handle::MemberHandle;
use detcd_member::member::{Member, MemberError};
use detcd_member::metrics::Metrics;
use detcd_member::observation::doctor;
use detcd_member::observation::timekeeper::Timekeeper;
use detcd_member::peer::grpc::PeerService;
use detcd_member::scrub;
use futures_util::future::{BoxFuture, FutureExt, select};
use std::error::Error;
use std::fs::File;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tracing::warn;

pub use dependencies::seed;
pub use serve::Host;

/// How often a member that is not ready logs what it waits for.
const WAITING_LOG_INTERVAL: Duration = Duration::from_secs(5);
/// How long saving the times of revisions may delay the transfer of leadership at a stop.
const SAVE_TIMEOUT: Duration = Duration::from_millis(500);

/// Why a member stopped without being asked to.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// It could not start, or could not serve a socket.
    #[error("{0}")]
    Serve(Box<dyn Error>),
    /// Its state can no longer be trusted. The host must stop its tasks at once; the next start recovers from disk.
    #[error(transparent)]
    Fatal(MemberError),
}

/// A member that has not touched its sockets or files yet.
#[derive(Debug)]
pub struct Launch {
    settings: Settings,
    metrics: Metrics,
    disk: Arc<dyn Disk>,
}

impl Launch {
    /// Logs the settings and starts the disk thread.
    pub fn new(settings: Settings) -> io::Result<Launch> {
        start_line::log(&settings);
        settings.notices.iter().for_each(notices::log);
        let metrics = Metrics::new();
        let disk = Arc::new(dependencies::disk(&settings.server, &metrics)?);
        Ok(Launch { settings, metrics, disk })
    }

    /// The member's disk. A host that outlives an aborted member closes it to wait for the writes still queued.
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::clone(&self.disk)
    }

    /// Serves until the host requests a stop or the member is removed from its cluster.
    ///
    /// It spawns tasks that end only with the runtime, so each member needs a runtime of its own.
    pub async fn run(self, host: &impl Host) -> Result<(), RunError> {
        let (tell_failure, failure) = oneshot::channel();
        tokio::select! {
            biased;
            Ok(failure) = failure => Err(RunError::Fatal(failure)),
            served = self.serve(host, tell_failure) => served.map_err(RunError::Serve),
        }
    }

    async fn serve(
        self,
        host: &impl Host,
        tell_failure: oneshot::Sender<MemberError>,
    ) -> Result<(), Box<dyn Error>> {
        let Launch { mut settings, metrics, disk } = self;
        let listeners = Listeners::bind(&settings).await?;
        let encryption = Encryption::of(&settings)?;
        let (member, dialer) = startup::start(
            &mut settings,
            disk,
            metrics,
            &encryption.peers,
            &listeners.peers,
            host.can_restart(),
        )
        .await?;
        let handle = member.handle();
        let secure = match crate::root_password::prepare(&settings, member.handle()) {
            Ok(secure) => secure,
            Err(error) => {
                member.stop().await;
                return Err(error.into());
            }
        };
        let sides = [&encryption.clients, &encryption.peers].map(Arc::clone);
        let take_over_urls = settings.take_over_urls();
        doctor::attach(
            &handle,
            Box::new(Description { flags: settings.review(), sides, take_over_urls }),
            member.files_at_rest(),
        );
        let peer_service = PeerService::new(member.peer_inbox());
        let (stop, stop_requested) = oneshot::channel();
        let (tell_removed, removed) = oneshot::channel();
        let corrupt = match settings.scrub_interval_ms {
            0 if !settings.flags_given.contains("corrupt-check-time") => {
                scrub::run(handle.clone(), member.files_at_rest(), None)
            }
            interval_ms => scrub::damage_found(handle.clone(), member.files_at_rest(), interval_ms),
        };
        let moved = Box::pin(member.files_at_rest().moved().map(MemberError::from));
        let fault = Box::pin(async { select(corrupt, moved).await.factor_first().0 });
        let rejoins = Box::pin(bootstrap::may_return(&settings, handle.member_id(), Arc::clone(&dialer)));
        let supervisor =
            tokio::spawn(supervise(member, fault, rejoins, stop_requested, tell_removed, tell_failure));
        let started = Started {
            removed,
            ready: wait_until_ready(handle.clone()).then(|()| Box::pin(secure)),
            handle,
            peer_service,
            dialer,
            stop: async move {
                _ = stop.send(());
                supervisor.await.inspect_err(|_| tracing::error!("the member did not stop cleanly")).ok()?
            },
        };
        Box::pin(serve::serve(&settings, listeners, encryption, started, host)).await
    }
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
        // The member ended first, and its supervisor reports why.
        std::future::pending::<()>().await;
    }
}

/// Stops the member on request. Removal is a clean stop, as in etcd, so that a service manager does not restart the member.
/// Returns the data directory if it is still open.
fn supervise(
    mut member: Member,
    fault: BoxFuture<'static, MemberError>,
    rejoins: BoxFuture<'static, bool>,
    mut stop_requested: oneshot::Receiver<()>,
    removed: oneshot::Sender<()>,
    failed: oneshot::Sender<MemberError>,
) -> BoxFuture<'static, Option<DataDir>> {
    Box::pin(async move {
        let timekeeper = Timekeeper::load(&member.handle(), member.files_at_rest()).await;
        let mut missing_files = scrub::MissingFiles::new(member.handle(), member.files_at_rest());
        let failure = tokio::select! {
            biased;
            failure = member.failed() => Some(failure),
            failure = fault => Some(failure),
            _ = &mut stop_requested => None,
            () = timekeeper.run() => unreachable!("it runs until it is dropped"),
            never = missing_files.run() => match never {},
        };
        if matches!(failure, Some(MemberError::Removed)) && rejoins.await {
            // This marks the directory, which the next start sets aside.
            member.stop().await;
            _ = failed.send(MemberError::Removed);
            return None;
        }
        match failure {
            None => {
                _ = tokio::time::timeout(SAVE_TIMEOUT, timekeeper.save()).await;
                missing_files.before_stop().await;
            }
            Some(failure @ MemberError::Removed) => {
                warn!(error = %failure, "server error");
                warn!("data-dir used by this member must be removed");
                // If nothing receives this, the member is already stopping.
                if removed.send(()).is_ok() {
                    drop(stop_requested.await);
                }
            }
            Some(failure) => {
                if matches!(failure, MemberError::Disk(_)) {
                    missing_files.after_disk_error().await;
                }
                _ = failed.send(failure);
                // Keep the data directory locked, and do not let a concurrent stop finish as if it were clean.
                std::future::pending::<()>().await;
            }
        }
        Some(member.stop_tasks().await)
    })
}

/// Reads `--config-file`, but at most one byte beyond the limit: the path may be a device.
pub fn read_config_file(path: &str) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    File::open(path)?.take(CONFIG_FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
