//! Locks a data directory and recovers the member's state from it, or initializes it. The member and cluster IDs come
//! from the configuration at initialization, and only from the directory afterwards.
//!
//! A member that bootstraps a cluster starts at index 1, with the same state as every other initial member. A joining
//! member starts empty at index 0, and receives the leader's snapshot before it serves clients.

use super::refetch::{Refetch, RefetchError};
use super::{Deps, MemberConfig, survivor};
use crate::disk::{Disk, DiskError, NEXT_STEP_OF_A_LOSS, is_media_error};
use crate::failure::NEXT_STEP_OF_REMOVED;
use crate::repair::Peers;
use crate::storage::checkpoint::{is_cleanup_due, write_manifest};
use crate::storage::data_dir::{DataDir, DataDirError, Meta};
use crate::storage::snapshot_file::{self, ReadError, SnapshotName};
use crate::storage::upgrade::upgrade;
use crate::storage::value_store::{Footers, ValueChunks, ValueStore};
use crate::storage::wal::{self, OpenError, Opened, RereadError, Wal, WalConfig};
use detcd_engine::config::Config;
use detcd_engine::engine::{Recovered, Replayed, StateReplay, StateReplayError};
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::legacy;
use detcd_engine::probe;
use detcd_engine::raft::{HardState, LogRecord, SnapshotMeta};
use detcd_engine::release::TooNew;
use detcd_engine::snapshot::{Checkpoint, meta_of};
use detcd_engine::state::State;
use detcd_engine::storage::{Limits, Urgency};
use detcd_engine::survivor::Unfit;
use detcd_engine::wal::{LogReplay, ReplayError, WalError};
use futures_util::future::BoxFuture;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Why a member did not start. Each names a file or directory and what to do about it.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The disk failed.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// No member ever started in it, and none is to begin.
    #[error("data directory {} is not initialized", dir.display())]
    NotBegun {
        /// The data directory.
        dir: PathBuf,
    },
    /// A member has started in it, and another is to be founded.
    #[error("data directory {} is already initialized; it was left unchanged", dir.display())]
    IsBegun {
        /// The data directory.
        dir: PathBuf,
    },
    /// The member was removed from its cluster.
    #[error(
        "data directory {} belongs to member {member}: the member has been permanently removed from the \
         cluster; {NEXT_STEP_OF_REMOVED}", dir.display()
    )]
    Removed {
        /// The data directory.
        dir: PathBuf,
        /// Whose it was.
        member: MemberId,
    },
    /// The log cannot be read.
    #[error(transparent)]
    Wal(#[from] OpenError),
    /// A snapshot cannot be read.
    #[error(transparent)]
    Snapshot(#[from] ReadError),
    /// A later release was here.
    #[error("{}: {cause}", dir.display())]
    TooNew {
        /// The data directory.
        dir: PathBuf,
        /// What this one cannot read.
        cause: TooNew,
    },
    /// Log and snapshot do not belong together: one of them was damaged or replaced, and nothing says which.
    #[error("{} and {} are inconsistent: {cause}; {NEXT_STEP_OF_A_LOSS}", log.display(), snapshot.display())]
    Replay {
        /// The log's directory.
        log: PathBuf,
        /// The snapshot's file.
        snapshot: PathBuf,
        /// What does not fit.
        cause: ReplayError,
    },
    /// The member cannot go on as a cluster of its own.
    #[error(
        "cannot apply --force-new-cluster to data directory {}: {cause}. Use another member's data directory, \
         or restore a backup (see docs/disaster-recovery.md#quorum-loss)", dir.display()
    )]
    NoSurvivor {
        /// The data directory.
        dir: PathBuf,
        /// Why not.
        cause: Unfit,
    },
}

/// What is opened, and what an empty directory becomes.
pub(super) struct Opening {
    /// Incarnation and boot are taken from the data directory; so are member and cluster, once it is begun.
    pub(super) engine: Config,
    pub(super) data_dir: PathBuf,
    pub(super) wal_segment_bytes: u64,
    /// What the member begins with. `None`: a directory in which no member ever started is refused.
    pub(super) first: Option<State>,
    /// The other members are lost, and this one is to be a cluster of its own.
    pub(super) is_survivor: bool,
    pub(super) limits: Limits,
}

