//! Runs a `MemoryMember` on the paged store, as the server does. Not a stable API.

use super::files::{MemoryFiles, write_manifest};
use super::{MemoryDisk, MemoryMember, meta_of, read_snapshot};
use crate::config::Config;
use crate::effects::{Effects, Read};
use crate::input::Input;
use crate::interface::{Event, Setup, StorageEvent};
use crate::mvcc::RecordRef;
use crate::raft::SnapshotMeta;
use crate::request::{Reply, RequestError};
use crate::snapshot::Checkpoint;
use crate::state::{State, StateView};
use crate::storage::{CleanupPlan, Limits};
use crate::time::Time;

#[doc(hidden)]
impl MemoryMember {
    /// Like `new`, with the paged store. Effects are returned with their values loaded, but the engine's own
    /// state has stubs: read those through `loaded` or `resident_state`.
    pub fn paged(config: Config, meta: &SnapshotMeta, state: &State, limits: Limits) -> MemoryMember {
        let disk = MemoryDisk::new(&config, meta, state, Some(MemoryFiles::default()));
        MemoryMember { setup: Setup { limits, ..Setup::default() }, ..MemoryMember::with_disk(config, disk) }
    }

    /// Passes an event to a running member.
    pub fn handle(&mut self, now: Time, event: Event) {
        self.running().handle(now, event);
    }

    /// Whether apply, or the evaluation of costly compares, is waiting for `finish_load`.
    pub fn is_loading(&self) -> bool {
        !self.loads.is_empty() || !self.compares.is_empty()
    }

    /// Runs one slice of the oldest pending compare evaluation, or else completes the oldest value load for
    /// apply. Returns false if neither is pending.
    pub fn finish_load(&mut self, now: Time) -> bool {
        if let Some((id, mut evaluation)) = self.compares.pop_front() {
            if let Some(missing) = evaluation.advance() {
                evaluation.provide(self.files().provide(missing));
            }
            self.handle(now, StorageEvent::Compared(id, evaluation).into());
            return true;
        }
        let Some(missing) = self.loads.pop_front() else { return false };
        let provided = self.files().provide(missing);
        self.handle(now, StorageEvent::Loaded(provided).into());
        true
    }

    /// The loaded form of a record of the engine's current state.
    pub fn loaded(&self, record: &RecordRef) -> RecordRef {
        let mut record = record.clone();
        if let Some(files) = &self.disk.files {
            files.load(self.state().values(), [&mut record]);
        }
        record
    }

    /// The engine's state, with all values in memory.
    pub fn resident_state(&self) -> State {
        let state = self.state();
        match self.disk.files {
            Some(_) => self.to_resident(meta_of(state), &state.view()),
            None => state.clone(),
        }
    }
}

impl MemoryMember {
    fn state(&self) -> &State {
        self.engine.as_ref().expect("the member runs").state()
    }

    fn files(&self) -> &MemoryFiles {
        self.disk.files.as_ref().expect("the store is paged")
    }

    pub(super) fn to_resident(&self, meta: SnapshotMeta, state: &StateView) -> State {
        read_snapshot(&self.files().export(meta, state)).expect("a valid snapshot").1
    }

    /// Loads the values in replies, events and outgoing snapshots, and evaluates the reads.
    pub(super) fn load_effects(&self, effects: &mut Effects) {
        let (files, values) = (self.files(), self.state().values());
        for reply in effects.replies.iter_mut().filter_map(|(_, reply)| reply.as_mut().ok()) {
            files.load(values, reply.response.stubs());
            reply.response.drop_unused_values();
        }
        for event in effects.watch.batches.iter_mut().flat_map(|batch| &mut batch.events) {
            files.load(values, std::iter::once(&mut event.record).chain(&mut event.prev));
        }
        for snapshot in &mut effects.send_snapshots {
            snapshot.state = self.to_resident(snapshot.meta.clone(), &snapshot.state).view();
        }
        effects.replies.extend(effects.reads.drain(..).map(|read| (read.id, self.evaluate(read))));
    }

    fn evaluate(&self, mut read: Read) -> Result<Reply, RequestError> {
        while let Some(missing) = read.missing_values() {
            read.view.provide(self.files().provide(missing));
        }
        let values = read.view.values().clone();
        let mut reply = read.evaluate()?;
        self.files().load(&values, reply.response.stubs());
        reply.response.drop_unused_values();
        Ok(reply)
    }

    /// Flushes a checkpoint, writes its manifest and runs its cleanup. Files are never deleted.
    pub(super) fn write_paged_checkpoint(
        &mut self,
        now: Time,
        checkpoint: Checkpoint,
        cleanup: Option<CleanupPlan>,
    ) {
        let Checkpoint { meta, mut state } = checkpoint;
        let (index, files) = (meta.index, self.disk.files.as_mut().expect("the store is paged"));
        let mut events: Vec<Event> = Vec::new();
        if let Some(update) = files.flush(&state) {
            state.update_files(update.clone());
            events.push(StorageEvent::Flushed(update).into());
        }
        events.push(Input::CheckpointWritten { index }.into());
        if let Some(plan) = cleanup {
            let updates = files.clean_up(&state, plan, self.setup.limits.buffer_bytes);
            events.extend(updates.into_iter().map(|update| StorageEvent::Rewritten(update).into()));
        }
        self.disk.keep_snapshot(index, write_manifest(meta, state));
        events.into_iter().for_each(|event| self.handle(now, event));
    }
}
