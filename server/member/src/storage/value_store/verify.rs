//! Checks the files of the current state for corruption, and has corrupt value files rewritten.

use super::load::Failures;
use super::{Kind, StateError, ValueStore};
use crate::disk::DiskError;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::storage::FileId;
use detcd_engine::storage::Values;
use std::io;
use std::path::PathBuf;

impl ValueStore {
    /// Loads the records that this member can read. Values in files are read from there even if they are cached, so that
    /// corruption is noticed.
    pub(crate) async fn verify(&self, values: &Values, records: &mut [RecordRef]) -> Failures {
        let mut on_disk = Vec::new();
        for stub in records.iter_mut().filter(|record| !record.is_loaded()) {
            match values.buffered(stub) {
                Some(loaded) => *stub = loaded.clone(),
                None => on_disk.push(stub),
            }
        }
        let failures = self.files().read(values, &mut on_disk).await;
        on_disk.into_iter().for_each(|record| _ = self.load_from_memory(values, record));
        for (number, error) in &failures {
            number.inspect(|number| self.report(*number, error));
        }
        failures
    }

    /// Checks the footer of a value file.
    pub(crate) async fn verify_footer(&self, number: u64, data_bytes: u64) {
        match self.read_footer(&FileId::new(number), data_bytes).await {
            Ok(_) | Err(StateError::Disk(_)) => {}
            Err(corrupt) => {
                let cause = io::Error::new(io::ErrorKind::InvalidData, corrupt.to_string());
                self.report(
                    number,
                    &DiskError { operation: "read", path: self.dir.path(number, Kind::Values), cause },
                );
            }
        }
    }

    fn report(&self, number: u64, error: &DiskError) {
        if let Some(repair) = self.repair() {
            repair.file_is_corrupt(number, error);
        }
    }

    /// The index runs of a view.
    pub(crate) fn run_paths(&self, values: &Values) -> Vec<PathBuf> {
        values.run_numbers().map(|number| self.dir.path(number, Kind::Run)).collect()
    }
}
