//! Periodically checks memory and data files for corruption.
//!
//! The hashes that members compare are maintained incrementally, so a bit flip in memory does not change
//! them, and clients would read data that was never written. The reader threads therefore rehash every key
//! version periodically, in the background.
//!
//! The files are re-read from the device, less often. A corrupt manifest, index run or WAL segment loses no
//! data while memory is intact: the member writes new ones, and deletes the corrupt file with the others that
//! they make obsolete. A corrupt value file is rewritten with values from the other members (see `repair`).

use super::missing_files::SNAPSHOTS_KEPT;
use crate::clock::Stopwatch;
use crate::failure::MemberError;
use crate::handle::MemberHandle;
use crate::readers::KEYS_PER_STEP;
use crate::storage::at_rest::{DamagedFile, FilesAtRest};
use crate::storage::value_store::WINDOW_BYTES;
use detcd_engine::interface::StorageEvent;
use detcd_engine::mvcc::{RecordRef, Rehash, View};
use detcd_engine::probe;
use detcd_engine::request::RequestError;
use detcd_engine::state::MemoryDamage;
use detcd_engine::storage::{AddressPass, charged_bytes, kept_put};
use detcd_engine::time::Time;
use futures_util::future::BoxFuture;
use std::vec::IntoIter;

#[doc(hidden)]
pub use super::missing_files::MissingFiles;

/// Without `--corrupt-check-time`, each pause is this many times as long as the check before it, and at least
/// `PAUSE_MS_MIN`.
const PAUSE_FACTOR: u64 = 50;
const PAUSE_MS_MIN: u64 = 20_000;
/// Without `--corrupt-check-time`, files are checked at this average rate, which is negligible even for an SD
/// card. A check still runs at least once a day.
const FILE_BYTES_PER_MS: u64 = 16;
const FILE_PERIOD_MS_MAX: u64 = 24 * 3_600_000;
/// The maximum number of versions to check between two pauses.
const VERIFIED_VERSIONS_MAX: usize = 4096;
/// Values are checked at about 100 MB/s.
const VERIFIED_BYTES_PER_MS: usize = 100_000;

/// Checks memory and files every `interval_ms` (never if it is 0), and returns when memory is corrupt.
pub fn damage_found(
    member: MemberHandle,
    files: FilesAtRest,
    interval_ms: u64,
) -> BoxFuture<'static, MemberError> {
    if interval_ms == 0 { Box::pin(std::future::pending()) } else { run(member, files, Some(interval_ms)) }
}

/// Like `damage_found`. Without an interval, the checks take at most 2% of the time, whatever the size of the
/// data.
#[doc(hidden)]
pub fn run(
    member: MemberHandle,
    files: FilesAtRest,
    interval_ms: Option<u64>,
) -> BoxFuture<'static, MemberError> {
    Box::pin(async move {
        let (mut pause_ms, mut files_checked_at) = (interval_ms.unwrap_or(PAUSE_MS_MIN), member.clock.now());
        loop {
            member.clock.sleep_until(member.clock.now().plus_ms(pause_ms)).await;
            let began = member.clock.now();
            match Box::pin(check(&member, &files, interval_ms.is_some(), &mut files_checked_at)).await {
                Ok(None) => {}
                Ok(Some(damage)) => return damage,
                // The member has stopped.
                Err(_) => return std::future::pending().await,
            }
            let took_ms = member.clock.now().ms_since(began);
            pause_ms = interval_ms.unwrap_or((PAUSE_FACTOR * took_ms).max(PAUSE_MS_MIN));
        }
    })
}

/// Runs one check. `is_requested` means that the operator has set the interval, so the files are always
/// checked too.
async fn check(
    member: &MemberHandle,
    files: &FilesAtRest,
    is_requested: bool,
    files_checked_at: &mut Time,
) -> Result<Option<MemberError>, RequestError> {
    let (began, state) = (Stopwatch::start(), member.state().await?);
    if let Some(damage) = look(member, state.store().clone(), state.store_hash()).await? {
        probe!("memory_corruption_found_by_scrub");
        return Ok(Some(damage));
    }
    if is_requested {
        tracing::info!(revision = state.store().revision(), took = ?began.elapsed(), "memory corruption check passed");
    }
    let period_ms = (charged_bytes(&state) + files.wal_reader.size_bytes()) / FILE_BYTES_PER_MS;
    drop(state);
    if is_requested || member.clock.now().ms_since(*files_checked_at) >= period_ms.min(FILE_PERIOD_MS_MAX) {
        check_files(member, files, is_requested).await;
        member.metrics.storage.scrubs.inc();
        *files_checked_at = member.clock.now();
    }
    Ok(None)
}

/// Checks the files once, and triggers the replacement of corrupt ones.
pub async fn look_at_files(member: &MemberHandle, files: &FilesAtRest) {
    check_files(member, files, true).await;
}

