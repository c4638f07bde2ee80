//! `detcd util salvage`: turns a stopped member into a single-member cluster, without the data that it cannot
//! read.
//!
//! [`Salvage::examine`] finds the losses and changes nothing that a start reads. [`Salvage::commit`] deletes
//! the keys whose values are lost, and then proceeds like `--force-new-cluster`: the revision skips ahead and
//! the history is compacted, so clients list their keys again.
//!
//! If a backup is given, unreadable data is taken from it and all files are rewritten. If nothing is lost as
//! a result, the revision and the history are preserved.

mod backup;
mod checkpoint;
mod gaps;
mod logged;

use super::initialize::{recovery_term, wal_config};
use super::start_error::StartError;
use crate::disk::{Disk, DiskError, is_media_error};
use crate::storage::checkpoint::write_manifest;
use crate::storage::data_dir::{DataDir, DataDirError, Meta, fingerprint};
use crate::storage::inventory;
use crate::storage::snapshot_file::{self, ReadError, SnapshotName};
use crate::storage::value_store::{OnCorruption, StateError, ValueStore, WINDOW_BYTES};
use crate::storage::wal::{self, OldSegments, SEGMENT_BYTES, WalConfig};
use bytes::Bytes;
use checkpoint::{Readable, newest_readable};
use detcd_engine::engine::apply_offline;
use detcd_engine::ids::MemberId;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::probe;
use detcd_engine::raft::{EntryKind, HardState, LogEntry};
use detcd_engine::snapshot::{Checkpoint, SnapshotError, Writer, meta_of};
use detcd_engine::state::State;
use detcd_engine::storage::{
    ByAddress, Fidelity, Limits, ValueUse, Values, adopt_grants, may_have_made, missing_for_entry,
    uses_by_entry,
};
use detcd_engine::survivor::{self, Unfit};
use detcd_engine::wal::repair::Suffix;
use logged::LoggedValues;
use std::io::ErrorKind;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;

#[doc(hidden)]
pub use {backup::Backup, gaps::OnLostEntry};

/// The byte that fills the substitute for a lost value when a WAL entry reads it.
const FILLER: u8 = 0xf5;

/// Why a directory was not salvaged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageError {
    /// The index cannot be rebuilt: the manifest is corrupt, or the backup contradicts the index runs.
    #[error("cannot salvage this member, because {} is corrupt: {cause}; use another member's data directory, or restore a backup", path.display())]
    NoIndex {
        /// The manifest or the index run.
        path: PathBuf,
        /// The decoding error.
        cause: SnapshotError,
    },
    /// No manifest is left.
    #[error("cannot salvage this member, because {} has no usable manifest; use another member's data directory, or restore a backup", .0.display())]
    NoManifest(PathBuf),
    /// The WAL directory is missing, possibly because its volume is not mounted.
    #[error("the WAL directory {} is missing; mount its volume or, if it is lost, create it empty and salvage again", .0.display())]
    NoWalDir(PathBuf),
    /// The directory cannot be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The member has no state that a cluster could continue from.
    #[error("{0}; use another member's data directory, or restore a backup")]
    Unfit(#[from] Unfit),
    /// A backup cannot be read.
    #[error("cannot read the backup: {0}")]
    Backup(String),
    /// The salvaged state cannot be written, or read back.
    #[error("cannot write the salvaged state: {0}; check the disk, and salvage the directory again")]
    Rewrite(String),
}

impl From<DiskError> for SalvageError {
    fn from(error: DiskError) -> SalvageError {
        StartError::from(error).into()
    }
}

impl From<StateError> for SalvageError {
    fn from(error: StateError) -> SalvageError {
        SalvageError::Rewrite(error.to_string())
    }
}

impl From<DataDirError> for SalvageError {
    fn from(error: DataDirError) -> SalvageError {
        StartError::from(error).into()
    }
}

