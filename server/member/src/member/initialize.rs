//! Locks a data directory, and initializes it on a first start. The first start takes the member and cluster
//! IDs from the configuration; later starts read them from the directory.
//!
//! A member that bootstraps a cluster starts at index 1, with the same state as every other initial member. A
//! joining member starts empty at index 0, and receives the leader's snapshot before it serves clients.

use super::MemberConfig;
use super::start_error::StartError;
use crate::clock::unix_secs;
use crate::disk::Disk;
use crate::storage::checkpoint::write_manifest;
use crate::storage::data_dir::{DataDir, Meta};
use crate::storage::inventory;
use crate::storage::value_store::{ValueChunks, ValueStore};
use crate::storage::wal::{self, Wal, WalConfig};
use detcd_engine::config::Config;
use detcd_engine::ids::{Incarnation, MemberId};
use detcd_engine::raft::{HardState, LogRecord};
use detcd_engine::snapshot::{Checkpoint, meta_of};
use detcd_engine::state::State;
use detcd_engine::storage::Limits;
use std::path::PathBuf;
use std::sync::Arc;

const WITNESS_SEGMENT_BYTES: u64 = 1024 * 1024;

/// The parameters for opening a data directory, and for initializing an empty one.
pub(super) struct Opening {
    /// The engine configuration. Its incarnation and boot count are overridden by the data directory, as are
    /// the member and cluster IDs once the directory is initialized.
    pub(super) engine: Config,
    pub(super) data_dir: PathBuf,
    pub(super) wal_segment_bytes: u64,
    /// The initial state. With `None`, an uninitialized directory is rejected.
    pub(super) first: Option<State>,
    /// Whether the other members are lost, and this one continues as a single-member cluster.
    pub(super) is_survivor: bool,
    /// With `is_survivor`, whether to begin a replacement of each lost member, so that it can rejoin.
    pub(super) reserves_slots: bool,
    /// Whether to open the directory even if its member was removed.
    pub(super) ignores_removal: bool,
    /// See `Options::may_restart`.
    pub(super) may_restart: bool,
    pub(super) limits: Limits,
}

impl Opening {
    pub(super) fn with(config: MemberConfig, first: State, limits: Limits) -> Opening {
        let MemberConfig { engine, data_dir, initial_cluster: _, wal_segment_bytes } = config;
        Opening { first: Some(first), ..Opening::existing(engine, data_dir, wal_segment_bytes, limits) }
    }

    pub(super) fn existing(
        engine: Config,
        data_dir: PathBuf,
        wal_segment_bytes: u64,
        limits: Limits,
    ) -> Opening {
        Opening {
            engine,
            data_dir,
            wal_segment_bytes,
            first: None,
            is_survivor: false,
            reserves_slots: false,
            ignores_removal: false,
            may_restart: false,
            limits,
        }
    }
}

/// Locks the data directory, and initializes it on a first start.
pub(super) async fn lock(
    opening: &Opening,
    disk: &Arc<dyn Disk>,
    seed: u64,
) -> Result<(DataDir, Meta), StartError> {
    let dir = &opening.data_dir;
    if opening.first.is_none() && !DataDir::is_begun(&**disk, dir).await? {
        return Err(StartError::NotBegun { dir: dir.clone() });
    }
    let mut data_dir = DataDir::lock(disk, dir).await?;
    let meta = match (data_dir.read_meta().await?, &opening.first) {
        (Some(Meta { member, .. }), _) if !opening.ignores_removal && data_dir.is_retired().await? => {
            data_dir.release().await;
            return Err(StartError::Removed { dir: dir.clone(), member });
        }
        (Some(meta), _) => {
            data_dir.sync_name().await?;
            meta
        }
        (None, Some(first)) => first_start(opening, (first, None), 0, disk, &data_dir, seed).await?,
        (None, None) => return Err(StartError::NotBegun { dir: dir.clone() }),
    };
    data_dir.claim_wal().await?;
    data_dir.prove_writable().await?;
    Ok((data_dir, meta))
}

pub(super) fn wal_config(segment_bytes: u64, dir: PathBuf, meta: &Meta) -> WalConfig {
    let Meta { cluster, member, incarnation, .. } = *meta;
    let segment_bytes =
        if member.is_witness() { segment_bytes.min(WITNESS_SEGMENT_BYTES) } else { segment_bytes };
    WalConfig { dir, cluster, member, incarnation, segment_bytes }
}

/// The minimum term of a member after a restore or a quorum recovery.
///
/// Clients such as Patroni reject a cluster whose term decreases, and the lost members may have reached any
/// term. No cluster sustains one election per second, so the Unix time exceeds every such term. Members need
/// not agree, because Raft adopts the highest term.
pub(super) fn recovery_term() -> u64 {
    unix_secs()
}

/// Creates the directory of a member that has not started yet.
pub(super) async fn found(
    opening: &Opening,
    values: Option<ValueChunks<'_>>,
    disk: &Arc<dyn Disk>,
    seed: u64,
) -> Result<(), StartError> {
    let data_dir = DataDir::lock(disk, &opening.data_dir).await?;
    let made = match (data_dir.read_meta().await?, &opening.first) {
        (None, Some(first)) => {
            let term_min = if first.is_joining() { 0 } else { recovery_term() };
            let first = &first.clone().with_own_position();
            let made = first_start(opening, (first, values), term_min, disk, &data_dir, seed).await;
            if let Ok(meta) = &made
                && let Err(error) = record_stop(opening, disk, &data_dir, meta).await
            {
                tracing::warn!(%error, "{}", inventory::NOT_WRITTEN);
            }
            made.map(drop)
        }
        _ => Err(StartError::IsBegun { dir: opening.data_dir.clone() }),
    };
    data_dir.release().await;
    made
}

/// Leaves a new directory as a clean stop would, so that it can be copied over another.
async fn record_stop(
    opening: &Opening,
    disk: &Arc<dyn Disk>,
    data_dir: &DataDir,
    meta: &Meta,
) -> Result<(), StartError> {
    wal::open(disk, wal_config(opening.wal_segment_bytes, data_dir.wal(), meta), 0).await?.wal.stop().await?;
    Ok(data_dir.write_inventory().await?)
}

/// Writes the initial state as a snapshot, and creates a WAL that starts there.
async fn first_start(
    opening: &Opening,
    (first, values): (&State, Option<ValueChunks<'_>>),
    term_min: u64,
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
    let hard_state = HardState { term: meta.term.max(term_min), vote: MemberId(0), commit: meta.index };
    wal.append_all(&[vec![LogRecord::Installed { hard_state, meta }]]).await?;
    data_dir.finish_first_start(&begun).await?;
    tracing::info!(%member, %cluster, "initialized a new data directory");
    Ok(begun)
}