async fn check_files(member: &MemberHandle, files: &FilesAtRest, logs_success: bool) {
    if check_store(member, files).await.is_err() {
        return;
    }
    match files.repair_meta().await {
        Ok(false) => {}
        Ok(true) => {
            probe!("corrupt_meta_replaced");
            tracing::error!(file = "member/meta", "corrupt data file; rewrote it from memory");
            member.metrics().tasks.count_damaged(1);
        }
        Err(error) => tracing::warn!(%error, "failed to check or rewrite member/meta"),
    }
    let damaged = match files.damaged().await {
        Ok(damaged) => damaged,
        // Not fatal, because the WAL's own writes determine whether the disk is usable.
        Err(error) => return tracing::warn!(%error, "failed to check the data directory for corruption"),
    };
    for DamagedFile { path, problem } in &damaged {
        let file = path.display();
        tracing::error!(%file, problem, "corrupt data file; writing a new snapshot from memory");
    }
    if damaged.is_empty() && logs_success {
        tracing::info!("snapshot and WAL corruption check passed");
    } else if !damaged.is_empty() {
        member.metrics().tasks.count_damaged(damaged.len());
        probe!("damaged_file_replaced");
        member.report(StorageEvent::WalCorrupt);
        member.renew_files(SNAPSHOTS_KEPT);
    }
}

/// Checks the index runs, the footers and every retained value. It holds no view while it reads, which can
/// take hours.
async fn check_store(member: &MemberHandle, files: &FilesAtRest) -> Result<(), RequestError> {
    let runs = member.store.run_paths(member.state().await?.store().values());
    for path in runs {
        if let Err(problem) = files.check_snapshot(&path).await {
            tracing::error!(file = %path.display(), problem, "corrupt index run; writing a new one from memory");
            member.metrics().tasks.count_damaged(1);
            probe!("corrupt_run_replaced");
            member.report(StorageEvent::IndexCorrupt);
        }
    }
    let values = member.state().await?.store().values().clone();
    for (number, data_bytes) in values.files().collect::<Vec<_>>() {
        member.store.verify_footer(number, data_bytes).await;
    }
    drop(values);
    let mut rest = Some(0..u64::MAX);
    while let Some(addresses) = rest {
        let pass = AddressPass::new(member.state().await?.store(), addresses);
        let ((), pass) = member.run_steps_on_readers(pass, |pass| (!pass.scan_step()).then_some(())).await?;
        let stubs;
        (stubs, rest) = member.run_on_reader(move || pass.finish()).await?;
        check_values(member, stubs.into_iter()).await?;
    }
    Ok(())
}

/// Verifies the values of `versions`. Holds no view while it pauses.
async fn check_values(member: &MemberHandle, mut versions: IntoIter<RecordRef>) -> Result<(), RequestError> {
    loop {
        let view = member.state().await?.store().clone();
        let (window, view, rest) =
            member.run_on_reader(move || (next_window(&mut versions, &view), view, versions)).await?;
        versions = rest;
        let Some(mut window) = window else { return Ok(()) };
        let pause_ms = 1 + window.iter().map(RecordRef::value_bytes).sum::<usize>() / VERIFIED_BYTES_PER_MS;
        // The store triggers a rewrite of each corrupt file, which finds the values that cannot be repaired.
        member.store.verify_device(view.values(), &mut window).await;
        drop((window, view));
        member.clock.sleep_until(member.clock.now().plus_ms(pause_ms as u64)).await;
    }
}

/// Takes the next stubs, about a megabyte of values, and returns those that the view still retains. Returns
/// `None` at the end.
fn next_window(versions: &mut IntoIter<RecordRef>, view: &View) -> Option<Vec<RecordRef>> {
    let mut window = vec![versions.next()?];
    let mut size_bytes = window[0].value_bytes();
    while size_bytes < WINDOW_BYTES
        && window.len() < VERIFIED_VERSIONS_MAX
        && let Some(record) = versions.next()
    {
        size_bytes += record.value_bytes();
        window.push(record);
    }
    Some(window.iter().filter_map(|stub| kept_put(view, stub.key(), stub.position())).collect())
}

/// Rehashes the versions in `view`, and returns the corruption if the result differs from `expected`.
///
/// # Errors
/// Fails if the member has stopped.
pub async fn look(
    member: &MemberHandle,
    view: View,
    expected: u128,
) -> Result<Option<MemberError>, RequestError> {
    let revision = view.revision();
    let rehash = Rehash::begin(view);
    let (found, _) = member.run_steps_on_readers(rehash, |rehash| rehash.go_on(KEYS_PER_STEP)).await?;
    Ok((found != expected).then_some(MemoryDamage { revision, expected, found }.into()))
}
