//! Recovers a member's state from its data directory.

use super::foreign::{self, Foreign};
use super::initialize::{Opening, lock, wal_config};
use super::own_history::OwnHistory;
use super::refetch::{Refetch, RefetchError};
use super::start_error::StartError;
use super::{Deps, survivor};
use crate::disk::{DiskError, NEXT_STEP_OF_A_LOSS, is_media_error};
use crate::metrics::Metrics;
use crate::repair::Peers;
use crate::storage::checkpoint::is_cleanup_due;
use crate::storage::data_dir::{DataDir, DataDirError, Meta};
use crate::storage::markers::Marker;
use crate::storage::set_aside::OldFiles;
use crate::storage::snapshot_file::{self, ReadError, SnapshotName};
use crate::storage::upgrade::upgrade;
use crate::storage::value_store::{OnCorruption, ValueStore};
use crate::storage::wal::{self, OpenError, Opened, RereadError, Wal};
use detcd_engine::cluster::start::{self, Defect, Directory, Flags, Refusal, Repair, Start};
use detcd_engine::config::Config;
use detcd_engine::engine::{Recovered, Replayed, StateReplay, StateReplayError};
use detcd_engine::interface::Evidence;
use detcd_engine::legacy;
use detcd_engine::probe;
use detcd_engine::raft::SnapshotMeta;
use detcd_engine::state::State;
use detcd_engine::storage::Urgency;
use detcd_engine::time::Time;
use detcd_engine::wal::repair::Fragments;
use detcd_engine::wal::{LogReplay, WalError};
use futures_util::future::BoxFuture;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The minimum interval between two restarts to fetch a peer's state. An earlier retry would probably fail
/// too.
const REFETCH_INTERVAL_MS: u64 = 600_000;

/// The result of opening a data directory.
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
    /// The number of checkpoints needed to finish a conversion or an interrupted cleanup, or to record the
    /// files that the replay wrote.
    pub(super) checkpoints_wanted: u8,
    pub(super) peers: Peers,
    pub(super) evidence: Evidence,
    /// The time from which the member may restart again to free memory for a snapshot (see `Restarts`).
    /// `None` if the host cannot restart the member.
    pub(super) restarts_from: Option<Time>,
}

/// Locks and reads the data directory. Initializes it on a first start.
pub(super) async fn open(opening: &Opening, deps: &Deps, seed: u64) -> Result<Recovery, StartError> {
    let (dir, Deps { disk, clock, transport, .. }) = (&opening.data_dir, deps);
    let (data_dir, mut meta) = lock(opening, disk, seed).await?;
    data_dir.pin().await?;
    let wal_config = wal_config(opening.wal_segment_bytes, data_dir.wal(), &meta);
    let snap = data_dir.snap();
    let pending = snapshot_file::list_pending(&**disk, &snap).await?;
    snapshot_file::sync_names(&**disk, &snap).await?;
    let store = ValueStore::open(disk, &snap, opening.limits).await?;
    // Delete the files left by an interrupted conversion or transfer, because a retry may need the space.
    store.collect(&store.unused()).await?;
    let (transport, election_timeout_ms) = (Arc::clone(transport), opening.engine.election_timeout_ms);
    let peers =
        Peers { transport, clock: Arc::clone(clock), me: meta, election_timeout_ms, is_starting: true };
    let files = Refetch {
        disk,
        store: &store,
        snap: &snap,
        wal: &wal_config,
        peers: &peers,
        release: opening.engine.release,
    };
    let markers = data_dir.markers().await?;
    let (defect, mut evidence) = (markers.defect(), markers.evidence());
    let (read, is_isolated) =
        read_or_repair(opening, &files, (&data_dir, &mut meta), defect, &deps.metrics).await?;
    evidence.is_isolated = is_isolated;
    let pause_ms = if defect == Some(Defect::NeedsState) { REFETCH_INTERVAL_MS } else { 0 };
    let restarts_from = opening.may_restart.then(|| clock.now().plus_ms(pause_ms));
    let ReadFiles { name, damaged, foreign, mut wal, mut recovered, replayed, checkpoints_wanted } = read;
    rename_damaged(&files, damaged, name).await?;
    remove_unrecorded(&files, (&data_dir, &meta), (name, &wal), (&foreign, &pending)).await?;
    wal.remove_skipped().await?;
    wal.remove_later_stops().await?;
    // A power loss can undo recent removals, so repeat them.
    let covered = snapshot_file::keep_two(&**disk, &snap, name.index).await?;
    let (mut snapshot, mut replayed) = (name.index, Some(replayed));
    let Meta { cluster, member, incarnation, boot } = count_boot(&data_dir, meta, &store).await?;
    store.reserve.size_for(&recovered.state.view()).await?;
    if opening.is_survivor {
        survivor::provide_values(&mut recovered, &store).await?;
        let survivor = survivor::of(&meta, opening, &recovered);
        let survivor = survivor.map_err(|cause| StartError::NoSurvivor { dir: dir.clone(), cause })?;
        if let Some(state) = survivor {
            recovered = survivor::install(state, disk, &store, &snap, &mut wal).await?;
            (snapshot, replayed) = (recovered.meta.index, None);
        }
        markers.clear_defects(&**disk, &data_dir.member()).await?;
        evidence = Evidence::default();
    } else if defect == Some(Defect::LostEntries) && !is_isolated {
        for cured in [Defect::LostEntries, Defect::NeedsState] {
            Marker::Defect(cured).remove(&**disk, &data_dir.member()).await?;
        }
    }
    recovered.state.forget_provided();
    let entries = recovered.meta.index - snapshot + recovered.log.entries.len() as u64;
    tracing::info!(%member, %cluster, boot, snapshot, entries, "recovered");
    let config = Config { cluster, member, incarnation, boot, ..opening.engine.clone() };
    Ok(Recovery {
        data_dir,
        config,
        recovered,
        replayed,
        wal,
        covered,
        store,
        checkpoints_wanted,
        peers,
        evidence,
        restarts_from,
    })
}