/// The data that a salvage loses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Losses {
    /// The keys whose current value is lost, with its revision. They are deleted.
    pub keys: Vec<(Bytes, i64)>,
    /// The number of lost values that were already overwritten or deleted.
    pub old_versions: u64,
    /// The lost keys whose values a write in the WAL copies or uses in an ordered comparison, each with the
    /// revision before the write. The write is applied with a substitute value.
    pub reads: Vec<(Bytes, i64)>,
    /// The corrupt or missing WAL segment, and the last revision before it. All later writes are lost, except
    /// for those in the intact entries (`later_entries`) if the salvage applies them.
    pub log: Option<(PathBuf, i64)>,
    /// The number of intact WAL entries after the lost part.
    pub later_entries: usize,
    /// The WAL cannot be opened, but none of the entries after the manifest is lost.
    pub is_covered_log_corrupt: bool,
    /// `member/meta` is corrupt or missing, and is rebuilt from the WAL.
    pub is_meta_corrupt: bool,
    /// The corrupt or missing index run, and the revisions whose changes may be lost with it. Keys written in
    /// those revisions may be missing or have older values, and deleted keys may reappear.
    pub index: Option<(PathBuf, RangeInclusive<i64>)>,
    /// The index was rebuilt, and the checkpoint's hash does not confirm it. A lease may have a different TTL
    /// or reappear, which can change the result of a write in the WAL. A backup of an abandoned history is
    /// not detected.
    pub is_index_unverified: bool,
}

/// Data that a salvage cannot read from the device, but has recovered from another source.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repairs {
    /// The number of values from a backup, the WAL or the page cache.
    pub values: u64,
    /// The index run whose entries were rebuilt.
    pub index: Option<PathBuf>,
    /// The revision of the backup, if it replaces all keys because it is more complete than the directory.
    pub replaced_at: Option<i64>,
}

/// An examined directory. It stays locked until this is dropped.
#[derive(Debug)]
pub struct Salvage {
    /// The data that `commit` discards.
    pub losses: Losses,
    /// The data that `commit` repairs.
    pub repairs: Repairs,
    /// The last revision, if the WAL ends in an invalid record. That is usually a torn write that was never
    /// acknowledged, but damage to the last sector after a crash looks the same.
    pub torn_after: Option<i64>,
    backups: Vec<Backup>,
    /// The values in the WAL. Loaded when the first missing value is found.
    logged: Option<LoggedValues>,
    state: State,
    term: u64,
    meta: Meta,
    disk: Arc<dyn Disk>,
    store: Arc<ValueStore>,
    wal: WalConfig,
    data_dir: DataDir,
}