impl Opening {
    pub(super) fn with(config: MemberConfig, first: State, limits: Limits) -> Opening {
        let MemberConfig { engine, data_dir, initial_cluster: _, wal_segment_bytes } = config;
        Opening { engine, data_dir, wal_segment_bytes, first: Some(first), is_survivor: false, limits }
    }
}

/// What a member starts with.
pub(super) struct Recovery {
    pub(super) data_dir: DataDir,
    pub(super) config: Config,
    pub(super) recovered: Recovered,
    /// `None` if `--force-new-cluster` wrote the recovered state as a new snapshot.
    pub(super) replayed: Option<Replayed>,
    pub(super) wal: Wal,
    /// The index of the oldest snapshot that is kept.
    pub(super) covered: u64,
    pub(super) store: Arc<ValueStore>,
    /// To finish a conversion or an interrupted cleanup, or to name the files that the replay wrote.
    pub(super) checkpoints_wanted: u8,
    pub(super) peers: Peers,
}

/// Locks and reads the data directory; makes it on a first start.
pub(super) async fn open(opening: &Opening, deps: &Deps, seed: u64) -> Result<Recovery, StartError> {
    let (dir, Deps { disk, clock, transport, .. }) = (&opening.data_dir, deps);
    let (data_dir, mut meta) = lock(opening, disk, seed).await?;
    let wal_config = wal_config(opening.wal_segment_bytes, data_dir.wal(), &meta);
    let snap = data_dir.snap();
    snapshot_file::sync_names(&**disk, &snap).await?;
    let store = ValueStore::open(disk, &snap, opening.limits).await?;
    // An interrupted conversion or transfer may have left as much as the next one needs.
    store.collect(&store.unused()).await?;
    let (transport, election_timeout_ms) = (Arc::clone(transport), opening.engine.election_timeout_ms);
    let peers = Peers { transport, clock: Arc::clone(clock), me: meta, election_timeout_ms };
    let files = Refetch { disk, store: &store, snap: &snap, wal: &wal_config, peers: &peers };
    let is_refetch_requested = data_dir.take_refetch_request().await?;
    let mut read = read_files(opening, &files).await;
    if !opening.is_survivor && read.as_ref().map_or_else(is_corruption, |_| is_refetch_requested) {
        let error = read.err();
        error.iter().for_each(
            |error| tracing::error!(%error, "corrupt data files; trying to replace them from another member"),
        );
        let is_replaced = Box::pin(refetch(&files, &data_dir, &mut meta)).await?;
        deps.metrics.storage.fetched_states.inc_by(u64::from(is_replaced));
        read = match error.filter(|_| !is_replaced) {
            Some(error) => Err(error),
            None => read_files(opening, &files).await,
        };
    }
    let ReadFiles { name, damaged, mut wal, mut recovered, replayed, checkpoints_wanted } = read?;
    wal.remove_skipped().await?;
    for damaged in damaged {
        let file = damaged.path(&snap);
        probe!("damaged_snapshot_set_aside");
        tracing::warn!(file = %file.display(), snapshot = name.index, "renamed a corrupt snapshot to .damaged");
        snapshot_file::set_aside(&**disk, &snap, damaged).await?;
    }
    snapshot_file::remove_newer(&**disk, &snap, name).await?;
    // A loss of power brings back what was removed just before it.
    let covered = snapshot_file::keep_two(&**disk, &snap, name.index).await?;
    let (mut snapshot, mut replayed) = (name.index, Some(replayed));
    let Meta { cluster, member, incarnation, boot } = count_boot(&data_dir, meta, &store).await?;
    store.reserve.size_for(&recovered.state.view()).await?;
    if opening.is_survivor {
        survivor::provide_values(&mut recovered, &store).await?;
        let survivor = survivor::of(&meta, opening.engine.release, &recovered);
        let survivor = survivor.map_err(|cause| StartError::NoSurvivor { dir: dir.clone(), cause })?;
        if let Some(state) = survivor {
            recovered = survivor::install(state, disk, &store, &snap, &mut wal).await?;
            (snapshot, replayed) = (recovered.meta.index, None);
        }
    }
    recovered.state.forget_provided();
    let entries = recovered.meta.index - snapshot + recovered.log.entries.len() as u64;
    tracing::info!(%member, %cluster, boot, snapshot, entries, "recovered");
    let config = Config { cluster, member, incarnation, boot, ..opening.engine.clone() };
    Ok(Recovery { data_dir, config, recovered, replayed, wal, covered, store, checkpoints_wanted, peers })
}

