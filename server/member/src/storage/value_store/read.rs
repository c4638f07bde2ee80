//! Builds a paged state from a manifest and its files, or by importing a snapshot that holds its values.

use super::damage::Damage;
use super::load::Files;
use super::write::{ValueWriter, WriteError};
use super::{Dir, Kind, ValueStore, lock};
use crate::disk::{Context, Disk, DiskError, File, is_media_error, read_around_errors};
use crate::memory::Unreserved;
use detcd_engine::probe;
use detcd_engine::raft::SnapshotMeta;
use detcd_engine::snapshot::{self, Reader, SnapshotError, Writer, meta_of};
use detcd_engine::state::State;
use detcd_engine::storage::parity::{self, Layout};
use detcd_engine::storage::{
    Fidelity, FileId, FileList, FlushChunk, Reindex, RunReader, ValueFile, received_index_bytes, relocate,
};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::task::yield_now;

const READ_BYTES: usize = 1024 * 1024;
/// The number of bytes between progress messages during a format conversion.
const PROGRESS_BYTES: u64 = 512 * 1024 * 1024;
/// The maximum footer size: 16 bytes for each value of the largest possible file, plus a margin.
const FOOTER_BYTES_MAX: u64 = 1 << 28;

/// The values of a restored state, from `ValuePass`.
pub(crate) type ValueChunks<'a> = &'a mut (dyn Iterator<Item = io::Result<FlushChunk>> + Send);

/// How to handle a corrupt file that a manifest names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OnCorruption {
    Fail,
    /// Scan a value file for its values, or restore an index run from its parity file, and record the
    /// corruption in `Damage`.
    Recover,
}

/// Why a state could not be built.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// `path` is `None` if the snapshot or manifest itself is at fault.
    #[error("{cause}")]
    Corrupt { path: Option<PathBuf>, cause: SnapshotError },
}

impl From<SnapshotError> for StateError {
    fn from(cause: SnapshotError) -> StateError {
        StateError::Corrupt { path: None, cause }
    }
}

impl From<WriteError> for StateError {
    fn from(error: WriteError) -> StateError {
        match error {
            WriteError::Disk(error) => error.into(),
            WriteError::Memory(damage) => SnapshotError { at: 0, problem: damage.to_string() }.into(),
        }
    }
}

fn corrupt(path: &Path, at: u64, problem: impl ToString) -> StateError {
    StateError::Corrupt {
        path: Some(path.to_owned()),
        cause: SnapshotError { at, problem: problem.to_string() },
    }
}

/// Treats a media error as corruption, because the bytes are lost in both cases.
fn read_result(read: io::Result<Vec<u8>>, path: &Path, at: u64) -> Result<Vec<u8>, StateError> {
    let classify =
        |error: DiskError| if is_media_error(&error) { corrupt(path, at, error.cause) } else { error.into() };
    read.context("read", path).map_err(classify)
}

/// Converts an error from writing the first state. Panics on corruption, because this process has already
/// verified that state.
fn disk_error(error: StateError) -> DiskError {
    match error {
        StateError::Disk(error) => error,
        corrupt => panic!("memory corruption detected while writing the first state: {corrupt}"),
    }
}

async fn read_manifest(disk: &dyn Disk, path: &Path) -> Result<(Reader, FileList), StateError> {
    let (file, mut reader) = (disk.open(path).await.context("open", path)?, Reader::paged(true));
    for offset in (0..file.length().await.context("measure", path)?).step_by(READ_BYTES) {
        reader.push(&read_result(file.read_at(offset, READ_BYTES).await, path, offset)?)?;
        // Discard the inline values of a format 1 snapshot.
        reader.take_values();
    }
    let files = reader.files().cloned().unwrap_or_default();
    Ok((reader, files))
}

/// A snapshot that is being decoded. Its values are written to new files.
#[derive(Debug)]
pub(crate) struct Import {
    store: Arc<ValueStore>,
    reader: Reader,
    values: ValueWriter,
    /// A guard that keeps the files of a resumable transfer from expiring.
    _transfer: Option<Arc<()>>,
    /// Accounts for the memory of the new index, which reduces the memory available to the cache and
    /// requests.
    index: Unreserved,
}

