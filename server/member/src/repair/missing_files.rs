//! Detects files that were removed while a member is running, and triggers their rewrite from memory.
//!
//! A running member never reads its manifests, its index runs or most of its WAL, so their loss would
//! otherwise be noticed only at the next start. Listing their directories is cheap, so this does not wait for
//! a scrub. The end of the WAL is checked at the same time, and shutdown checks for other files that were
//! truncated or replaced.
//!
//! A member without a peer also writes a checkpoint at its first start and at each shutdown, so that no data
//! exists only in one manifest or only in the WAL.

use crate::clock::next_multiple;
use crate::disk::DiskError;
use crate::handle::MemberHandle;
use crate::storage::at_rest::FilesAtRest;
use crate::storage::snapshot_file::{self, SnapshotName};
use detcd_engine::interface::StorageEvent;
use detcd_engine::storage::Values;
use detcd_engine::time::Time;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::path::PathBuf;

/// The number of new snapshots that make all older files obsolete. Startup needs only one of the two newest
/// snapshots and the WAL after it.
pub(super) const SNAPSHOTS_KEPT: u8 = 2;
const CHECK_INTERVAL_MS: u64 = 2000;
/// The interval between requests to replace the same files.
const RETRY_MS: u64 = 30_000;
/// How long shutdown waits for new files, and how often it checks.
const STOP_WAIT_MS: u64 = 12_000;
const STOP_CHECK_INTERVAL_MS: u64 = 100;
/// The timeout for one check during shutdown, while no file is known to be missing.
const STOP_CHECK_MS: u64 = 1000;
/// How long shutdown spends verifying files. The end of the WAL is checked early, and a large WAL is not read
/// in full.
const STOP_READ_MS: u64 = 500;
/// How long shutdown waits for a checkpoint, and how often it checks.
const STOP_CHECKPOINT_MS: u64 = 2000;
const CHECKPOINT_POLL_MS: u64 = 10;

/// Watches one member's directory.
#[derive(Debug)]
pub struct MissingFiles {
    member: MemberHandle,
    files: FilesAtRest,
    /// The files whose replacement was last requested, and when.
    requested: (Vec<PathBuf>, Time),
    /// The corrupt index runs, and the other corrupt files. They count as missing until they are replaced.
    corrupt_runs: Vec<PathBuf>,
    corrupt_others: Vec<PathBuf>,
    /// The value files that are being or have been rewritten, from values that may exist only in memory.
    rescued_values: BTreeSet<u64>,
}

impl MissingFiles {
    /// Creates the checker. It does nothing until `run` or `before_stop` is called.
    pub fn new(member: MemberHandle, files: FilesAtRest) -> MissingFiles {
        MissingFiles {
            member,
            files,
            requested: Default::default(),
            corrupt_runs: Vec::new(),
            corrupt_others: Vec::new(),
            rescued_values: BTreeSet::new(),
        }
    }

    /// Checks periodically until the future is dropped.
    pub async fn run(&mut self) -> Infallible {
        if self.single_member_manifests().await.is_some_and(|names| names.len() == 1) {
            self.member.renew_files(1);
        }
        self.pause(CHECK_INTERVAL_MS).await;
        if let Some(values) = self.values().await
            && self.member.store.lacks_parity(&values).await
        {
            tracing::info!("an index run has no current parity file; writing a new index");
            self.member.report(StorageEvent::IndexCorrupt);
        }
        // The file stamps (`FilesAtRest::stamp`) taken before the last two checks, if those passed. Two are
        // needed because file timestamps can be as coarse as a second.
        let mut passed = [None; 2];
        loop {
            let stamp = self.files.stamp().await;
            if stamp.is_none() || passed != [stamp; 2] {
                // Ignore errors. The scrub reports them, and the member's own writes determine whether the
                // disk is usable.
                let is_whole = self.check().await.unwrap_or(false);
                passed = [passed[1], stamp.filter(|_| is_whole)];
            }
            self.member.clock.sleep_until(next_multiple(self.member.clock.now(), CHECK_INTERVAL_MS)).await;
        }
    }

    /// Waits until all files needed for a restart exist, or until a timeout. Memory may hold the only copy of
    /// their data.
    pub async fn before_stop(&mut self) {
        self.replace_lost_files().await;
        self.within_checkpoint_time(self.cover_wal()).await;
    }

    /// Call this before the member exits with a disk error. If the WAL directory is lost, it writes a
    /// checkpoint, because memory has the only copy of the writes since the last one.
    pub async fn after_disk_error(&self) {
        let rescue = async {
            if self.single_member_manifests().await.is_some()
                && self.files.disk.pin(&self.files.wal.dir).await.is_err()
            {
                self.cover_wal().await;
                tracing::error!(
                    "the WAL directory is missing, so this member has saved its keys in a checkpoint; mount its volume or, if it \
                     is lost, create it empty and run `detcd util salvage`"
                );
            }
        };
        self.within_checkpoint_time(rescue).await;
    }