/// This also raises the directory's format, which must precede the first manifest.
async fn count_boot(data_dir: &DataDir, meta: Meta, store: &ValueStore) -> Result<Meta, DataDirError> {
    match data_dir.count_boot(meta).await {
        Err(DataDirError::Disk(error)) if error.is_no_room() => {
            let _released = store.reserve.release().await?;
            data_dir.count_boot(meta).await
        }
        counted => counted,
    }
}

/// A snapshot, and the WAL after it.
struct ReadFiles {
    name: SnapshotName,
    /// Newer snapshots that are corrupt.
    damaged: Vec<SnapshotName>,
    wal: Wal,
    recovered: Recovered,
    replayed: Replayed,
    checkpoints_wanted: u8,
}

fn read_files<'a>(
    opening: &'a Opening,
    files: &'a Refetch<'a>,
) -> BoxFuture<'a, Result<ReadFiles, StartError>> {
    let Refetch { disk, store, snap, wal: wal_config, peers } = *files;
    Box::pin(async move {
        let (mut log_bytes_max, mut is_upgraded) = (opening.engine.log_bytes_max, false);
        let mut footers = Footers::Require;
        loop {
            let whole = match newest_whole(files, opening, log_bytes_max, footers).await {
                // An older snapshot is better, because the WAL restores all values. Otherwise they are repaired one by one.
                Err(StartError::Snapshot(ReadError::Damaged { path, .. }))
                    if footers == Footers::Require && path.extension().is_some_and(|end| end == "val") =>
                {
                    footers = Footers::Guess;
                    continue;
                }
                Err(StartError::Wal(OpenError::Segment {
                    cause: WalError::Version { found: legacy::WAL_VERSION },
                    ..
                })) if !std::mem::replace(&mut is_upgraded, true) => {
                    upgrade(disk, wal_config, snap).await?;
                    continue;
                }
                whole => whole?,
            };
            let Whole { name, meta: snapshot, state, is_converted, opened: Opened { wal, replay }, damaged } =
                whole;
            let needs_cleanup = is_cleanup_due(store, &state.view(), &Urgency::default());
            let runs = state.values().run_numbers().count();
            let rejected =
                |error| replay_error(error, &opening.data_dir, wal_config.dir.clone(), name.path(snap));
            let replay = StateReplay::new(replay, &snapshot, state, peers.me.member, opening.engine.release);
            probe!("log_does_not_match_snapshot", matches!(replay, Err(StateReplayError::Log(_))));
            let mut replay = replay.map_err(rejected)?;
            match wal::reread(&wal, &mut replay, store, &*peers.clock).await {
                Ok(()) => {}
                Err(RereadError::Wal(error)) => return Err(error.into()),
                Err(RereadError::Replay(error)) => return Err(rejected(error)),
                // Only a running member can repair it, and its peers may be waiting for this one's values.
                Err(RereadError::Value(error)) => {
                    probe!("replay_left_to_engine");
                    tracing::warn!(%error, "failed to read a value during WAL replay; keeping the WAL in memory");
                    log_bytes_max = usize::MAX;
                    continue;
                }
            }
            let (recovered, replayed) = replay.finish().map_err(rejected)?;
            let has_flushed = recovered.state.values().run_numbers().count() > runs;
            let checkpoints_wanted = if is_converted { 2 } else { u8::from(needs_cleanup || has_flushed) };
            return Ok(ReadFiles { name, damaged, wal, recovered, replayed, checkpoints_wanted });
        }
    })
}