impl Import {
    /// Decodes the next bytes of the snapshot.
    pub(crate) async fn push(&mut self, bytes: &[u8]) -> Result<(), StateError> {
        self.reader.push(bytes)?;
        self.index.set(received_index_bytes(&self.reader));
        let (stubs, values) = self.reader.take_values();
        Ok(self.values.append(&stubs, values).await?)
    }

    /// Whether the new index and the member's current index together exceed the budget.
    pub(crate) fn lacks_memory(&self) -> bool {
        self.store.lacks_room_for_index(self.index.size_bytes())
    }

    /// Returns the verified state. Its files are durable, but it has no manifest yet.
    pub(crate) async fn finish(self) -> Result<(SnapshotMeta, State), StateError> {
        let (meta, mut state) = self.reader.finish_paged(self.values.finish().await?, Vec::new())?;
        if state.store().state_bytes() > 0 {
            state.update_files(self.store.write_index(state.view()).await?);
        }
        Ok((meta, state))
    }
}

impl ValueStore {
    /// Starts to import a snapshot from a peer.
    pub(crate) fn import(self: &Arc<Self>) -> Import {
        Import {
            store: Arc::clone(self),
            reader: Reader::paged(false),
            values: ValueWriter::new(self),
            _transfer: None,
            index: Unreserved::new(&self.memory),
        }
    }

    /// Like `import`, but continues with the values of interrupted transfers. Also returns their
    /// `resume_revision`.
    pub(crate) async fn resume_import(self: &Arc<Self>) -> (Import, i64) {
        let _transfer = Some(Arc::clone(&lock(&self.resumable).transfers));
        let (received, files) = self.read_receipts().await;
        let (revision, received_bytes) = (received.resume_revision(), received.size_bytes());
        if received_bytes > 0 {
            tracing::info!(revision, received_bytes, "resuming an interrupted snapshot transfer");
        }
        let (reader, values) = (Reader::resuming(received), ValueWriter::resumable(self, files));
        (Import { reader, values, _transfer, ..self.import() }, revision)
    }

    /// Converts a fully in-memory state to a paged state.
    pub(crate) async fn import_state(self: &Arc<Self>, state: &State) -> Result<State, DiskError> {
        let (mut writer, mut import) = (Writer::new(meta_of(state), state.view()), self.import());
        let imported = async {
            while let Some(piece) = writer.next_piece() {
                import.push(&piece).await?;
            }
            import.finish().await
        };
        imported.await.map(|(_, state)| state).map_err(disk_error)
    }

    /// Writes the files of a state that `Contents::read_paged` built.
    pub(crate) async fn import_paged(
        self: &Arc<Self>,
        mut state: State,
        chunks: ValueChunks<'_>,
    ) -> Result<State, DiskError> {
        let mut values = ValueWriter::new(self);
        for chunk in chunks {
            let chunk = chunk.context("copy values to", &self.dir.0)?;
            values.append(&chunk.records, chunk.values).await?;
        }
        state.add_value_files(values.finish().await?);
        state.update_files(self.write_index(state.view()).await.map_err(|error| disk_error(error.into()))?);
        Ok(state)
    }

    /// Reads the state of a manifest with all its values.
    pub(crate) async fn read_resident(
        disk: &dyn Disk,
        snap_dir: &Path,
        manifest: &Path,
    ) -> Result<(SnapshotMeta, State), StateError> {
        let mut reader = Reader::new();
        ValueStore::scan(disk, snap_dir, manifest, |piece| reader.push(piece)).await?;
        Ok(reader.finish()?)
    }

    /// Whether the state of a manifest and all its values can be read.
    pub(crate) async fn is_intact(&self, manifest: &Path) -> Result<bool, DiskError> {
        match ValueStore::scan(&*self.disk, &self.snap_dir, manifest, |_| Ok(())).await {
            Err(StateError::Disk(error)) if !error.is_corruption() && !is_media_error(&error) => Err(error),
            scanned => Ok(scanned.is_ok()),
        }
    }

