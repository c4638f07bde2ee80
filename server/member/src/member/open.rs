//! Recovers a member's state from its data directory.

use super::boot_count::count_boot;
use super::foreign::Foreign;
use super::initialize::{Opening, lock, wal_config};
use super::other_copy::{self, RESTORE_INTO_EMPTY_DIR};
use super::read_files::ReadFiles;
use super::refetch::Refetch;
use super::repair_files::{read_or_repair, set_aside};
use super::start_error::StartError;
use super::{Deps, survivor};
use crate::disk::DiskError;
use crate::repair::Peers;
use crate::storage::data_dir::{DataDir, Meta};
use crate::storage::markers::Marker;
use crate::storage::set_aside::OldFiles;
use crate::storage::snapshot_file::{self, SnapshotName};
use crate::storage::value_store::ValueStore;
use crate::storage::wal::Wal;
use detcd_engine::cluster::start::Defect;
use detcd_engine::config::Config;
use detcd_engine::engine::{Recovered, Replayed};
use detcd_engine::interface::Evidence;
use detcd_engine::probe;
use detcd_engine::time::Time;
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
    let release = opening.engine.release;
    let files = Refetch { disk, store: &store, snap: &snap, wal: &wal_config, peers: &peers, release };
    other_copy::remove(&files, &data_dir.member(), meta.boot).await?;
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
    let covered = remove_obsolete(&files, &mut wal, name).await?;
    let (mut snapshot, mut replayed) = (name.index, Some(replayed));
    let Meta { cluster, member, incarnation, boot } = count_boot(&data_dir, meta, &files).await?;
    wal.record_extent(name.index).await?;
    store.reserve.size_for(&recovered.state.view()).await?;
    if opening.is_survivor {
        survivor::provide_values(&mut recovered, &store, |_| ()).await?;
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

/// Returns the index of the oldest snapshot that is kept.
async fn remove_obsolete(files: &Refetch<'_>, wal: &mut Wal, loaded: SnapshotName) -> Result<u64, DiskError> {
    wal.remove_skipped().await?;
    wal.remove_later_stops().await?;
    // A power loss can undo recent removals, so repeat them.
    let covered = snapshot_file::keep_two(&**files.disk, files.snap, loaded.index).await?;
    files.store.collect_ambiguous().await?;
    Ok(covered)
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
        set_aside(files, &OldFiles::list(disk, &data_dir.member()).await?, meta.boot, RESTORE_INTO_EMPTY_DIR)
            .await?;
    }
    snapshot_file::remove_unrecorded(disk, files.snap, &names).await
}