impl Salvage {
    /// Reads the whole directory. `progress` receives the bytes that were checked, and their total.
    ///
    /// # Errors
    /// See `SalvageError`.
    pub async fn examine(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Salvage, SalvageError> {
        Salvage::examine_with(disk, dir, Vec::new(), OnLostEntry::Stop, progress).await
    }

    /// Like `examine`, with backups of this member, newest first. If the first is compacted further than the
    /// checkpoint, the last should be at the checkpoint's revision.
    #[doc(hidden)]
    pub async fn examine_with(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        backups: Vec<Backup>,
        on_lost_entry: OnLostEntry,
        progress: &(dyn Fn(u64, u64) + Sync),
    ) -> Result<Salvage, SalvageError> {
        let (data_dir, meta, is_meta_corrupt) = lock(disk, dir).await?;
        if data_dir.is_retired().await? {
            return Err(Unfit::Removed.into());
        }
        let (wal, snap) = (wal_config(SEGMENT_BYTES, data_dir.wal(), &meta), data_dir.snap());
        if disk.list(&wal.dir).await.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Err(SalvageError::NoWalDir(wal.dir));
        }
        inventory::require_one_copy(&**disk, &data_dir.member(), &wal).await?;
        let store = ValueStore::open(disk, &snap, Limits::default()).await?;
        let readable = newest_readable(disk, &store, (&snap, &wal), backups.last().map(|last| &last.state));
        let Readable { state, log, corrupt_segment, reindexed } =
            readable.await.map_err(|error| match error {
                StartError::Snapshot(ReadError::Damaged { path, cause }) => {
                    SalvageError::NoIndex { path, cause }
                }
                StartError::DataDir(DataDirError::Incomplete { dir, .. }) => SalvageError::NoManifest(dir),
                error => error.into(),
            })?;
        let (term, disk, checkpoint_revision) =
            (log.hard_state.term, Arc::clone(disk), state.store().revision());
        let (mut losses, mut repairs) = (Losses { is_meta_corrupt, ..Losses::default() }, Repairs::default());
        if let Some((run, fidelity)) = reindexed {
            (losses.is_index_unverified, repairs.index) = (fidelity != Fidelity::Verified, Some(run.clone()));
            if let Fidelity::Gap(revisions) = fidelity {
                losses.index = Some((run, revisions));
            }
        }
        let mut salvage = Salvage {
            losses,
            repairs,
            torn_after: None,
            backups,
            logged: None,
            state,
            term,
            meta,
            disk,
            store,
            wal,
            data_dir,
        };
        let joins_backup = salvage.replay(&log.entries).await?;
        salvage.losses.log = corrupt_segment.map(|path| (path, salvage.state.store().revision()));
        let (_, problem, is_torn) = wal::read_intact(&*salvage.disk, &salvage.wal, 0).await?;
        salvage.losses.is_covered_log_corrupt = salvage.losses.log.is_none() && problem.is_some();
        if !joins_backup {
            salvage.prefer_backup(checkpoint_revision);
        }
        if salvage.losses.log.is_some() {
            salvage.examine_later_entries(on_lost_entry).await?;
        }
        salvage.torn_after =
            (is_torn && salvage.losses.log.is_none()).then(|| salvage.state.store().revision());
        salvage.repairs.values = 0;
        salvage.find_lost_values(progress).await?;
        Ok(salvage)
    }

    /// Applies the log. If the index is unverified, switches to the newest backup's keys after the entry that
    /// produced the backup's last revision. Returns whether that entry was found.
    async fn replay(&mut self, entries: &[LogEntry]) -> Result<bool, SalvageError> {
        let backup = self.backups.first().map(|backup| backup.state.store());
        let last_change = backup
            .filter(|backup| {
                self.losses.is_index_unverified && backup.revision() > self.state.store().revision()
            })
            .and_then(|backup| backup.history_from(backup.revision()).next().cloned());
        let is_candidate =
            |entry: &&LogEntry| last_change.as_ref().is_some_and(|change| may_have_made(entry, change));
        let candidates = Vec::from_iter(entries.iter().filter(is_candidate).map(|entry| entry.index));
        let mut has_joined = false;
        for entry in entries {
            self.apply(entry).await?;
            // The store's revision is accurate unless an earlier write depended on a lost key.
            let is_at_revision =
                last_change.as_ref().map(RecordRef::mod_revision) == Some(self.state.store().revision());
            let is_certain = is_at_revision || candidates.len() == 1;
            if !has_joined && is_certain && candidates.binary_search(&entry.index).is_ok() {
                self.state = survivor::with_backup(&self.state, &self.backups[0].state);
                (self.losses.index, self.losses.reads, has_joined) = (None, Vec::new(), true);
            }
        }
        Ok(has_joined)
    }

    /// Counts the intact entries whose writes the state lacks, and applies them if `on_lost_entry` allows it.
    async fn examine_later_entries(&mut self, on_lost_entry: OnLostEntry) -> Result<(), SalvageError> {
        let mut entries = gaps::later_entries(&*self.disk, &self.wal, self.state.applied()).await?;
        if self.repairs.replaced_at.is_some() {
            entries.drain(..gaps::archived_entries(&entries, &self.state.store().view()));
        }
        self.losses.later_entries = entries.len();
        for entry in entries.iter().filter(|_| on_lost_entry == OnLostEntry::Skip) {
            for index in self.state.applied().0 + 1..entry.index {
                self.apply(&LogEntry {
                    index,
                    term: entry.term,
                    kind: EntryKind::Commands,
                    data: Bytes::new(),
                })
                .await?;
            }
            self.apply(entry).await?;
        }
        Ok(())
    }