    /// Passes the state of a manifest to `push`, as the pieces of a snapshot with inline values.
    async fn scan(
        disk: &dyn Disk,
        snap_dir: &Path,
        manifest: &Path,
        mut push: impl FnMut(&[u8]) -> Result<(), SnapshotError>,
    ) -> Result<(), StateError> {
        let dir = Dir::beside(snap_dir);
        let (reader, files) = read_manifest(disk, manifest).await?;
        let (meta, state) =
            FileReader { disk, dir: &dir, pin: &|number, _| FileId::new(number), damage: None }
                .read(reader, &files)
                .await?;
        let mut writer = Writer::new(meta, state.view());
        loop {
            let stubs = writer.upcoming().iter_mut().filter(|record| !record.is_loaded());
            let files = Files { disk, dir: &dir, is_urgent: false };
            if let Some((_, error)) =
                files.read(state.values(), &mut stubs.collect::<Vec<_>>()).await.pop_first()
            {
                return Err(error.into());
            }
            match writer.next_piece() {
                Some(piece) => push(&piece)?,
                None => return Ok(()),
            }
        }
    }

    /// Reads a `.snap` file of either kind. Also returns whether it was a snapshot of directory format 1,
    /// which is imported and left as it is.
    pub(crate) async fn read_state(
        self: &Arc<Self>,
        path: &Path,
        on_corruption: OnCorruption,
    ) -> Result<(SnapshotMeta, State, bool), StateError> {
        let file = self.disk.open(path).await.context("open", path)?;
        let mut import = Import { reader: Reader::paged(true), ..self.import() };
        let (mut offset, mut converted_bytes) = (0, None);
        loop {
            let chunk = read_result(file.read_at(offset, READ_BYTES).await, path, offset)?;
            if chunk.is_empty() {
                break;
            }
            if offset == 0 && chunk.starts_with(&snapshot::MAGIC) {
                converted_bytes = Some(self.begin_conversion(path, &*file).await?);
            }
            import.push(&chunk).await?;
            offset += chunk.len() as u64;
            if let Some(total_bytes) = converted_bytes.filter(|_| offset % PROGRESS_BYTES == 0) {
                tracing::info!(done_bytes = offset, total_bytes, "converting the snapshot");
            }
            yield_now().await;
        }
        let (meta, state) = match import.reader.files().cloned() {
            Some(files) => {
                let pin = |number, kind| lock(&self.registry).pin(number, kind);
                FileReader {
                    disk: &*self.disk,
                    dir: &self.dir,
                    pin: &pin,
                    damage: (on_corruption == OnCorruption::Recover).then_some(&self.damage),
                }
                .read(import.reader, &files)
                .await?
            }
            None => import.finish().await?,
        };
        self.set_checkpointed_size(&state.view());
        Ok((meta, state, converted_bytes.is_some()))
    }

    /// Like `read_state`, but rebuilds the index of a manifest with corrupt index runs. Also returns the
    /// first corrupt run.
    pub(crate) async fn reindex(
        &self,
        manifest: &Path,
        backup: Option<&State>,
    ) -> Result<(State, Option<(PathBuf, Fidelity)>), StateError> {
        let (reader, files) = read_manifest(&*self.disk, manifest).await?;
        let pin = |number, kind| lock(&self.registry).pin(number, kind);
        let named = FileReader { disk: &*self.disk, dir: &self.dir, pin: &pin, damage: Some(&self.damage) };
        let (values, guessed) = named.read_footers(&files).await?;
        let (mut reindex, mut damaged) = (Reindex::default(), None);
        for number in files.runs {
            let mut run = RunReader::new(pin(number, Kind::Run));
            let was_pushed = match named.read_run(number, &mut run).await {
                Err(StateError::Disk(error)) => return Err(error.into()),
                pushed => pushed.is_ok(),
            };
            if !run.salvage(&mut reindex, was_pushed) {
                damaged.get_or_insert(self.dir.path(number, Kind::Run));
            }
        }
        let Some(damaged) = damaged else {
            return Err(corrupt(manifest, 0, "it is truncated, or does not match its index runs"));
        };
        let (_, mut state, fidelity) = reindex
            .finish(reader, values, backup)
            .map_err(|cause| StateError::Corrupt { path: Some(damaged.clone()), cause })?;
        named.relocate(&mut state, guessed).await?;
        Ok((state, Some((damaged, fidelity))))
    }

