//! Checks the files of a view for corruption, without using the cache.

use super::load::read_values;
use super::{Kind, ValueStore};
use crate::disk::DiskError;
use detcd_engine::mvcc::RecordRef;
use detcd_engine::storage::Values;
use std::path::PathBuf;

impl ValueStore {
    /// Reads the values of those records that are in files.
    pub(crate) async fn verify(&self, values: &Values, records: &[RecordRef]) -> Result<(), DiskError> {
        let on_disk =
            records.iter().filter(|record| !record.is_loaded() && values.buffered(record).is_none());
        let mut stubs: Vec<RecordRef> = on_disk.cloned().collect();
        read_values(&*self.disk, &self.dir, values, stubs.iter_mut().collect(), |_| {}).await
    }

    /// The index runs of a view.
    pub(crate) fn run_paths(&self, values: &Values) -> Vec<PathBuf> {
        values.run_numbers().map(|number| self.dir.path(number, Kind::Run)).collect()
    }
}