async fn rename_damaged(
    files: &Refetch<'_>,
    damaged: Vec<SnapshotName>,
    loaded: SnapshotName,
) -> Result<(), StartError> {
    for damaged in damaged {
        let file = damaged.path(files.snap);
        probe!("damaged_snapshot_set_aside");
        tracing::warn!(file = %file.display(), snapshot = loaded.index, "renamed a corrupt snapshot to .damaged");
        snapshot_file::set_aside(&**files.disk, files.snap, damaged).await?;
    }
    Ok(())
}

/// Removes the snapshots that are foreign, or newer than the loaded one. I34: unless they are all pending,
/// they have writes that the WAL lacks, so the files are copied first. They are also copied if they are known
/// to be of two copies, and cannot be compared.
async fn remove_unrecorded(
    files: &Refetch<'_>,
    (data_dir, meta): (&DataDir, &Meta),
    (loaded, wal): (SnapshotName, &Wal),
    (foreign, pending): (&Foreign, &[SnapshotName]),
) -> Result<(), DiskError> {
    let disk = &**files.disk;
    let mut names = snapshot_file::list(disk, files.snap).await?;
    names.retain(|name| *name > loaded || foreign.names.contains(name));
    if names.iter().any(|name| !pending.contains(name)) || foreign.may_have_more && wal.has_later_stops() {
        let paths = Vec::from_iter(names.iter().map(|name| name.path(files.snap)));
        tracing::warn!(unrecorded = ?paths, "copying this member's files, because its snapshots may not all belong to its WAL");
        let remedy = "restore one copy of the data directory into an empty directory";
        set_aside(files, &OldFiles::list(disk, &data_dir.member()).await?, meta.boot, remedy).await?;
    }
    snapshot_file::remove_unrecorded(disk, files.snap, &names).await
}

/// Reads the member's files, repairing them if necessary. Also returns whether the member must stay isolated
/// from its cluster.
async fn read_or_repair(
    opening: &Opening,
    files: &Refetch<'_>,
    (data_dir, meta): (&DataDir, &mut Meta),
    defect: Option<Defect>,
    metrics: &Metrics,
) -> Result<(ReadFiles, bool), StartError> {
    if defect == Some(Defect::NeedsState) {
        Marker::Defect(Defect::NeedsState).remove(&**files.disk, &data_dir.member()).await?;
    }
    let read = read_files(opening, files).await;
    let is_corrupt =
        read.as_ref().is_err_and(is_corruption) || has_corrupt_version(files, read.as_ref().err()).await;
    let read = match read {
        // Only corruption can be repaired from peers, not a failing disk or files from a later release.
        Err(error) if !is_corrupt => return Err(error),
        read => read,
    };
    let flags = Flags { is_survivor: opening.is_survivor, ..Flags::default() };
    match start::decide(&flags, Directory::Read { is_corrupt, defect }, &[]) {
        Some(Start::Isolate) => Ok((read?, true)),
        Some(Start::Resume) => Ok((read?, false)),
        Some(Start::Repair(needed)) => {
            let read = read.map(|read| OwnHistory::of(&read.recovered));
            Box::pin(repair(opening, files, (data_dir, meta), (needed, read), metrics)).await
        }
        Some(Start::Refuse(Refusal::Duplicate)) => Err(crate::failure::duplicate(&data_dir.member()).into()),
        other => unreachable!("{other:?} is not about a member's files"),
    }
}

