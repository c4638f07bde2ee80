//! Writes value files and index runs. Each function returns once its files and their names are durable.

use super::{Caching, Kind, ValueStore, lock};
use crate::clock::BoxFuture;
use crate::disk::{Context, DiskError, File};
use detcd_engine::mvcc::RecordRef;
use detcd_engine::probe;
use detcd_engine::state::{MemoryDamage, State, StateView};
use detcd_engine::storage::parity::{self, ParityWriter};
use detcd_engine::storage::{
    FileId, FilesUpdate, Flush, NewIndex, Receipt, Rewrite, ValueFile, ValueFileWriter,
};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};
use tokio::task::yield_now;

/// The reason why files could not be written. `collect` deletes any partially written files.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error(transparent)]
    Disk(#[from] DiskError),
    #[error(transparent)]
    Memory(#[from] MemoryDamage),
}

/// A file that is written from start to end.
struct Appender {
    id: FileId,
    path: PathBuf,
    file: Arc<dyn File>,
    length: u64,
    /// Writes in flight, with their offsets. The disk performs them while the next ones are prepared.
    pending: VecDeque<(u64, BoxFuture<'static, io::Result<()>>)>,
    pending_bytes_max: u64,
}

impl fmt::Debug for Appender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl Appender {
    async fn create(store: &ValueStore, kind: Kind) -> Result<Appender, DiskError> {
        let id = lock(&store.registry).allocate(kind);
        Appender::create_at(store, store.dir.path(id.number(), kind), id).await
    }

    async fn create_at(store: &ValueStore, path: PathBuf, id: FileId) -> Result<Appender, DiskError> {
        let mut file = store.disk.create(&path).await;
        if file.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::NotFound) {
            store.create_dir().await?;
            file = store.disk.create(&path).await;
        }
        let file = file.context("create", &path)?;
        Ok(Appender {
            id,
            path,
            file,
            length: 0,
            pending: VecDeque::new(),
            pending_bytes_max: store.limits().buffer_bytes / 2,
        })
    }

    async fn append(&mut self, bytes: Vec<u8>) -> Result<(), DiskError> {
        let offset = self.length;
        self.length += bytes.len() as u64;
        self.pending.push_back((offset, self.file.write_at(offset, bytes)));
        while let Some((_, written)) =
            self.pending.pop_front_if(|(start, _)| self.length - *start >= self.pending_bytes_max)
        {
            written.await.context("write", &self.path)?;
        }
        Ok(())
    }

    async fn finish(mut self, last_bytes: Vec<u8>) -> Result<(), DiskError> {
        self.pending_bytes_max = 0;
        self.append(last_bytes).await?;
        self.file.sync_data().await.context("sync", &self.path)
    }
}

/// An index run and its parity file.
struct RunFiles {
    run: Appender,
    parity: Appender,
    writer: ParityWriter,
}

impl RunFiles {
    async fn create(store: &ValueStore) -> Result<RunFiles, DiskError> {
        let run = Appender::create(store, Kind::Run).await?;
        let mut parity =
            Appender::create_at(store, store.dir.parity_path(run.id.number()), run.id.clone()).await?;
        parity.append(parity::HEADER.to_vec()).await?;
        Ok(RunFiles { run, parity, writer: ParityWriter::default() })
    }

    async fn append(&mut self, bytes: Vec<u8>) -> Result<(), DiskError> {
        let records = self.writer.push(&bytes);
        if !records.is_empty() {
            self.parity.append(records).await?;
        }
        self.run.append(bytes).await
    }

    async fn finish(mut self, last_bytes: Vec<u8>) -> Result<(), DiskError> {
        self.parity.finish([self.writer.push(&last_bytes), self.writer.finish()].concat()).await?;
        self.run.finish(last_bytes).await
    }
}

/// Writes values in address order, and starts a new file whenever one is full.
#[derive(Debug)]
pub(super) struct ValueWriter {
    store: Arc<ValueStore>,
    current: Option<(Appender, ValueFileWriter)>,
    finished: Vec<ValueFile>,
    /// The receipt of the current file. `Some` only for a resumable transfer.
    receipt: Option<Receipt>,
}

impl ValueWriter {
    pub(super) fn new(store: &Arc<ValueStore>) -> ValueWriter {
        ValueWriter { store: Arc::clone(store), current: None, finished: Vec::new(), receipt: None }
    }

    /// Creates a writer that continues after the `finished` files, and writes a receipt for each full file.
    pub(super) fn resumable(store: &Arc<ValueStore>, finished: Vec<ValueFile>) -> ValueWriter {
        ValueWriter { finished, receipt: Some(Receipt::default()), ..ValueWriter::new(store) }
    }

    /// Appends the values of `records`, which are concatenated in `values`.
    pub(super) async fn append(&mut self, records: &[RecordRef], values: Vec<u8>) -> Result<(), DiskError> {
        if values.is_empty() {
            return Ok(());
        }
        // Allow twice the buffer size, because a buffer's last entry can take it over the limit.
        if self.current.as_ref().is_some_and(|(file, _)| file.length >= 2 * self.store.limits().buffer_bytes)
        {
            self.finish_file().await?;
        }
        let (file, layout) = match &mut self.current {
            Some(current) => current,
            none => {
                let file = Appender::create(&self.store, Kind::Values).await?;
                let layout = ValueFileWriter::new(file.id.clone());
                none.insert((file, layout))
            }
        };
        for stub in records.iter().filter(|record| !record.is_loaded()) {
            layout.push(stub);
            self.receipt.iter_mut().for_each(|receipt| receipt.push(stub));
        }
        file.append(values).await?;
        assert_eq!(file.length, layout.data_bytes(), "the values are those of the stubs");
        Ok(())
    }

    async fn finish_file(&mut self) -> Result<(), DiskError> {
        if let Some((file, layout)) = self.current.take() {
            let ((footer, finished), id) = (layout.finish(), file.id.clone());
            file.finish(footer).await?;
            self.finished.push(finished);
            if let Some(receipt) = self.receipt.as_mut().map(std::mem::take) {
                self.store.write_receipt(id, receipt).await?;
            }
        }
        Ok(())
    }

    /// Finishes the last file and returns all files. The caller must sync the directory.
    pub(super) async fn finish(mut self) -> Result<Vec<ValueFile>, DiskError> {
        if self.receipt.take().is_some() && !self.finished.is_empty() {
            self.store.remove_receipts(&self.finished).await?;
        }
        self.finish_file().await?;
        Ok(self.finished)
    }
}

impl ValueStore {
    pub(super) async fn sync_names(&self) -> Result<(), DiskError> {
        self.disk.sync_dir(&self.dir.0).await.context("sync", &self.dir.0)
    }

    /// Writes the sealed buffers and the lease changes of a state. `None` if there is nothing to write.
    pub(crate) async fn flush(
        self: &Arc<Self>,
        state: &StateView,
    ) -> Result<Option<FilesUpdate>, WriteError> {
        let Some(mut flush) = Flush::begin(state) else { return Ok(None) };
        let mut run_file = RunFiles::create(self).await?;
        let mut values = ValueWriter::new(self);
        while let Some(chunk) = flush.next_chunk()? {
            values.append(&chunk.records, chunk.values).await?;
            yield_now().await;
        }
        while let Some(chunk) = flush.next_run_chunk() {
            run_file.append(chunk).await?;
            yield_now().await;
        }
        let (last_bytes, update) = flush.finish(values.finish().await?, run_file.run.id.clone());
        run_file.finish(last_bytes).await?;
        self.sync_names().await?;
        probe!("write_buffer_flushed");
        Ok(Some(update))
    }

    /// Flushes the write buffer of a state that no engine owns, if it holds at least `bytes_min`.
    pub(crate) async fn flush_offline(
        self: &Arc<Self>,
        state: &mut State,
        bytes_min: u64,
    ) -> Result<(), DiskError> {
        if !state.seal_buffer(bytes_min) {
            return Ok(());
        }
        match self.flush(&state.view()).await {
            Ok(update) => update.into_iter().for_each(|update| state.update_files(update)),
            Err(WriteError::Disk(error)) => return Err(error),
            Err(WriteError::Memory(damage)) => panic!("{damage}"),
        }
        Ok(())
    }

    /// Writes the whole index of a flushed state as one run.
    pub(crate) async fn write_index(&self, state: StateView) -> Result<FilesUpdate, WriteError> {
        self.write_index_with(NewIndex::begin(state), |_| {}).await
    }

    /// Like `write_index`, and reports the bytes written so far to `progress`.
    pub(crate) async fn write_index_with(
        &self,
        mut index: NewIndex,
        progress: impl Fn(u64),
    ) -> Result<FilesUpdate, WriteError> {
        let mut file = RunFiles::create(self).await?;
        while let Some(chunk) = index.next_chunk() {
            file.append(chunk).await?;
            progress(file.run.length);
            yield_now().await;
        }
        let (last_bytes, update) = index.finish(file.run.id.clone())?;
        file.finish(last_bytes).await?;
        self.sync_names().await?;
        Ok(update)
    }

    /// Copies the retained values of some files to a new file.
    pub(crate) async fn rewrite(self: &Arc<Self>, rewrite: Rewrite) -> Result<FilesUpdate, DiskError> {
        let (loader, mut values) = (self.loader(&rewrite.values, Caching::Bypass), ValueWriter::new(self));
        for stubs in rewrite.stubs.chunks(1024) {
            let mut done = 0;
            while done < stubs.len() {
                let mut loaded = stubs[done..].to_vec();
                let count = loader.load_window(&mut loaded).await?;
                let bytes = loaded[..count].iter().map(RecordRef::value).collect::<Vec<_>>().concat();
                values.append(&stubs[done..done + count], bytes).await?;
                done += count;
            }
        }
        let values = values.finish().await?;
        if !values.is_empty() {
            probe!("value_file_rewritten");
            self.sync_names().await?;
        }
        Ok(rewrite.finish(values))
    }
}
