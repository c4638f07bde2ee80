//! A backup from which a salvage recovers data that the directory has lost.

use detcd_engine::bbolt::{ReadError, Reader, Source};
use detcd_engine::etcd_file::{Contents, ImportError, ValueLookup};
use detcd_engine::membership::InitialCluster;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::state::State;
use std::fmt;

type Load = dyn FnMut(&RecordRef) -> Result<Option<RecordRef>, String> + Send + Sync;

/// A snapshot file. Its index is in memory, and its values are read on demand.
pub struct Backup {
    pub(super) state: State,
    pub(super) load: Box<Load>,
}

impl Backup {
    /// Opens a backup. `length` is the file's length without its checksum.
    ///
    /// # Errors
    /// Fails if the file is corrupt or cannot be read.
    pub fn open<S>(file: S, length: u64) -> Result<Backup, String>
    where
        S: Source<Error: fmt::Display> + Clone + Send + Sync + 'static,
    {
        let reader = || Reader::open(file.clone(), length).map_err(|error| explain(error.into()));
        let contents = Contents::read_paged(&mut reader()?).map_err(explain)?;
        let state = contents.into_state(&InitialCluster::new("", [vec![String::new()]]))?;
        let mut values = ValueLookup::open(reader()?).map_err(explain)?;
        Ok(Backup { state, load: Box::new(move |stub| values.load(stub).map_err(explain)) })
    }

    /// Returns the backup's newest revision.
    pub fn revision(&self) -> i64 {
        self.state.store().revision()
    }

    /// Returns the backup's compacted revision.
    pub fn compacted_revision(&self) -> i64 {
        self.state.store().compacted_revision()
    }
}

impl fmt::Debug for Backup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Backup({})", self.revision())
    }
}

fn explain<E: fmt::Display>(error: ImportError<E>) -> String {
    match error {
        ImportError::Read(ReadError::Source(error)) => error.to_string(),
        ImportError::Read(ReadError::Damaged(damage)) => damage.to_string(),
        ImportError::Content(problem) => problem,
    }
}