    /// Whether the salvaged state requires authentication.
    #[doc(hidden)]
    pub fn is_auth_enabled(&self) -> bool {
        self.state.auth().is_enabled()
    }

    /// Takes the newest backup's state if that holds writes which the directory has lost.
    fn prefer_backup(&mut self, checkpoint_revision: i64) {
        let Some(backup) = self.backups.first() else { return };
        let (ours, theirs) = (self.state.store().revision(), backup.revision());
        let live_hash = |state: &State| state.view().hashes_at(ours.min(theirs)).map(|(_, live)| live);
        let differs = live_hash(&self.state).zip(live_hash(&backup.state)).is_some_and(|(a, b)| a != b);
        let is_better = match (&self.losses.index, self.losses.is_index_unverified) {
            (Some(_), _) => theirs > checkpoint_revision,
            (None, true) => theirs > ours || differs && theirs > checkpoint_revision,
            // A member that was rolled back to a copy of its directory has diverged from the backup.
            (None, false) => theirs > ours && !differs,
        };
        if !is_better {
            return;
        }
        self.state = survivor::with_backup(&self.state, &backup.state);
        let cause = self.losses.log.take().map(|(segment, _)| segment).or(self.repairs.index.take());
        let (log, is_meta_corrupt) = (cause.map(|path| (path, theirs)), self.losses.is_meta_corrupt);
        self.losses = Losses { log, is_meta_corrupt, ..Losses::default() };
        self.repairs = Repairs { replaced_at: Some(theirs), ..Repairs::default() };
    }

    /// Identifies the directory in an archive.
    #[doc(hidden)]
    pub fn fingerprint(&self) -> u64 {
        fingerprint(self.meta.incarnation)
    }

    /// Whether `commit` keeps the revision and the history, because it only repairs.
    pub fn is_lossless(&self) -> bool {
        let is_covered_log_corrupt = self.losses.is_covered_log_corrupt;
        let is_repair = self.repairs != Repairs::default() || is_covered_log_corrupt;
        is_repair
            && self.repairs.replaced_at.is_none()
            && self.losses == Losses { is_covered_log_corrupt, ..Losses::default() }
            && self.other_members().is_empty()
    }

    /// The members that `commit` removes.
    pub fn other_members(&self) -> Vec<MemberId> {
        self.state.members().keys().copied().filter(|id| *id != self.meta.member).collect()
    }

    async fn apply(&mut self, entry: &LogEntry) -> Result<(), SalvageError> {
        if self.losses.is_index_unverified {
            adopt_grants(&mut self.state, entry);
        }
        self.state.forget_provided();
        while let Some(mut missing) = missing_for_entry(&self.state, entry) {
            let values = missing.values().clone();
            let records = missing.pending();
            self.read(&values, records).await?;
            for stub in records.iter_mut().filter(|record| !record.is_loaded()) {
                *stub = self.substitute(stub, entry);
            }
            self.state.provide(missing.finish());
        }
        apply_offline(&mut self.state, entry).map_err(|cause| Unfit::Entry { index: entry.index, cause })?;
        Ok(())
    }

    /// Returns a substitute for a lost value that `entry` reads: the original value if a compare operand
    /// matches its hash, or else filler bytes.
    fn substitute(&mut self, stub: &RecordRef, entry: &LogEntry) -> RecordRef {
        let (uses, filler) =
            (uses_by_entry(entry, stub.key()), Bytes::from(vec![FILLER; stub.value_bytes()]));
        let operands = || {
            uses.iter()
                .filter_map(|used| if let ValueUse::Equality(value) = used { Some(value) } else { None })
        };
        operands().find_map(|operand| stub.with_value(operand)).unwrap_or_else(|| {
            if uses.contains(&ValueUse::Content) || operands().any(|operand| *operand == filler) {
                self.losses.reads.push((Bytes::copy_from_slice(stub.key()), self.state.store().revision()));
            }
            RecordRef::new(stub.header(), stub.key(), &filler)
        })
    }

