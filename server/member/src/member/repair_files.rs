//! Decides at startup whether a member's files need a repair, and runs it. `refetch` gets the replacements.

use super::boot_count::count_boot;
use super::initialize::Opening;
use super::own_history::OwnHistory;
use super::read_files::{ReadFiles, read_files};
use super::refetch::{Refetch, RefetchError};
use super::start_error::StartError;
use crate::disk::{DiskError, NEXT_STEP_OF_A_LOSS, is_media_error};
use crate::metrics::Metrics;
use crate::storage::data_dir::{DataDir, DataDirError, Meta};
use crate::storage::markers::Marker;
use crate::storage::set_aside::OldFiles;
use crate::storage::snapshot_file::{self, ReadError};
use crate::storage::wal::{self, OpenError};
use detcd_engine::cluster::start::{self, Defect, Directory, Flags, Refusal, Repair, Start};
use detcd_engine::probe;
use detcd_engine::wal::WalError;
use detcd_engine::wal::repair::Fragments;

/// Reads the member's files, repairing them if necessary. Also returns whether the member must stay isolated
/// from its cluster.
pub(super) async fn read_or_repair(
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
                *meta = count_boot(data_dir, *meta, files).await?;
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
            *meta = count_boot(data_dir, *meta, files).await?;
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
pub(super) async fn set_aside(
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