fn is_corruption(error: &StartError) -> bool {
    match error {
        StartError::Wal(error) => error.is_corruption(),
        StartError::Snapshot(ReadError::Damaged { .. }) => true,
        StartError::Disk(error) => is_media_error(error),
        _ => false,
    }
}

/// Returns whether the files were replaced. Otherwise it logs why not.
async fn refetch(files: &Refetch<'_>, data_dir: &DataDir, meta: &mut Meta) -> Result<bool, StartError> {
    let obsolete = obsolete_index(&snapshot_file::list(&**files.disk, files.snap).await?);
    let log = match wal::open_with(files.disk, files.wal.clone(), LogReplay::after(u64::MAX), obsolete).await
    {
        Err(error) if error.is_corruption() => None,
        opened => Some(opened?),
    };
    match files.fetch(log.as_ref()).await {
        Ok(fetched) => {
            *meta = count_boot(data_dir, *meta, files.store).await?;
            files.install(fetched, log).await?;
            Ok(true)
        }
        Err(RefetchError::Disk(error)) => Err(error.into()),
        Err(error) => {
            tracing::error!(%error, "failed to replace the corrupt files");
            Ok(false)
        }
    }
}

/// No start needs the WAL up to this index, even if it falls back to the older snapshot.
fn obsolete_index(names: &[SnapshotName]) -> u64 {
    names.iter().rev().nth(1).map_or(0, |name| name.index)
}

/// Locks the data directory, and initializes it on a first start.
async fn lock(opening: &Opening, disk: &Arc<dyn Disk>, seed: u64) -> Result<(DataDir, Meta), StartError> {
    let dir = &opening.data_dir;
    if opening.first.is_none() && !DataDir::is_begun(&**disk, dir).await? {
        return Err(StartError::NotBegun { dir: dir.clone() });
    }
    let data_dir = DataDir::lock(disk, dir).await?;
    let meta = match (data_dir.read_meta().await?, &opening.first) {
        (Some(Meta { member, .. }), _) if data_dir.is_retired().await? => {
            data_dir.release().await;
            return Err(StartError::Removed { dir: dir.clone(), member });
        }
        (Some(meta), _) => {
            data_dir.sync_name().await?;
            meta
        }
        (None, Some(first)) => first_start(opening, (first, None), disk, &data_dir, seed).await?,
        (None, None) => return Err(StartError::NotBegun { dir: dir.clone() }),
    };
    data_dir.prove_writable().await?;
    Ok((data_dir, meta))
}

fn replay_error(error: StateReplayError, dir: &Path, log: PathBuf, snapshot: PathBuf) -> StartError {
    match error {
        StateReplayError::Log(cause) => StartError::Replay { log, snapshot, cause },
        StateReplayError::TooNew(cause) => StartError::TooNew { dir: dir.to_owned(), cause },
        // `StartError` is a released enum and cannot gain a variant for an undecodable entry.
        other => {
            let cause = io::Error::new(io::ErrorKind::InvalidData, other);
            DiskError { operation: "replay", path: log, cause }.into()
        }
    }
}

/// The snapshot that a member starts from.
struct Whole {
    name: SnapshotName,
    meta: SnapshotMeta,
    state: State,
    /// The snapshot is of directory format 1, and is converted at every start until manifests replace it.
    is_converted: bool,
    /// The log, with the entries behind it.
    opened: Opened,
    /// Newer ones that the log vouches for, newest first.
    damaged: Vec<SnapshotName>,
}

