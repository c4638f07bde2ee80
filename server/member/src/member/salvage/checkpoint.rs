//! Chooses the checkpoint and the part of the log from which a salvage continues.

use crate::disk::{Disk, DiskError};
use crate::member::foreign;
use crate::member::start_error::StartError;
use crate::storage::data_dir::DataDirError;
use crate::storage::snapshot_file::{self, ReadError};
use crate::storage::value_store::{OnCorruption, ValueStore};
use crate::storage::wal::{self, OpenError, WalConfig};
use detcd_engine::snapshot::meta_of;
use detcd_engine::state::State;
use detcd_engine::storage::Fidelity;
use detcd_engine::wal::repair::{Fragments, Suffix};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) struct Readable {
    pub(super) state: State,
    /// The intact part of the log after `state`.
    pub(super) log: Suffix,
    /// The corrupt or missing segment at which `log` was cut short.
    pub(super) corrupt_segment: Option<PathBuf>,
    /// The first damaged index run, and the fidelity of the index that was rebuilt without it.
    pub(super) reindexed: Option<(PathBuf, Fidelity)>,
}

/// Finds the newest readable checkpoint. An older one with an intact index and log is preferred to a newer
/// one whose index must be rebuilt.
pub(super) async fn newest_readable(
    disk: &Arc<dyn Disk>,
    store: &Arc<ValueStore>,
    (snap, wal): (&Path, &WalConfig),
    backup: Option<&State>,
) -> Result<Readable, StartError> {
    let (names, mut first_error) = (snapshot_file::list(&**disk, snap).await?, None);
    for (reindexes, name) in [false, true]
        .into_iter()
        .flat_map(|way| names.iter().rev().map(move |name| (way, *name)))
        .collect::<Vec<_>>()
    {
        let (replay, problem, _) = wal::read_intact(&**disk, wal, name.index).await?;
        let mut corrupt_segment = corrupt_segment(&**disk, problem).await?;
        let is_own = replay.vouches_for(name.index, name.term)
            && foreign::find(&**disk, snap, &[name], &replay).await?.names.is_empty();
        if !is_own && corrupt_segment.is_none() {
            continue;
        }
        let path = name.path(snap);
        let read = match reindexes {
            false => store.read_state(&path, OnCorruption::Recover).await.map(|(_, state, _)| (state, None)),
            true => store.reindex(&path, backup).await,
        };
        let (state, reindexed) = match read.map_err(|error| ReadError::of(error, &path)) {
            Ok(read) => read,
            Err(ReadError::Disk(error)) => return Err(error.into()),
            Err(error) => {
                // Prefer the error from reindexing the newest checkpoint, which explains why it is
                // unrecoverable.
                first_error =
                    first_error.filter(|_| !reindexes || Some(&name) != names.last()).or(Some(error));
                continue;
            }
        };
        let meta = meta_of(&state);
        let mut fragments = Fragments::new(vec![(meta.index, meta.term)]);
        fragments.guesses_headers = true;
        let whole = match corrupt_segment {
            Some(_) => wal::read_fragments(&**disk, wal, fragments).await?.whole_log(),
            None => None,
        };
        corrupt_segment.take_if(|_| whole.is_some());
        let log = whole.unwrap_or_else(|| {
            let hard_state = replay.tail().hard_state;
            let entries = replay.finish(&meta).map(|log| log.entries).unwrap_or_default();
            Suffix { base: (meta.index, meta.term), entries, hard_state }
        });
        return Ok(Readable { state, log, corrupt_segment, reindexed });
    }
    let missing = || {
        DataDirError::Incomplete { dir: snap.to_owned(), missing: "a snapshot that matches the WAL" }.into()
    };
    Err(first_error.map_or_else(missing, StartError::Snapshot))
}

async fn corrupt_segment(disk: &dyn Disk, problem: Option<OpenError>) -> Result<Option<PathBuf>, StartError> {
    Ok(match problem {
        Some(OpenError::Segment { path, .. }) if wal::has_corrupt_version(disk, &path).await => Some(path),
        Some(problem) if !problem.is_corruption() => return Err(problem.into()),
        Some(
            OpenError::Segment { path, .. }
            | OpenError::Missing { path }
            | OpenError::Disk(DiskError { path, .. }),
        ) => Some(path),
        _ => None,
    })
}