    /// Reads the footer of a value file as startup does, but bypasses the page cache.
    pub(super) async fn read_footer(&self, id: &FileId, data_bytes: u64) -> Result<ValueFile, StateError> {
        let reader =
            FileReader { disk: &*self.device, dir: &self.dir, pin: &|_, _| id.clone(), damage: None };
        reader.read_footer(id.number(), data_bytes).await
    }

    /// Checks the free space, and returns the snapshot's length.
    async fn begin_conversion(&self, path: &Path, file: &dyn File) -> Result<u64, DiskError> {
        probe!("snapshot_converted");
        let length = file.length().await.context("measure", path)?;
        let needed_bytes = length + length / 4;
        let free_bytes = self.disk.free_bytes(&self.dir.0).await.context("measure", &self.dir.0)?;
        if let Some(free_bytes) = free_bytes.filter(|free_bytes| *free_bytes < needed_bytes) {
            let problem = format!(
                "the current directory format needs {needed_bytes} bytes of free space, but {free_bytes} are available; free \
                 some space, or start the previous release, which can still read this directory"
            );
            let cause = io::Error::new(io::ErrorKind::StorageFull, problem);
            return Err(DiskError { operation: "convert", path: path.to_owned(), cause });
        }
        tracing::info!(file = %path.display(), bytes = length, "converting the snapshot to the current directory format");
        Ok(length)
    }
}

/// Reads the files that a manifest names.
struct FileReader<'a> {
    disk: &'a dyn Disk,
    dir: &'a Dir,
    pin: &'a (dyn Fn(u64, Kind) -> FileId + Sync),
    /// Where to record corruption. If `None`, corruption is an error.
    damage: Option<&'a Damage>,
}