    /// Loads the records from any available source, and leaves lost values as stubs. An error that is
    /// unrelated to the data, such as a denied permission, aborts the salvage.
    async fn read(&mut self, values: &Values, records: &mut [RecordRef]) -> Result<(), SalvageError> {
        let failures = self.store.verify_device(values, records).await;
        if failures.is_empty() {
            return Ok(());
        }
        if let Some(error) = failures.into_values().find(|error| !is_loss(error)) {
            return Err(error.into());
        }
        let stubs =
            |records: &[RecordRef]| records.iter().filter(|record| !record.is_loaded()).count() as u64;
        let unreadable = stubs(records);
        // The page cache may still have an intact copy.
        self.store.verify(values, records).await;
        for backup in &mut self.backups {
            for stub in records.iter_mut().filter(|record| !record.is_loaded()) {
                if let Some(loaded) = (backup.load)(stub).map_err(SalvageError::Backup)? {
                    *stub = loaded;
                }
            }
        }
        for stub in records.iter_mut().filter(|record| !record.is_loaded()) {
            if self.logged.is_none() {
                self.logged = Some(LoggedValues::read(&*self.disk, &self.wal).await?);
            }
            if let Some(loaded) = self.logged.as_ref().and_then(|logged| logged.load(stub)) {
                probe!("salvage_took_value_from_wal");
                *stub = loaded;
            }
        }
        self.repairs.values += unreadable - stubs(records);
        Ok(())
    }

    async fn find_lost_values(&mut self, progress: &(dyn Fn(u64, u64) + Sync)) -> Result<(), SalvageError> {
        let view = self.state.store().view();
        let (mut records, mut done_bytes) = (ByAddress::new(&view), 0);
        loop {
            let mut window = records.next_window(WINDOW_BYTES, |record| record.size_bytes() as usize);
            if window.is_empty() {
                break;
            }
            self.read(view.values(), &mut window).await?;
            for record in &window {
                done_bytes += record.size_bytes();
                // A put with `ignore_value` may have copied the filler.
                let is_lost = !record.is_loaded()
                    || self.losses.reads.iter().any(|(key, _)| key == record.key())
                        && record.value().first() == Some(&FILLER)
                        && record.value().iter().all(|byte| *byte == FILLER);
                if is_lost && view.get(record.key()).is_some_and(|live| live.position() == record.position())
                {
                    self.losses.keys.push((Bytes::copy_from_slice(record.key()), record.mod_revision()));
                } else {
                    self.losses.old_versions += u64::from(is_lost);
                }
            }
            progress(done_bytes, self.state.store().state_bytes());
        }
        self.losses.keys.sort();
        Ok(())
    }

    /// Writes the salvaged state, and returns its revision. After an interruption, salvage the directory
    /// again.
    ///
    /// # Errors
    /// See `SalvageError`.
    pub async fn commit(self) -> Result<i64, SalvageError> {
        self.commit_with(&|_, _| {}).await
    }

