//! The values that commands read, and the files of a paged state. Nothing here changes the replicated state.

use super::{State, StateView};
use crate::command::{Caller, Command, Proposal};
use crate::lease::LeaseView;
use crate::mvcc::{FileChanges, Missing, Need, Provided, ValueFile, Values};
use crate::txn;
use std::sync::Arc;

/// Limits on read-ahead: the values for an entry's later commands are loaded along with the next command's.
const READ_AHEAD_VALUES: usize = 256;
const READ_AHEAD_BYTES: usize = 4 * 1024 * 1024;

/// The result of a flush or a rewrite, to apply to a state once its files are durable.
#[derive(Clone, Debug)]
pub struct FilesUpdate {
    pub(crate) files: FileChanges,
    /// The leases stored in the index runs after the update, or `None` if they are unchanged.
    pub(crate) leases: Option<LeaseView>,
}

impl FilesUpdate {
    pub(crate) fn of(files: FileChanges) -> FilesUpdate {
        FilesUpdate { files, leases: None }
    }

    fn apply(self, values: &mut Values, flushed_leases: &mut LeaseView) {
        if values.update(self.files)
            && let Some(leases) = self.leases
        {
            *flushed_leases = leases;
        }
    }
}

impl State {
    /// Returns false if the command can be applied without loading a value, even after other commands.
    pub(crate) fn may_miss_values(&self, command: &Command) -> bool {
        let view = self.mvcc.current();
        match command {
            Command::Put(put) => txn::missing_for_put(view, put).is_some(),
            Command::Txn(txn) => view.values.is_paged() && txn::may_miss_values(view, txn),
            _ => false,
        }
    }

    /// The size of the stored values that applying a command would load. Returns 0 for an unauthorized
    /// caller, which must not learn their size.
    pub(crate) fn read_bytes(&self, caller: &Caller, command: &Command) -> u64 {
        let (view, mut looks_left) = (self.mvcc.current(), txn::COMPARE_LOOKS_MAX);
        let size_bytes = match command {
            Command::Put(put) => txn::kept_bytes(view, put),
            // The leader evaluates costly compares, a few values at a time.
            Command::Txn(txn) if txn::is_costly(txn, Some(view)) => txn::read_bytes(view, txn, &mut 0),
            Command::Txn(txn) => txn::read_bytes(view, txn, &mut looks_left),
            _ => 0,
        };
        if size_bytes > 0 && self.authorize(caller, command).is_ok() { size_bytes } else { 0 }
    }

    /// The values to load before applying `proposals`, or `None` if the first command can be applied now.
    pub(crate) fn missing_values(&self, proposals: &[Proposal]) -> Option<Missing> {
        let (first, later) = proposals.split_first()?;
        let mut needs = Some(self.needs(first)).filter(|needs| !needs.is_empty())?;
        let size_bytes = |needs: &[Need]| needs.iter().map(|(stub, _)| stub.value_bytes()).sum::<usize>();
        for proposal in later.iter().take(READ_AHEAD_VALUES) {
            if needs.len() >= READ_AHEAD_VALUES || size_bytes(&needs) >= READ_AHEAD_BYTES {
                break;
            }
            needs.extend(self.needs(proposal));
        }
        self.values().missing(needs)
    }

    fn needs(&self, proposal: &Proposal) -> Vec<Need> {
        let Proposal { caller, command, .. } = proposal;
        if !self.may_miss_values(command) || self.authorize(caller, command).is_err() {
            return Vec::new();
        }
        match command {
            Command::Put(put) => txn::missing_for_put(self.mvcc.current(), put).into_iter().collect(),
            Command::Txn(txn) => txn::missing_for_write(self.mvcc.current(), txn),
            _ => Vec::new(),
        }
    }

    /// Bounds the memory of provided values. Called between commands.
    pub(crate) fn trim_provided(&mut self) {
        self.mvcc.values_mut().trim_provided(2 * READ_AHEAD_BYTES);
    }

    #[doc(hidden)]
    pub fn values(&self) -> &Values {
        self.mvcc.current().values()
    }

    #[doc(hidden)]
    pub fn provide(&mut self, provided: Provided) {
        self.mvcc.values_mut().provide(provided);
    }

    #[doc(hidden)]
    pub fn forget_provided(&mut self) {
        self.mvcc.values_mut().trim_provided(0);
    }

    /// Seals the write buffer if it holds at least `bytes_min`, and returns whether it did.
    #[doc(hidden)]
    pub fn seal_buffer(&mut self, bytes_min: u64) -> bool {
        let is_due = self.values().active.size_bytes >= bytes_min;
        if is_due {
            self.mvcc.values_mut().seal();
        }
        is_due
    }

    #[doc(hidden)]
    pub fn update_files(&mut self, update: FilesUpdate) {
        update.apply(self.mvcc.values_mut(), &mut self.flushed_leases);
    }

    /// Copies the file updates that another copy of this state has received.
    pub(crate) fn copy_files_from(&mut self, other: &State) {
        self.mvcc.values_mut().files.clone_from(&other.values().files);
        self.flushed_leases = other.flushed_leases.clone();
    }

    /// Adds the files of a state that `Contents::read_paged` built. Panics unless they hold all its values.
    #[doc(hidden)]
    pub fn add_value_files(&mut self, files: Vec<ValueFile>) {
        let Values { files: Some(current), next_address, .. } = self.values() else {
            panic!("the state is resident")
        };
        assert_eq!(
            files.iter().map(|file| file.data_bytes).sum::<u64>(),
            *next_address,
            "values are missing"
        );
        self.update_files(FilesUpdate::of(FileChanges {
            values: files.into_iter().map(Arc::new).collect(),
            ..current.update()
        }));
    }
}

impl StateView {
    #[doc(hidden)]
    pub fn update_files(&mut self, update: FilesUpdate) {
        update.apply(&mut self.mvcc.values, &mut self.flushed_leases);
    }
}
