//! Checks the files of the current state for corruption, and reports corrupt value files so that they are
//! rewritten.

use super::load::{Failures, Files};
use super::{Kind, StateError, ValueStore};
use crate::disk::{Context, DiskError};
use detcd_engine::mvcc::RecordRef;
use detcd_engine::storage::{FileId, RUN_END_BYTES, Values, is_run_end, parity};
use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

impl ValueStore {
    /// Loads the records that are readable locally, and returns the failures. Values are read from their
    /// files even if they are cached, so that corruption is detected.
    pub(crate) async fn verify(&self, values: &Values, records: &mut [RecordRef]) -> Failures {
        self.verify_in(self.files(), values, records).await
    }

    /// Like `verify`, but bypasses the page cache. If a file is corrupt on the device, an intact copy in the
    /// page cache can then be used to repair it.
    pub(crate) async fn verify_device(&self, values: &Values, records: &mut [RecordRef]) -> Failures {
        self.verify_in(Files { disk: &*self.device, ..self.files() }, values, records).await
    }

    async fn verify_in(&self, files: Files<'_>, values: &Values, records: &mut [RecordRef]) -> Failures {
        let mut on_disk = Vec::new();
        for stub in records.iter_mut().filter(|record| !record.is_loaded()) {
            match values.buffered(stub) {
                Some(loaded) => *stub = loaded.clone(),
                None => on_disk.push(stub),
            }
        }
        let failures = files.read(values, &mut on_disk).await;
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

    /// The index runs of a view that are not on disk. A missing value file is reported as corrupt.
    pub(crate) async fn missing_runs(&self, values: &Values) -> Result<Vec<PathBuf>, DiskError> {
        let listed = self.listed().await?;
        for (number, _) in values.files().filter(|(number, _)| !listed.contains(number)) {
            let cause = io::Error::new(io::ErrorKind::NotFound, "the file is missing");
            self.report(
                number,
                &DiskError { operation: "read", path: self.dir.path(number, Kind::Values), cause },
            );
        }
        let missing = values.run_numbers().filter(|number| !listed.contains(number));
        Ok(missing.map(|number| self.dir.path(number, Kind::Run)).collect())
    }

    /// The corrupt value files in which no value is known to be lost.
    pub(crate) fn rewritable_files(&self, values: &Values) -> BTreeSet<u64> {
        let mut files = self.damage.files();
        for location in self.damage.versions().iter().filter_map(|stub| values.locate(stub)) {
            files.remove(&location.file);
        }
        files
    }

    /// Whether the newest manifest references a missing index run, a run in `corrupt`, or a file in
    /// `value_files`.
    pub(crate) async fn references_lost_file(
        &self,
        corrupt: &[PathBuf],
        value_files: &BTreeSet<u64>,
    ) -> Result<bool, DiskError> {
        let names = self.disk.list(&self.snap_dir).await.context("list", &self.snap_dir)?;
        let Some(newest) = names.iter().rfind(|name| name.ends_with(".snap")) else { return Ok(false) };
        let (named, listed) = (self.named_by(&self.snap_dir.join(newest)).await?, self.listed().await?);
        let is_lost =
            |number: &u64| !listed.contains(number) || corrupt.contains(&self.dir.path(*number, Kind::Run));
        let named = named.unwrap_or_default();
        Ok(named.runs.iter().any(is_lost)
            || named.values.iter().any(|(number, _)| value_files.contains(number)))
    }

    /// Returns the index runs of a view that are truncated before their last section.
    pub(crate) async fn truncated_runs(&self, values: &Values) -> Vec<PathBuf> {
        let mut truncated = Vec::new();
        for number in Vec::from_iter(values.run_numbers()) {
            let path = self.dir.path(number, Kind::Run);
            let read_end = async {
                let file = self.device.open(&path).await?;
                file.read_at(file.length().await?.saturating_sub(RUN_END_BYTES as u64), RUN_END_BYTES).await
            };
            if read_end.await.is_ok_and(|end| !is_run_end(&end, number)) {
                truncated.push(path);
            }
        }
        truncated
    }

    /// Whether any index run of a view has no parity file, or has one in the weaker format of an earlier
    /// release.
    pub(crate) async fn lacks_parity(&self, values: &Values) -> bool {
        let headers =
            values.run_numbers().map(|number| (self.dir.parity_path(number), 0, parity::HEADER.len()));
        let headers = Vec::from_iter(headers);
        self.disk
            .read_ranges(headers)
            .await
            .iter()
            .any(|header| !header.as_ref().is_ok_and(|header| *header == parity::HEADER))
    }

    async fn listed(&self) -> Result<BTreeSet<u64>, DiskError> {
        let names = match self.disk.list(&self.dir.0).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.create_dir().await.map(|()| Vec::new())?
            }
            names => names.context("list", &self.dir.0)?,
        };
        Ok(names.iter().filter_map(|name| Some(Kind::parse(name)?.0)).collect())
    }

    /// The index runs of a view.
    pub(crate) fn run_paths(&self, values: &Values) -> Vec<PathBuf> {
        values.run_numbers().map(|number| self.dir.path(number, Kind::Run)).collect()
    }
}