    /// Like `commit`. `progress` receives the bytes that were copied, and their total.
    #[doc(hidden)]
    pub async fn commit_with(mut self, progress: &(dyn Fn(u64, u64) + Sync)) -> Result<i64, SalvageError> {
        if !self.is_lossless() {
            let keys: Vec<Bytes> = self.losses.keys.iter().map(|(key, _)| key.clone()).collect();
            self.state = survivor::salvaged(self.meta.member, self.state, self.term, &keys)?;
        }
        let store = Arc::clone(&self.store);
        let _released = store.reserve.release().await?;
        // This also raises the directory's format, which must precede the first manifest. A rebuilt
        // `member/meta` is written last instead, because the old state would drop commands with a lower boot
        // count.
        if !self.losses.is_meta_corrupt {
            self.data_dir.count_boot(self.meta).await?;
        }
        let rewrites = self.repairs != Repairs::default();
        match rewrites {
            true => self.rewrite(progress).await?,
            false => store.flush_offline(&mut self.state, 0).await?,
        }
        let Salvage { losses, state, term, meta, disk, wal, data_dir, .. } = self;
        let (at, snap, revision) = (meta_of(&state), data_dir.snap(), state.store().revision());
        write_manifest(&disk, &snap, Checkpoint { meta: at.clone(), state: state.view() }).await?;
        if rewrites {
            drop(state);
            store.read_state(&SnapshotName::of(&at).path(&snap), OnCorruption::Fail).await?;
        }
        let term = at.term.max(term).max(recovery_term());
        let hard_state = HardState { term, vote: MemberId(0), commit: at.index };
        let old = if losses.log.is_some() { OldSegments::Keep } else { OldSegments::Remove };
        wal::replace(
            &*disk,
            &wal,
            Suffix { base: (at.index, at.term), entries: Vec::new(), hard_state },
            old,
        )
        .await?;
        snapshot_file::keep_only(&*disk, &snap, SnapshotName::of(&at)).await?;
        if losses.is_meta_corrupt {
            data_dir.count_boot(meta).await?;
        }
        data_dir.markers().await?.clear_defects(&*disk, &data_dir.member()).await?;
        data_dir.release().await;
        Ok(revision)
    }

    /// Copies the state to new files, and reads their values back. The next start deletes the old ones.
    async fn rewrite(&mut self, progress: &(dyn Fn(u64, u64) + Sync)) -> Result<(), SalvageError> {
        let (values, total_bytes) = (self.state.values().clone(), self.state.store().state_bytes());
        let (mut writer, mut import) =
            (Writer::new(meta_of(&self.state), self.state.view()), self.store.import());
        let mut done_bytes = 0;
        loop {
            self.read(&values, writer.upcoming()).await?;
            if let Some(stub) = writer.upcoming().iter().find(|record| !record.is_loaded()) {
                let revision = stub.mod_revision();
                return Err(SalvageError::Rewrite(format!(
                    "the value of revision {revision} has become unreadable"
                )));
            }
            done_bytes += writer.upcoming().iter().map(RecordRef::size_bytes).sum::<u64>();
            let Some(piece) = writer.next_piece() else { break };
            import.push(&piece).await?;
            progress(done_bytes, total_bytes);
        }
        (_, self.state) = import.finish().await?;
        let view = self.state.store().view();
        let mut records = ByAddress::new(&view);
        loop {
            let mut window = records.next_window(WINDOW_BYTES, |record| record.size_bytes() as usize);
            if let Some((_, error)) = self.store.verify_device(view.values(), &mut window).await.pop_first() {
                return Err(StateError::from(error).into());
            }
            if window.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Locks the directory and reads its metadata. Also returns whether `member/meta` had to be rebuilt.
async fn lock(disk: &Arc<dyn Disk>, dir: &Path) -> Result<(DataDir, Meta, bool), SalvageError> {
    let not_begun = || StartError::NotBegun { dir: dir.to_owned() };
    if !DataDir::is_begun(&**disk, dir).await? {
        return Err(not_begun().into());
    }
    let data_dir = DataDir::lock(disk, dir).await?;
    let (meta, is_meta_corrupt) = match data_dir.read_meta_file().await {
        Ok(meta) => (meta, false),
        Err(error) => {
            match wal::read_identity(&**disk, &data_dir.wal()).await.filter(|_| is_lost_meta(&error)) {
                Some(meta) => (meta, true),
                // `read_meta` gives the better error, because it also detects an etcd directory.
                None => (data_dir.read_meta().await?.ok_or_else(not_begun)?, false),
            }
        }
    };
    Ok((data_dir, meta, is_meta_corrupt))
}

fn is_loss(error: &DiskError) -> bool {
    error.is_corruption() || is_media_error(error)
}

fn is_lost_meta(error: &DataDirError) -> bool {
    matches!(error, DataDirError::Damaged { .. })
        || matches!(error, DataDirError::Disk(error) if is_loss(error))
}