/// Increments the boot count, using the reserve if the disk is full. This also raises the directory's format,
/// which must precede the first manifest.
async fn count_boot(data_dir: &DataDir, meta: Meta, store: &ValueStore) -> Result<Meta, DataDirError> {
    match data_dir.count_boot(meta).await {
        Err(DataDirError::Disk(error)) if error.is_no_room() => {
            let released = store.reserve.release().await?;
            let counted = data_dir.count_boot(meta).await;
            // Restore the reserve at once. Otherwise another writer could take the space that the next start
            // needs.
            drop(released);
            store.reserve.restore().await?;
            counted
        }
        counted => counted,
    }
}

/// A snapshot, and the WAL after it.
pub(super) struct ReadFiles {
    name: SnapshotName,
    /// Newer snapshots that are corrupt.
    damaged: Vec<SnapshotName>,
    foreign: Foreign,
    wal: Wal,
    pub(super) recovered: Recovered,
    replayed: Replayed,
    checkpoints_wanted: u8,
}

pub(super) fn read_files<'a>(
    opening: &'a Opening,
    files: &'a Refetch<'a>,
) -> BoxFuture<'a, Result<ReadFiles, StartError>> {
    Box::pin(async move {
        let (mut log_bytes_max, mut is_upgraded) = (opening.engine.log_bytes_max, false);
        let mut on_corruption = OnCorruption::Fail;
        loop {
            match read_once(opening, files, log_bytes_max, on_corruption).await {
                Ok(Some(read)) => return Ok(read),
                Ok(None) => log_bytes_max = usize::MAX,
                // Recover corrupt files only as a last resort, because an older snapshot with the WAL
                // restores everything.
                Err(StartError::Snapshot(ReadError::Damaged { .. }))
                    if on_corruption == OnCorruption::Fail =>
                {
                    on_corruption = OnCorruption::Recover;
                }
                Err(StartError::Wal(OpenError::Segment {
                    cause: WalError::Version { found: legacy::WAL_VERSION },
                    ..
                })) if !std::mem::replace(&mut is_upgraded, true) => {
                    upgrade(files.disk, files.wal, files.snap).await?
                }
                Err(error) => return Err(error),
            }
        }
    })
}

/// Makes one attempt to load a snapshot and replay the WAL. Returns `None` if an entry that does not fit in
/// `log_bytes_max` needs an unreadable value.
async fn read_once(
    opening: &Opening,
    files: &Refetch<'_>,
    log_bytes_max: usize,
    on_corruption: OnCorruption,
) -> Result<Option<ReadFiles>, StartError> {
    let Refetch { store, snap, wal: wal_config, peers, release, .. } = *files;
    let IntactSnapshot {
        name,
        meta: snapshot,
        state,
        is_converted,
        opened: Opened { wal, replay },
        damaged,
        foreign,
        mut newest_error,
    } = newest_intact(files, opening, log_bytes_max, on_corruption).await?;
    let needs_cleanup = is_cleanup_due(store, &state.view(), &Urgency::default());
    let runs = state.values().run_numbers().count();
    let mut rejected = |error| match (error, newest_error.take()) {
        // After a downgrade this release can read only the newest snapshot, so report that snapshot's
        // corruption.
        (StateReplayError::TooNew(_), Some(damage)) => {
            probe!("older_snapshot_predates_downgrade");
            damage.into()
        }
        (error, _) => replay_error(error, &opening.data_dir, wal_config.dir.clone(), name.path(snap)),
    };
    let replay = StateReplay::new(replay, &snapshot, state, peers.me.member, release);
    probe!("log_does_not_match_snapshot", matches!(replay, Err(StateReplayError::Log(_))));
    let mut replay = replay.map_err(&mut rejected)?;
    match wal::reread(&wal, &mut replay, store, &*peers.clock).await {
        Ok(()) => {}
        Err(RereadError::Wal(error)) => return Err(error.into()),
        Err(RereadError::Replay(error)) => return Err(rejected(error)),
        // Defer the replay until the member is running. Only then can it repair the value, and its peers may
        // be waiting for values from it.
        Err(RereadError::Value(error)) => {
            probe!("replay_left_to_engine");
            tracing::warn!(%error, "failed to read a value during WAL replay; keeping the WAL in memory");
            return Ok(None);
        }
    }
    let (recovered, replayed) = replay.finish().map_err(rejected)?;
    let has_flushed = recovered.state.values().run_numbers().count() > runs;
    let checkpoints_wanted = if is_converted { 2 } else { u8::from(needs_cleanup || has_flushed) };
    Ok(Some(ReadFiles { name, damaged, foreign, wal, recovered, replayed, checkpoints_wanted }))
}

