//! `detcd util salvage`: continues a stopped member as a cluster of its own, without the data that it cannot read.
//!
//! [`Salvage::examine`] finds the losses and changes nothing that a start reads. [`Salvage::commit`] deletes the keys whose
//! values are lost, and then proceeds like `--force-new-cluster`: the revision skips ahead and the history is compacted,
//! so clients list their keys again.

use super::initialize::{recovery_term, wal_config};
use super::start_error::StartError;
use crate::disk::{Disk, DiskError, is_media_error};
use crate::storage::checkpoint::write_manifest;
use crate::storage::data_dir::{DataDir, DataDirError, Meta};
use crate::storage::snapshot_file::{self, ReadError, SnapshotName};
use crate::storage::value_store::{OnCorruption, ValueStore, WINDOW_BYTES};
use crate::storage::wal::{self, OldSegments, OpenError, SEGMENT_BYTES, WalConfig};
use bytes::Bytes;
use detcd_engine::engine::apply_offline;
use detcd_engine::ids::MemberId;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::raft::{HardState, LogEntry};
use detcd_engine::snapshot::{Checkpoint, SnapshotError, meta_of};
use detcd_engine::state::State;
use detcd_engine::storage::{ByAddress, Limits, ValueUse, Values, missing_for_entry, uses_by_entry};
use detcd_engine::survivor::{self, Unfit};
use detcd_engine::wal::repair::{Fragments, Suffix};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Stands in for each byte of a lost value that a WAL entry reads.
const FILLER: u8 = 0xf5;

/// Why a directory was not salvaged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SalvageError {
    /// Value files hold no keys, so nothing can be saved without a manifest and its index runs.
    #[error("cannot salvage this member, because {} is corrupt: {cause}; use another member's data directory, or restore a backup", path.display())]
    NoIndex {
        /// The manifest or the index run.
        path: PathBuf,
        /// What is wrong with it.
        cause: SnapshotError,
    },
    /// The directory cannot be opened.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The member has no state that a cluster could continue from.
    #[error("{0}; use another member's data directory, or restore a backup")]
    Unfit(#[from] Unfit),
}

impl From<DiskError> for SalvageError {
    fn from(error: DiskError) -> SalvageError {
        StartError::from(error).into()
    }
}

impl From<DataDirError> for SalvageError {
    fn from(error: DataDirError) -> SalvageError {
        StartError::from(error).into()
    }
}

/// What a salvage gives up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Losses {
    /// The keys whose current value is lost, with its revision. They are deleted.
    pub keys: Vec<(Bytes, i64)>,
    /// The number of lost values that were already overwritten or deleted.
    pub old_versions: u64,
    /// The lost keys that writes in the WAL copy or compare by order, each with the revision before the write. The write is applied
    /// as if the key had another value.
    pub reads: Vec<(Bytes, i64)>,
    /// The corrupt or missing WAL segment, and the last revision before it. All later writes are lost.
    pub log: Option<(PathBuf, i64)>,
    /// The WAL cannot be opened, but none of the entries after the manifest is lost.
    pub is_covered_log_corrupt: bool,
    /// `member/meta` is corrupt or missing, and is rebuilt from the WAL.
    pub is_meta_corrupt: bool,
}

