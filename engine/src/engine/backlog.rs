//! Committed entries that have not been applied yet.
//!
//! One loop iteration applies about `SLICE_KEYS` changes, so that heartbeats and serializable reads continue
//! during a large delete. An entry that deletes more, or that may read values from disk, is *staged*: it is
//! applied over several iterations to a private copy of the state, which then replaces the engine's. The
//! engine's state therefore never reflects a partially applied entry.

use crate::command::{Command, Proposal};
use crate::history::EpochId;
use crate::ids::LeaseId;
use crate::mvcc::{Missing, Provided};
use crate::request::{PutLease, Txn, TxnOp};
use crate::state::{Applied, Progress, State};
use crate::time::Time;
use std::collections::{BTreeMap, VecDeque};

/// The number of changes to apply per loop iteration, which takes a few milliseconds.
const SLICE_KEYS: u64 = 4096;
/// The slice grows by `SLICE_KEYS` for each multiple of this size in the backlog. Longer iterations slow down
/// the intake of entries, which bounds the backlog.
const GROWTH_BYTES: usize = 16 * 1024 * 1024;

/// A committed entry, decoded.
#[derive(Debug)]
pub(super) struct Entry {
    pub(super) index: u64,
    pub(super) term: u64,
    /// The epoch ID, if this is a leader's first entry. Such an entry has no proposals.
    pub(super) epoch: Option<EpochId>,
    pub(super) size_bytes: usize,
    pub(super) proposals: Vec<Proposal>,
}

/// The progress of a staged entry.
#[derive(Debug)]
pub(super) struct Staged {
    pub(super) state: State,
    /// The result of each finished command; `None` for a duplicate.
    pub(super) applied: Vec<Option<Applied>>,
    suspended: Option<Progress>,
    /// Whether the next command is waiting for values to be loaded.
    is_loading: bool,
    /// The values to load, until the server takes the list.
    missing: Option<Missing>,
}

impl Staged {
    fn new(state: &State, entry: &Entry) -> Staged {
        let mut state = state.clone();
        state.begin_entry(entry.index, entry.term, entry.epoch);
        Staged { state, applied: Vec::new(), suspended: None, is_loading: false, missing: None }
    }

    /// Continues applying the entry, and returns whether it is finished.
    fn resume(&mut self, entry: &Entry, keys_left: &mut u64) -> bool {
        while let Some(proposal) = entry.proposals.get(self.applied.len()) {
            if self.suspended.is_none() && !self.has_values(entry) {
                return false;
            }
            let Some(mut progress) = self.suspended.take().or_else(|| self.state.admit(proposal)) else {
                self.applied.push(None);
                continue;
            };
            let Some(applied) = self.state.resume(&proposal.command, &mut progress, keys_left) else {
                self.suspended = Some(progress);
                return false;
            };
            self.applied.push(Some(applied));
            self.state.trim_provided();
        }
        self.state.forget_provided();
        true
    }

    /// Whether the next command can run. If not, its values are requested.
    fn has_values(&mut self, entry: &Entry) -> bool {
        if !self.is_loading {
            self.missing = self.state.missing_values(&entry.proposals[self.applied.len()..]);
            self.is_loading = self.missing.is_some();
            probe!("apply_waited_for_values", self.is_loading);
        }
        !self.is_loading
    }
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    entries: VecDeque<Entry>,
    size_bytes: usize,
    /// The progress of the first entry, if it is staged.
    staged: Option<Box<Staged>>,
    /// When the next slice may run. It is in the future only in a simulation that gives slices a duration.
    resume_at: Time,
    /// Whether `slice_keys` is limited. False while the entries recovered from the WAL are applied, because
    /// no client or peer is waiting yet.
    is_sliced: bool,
    dependencies: Dependencies,
}

/// The indexes of the last entries in the backlog that can change the response to a keepalive.
#[derive(Debug, Default)]
struct Dependencies {
    scanned_index: u64,
    auth_index: u64,
    lease_indexes: BTreeMap<LeaseId, u64>,
}