fn is_corruption(error: &StartError) -> bool {
    match error {
        StartError::Wal(error) => error.is_corruption() || error.is_broken_chain(),
        StartError::Snapshot(ReadError::Damaged { .. }) => true,
        StartError::Disk(error) => is_media_error(error),
        _ => false,
    }
}

async fn has_corrupt_version(files: &Refetch<'_>, error: Option<&StartError>) -> bool {
    matches!(error, Some(StartError::Wal(OpenError::Segment { path, cause: WalError::Version { .. } }))
        if wal::has_corrupt_version(&**files.disk, path).await)
}

/// Repairs the files and reads them again. Also returns whether the repair was abandoned because of a
/// conflicting history.
async fn repair(
    opening: &Opening,
    files: &Refetch<'_>,
    (data_dir, meta): (&DataDir, &mut Meta),
    (needed, read): (Repair, Result<OwnHistory, StartError>),
    metrics: &Metrics,
) -> Result<(ReadFiles, bool), StartError> {
    let (own, mut error) = read.map_or_else(|error| (None, Some(error)), |own| (Some(own), None));
    let old_files = OldFiles::list(&**files.disk, &data_dir.member()).await?;
    let names = snapshot_file::list(&**files.disk, files.snap).await?;
    let mut log = Fragments::new(names.iter().map(|name| (name.index, name.term)).collect());
    // If the checksum chain is broken, the segments may be from different histories. None of them is then
    // used or compared.
    let ignores_wal = matches!(&error, Some(StartError::Wal(error)) if error.is_broken_chain());
    if !ignores_wal {
        log = wal::read_fragments(&**files.disk, files.wal, log).await?;
    }
    let own = match own {
        Some(own) => own,
        None => OwnHistory::gather(&**files.disk, files.snap, &names, &log).await,
    };
    if needed == Repair::Log {
        let missing = "a part of the WAL that this member acknowledged";
        error = Some(DataDirError::Incomplete { dir: opening.data_dir.clone(), missing }.into());
        log.skip_gap();
    }
    let members = if opening.is_survivor {
        Vec::new()
    } else {
        files.peers.known_members(&**files.disk, files.snap, &names, &log).await
    };
    let _offer = (!members.is_empty()).then(|| files.peers.offer(&members, &log));
    let mut needs_state = !matches!(error, Some(StartError::Wal(_)));
    loop {
        if let Some(error) = &error {
            // Omit the data loss advice, which applies only once the repair has failed.
            let error = error.to_string().replace(&format!("; {NEXT_STEP_OF_A_LOSS}"), "");
            tracing::error!(%error, "corrupt data files; trying to repair them");
        }
        let replacement = match files.fetch(members.clone(), (&mut log, &own), needs_state).await {
            Ok(replacement) => replacement,
            Err(RefetchError::Disk(error)) => return Err(error.into()),
            Err(fork @ RefetchError::Fork(..)) => {
                probe!("second_history_met_in_repair");
                tracing::error!(error = %fork, "not replacing the data files");
                *meta = count_boot(data_dir, *meta, files.store).await?;
                Marker::Defect(Defect::Conflict).create(&**files.disk, &data_dir.member()).await?;
                return Ok((read_files(opening, files).await?, true));
            }
            Err(cause) => {
                tracing::error!(error = %cause, "failed to replace the data files");
                error.map_or(Ok(()), Err)?;
                return Ok((read_files(opening, files).await?, false));
            }
        };
        if ignores_wal || !replacement.is_continuation {
            tracing::warn!(
                "copying this member's files, because their history cannot be compared with the cluster's"
            );
            set_aside(files, &old_files, meta.boot, "run `detcd recover join --force`").await?;
        }
        let has_state = replacement.state.is_some();
        if has_state {
            *meta = count_boot(data_dir, *meta, files.store).await?;
        }
        files.install(replacement).await?;
        if has_state { &metrics.storage.fetched_states } else { &metrics.storage.repaired_wals }.inc();
        match read_files(opening, files).await {
            // The WAL error was masking a corrupt snapshot.
            Err(next) if !has_state && is_corruption(&next) => (error, needs_state) = (Some(next), true),
            read => return Ok((read?, false)),
        }
    }
}