impl FileReader<'_> {
    async fn read(&self, mut reader: Reader, files: &FileList) -> Result<(SnapshotMeta, State), StateError> {
        let ((values, guessed), mut runs) = (self.read_footers(files).await?, Vec::new());
        for number in &files.runs {
            let mut run = RunReader::new((self.pin)(*number, Kind::Run));
            self.read_run(*number, &mut run).await?;
            let path = Some(self.dir.path(*number, Kind::Run));
            runs.push(run.finish(&mut reader).map_err(|cause| StateError::Corrupt { path, cause })?);
        }
        let (meta, mut state) = reader.finish_paged(values, runs)?;
        self.relocate(&mut state, guessed).await?;
        Ok((meta, state))
    }

    /// Reads the footers of the value files. Also returns the files whose layout had to be guessed.
    async fn read_footers(&self, files: &FileList) -> Result<(Vec<ValueFile>, Vec<(u64, u64)>), StateError> {
        let (mut values, mut guessed) = (Vec::new(), Vec::new());
        for (number, data_bytes) in &files.values {
            values.push(match (self.read_footer(*number, *data_bytes).await, self.damage) {
                (Err(StateError::Corrupt { path, cause }), Some(damage)) => {
                    tracing::error!(file = ?path, error = %cause, "a value file is corrupt; searching it for its values");
                    guessed.push((*number, *data_bytes));
                    damage.add_file(*number);
                    ValueFile::guess((self.pin)(*number, Kind::Values), *data_bytes, values.last())
                }
                (footer, _) => footer?,
            });
        }
        Ok((values, guessed))
    }

    async fn relocate(&self, state: &mut State, guessed: Vec<(u64, u64)>) -> Result<(), StateError> {
        let numbers: Vec<u64> = guessed.iter().map(|(number, _)| *number).collect();
        for (number, data_bytes) in guessed {
            let path = self.dir.path(number, Kind::Values);
            let Ok(file) = self.disk.open(&path).await else { continue };
            let data = read_around_errors(&*file, &path, 0, data_bytes as usize).await?;
            let values = relocate(state, number, &data, &numbers);
            tracing::info!(file = %path.display(), values, "found the values of a file without its footer");
        }
        Ok(())
    }

    async fn open_named(&self, path: &Path) -> Result<Arc<dyn File>, StateError> {
        match self.disk.open(path).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                Err(corrupt(path, 0, "the file is missing"))
            }
            opened => Ok(opened.context("open", path)?),
        }
    }

    async fn read_footer(&self, number: u64, data_bytes: u64) -> Result<ValueFile, StateError> {
        let path = self.dir.path(number, Kind::Values);
        let file = self.open_named(&path).await?;
        let length = file.length().await.context("measure", &path)?;
        let Some(footer_bytes) = length.checked_sub(data_bytes).filter(|bytes| *bytes <= FOOTER_BYTES_MAX)
        else {
            return Err(corrupt(
                &path,
                length,
                format!("expected {data_bytes} bytes of values and a footer"),
            ));
        };
        let footer = read_result(file.read_at(data_bytes, footer_bytes as usize).await, &path, data_bytes)?;
        ValueFile::decode((self.pin)(number, Kind::Values), data_bytes, footer.into())
            .map_err(|problem| corrupt(&path, data_bytes, problem))
    }

    async fn open_parity(&self, run: u64) -> Option<(Arc<dyn File>, Layout)> {
        let file = self.disk.open(&self.dir.parity_path(run)).await.ok()?;
        Layout::of(&file.read_at(0, parity::HEADER.len()).await.ok()?).map(|layout| (file, layout))
    }

    async fn read_run(&self, number: u64, run: &mut RunReader) -> Result<(), StateError> {
        let path = self.dir.path(number, Kind::Run);
        let opened = self.open_named(&path).await;
        let in_file = |cause| StateError::Corrupt { path: Some(path.clone()), cause };
        if let Some(damage) = self.damage
            && !matches!(opened, Err(StateError::Disk(_)))
            && let Some((records, layout)) = self.open_parity(number).await
        {
            let length = match &opened {
                Ok(file) => file.length().await.context("measure", &path)?,
                Err(_) => 0,
            };
            let mut is_restored = false;
            // Read one stripe past the end, because parity can restore the missing part of a truncated or
            // missing run.
            for offset in (0..=length + layout.stripe_bytes() as u64).step_by(layout.stripe_bytes()) {
                let mut stripe = match &opened {
                    Ok(file) if offset < length => {
                        read_around_errors(&**file, &path, offset, layout.stripe_bytes()).await?
                    }
                    _ => Vec::new(),
                };
                let (at, record_bytes) = layout.locate(offset);
                if let Some(restored) =
                    layout.restore(&stripe, &records.read_at(at, record_bytes).await.unwrap_or_default())
                {
                    probe!("run_restored_from_parity");
                    tracing::error!(file = %path.display(), offset, "corrupt index run; reading it with its parity file");
                    damage.has_corrupt_run.store(true, Ordering::Relaxed);
                    (stripe, is_restored) = (restored, true);
                }
                run.push(&stripe).map_err(in_file)?;
            }
            return if is_restored { Ok(()) } else { opened.map(drop) };
        }
        let file = opened?;
        let (mut next, mut offset) = (file.read_at(0, READ_BYTES), 0);
        loop {
            let chunk = read_result(next.await, &path, offset)?;
            if chunk.is_empty() {
                return Ok(());
            }
            offset += chunk.len() as u64;
            // The disk reads the next chunk while this one is decoded.
            next = file.read_at(offset, READ_BYTES);
            run.push(&chunk).map_err(in_file)?;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_engine::memory_member::first_state;

    #[tokio::test]
    async fn format_1_snapshot_is_converted() {
        let _probe = detcd_engine::simulation::require_probe("snapshot_converted");
        let (store, path, (meta, state)) =
            (ValueStore::unused_by_test(), Path::new("/snap/old.snap"), first_state(3));
        let mut writer = snapshot::Writer::new(meta.clone(), state.view());
        let bytes: Vec<u8> = std::iter::from_fn(|| writer.next_piece()).flatten().collect();
        store.disk.create_dir(Path::new("/snap")).await.unwrap();
        store.disk.create(path).await.unwrap().write_at(0, bytes).await.unwrap();
        let (read_meta, read, is_converted) = store.read_state(path, OnCorruption::Fail).await.unwrap();
        assert_eq!((read_meta, read.hash(), is_converted), (meta, state.hash(), true));
    }
}