impl Backlog {
    pub(super) fn push(&mut self, entry: Entry) {
        self.size_bytes += entry.size_bytes;
        self.entries.push_back(entry);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn is_staging(&self) -> bool {
        self.staged.is_some()
    }

    /// When to apply the next slice, if one can run.
    pub(super) fn next_at(&self) -> Option<Time> {
        (!self.is_empty() && !self.is_loading()).then_some(self.resume_at)
    }

    fn is_loading(&self) -> bool {
        self.staged.as_ref().is_some_and(|staged| staged.is_loading)
    }

    pub(super) fn take_missing(&mut self) -> Option<Missing> {
        self.staged.as_mut()?.missing.take()
    }

    /// Provides loaded values to the staged entry. Values for an entry that a snapshot has since replaced are
    /// harmless: a position always has the same value, and the next command requests any that are still
    /// missing.
    pub(super) fn provide(&mut self, provided: Provided) {
        if let Some(staged) = &mut self.staged {
            staged.state.provide(provided);
            staged.is_loading = false;
        }
    }

    /// The number of changes to apply in this loop iteration.
    pub(super) fn slice_keys(&self) -> u64 {
        let factor = 1 + (self.size_bytes / GROWTH_BYTES) as u64;
        if self.is_sliced { factor * tunable!(ApplySliceKeys, SLICE_KEYS) } else { u64::MAX }
    }

    /// Takes the next entry, with its results if it was staged. Otherwise the caller applies it to `state`.
    pub(super) fn pop(
        &mut self,
        state: &State,
        now: Time,
        keys_left: &mut u64,
    ) -> Option<(Entry, Option<Box<Staged>>)> {
        let entry = self.entries.front().filter(|_| *keys_left > 0 && now >= self.resume_at)?;
        if self.staged.is_none() {
            let deletions = entry.proposals.iter().map(|proposal| state.deletions_max(&proposal.command));
            if deletions.fold(0, u64::saturating_add) > self.slice_keys()
                || entry.proposals.iter().any(|proposal| state.may_miss_values(&proposal.command))
            {
                probe!("entry_staged");
                probe!("entry_of_many_commands_staged", entry.proposals.len() >= 2);
                self.staged = Some(Box::new(Staged::new(state, entry)));
            }
        }
        if let Some(staged) = &mut self.staged
            && !staged.resume(entry, keys_left)
        {
            if !staged.is_loading {
                self.resume_at = now.plus_ms(tunable!(ApplySliceMs, 0));
            }
            return None;
        }
        self.size_bytes -= entry.size_bytes;
        Some((self.entries.pop_front()?, self.staged.take()))
    }

    /// Enables slicing, and records the keepalive dependencies of new entries. Call it after each iteration's
    /// slice.
    pub(super) fn end_turn(&mut self, state: &State) {
        self.is_sliced = true;
        if self.is_empty() {
            self.dependencies = Dependencies::default();
        }
        let scanned = self.entries.partition_point(|entry| entry.index <= self.dependencies.scanned_index);
        for entry in self.entries.range(scanned..) {
            self.dependencies.scan(entry, state.auth().is_enabled());
        }
    }

    /// Drops all entries, because a snapshot covers them. Returns the private state, if any.
    pub(super) fn clear(&mut self) -> Option<State> {
        probe!("snapshot_installed_during_staged_entry", self.is_staging());
        let old = std::mem::replace(self, Backlog { is_sliced: true, ..Backlog::default() });
        old.staged.map(|staged| staged.state)
    }

    /// Whether a keepalive that is valid in the state at `applied` is also valid at `index`.
    pub(super) fn preserves_lease(&self, lease: LeaseId, applied: u64, index: u64) -> bool {
        let Dependencies { scanned_index, auth_index, lease_indexes } = &self.dependencies;
        index <= *scanned_index
            && *auth_index <= applied
            && lease_indexes.get(&lease).is_none_or(|last| *last <= applied)
    }
}

impl Dependencies {
    /// Records an entry's dependencies. Expiries and TTL checkpoints are omitted, because the leader's
    /// deadlines reflect them as soon as they are proposed.
    fn scan(&mut self, entry: &Entry, is_auth_enabled: bool) {
        self.scanned_index = entry.index;
        for proposal in &entry.proposals {
            match &proposal.command {
                Command::LeaseGrant { id, .. } | Command::LeaseRevoke(id) => self.add(PutLease::Set(*id)),
                // A keepalive requires write permission on every attached key.
                Command::Put(put) if is_auth_enabled => self.add(put.lease),
                Command::Txn(txn) if is_auth_enabled => self.scan_txn(txn),
                Command::Auth(_) => self.auth_index = entry.index,
                _ => {}
            }
        }
    }

    fn scan_txn(&mut self, txn: &Txn) {
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                TxnOp::Put(put) => self.add(put.lease),
                TxnOp::Txn(nested) => self.scan_txn(nested),
                TxnOp::Range(_) | TxnOp::DeleteRange(_) => {}
            }
        }
    }

    fn add(&mut self, lease: PutLease) {
        if let PutLease::Set(id) = lease {
            self.lease_indexes.insert(id, self.scanned_index);
        }
    }
}