/// I34: copies the old files before they are replaced. `remedy` is the way to start without a copy.
async fn set_aside(
    files: &Refetch<'_>,
    old_files: &OldFiles,
    boot: u32,
    remedy: &str,
) -> Result<(), DiskError> {
    probe!("files_of_unknown_history_copied");
    let copy = old_files.copy(&**files.disk, boot).await.inspect_err(|_| {
        tracing::error!("the files are not replaced without a copy; free some space, or {remedy}");
    })?;
    tracing::warn!(copy = %copy.display(), "copied this member's files; delete the copy once the cluster is healthy");
    Ok(())
}

/// Returns the index up to which startup does not need the WAL, even if it falls back to the older snapshot.
fn obsolete_index(names: &[SnapshotName]) -> u64 {
    names.iter().rev().nth(1).map_or(0, |name| name.index)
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

/// An intact snapshot to start from, and the WAL after it.
struct IntactSnapshot {
    name: SnapshotName,
    meta: SnapshotMeta,
    state: State,
    /// The snapshot is of directory format 1, and is converted at every start until manifests replace it.
    is_converted: bool,
    /// The WAL, with the entries after the snapshot.
    opened: Opened,
    /// Newer snapshots that match the WAL but are corrupt, newest first.
    damaged: Vec<SnapshotName>,
    foreign: Foreign,
    newest_error: Option<ReadError>,
}

/// Reads the newest intact snapshot that matches the WAL (I17), and opens the WAL after it.
async fn newest_intact(
    files: &Refetch<'_>,
    opening: &Opening,
    log_bytes_max: usize,
    on_corruption: OnCorruption,
) -> Result<IntactSnapshot, StartError> {
    let Refetch { disk, store, snap, wal: wal_config, .. } = *files;
    let mut names = snapshot_file::list(&**disk, snap).await?;
    let obsolete = obsolete_index(&names);
    let markers = wal::Markers::read(&**disk, wal_config).await?;
    let open_after = |index| {
        let replay = LogReplay::bounded(index, log_bytes_max);
        wal::open_with(disk, wal_config.clone(), replay, obsolete, markers)
    };
    let newest_file = names.last().map_or(0, |name| name.index);
    wal::missing_end(&**disk, wal_config, markers).await?.map_or(Ok(()), Err)?;
    let mut opened = open_after(newest_file).await?;
    let foreign = foreign::find(&**disk, snap, &names, &opened.replay).await?;
    // If no snapshot matches the WAL, keep the newest, so that the replay reports the mismatch.
    if names.iter().any(|name| opened.replay.vouches_for(name.index, name.term)) {
        names
            .retain(|name| opened.replay.vouches_for(name.index, name.term) && !foreign.names.contains(name));
    } else {
        names.drain(..names.len().saturating_sub(1));
    }
    let mut damaged = Vec::new();
    let mut newest_error = None;
    while let Some(name) = names.pop() {
        let path = name.path(snap);
        match store.read_state(&path, on_corruption).await.map_err(|error| ReadError::of(error, &path)) {
            Ok((meta, state, is_converted)) => {
                if name.index < newest_file {
                    // Reopen the WAL to include the entries after this older snapshot.
                    opened = open_after(name.index).await?;
                }
                return Ok(IntactSnapshot {
                    name,
                    meta,
                    state,
                    is_converted,
                    opened,
                    damaged,
                    foreign,
                    newest_error,
                });
            }
            Err(damage @ ReadError::Damaged { .. }) => {
                damaged.push(name);
                newest_error.get_or_insert(damage);
            }
            Err(ReadError::Disk(failure)) => return Err(failure.into()),
        }
    }
    let missing = if foreign.names.is_empty() { "the snapshot" } else { "a snapshot that matches the WAL" };
    let missing = DataDirError::Incomplete { dir: opening.data_dir.clone(), missing };
    Err(newest_error.map_or(missing.into(), StartError::Snapshot))
}
