//! The value files and index runs of a paged store, in memory. This does synchronously what the server's
//! `ValueStore` does.

use crate::mvcc::RecordRef;
use crate::raft::SnapshotMeta;
use crate::snapshot::{Reader, SnapshotError, Writer};
use crate::state::{State, StateView};
use crate::storage::{
    Cleanup, CleanupPlan, FileId, FilesUpdate, Flush, Location, Missing, NewIndex, Provided, RunReader,
    Urgency, ValueFile, ValueFileWriter, Values, named_files,
};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The in-memory files of one member. The member wrote all of them, so a read error is a bug, and panics.
#[derive(Clone, Debug, Default)]
pub(crate) struct MemoryFiles {
    pub(crate) files: BTreeMap<u64, Bytes>,
    last_number: u64,
}

impl MemoryFiles {
    fn allocate(&mut self) -> FileId {
        self.last_number += 1;
        FileId::new(self.last_number)
    }

    /// Replaces each stub with its loaded form.
    pub(crate) fn load<'a>(&self, values: &Values, records: impl IntoIterator<Item = &'a mut RecordRef>) {
        for stub in records.into_iter().filter(|record| !record.is_loaded()) {
            *stub = values.buffered(stub).cloned().unwrap_or_else(|| {
                let Location { file, offset } = values.locate(stub).expect("a file holds the value");
                let value = &self.files[&file][offset as usize..][..stub.value_bytes()];
                stub.with_value(value).expect("the value matches its hash")
            });
        }
    }

    pub(crate) fn provide(&self, mut missing: Missing) -> Provided {
        let values = missing.values().clone();
        self.load(&values, missing.pending());
        missing.finish()
    }

    /// Writes value files. `bytes` are the concatenated values of the stubs in `records`.
    fn write_values(&mut self, records: &[RecordRef], mut bytes: Vec<u8>) -> Vec<ValueFile> {
        if bytes.is_empty() {
            return Vec::new();
        }
        let id = self.allocate();
        let mut writer = ValueFileWriter::new(id.clone());
        records.iter().filter(|record| !record.is_loaded()).for_each(|stub| writer.push(stub));
        let (footer, file) = writer.finish();
        bytes.extend(footer);
        self.files.insert(id.number(), bytes.into());
        vec![file]
    }

    fn write_index(&mut self, state: StateView) -> FilesUpdate {
        let (mut index, id) = (NewIndex::begin(state), self.allocate());
        let mut bytes: Vec<u8> = std::iter::from_fn(|| index.next_chunk()).flatten().collect();
        let (last, update) = index.finish(id.clone()).expect("memory is intact");
        bytes.extend(last);
        self.files.insert(id.number(), bytes.into());
        update
    }

    /// Decodes a snapshot into a paged state, with its values in new files.
    pub(crate) fn import(&mut self, snapshot: &[u8]) -> Result<(SnapshotMeta, State), SnapshotError> {
        let mut reader = Reader::paged(false);
        reader.push(snapshot)?;
        let (stubs, bytes) = reader.take_values();
        let (meta, mut state) = reader.finish_paged(self.write_values(&stubs, bytes), Vec::new())?;
        state.update_files(self.write_index(state.view()));
        Ok((meta, state))
    }

    /// A snapshot of a state, with its values.
    pub(crate) fn export(&self, meta: SnapshotMeta, state: &StateView) -> Vec<u8> {
        let (mut writer, mut snapshot) = (Writer::new(meta, state.clone()), Vec::new());
        loop {
            self.load(state.store().values(), writer.upcoming());
            match writer.next_piece() {
                Some(piece) => snapshot.extend(piece),
                None => return snapshot,
            }
        }
    }

    /// Writes the sealed buffers of a state. `None` if it has none.
    pub(crate) fn flush(&mut self, state: &StateView) -> Option<FilesUpdate> {
        let mut flush = Flush::begin(state)?;
        let (mut records, mut bytes) = (Vec::new(), Vec::new());
        while let Some(chunk) = flush.next_chunk().expect("memory is intact") {
            records.extend(chunk.records);
            bytes.extend(chunk.values);
        }
        let (first, id) =
            (std::iter::from_fn(|| flush.next_run_chunk()).flatten().collect(), self.allocate());
        let (last, update) = flush.finish(self.write_values(&records, bytes), id.clone());
        self.files.insert(id.number(), [first, last].concat().into());
        Some(update)
    }

    /// Rewrites the files of a flushed state.
    pub(crate) fn clean_up(
        &mut self,
        state: &StateView,
        plan: CleanupPlan,
        file_bytes: u64,
    ) -> Vec<FilesUpdate> {
        let rewrites = Cleanup::begin(state.clone(), file_bytes, Urgency::default())
            .and_then(|mut cleanup| std::iter::repeat_with(|| cleanup.step()).flatten().next());
        let mut updates = Vec::new();
        for rewrite in rewrites.unwrap_or_default() {
            let mut loaded = rewrite.stubs.clone();
            self.load(&rewrite.values, &mut loaded);
            let bytes = loaded.iter().flat_map(RecordRef::value).copied().collect();
            let files = self.write_values(&rewrite.stubs, bytes);
            updates.push(rewrite.finish(files));
        }
        if plan == CleanupPlan::SparseFilesAndIndex || NewIndex::is_due(state, file_bytes) {
            updates.push(self.write_index(state.clone()));
        }
        updates
    }

    /// Reads a manifest and the files that it names.
    pub(crate) fn open(&self, manifest: &[u8]) -> (SnapshotMeta, State) {
        let list = named_files(manifest).ok().flatten().expect("a valid manifest");
        let mut reader = Reader::paged(true);
        reader.push(manifest).expect("a valid manifest");
        let runs = list.runs.iter().map(|number| {
            let mut run = RunReader::new(FileId::new(*number));
            run.push(&self.files[number]).expect("a valid run");
            run.finish(&mut reader).expect("a complete run")
        });
        let runs = runs.collect();
        let values = list.values.iter().map(|(number, data_bytes)| {
            let footer = self.files[number].slice(*data_bytes as usize..);
            ValueFile::decode(FileId::new(*number), *data_bytes, footer).expect("a valid footer")
        });
        reader.finish_paged(values.collect(), runs).expect("the files match the manifest")
    }
}

/// The manifest of a flushed state.
pub(crate) fn write_manifest(meta: SnapshotMeta, state: StateView) -> Vec<u8> {
    let mut writer = Writer::manifest(meta, state);
    std::iter::from_fn(|| writer.next_piece()).flatten().collect()
}