/// Reads the newest snapshot that the log vouches for (I17) and whose bytes are whole, and the log with it.
async fn newest_whole(
    files: &Refetch<'_>,
    opening: &Opening,
    log_bytes_max: usize,
    footers: Footers,
) -> Result<Whole, StartError> {
    let Refetch { disk, store, snap, wal: wal_config, .. } = *files;
    let mut names = snapshot_file::list(&**disk, snap).await?;
    let obsolete = obsolete_index(&names);
    let open_after = |index| {
        let replay = LogReplay::bounded(index, log_bytes_max);
        wal::open_with(disk, wal_config.clone(), replay, obsolete)
    };
    let newest_file = names.last().map_or(0, |name| name.index);
    let mut opened = open_after(newest_file).await?;
    // Where the log knows none of them, it says of the newest what is missing.
    if names.iter().any(|name| opened.replay.vouches_for(name.index, name.term)) {
        names.retain(|name| opened.replay.vouches_for(name.index, name.term));
    } else {
        names.drain(..names.len().saturating_sub(1));
    }
    let mut damaged = Vec::new();
    let mut newest_damage = None;
    while let Some(name) = names.pop() {
        let path = name.path(snap);
        match store.read_state(&path, footers).await.map_err(|error| ReadError::of(error, &path)) {
            Ok((meta, state, is_converted)) => {
                if name.index < newest_file {
                    // The entries behind an older one are wanted too.
                    opened = open_after(name.index).await?;
                }
                return Ok(Whole { name, meta, state, is_converted, opened, damaged });
            }
            Err(damage @ ReadError::Damaged { .. }) => {
                damaged.push(name);
                newest_damage.get_or_insert(damage);
            }
            Err(ReadError::Disk(failure)) => return Err(failure.into()),
        }
    }
    let missing = DataDirError::Incomplete { dir: opening.data_dir.clone(), missing: "the snapshot" };
    Err(newest_damage.map_or(missing.into(), StartError::Snapshot))
}

pub(super) fn wal_config(segment_bytes: u64, dir: PathBuf, meta: &Meta) -> WalConfig {
    let Meta { cluster, member, incarnation, .. } = *meta;
    WalConfig { dir, cluster, member, incarnation, segment_bytes }
}

/// Makes the directory of a member that has not started yet.
pub(super) async fn found(
    opening: &Opening,
    values: Option<ValueChunks<'_>>,
    disk: &Arc<dyn Disk>,
    seed: u64,
) -> Result<(), StartError> {
    let data_dir = DataDir::lock(disk, &opening.data_dir).await?;
    let made = match (data_dir.read_meta().await?, &opening.first) {
        (None, Some(first)) => first_start(opening, (first, values), disk, &data_dir, seed).await.map(|_| ()),
        _ => Err(StartError::IsBegun { dir: opening.data_dir.clone() }),
    };
    data_dir.release().await;
    made
}

/// The first state as a snapshot, and a log that begins there.
async fn first_start(
    opening: &Opening,
    (first, values): (&State, Option<ValueChunks<'_>>),
    disk: &Arc<dyn Disk>,
    data_dir: &DataDir,
    seed: u64,
) -> Result<Meta, StartError> {
    let Config { member, cluster, .. } = opening.engine;
    // An incarnation of 0 means "none" elsewhere.
    let begun = Meta { cluster, member, incarnation: Incarnation(seed.max(1)), boot: 0 };
    let (wal_dir, snap_dir) = data_dir.begin_first_start().await?;
    let meta = meta_of(first);
    let store = ValueStore::open(disk, &snap_dir, opening.limits).await?;
    let state = match values {
        Some(values) => store.import_paged(first.clone(), values).await?,
        None => store.import_state(first).await?,
    };
    write_manifest(disk, &snap_dir, Checkpoint { meta: meta.clone(), state: state.view() }).await?;
    let mut wal = Wal::create(disk, wal_config(opening.wal_segment_bytes, wal_dir, &begun)).await?;
    let hard_state = HardState { term: meta.term, vote: MemberId(0), commit: meta.index };
    wal.append_all(&[vec![LogRecord::Installed { hard_state, meta }]]).await?;
    data_dir.finish_first_start(&begun).await?;
    tracing::info!(%member, %cluster, "initialized a new data directory");
    Ok(begun)
}
