//! Loads the newest intact snapshot, and replays the WAL after it.

use super::foreign::{self, Foreign};
use super::initialize::Opening;
use super::refetch::Refetch;
use super::start_error::StartError;
use crate::disk::DiskError;
use crate::storage::checkpoint::is_cleanup_due;
use crate::storage::data_dir::DataDirError;
use crate::storage::snapshot_file::{self, ReadError, SnapshotName};
use crate::storage::upgrade::upgrade;
use crate::storage::value_store::OnCorruption;
use crate::storage::wal::{self, OpenError, Opened, RereadError, Wal};
use detcd_engine::engine::{Recovered, Replayed, StateReplay, StateReplayError};
use detcd_engine::legacy;
use detcd_engine::probe;
use detcd_engine::raft::SnapshotMeta;
use detcd_engine::state::State;
use detcd_engine::storage::Urgency;
use detcd_engine::wal::{LogReplay, WalError};
use futures_util::future::BoxFuture;
use std::io;
use std::path::{Path, PathBuf};

/// A snapshot, and the WAL after it.
pub(super) struct ReadFiles {
    pub(super) name: SnapshotName,
    /// Newer snapshots that are corrupt.
    pub(super) damaged: Vec<SnapshotName>,
    pub(super) foreign: Foreign,
    pub(super) wal: Wal,
    pub(super) recovered: Recovered,
    pub(super) replayed: Replayed,
    pub(super) checkpoints_wanted: u8,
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