    async fn within_checkpoint_time(&self, work: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            () = work => {}
            () = self.pause(STOP_CHECKPOINT_MS) => {}
        }
    }

    async fn is_alone(&self) -> bool {
        self.member.members().await.is_some_and(|members| members.len() == 1)
    }

    /// Lists the manifests of a member without peers. Returns `None` if it has a peer, or if listing fails.
    async fn single_member_manifests(&self) -> Option<Vec<SnapshotName>> {
        self.is_alone().await.then_some(())?;
        snapshot_file::list(&*self.files.disk, &self.files.snap).await.ok()
    }

    async fn cover_wal(&self) {
        let applied = self.member.status().applied;
        let is_due = async || {
            self.single_member_manifests()
                .await
                .is_some_and(|names| names.iter().all(|name| name.index < applied))
        };
        if !self.member.health().is_out_of_space && is_due().await {
            self.member.renew_files(1);
            while is_due().await {
                self.pause(CHECKPOINT_POLL_MS).await;
            }
        }
    }

    async fn replace_lost_files(&mut self) {
        let deadline = self.member.clock.now().plus_ms(STOP_WAIT_MS);
        let read_timeout = self.member.clock.sleep_until(self.member.clock.now().plus_ms(STOP_READ_MS));
        tokio::select! {
            biased;
            () = self.find_corrupt() => {}
            () = read_timeout => {}
        }
        loop {
            let (check_timeout, is_whole) =
                (self.member.clock.sleep_until(self.member.clock.now().plus_ms(STOP_CHECK_MS)), async {
                    Ok::<_, DiskError>(
                        self.check().await?
                            && !self
                                .member
                                .store
                                .references_lost_file(&self.corrupt_runs, &self.rescued_values)
                                .await?,
                    )
                });
            // Bound the check with a timeout, so that a hung disk does not delay the leadership transfer.
            tokio::select! {
                biased;
                is_whole = is_whole => if is_whole.unwrap_or(true) { return },
                () = check_timeout => if self.requested.0.is_empty() { return },
            }
            if self.member.clock.now() >= deadline {
                return tracing::error!(
                    "stopping before the missing data files were replaced; the next start may need a peer or a backup"
                );
            }
            self.pause(STOP_CHECK_INTERVAL_MS).await;
        }
    }

    async fn find_corrupt(&mut self) {
        let Some(values) = self.values().await else { return };
        self.corrupt_runs = self.member.store.truncated_runs(&values).await;
        let corrupt = &mut self.corrupt_others;
        _ = self.files.find_damaged(&mut |file| corrupt.push(file.path)).await;
        for (number, data_bytes) in Vec::from_iter(values.files()) {
            self.member.store.verify_footer(number, data_bytes).await;
        }
    }

    /// Returns the value files of the current state, or `None` once the member has stopped.
    async fn values(&self) -> Option<Values> {
        Some(self.member.state().await.ok()?.store().values().clone())
    }

    async fn pause(&self, duration_ms: u64) {
        self.member.clock.sleep_until(self.member.clock.now().plus_ms(duration_ms)).await;
    }

    /// Checks for lost files and requests their replacement. Returns `true` if no file that can be rewritten
    /// from memory is missing.
    async fn check(&mut self) -> Result<bool, DiskError> {
        let Some(values) = self.values().await else { return Ok(true) };
        let mut runs = self.member.store.missing_runs(&values).await?;
        runs.extend(
            self.member.store.run_paths(&values).into_iter().filter(|run| self.corrupt_runs.contains(run)),
        );
        let (store, cached) = (&self.member.store, self.files.cached());
        if self.is_alone().await {
            let corrupt = store.damage.files();
            self.rescued_values.retain(|number| !corrupt.contains(number));
            self.rescued_values.extend(store.rewritable_files(&values));
        }
        drop(values);
        if let Err(error) = cached.wal_reader.check_end(&cached.wal).await
            && error.is_corruption()
            && !self.corrupt_others.contains(&error.path)
        {
            self.corrupt_others.push(error.path);
        }
        if cached.repair_meta().await? {
            tracing::error!(file = "member/meta", "a data file is missing or corrupt; wrote it from memory");
            self.member.metrics().tasks.count_damaged(1);
        }
        let mut others = self.files.missing().await?;
        for path in &self.corrupt_others {
            if self.files.disk.open(path).await.is_ok() {
                others.push(path.clone());
            }
        }
        let (all, now) = ([&runs[..], &others].concat(), self.member.clock.now());
        let (requested, at) = &self.requested;
        if all.iter().any(|path| !requested.contains(path)) || !all.is_empty() && now >= at.plus_ms(RETRY_MS)
        {
            for file in &all {
                tracing::error!(file = %file.display(), "a data file is missing or corrupt; writing a new snapshot from memory");
            }
            self.member.metrics().tasks.count_damaged(all.len());
            if !runs.is_empty() {
                self.member.report(StorageEvent::IndexCorrupt);
            }
            if !others.is_empty() {
                self.member.report(StorageEvent::WalCorrupt);
                self.member.renew_files(SNAPSHOTS_KEPT);
            }
            self.requested = (all.clone(), now);
        }
        Ok(all.is_empty())
    }
}
