//! A running member: recovers the engine, starts the tasks and shuts them down in order.

mod boot_count;
#[doc(hidden)]
pub mod bootstrap;
mod foreign;
mod initialize;
#[doc(hidden)]
pub mod offline;
mod open;
mod options;
mod other_copy;
mod own_history;
mod read_files;
#[doc(hidden)]
pub mod recover;
mod refetch;
mod repair_files;
#[doc(hidden)]
pub mod salvage;
mod start;
mod start_error;
mod survivor;

pub use crate::failure::MemberError;
pub use crate::main_loop::Observer;
pub use crate::released::member::*;
pub use options::Options;
pub use start_error::StartError;

use crate::callers::Callers;
use crate::clock::Clock;
use crate::disk::Disk;
use crate::handle::MemberHandle;
use crate::metrics::Metrics;
use crate::peer::{PeerInbox, Transport};
use crate::readers::Readers;
use crate::repair::Repairer;
use crate::storage::at_rest::FilesAtRest;
use crate::storage::data_dir::DataDir;
use crate::storage::value_store::ValueChunks;
use bytes::Bytes;
use detcd_engine::config::Config;
use detcd_engine::ids::MemberId;
use detcd_engine::input::Input;
use detcd_engine::membership::{self, InitialCluster};
use detcd_engine::state::State;
use detcd_engine::storage::Limits;
use detcd_engine::watch::EventBatch;
use initialize::Opening;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinHandle;

/// The inventory is optional, so a stalled disk is closed without it.
const INVENTORY_TIMEOUT_MS: u64 = 5000;

/// A member's configuration.
#[derive(Clone, Debug)]
pub struct MemberConfig {
    /// The member's identity and limits. `incarnation` and `boot` come from the data directory, and so do
    /// `member` and `cluster` after the first start.
    pub engine: Config,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The cluster's members, including this one. Only the first start uses it.
    pub initial_cluster: InitialCluster,
    /// The size of a WAL segment: `disk::wal::SEGMENT_BYTES`, or less in tests.
    pub wal_segment_bytes: u64,
}

/// A member's environment, real or simulated.
#[derive(Clone, Debug)]
pub struct Deps {
    /// The disk that holds the data directory.
    pub disk: Arc<dyn Disk>,
    /// The member's source of time.
    pub clock: Arc<dyn Clock>,
    /// The transport to the other members.
    pub transport: Arc<dyn Transport>,
    /// Encodes watch events, normally `wire::encode_batch`.
    pub encode_events: fn(&EventBatch) -> Arc<[Bytes]>,
    /// The threads that evaluate long reads.
    pub readers: Arc<dyn Readers>,
    /// The member's metrics.
    pub metrics: Metrics,
    /// Authenticates clients.
    pub callers: Arc<Callers>,
    /// Receives the effects of every main loop iteration. Used by the simulator.
    pub observer: Option<Arc<dyn Observer>>,
}

/// A running member.
#[derive(Debug)]
pub struct Member {
    handle: MemberHandle,
    files: FilesAtRest,
    membership: BTreeMap<MemberId, membership::Member>,
    inbox: PeerInbox,
    /// Keeps the repairer alive. The store and the inbox do not own it.
    _repairer: Arc<Repairer>,
    transport: Arc<dyn Transport>,
    clock: Arc<dyn Clock>,
    election_timeout_ms: u64,
    may_stop: watch::Receiver<bool>,
    failed: mpsc::UnboundedReceiver<MemberError>,
    stop: oneshot::Sender<()>,
    main_loop: JoinHandle<()>,
    log_task: JoinHandle<()>,
    /// Whether `failed` has returned `MemberError::Removed`.
    was_removed: bool,
    /// Must be the last field, because dropping it closes the disk.
    data_dir: DataDir,
}

/// Creates a data directory with this state. All members of a new cluster must be given the same state.
///
/// # Errors
/// `StartError::IsBegun` if the directory already holds a member. The directory is left unchanged.
pub async fn found(
    config: MemberConfig,
    state: State,
    disk: Arc<dyn Disk>,
    seed: u64,
) -> Result<(), StartError> {
    initialize::found(&Opening::with(config, state, Limits::default()), None, &disk, seed).await
}

/// Like [`found`], for a state built by `Contents::read_paged`.
///
/// # Errors
/// Fails like `found`, or with the first error in `values`.
#[doc(hidden)]
pub async fn found_paged(
    config: MemberConfig,
    (state, values): (State, ValueChunks<'_>),
    disk: Arc<dyn Disk>,
    seed: u64,
) -> Result<(), StartError> {
    initialize::found(&Opening::with(config, state, Limits::default()), Some(values), &disk, seed).await
}

impl Member {
    /// The handle for the services.
    pub fn handle(&self) -> MemberHandle {
        self.handle.clone()
    }

    /// The files that a scrub checks.
    pub fn files_at_rest(&self) -> FilesAtRest {
        self.files.clone()
    }

    /// The membership at startup, including this member.
    pub fn membership(&self) -> &BTreeMap<MemberId, membership::Member> {
        &self.membership
    }

    /// The inbox to which a transport delivers peer messages.
    pub fn peer_inbox(&self) -> PeerInbox {
        self.inbox.clone()
    }

    /// Waits until the member cannot continue. The process must then exit, with a failure status unless it
    /// was removed.
    pub async fn failed(&mut self) -> MemberError {
        let main_loop = &mut self.main_loop;
        let error = tokio::select! {
            biased;
            Some(error) = self.failed.recv() => error,
            _ = main_loop => MemberError::MainLoop,
        };
        self.was_removed |= matches!(error, MemberError::Removed);
        error
    }

    /// Stops the member. No file changes after this returns.
    ///
    /// A leader first transfers leadership, for at most one election timeout. Then the main loop stops, the
    /// transport closes, the WAL and other pending disk operations finish, and the data directory is
    /// unlocked.
    pub async fn stop(self) {
        self.stop_tasks().await.release().await;
    }

    /// Like `stop`, but leaves the directory open, so that responses in flight can still read their values.
    #[doc(hidden)]
    pub async fn stop_tasks(mut self) -> DataDir {
        let too_late = self.clock.sleep_until(self.clock.now().plus_ms(self.election_timeout_ms));
        self.handle.report(Input::TransferLeadership);
        tokio::select! {
            biased;
            _ = self.may_stop.wait_for(|may_stop| *may_stop) => {}
            () = too_late => tracing::warn!("stopping before the leadership transfer completed"),
        }
        // The main loop may have ended already.
        let _ = self.stop.send(());
        let ended = self.main_loop.await;
        self.transport.detach();
        // The log task ends now, because the main loop and its background tasks held the senders of its
        // queue.
        if ended.is_err() || self.log_task.await.is_err() {
            tracing::error!("a member task panicked");
        }
        if self.was_removed
            && let Err(error) = self.data_dir.retire().await
        {
            // Not fatal, because the peers will report the removal again at the next start.
            tracing::warn!(%error, "failed to record this member's removal in the data directory");
        }
        let written = tokio::select! {
            biased;
            written = self.data_dir.write_inventory() => written.map_err(|error| error.to_string()),
            () = self.clock.sleep_until(self.clock.now().plus_ms(INVENTORY_TIMEOUT_MS)) => Err("the disk is stalled".to_owned()),
        };
        if let Err(error) = written {
            tracing::warn!(error, "{}", crate::storage::inventory::NOT_WRITTEN);
        }
        self.data_dir
    }
}

#[doc(hidden)]
pub use crate::repair::Applicant;