/// An examined directory. It stays locked until this is dropped.
#[derive(Debug)]
pub struct Salvage {
    /// What `commit` gives up.
    pub losses: Losses,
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
                    // Its error also recognizes a directory of etcd.
                    None => (data_dir.read_meta().await?.ok_or_else(not_begun)?, false),
                }
            }
        };
        if data_dir.is_retired().await? {
            return Err(Unfit::Removed.into());
        }
        let (wal, snap) = (wal_config(SEGMENT_BYTES, data_dir.wal(), &meta), data_dir.snap());
        let store = ValueStore::open(disk, &snap, Limits::default()).await?;
        let (state, log, corrupt_segment) =
            newest_readable(disk, &store, &snap, &wal).await.map_err(|error| match error {
                StartError::Snapshot(ReadError::Damaged { path, cause }) => {
                    SalvageError::NoIndex { path, cause }
                }
                error => error.into(),
            })?;
        let (term, disk, losses) =
            (log.hard_state.term, Arc::clone(disk), Losses { is_meta_corrupt, ..Losses::default() });
        let mut salvage = Salvage { losses, state, term, meta, disk, store, wal, data_dir };
        for entry in log.entries {
            salvage.apply(&entry).await?;
        }
        salvage.losses.log = corrupt_segment.map(|path| (path, salvage.state.store().revision()));
        let (_, problem) = wal::read_intact(&*salvage.disk, &salvage.wal, 0).await?;
        salvage.losses.is_covered_log_corrupt = salvage.losses.log.is_none() && problem.is_some();
        salvage.find_lost_values(progress).await?;
        Ok(salvage)
    }

    /// The members that `commit` removes.
    pub fn other_members(&self) -> Vec<MemberId> {
        self.state.members().keys().copied().filter(|id| *id != self.meta.member).collect()
    }

    async fn apply(&mut self, entry: &LogEntry) -> Result<(), SalvageError> {
        self.state.forget_provided();
        while let Some(mut missing) = missing_for_entry(&self.state, entry) {
            let values = missing.values().clone();
            let records = missing.pending();
            self.read(&values, records).await?;
            for stub in records.iter_mut().filter(|record| !record.is_loaded()) {
                *stub = self.stand_in(stub, entry);
            }
            self.state.provide(missing.finish());
        }
        apply_offline(&mut self.state, entry).map_err(|cause| Unfit::Entry { index: entry.index, cause })?;
        Ok(())
    }

    /// What an entry reads in place of a lost value. That is the value itself if a compare has it.
    fn stand_in(&mut self, stub: &RecordRef, entry: &LogEntry) -> RecordRef {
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

    /// Leaves the lost values as stubs. An error that says nothing about the data, such as a denied permission, ends the salvage.
    async fn read(&self, values: &Values, records: &mut [RecordRef]) -> Result<(), DiskError> {
        self.store
            .verify(values, records)
            .await
            .into_values()
            .find(|error| !is_loss(error))
            .map_or(Ok(()), Err)
    }

    async fn find_lost_values(&mut self, progress: &(dyn Fn(u64, u64) + Sync)) -> Result<(), DiskError> {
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
                // A put that keeps the value has copied the filler.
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

    /// Writes the salvaged state, and returns its revision. After an interruption, salvage the directory again.
    ///
    /// # Errors
    /// See `SalvageError`.
    pub async fn commit(self) -> Result<i64, SalvageError> {
        let Salvage { losses, state, term, meta, disk, store, wal, data_dir } = self;
        let keys: Vec<Bytes> = losses.keys.into_iter().map(|(key, _)| key).collect();
        let mut state = survivor::salvaged(meta.member, state, term, &keys)?;
        let _released = store.reserve.release().await?;
        // This also raises the directory's format, which must precede the first manifest.
        // A rebuilt file comes last instead, because the old state would drop the commands of a lower boot count.
        if !losses.is_meta_corrupt {
            data_dir.count_boot(meta).await?;
        }
        store.flush_offline(&mut state, 0).await?;
        let (at, snap) = (meta_of(&state), data_dir.snap());
        write_manifest(&disk, &snap, Checkpoint { meta: at.clone(), state: state.view() }).await?;
        let hard_state =
            HardState { term: at.term.max(recovery_term()), vote: MemberId(0), commit: at.index };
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
        while let Some(defect) = data_dir.defect().await? {
            data_dir.clear(defect).await?;
        }
        data_dir.release().await;
        Ok(state.store().revision())
    }
}

fn is_loss(error: &DiskError) -> bool {
    error.is_corruption() || is_media_error(error)
}

fn is_lost_meta(error: &DataDirError) -> bool {
    matches!(error, DataDirError::Damaged { .. })
        || matches!(error, DataDirError::Disk(error) if is_loss(error))
}

/// The newest readable state, the intact part of the log after it, and the segment in which that ends early.
async fn newest_readable(
    disk: &Arc<dyn Disk>,
    store: &Arc<ValueStore>,
    snap: &Path,
    wal: &WalConfig,
) -> Result<(State, Suffix, Option<PathBuf>), StartError> {
    let mut first_error = None;
    for name in snapshot_file::list(&**disk, snap).await?.into_iter().rev() {
        let (replay, problem) = wal::read_intact(&**disk, wal, name.index).await?;
        let corrupt_segment = match problem {
            Some(OpenError::Segment { path, .. }) if wal::has_corrupt_version(&**disk, &path).await => {
                Some(path)
            }
            Some(problem) if !problem.is_corruption() => return Err(problem.into()),
            Some(
                OpenError::Segment { path, .. }
                | OpenError::Missing { path }
                | OpenError::Disk(DiskError { path, .. }),
            ) => Some(path),
            _ => None,
        };
        if !replay.vouches_for(name.index, name.term) && corrupt_segment.is_none() {
            continue;
        }
        let path = name.path(snap);
        match store
            .read_state(&path, OnCorruption::Recover)
            .await
            .map_err(|error| ReadError::of(error, &path))
        {
            Ok((meta, state, _)) => {
                let mut fragments = Fragments::new(vec![(meta.index, meta.term)]);
                fragments.guesses_headers = true;
                if corrupt_segment.is_some()
                    && let Some(log) = wal::read_fragments(&**disk, wal, fragments).await?.whole_log()
                {
                    return Ok((state, log, None));
                }
                let hard_state = replay.tail().hard_state;
                let entries = replay.finish(&meta).map(|log| log.entries).unwrap_or_default();
                return Ok((
                    state,
                    Suffix { base: (meta.index, meta.term), entries, hard_state },
                    corrupt_segment,
                ));
            }
            Err(ReadError::Disk(error)) => return Err(error.into()),
            Err(error) => _ = first_error.get_or_insert(error),
        }
    }
    let missing = || {
        DataDirError::Incomplete { dir: snap.to_owned(), missing: "a snapshot that matches the WAL" }.into()
    };
    Err(first_error.map_or_else(missing, StartError::Snapshot))
}
