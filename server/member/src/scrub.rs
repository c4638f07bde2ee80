//! `--corrupt-check-time`: periodically checks memory and data files for corruption.
//!
//! The hashes that members compare are maintained incrementally, so a bit flip in memory does not change them, and
//! clients would read data that was never written. The reader threads therefore rehash every key version periodically,
//! in the background.
//!
//! The files are then re-read. A corrupt manifest, index run or WAL segment loses no data while memory is intact: the
//! member writes new ones, and deletes the corrupt file with the others that they make obsolete. A corrupt value has no
//! second copy on this member, and is reported.

use crate::clock::Stopwatch;
use crate::failure::MemberError;
use crate::handle::MemberHandle;
use crate::readers::LOOKS_AT_ONCE;
use crate::storage::at_rest::{DamagedFile, FilesAtRest};
use detcd_engine::interface::StorageEvent;
use detcd_engine::mvcc::{RecordRef, Rehash, View};
use detcd_engine::probe;
use detcd_engine::request::RequestError;
use detcd_engine::state::MemoryDamage;
use futures_util::future::BoxFuture;
use std::collections::BTreeSet;

/// A start needs one of two snapshots and the log from there on: with two new ones it needs nothing that is older.
const SNAPSHOTS_KEPT: u8 = 2;
/// The index entries whose values are checked between two pauses.
const VERIFIED_ENTRIES_BYTES: u64 = 256 * 1024;
/// Values are checked at about 100 MB/s.
const VERIFIED_BYTES_PER_MS: usize = 100_000;

/// Looks again and again, with so much time in between (0: never), until memory is found damaged.
pub fn damage_found(
    member: MemberHandle,
    files: FilesAtRest,
    interval_ms: u64,
) -> BoxFuture<'static, MemberError> {
    Box::pin(async move {
        if interval_ms > 0
            && let Ok(damage) = look_on(&member, &files, interval_ms).await
        {
            return damage;
        }
        // Nobody asked, or the member has stopped.
        std::future::pending().await
    })
}

async fn look_on(
    member: &MemberHandle,
    files: &FilesAtRest,
    interval_ms: u64,
) -> Result<MemberError, RequestError> {
    loop {
        member.clock.sleep_until(member.clock.now().plus_ms(interval_ms)).await;
        let began = Stopwatch::start();
        let state = member.state().await?;
        if let Some(damage) = look(member, state.store().clone(), state.store_hash()).await? {
            probe!("memory_corruption_found_by_scrub");
            return Ok(damage);
        }
        let (revision, took) = (state.store().revision(), began.elapsed());
        tracing::info!(revision, ?took, "memory corruption check passed");
        drop(state);
        look_at_files(member, files).await;
    }
}

/// Looks once, and has what is damaged replaced.
pub async fn look_at_files(member: &MemberHandle, files: &FilesAtRest) {
    look_at_store(member, files).await;
    let damaged = match files.damaged().await {
        Ok(damaged) => damaged,
        // The log's own writes decide whether a member can go on with its disk.
        Err(error) => return tracing::warn!(%error, "failed to check the data directory for corruption"),
    };
    for DamagedFile { path, problem } in &damaged {
        let file = path.display();
        tracing::error!(%file, problem, "corrupt data file; writing a new snapshot from memory");
    }
    if damaged.is_empty() {
        tracing::info!("snapshot and WAL corruption check passed");
    } else {
        member.metrics().tasks.found_damaged(damaged.len());
        probe!("damaged_file_replaced");
        member.report(StorageEvent::WalCorrupt);
        member.renew_files(SNAPSHOTS_KEPT);
    }
}

/// Checks the index runs and every kept value.
async fn look_at_store(member: &MemberHandle, files: &FilesAtRest) {
    let Ok(state) = member.state().await else { return };
    let (values, mut versions) = (state.store().values(), state.store().kept_versions());
    for path in member.store.run_paths(values) {
        if let Err(problem) = files.check_snapshot(&path).await {
            tracing::error!(file = %path.display(), problem, "corrupt index run; writing a new one from memory");
            member.metrics().tasks.found_damaged(1);
            probe!("corrupt_run_replaced");
            member.report(StorageEvent::IndexCorrupt);
        }
    }
    let mut reported = BTreeSet::new();
    while let Some(records) = versions.next_versions(VERIFIED_ENTRIES_BYTES) {
        for records in records.chunks(16) {
            if let Err(error) = member.store.verify(values, records).await
                && reported.insert(error.path.clone())
            {
                tracing::error!(%error, "a value file failed the corruption check");
                member.metrics().tasks.found_damaged(1);
            }
        }
        let pause_ms = 1 + records.iter().map(RecordRef::value_bytes).sum::<usize>() / VERIFIED_BYTES_PER_MS;
        member.clock.sleep_until(member.clock.now().plus_ms(pause_ms as u64)).await;
    }
}

/// Looks once: whether the versions that this view has give the hash that was kept of them.
///
/// # Errors
/// The member has stopped.
pub async fn look(
    member: &MemberHandle,
    view: View,
    expected: u128,
) -> Result<Option<MemberError>, RequestError> {
    let revision = view.revision();
    let rehash = Rehash::begin(view);
    let (found, _) = member.elsewhere_in_pieces(rehash, |rehash| rehash.go_on(LOOKS_AT_ONCE)).await?;
    Ok((found != expected).then_some(MemoryDamage { revision, expected, found }.into()))
}
