//! Deletes what is not needed to restore the retention period.

use super::archive::{Archive, Kind};
use super::format::{Manifest, Position};
use super::log_reader::LogReader;
use super::snapshot;
use crate::remote::error::Error;

/// Reads a snapshot and all later segments of its chain.
async fn check_restorable(archive: &Archive, manifest: &Manifest) -> Result<(), Error> {
    snapshot::download(archive, manifest, std::io::sink()).await?;
    let mut log = LogReader::open(archive, manifest).await?;
    while log.next().await?.is_some() {}
    Ok(())
}

/// Keeps the newest snapshot from before `cutoff_ms` and everything after it. Deletes nothing unless the newest snapshot of
/// all can be read back with its log. Returns the number of deleted objects.
pub(super) async fn trim(archive: &Archive, cutoff_ms: i64) -> Result<usize, Error> {
    let snapshots = archive.snapshots().await?;
    let Some((newest_position, newest)) = snapshots.last() else { return Ok(0) };
    let is_old = |manifest: &Manifest| manifest.time_ms <= cutoff_ms;
    let first_kept = snapshots.iter().rfind(|(_, manifest)| manifest.as_ref().is_ok_and(is_old));
    let first_kept = first_kept.map_or(Position::default(), |(position, _)| *position);
    // An archiver that is killed can leave a snapshot without a manifest.
    let is_orphan =
        |position| position < *newest_position && snapshots.iter().all(|(listed, _)| *listed != position);
    // Manifests go first, so that an interruption leaves none whose objects are missing.
    let mut expired = [Kind::Manifest, Kind::Snapshot, Kind::Segment].map(|kind| (kind, Vec::new()));
    for chain in archive.chains().await? {
        for (kind, positions) in
            expired.iter_mut().filter(|(kind, _)| *kind == Kind::Snapshot || chain <= first_kept.chain)
        {
            let listed = archive
                .list(*kind, Position { chain, number: 0 })
                .await?
                .into_iter()
                .map(|(position, _)| position);
            positions
                .extend(listed.filter(|at| *at < first_kept || (*kind == Kind::Snapshot && is_orphan(*at))));
        }
    }
    let count = expired.iter().map(|(_, positions)| positions.len()).sum();
    if count > 0 {
        check_restorable(archive, newest.as_ref().map_err(|problem| Error::Fatal(problem.clone()))?).await?;
        for (kind, positions) in expired {
            archive.delete(kind, positions).await?;
        }
    }
    Ok(count)
}
