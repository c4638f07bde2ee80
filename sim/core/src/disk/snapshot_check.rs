//! Checks that a snapshot is readable when it is renamed to its final name. A member silently falls back to
//! an older snapshot if the newest is corrupt, so no other checker notices a badly written one.

use super::faults::is_snapshot;
use super::{Machine, State};
use crate::check::Promise;
use detcd_engine::snapshot::{MAGIC, Reader};
use detcd_engine::storage::{FileId, RunReader, ValueFile, named_files};
use std::error::Error;
use std::path::Path;

impl Machine {
    /// Checks the snapshot in `from` before it is renamed to `to`.
    pub(super) fn check_snapshot(&self, from: &Path, to: &Path) {
        if !is_snapshot(to) || to.extension().is_none_or(|extension| extension != "snap") {
            return;
        }
        let Some(bytes) = self.lock().unchecked_bytes(from) else { return };
        let checked = self.lock().check_manifest(&bytes, &to.with_file_name("").with_file_name("values"));
        if let Err(error) = checked
            && !self.is_damaged()
        {
            let how = format!("{} of {} is not: {error}", to.display(), self.lock().name);
            panic!("{}", Promise::SnapshotReadable.broken(how));
        }
    }
}

impl Machine {
    /// Returns the value files and index runs that no manifest in this directory references. The result is
    /// empty if a manifest is corrupt.
    pub(crate) fn unnamed_files(&self, snap_dir: &Path) -> Vec<String> {
        let mut unnamed = self.names(&snap_dir.with_file_name("values"));
        for name in self.names(snap_dir).iter().filter(|name| name.ends_with(".snap")) {
            let manifest = self.lock().contents(&snap_dir.join(name)).unwrap_or_default();
            let Ok(Some(files)) = named_files(&manifest) else { return Vec::new() };
            for number in files.values.iter().map(|(number, _)| *number).chain(files.runs) {
                unnamed.retain(|name| !name.starts_with(&format!("{number:016x}.")));
            }
        }
        unnamed
    }
}

impl State {
    /// Returns a file's contents only for its first rename in a boot, because parsing every snapshot would be
    /// slow. Only the first can be affected by the leftovers of a crash.
    fn unchecked_bytes(&mut self, path: &Path) -> Option<Vec<u8>> {
        if !self.checked_snapshots.insert(path.to_owned()) {
            return None;
        }
        self.contents(path)
    }

    /// Builds the state from a manifest and the files that it names.
    fn check_manifest(&mut self, manifest: &[u8], dir: &Path) -> Result<(), Box<dyn Error>> {
        // `detcd convert` writes snapshots that hold their values.
        if manifest.starts_with(&MAGIC) {
            let mut reader = Reader::new();
            reader.push(manifest)?;
            return Ok(reader.finish().map(drop)?);
        }
        let mut reader = Reader::paged(true);
        reader.push(manifest)?;
        let files = reader.files().cloned().ok_or("it has no file list")?;
        let mut read = |number: u64, extension: &str| {
            let path = dir.join(format!("{number:016x}.{extension}"));
            self.contents(&path).ok_or_else(|| format!("{} is missing", path.display()))
        };
        let (mut values, mut runs) = (Vec::new(), Vec::new());
        for (number, data_bytes) in files.values {
            let footer =
                read(number, "val")?.get(usize::try_from(data_bytes)?..).unwrap_or_default().to_vec();
            values.push(ValueFile::decode(FileId::new(number), data_bytes, footer.into())?);
        }
        for number in files.runs {
            let mut run = RunReader::new(FileId::new(number));
            run.push(&read(number, "idx")?)?;
            runs.push(run.finish(&mut reader)?);
        }
        Ok(reader.finish_paged(values, runs).map(drop)?)
    }

    pub(super) fn contents(&mut self, path: &Path) -> Option<Vec<u8>> {
        let inode = self.filesystem.open(path).ok()?;
        let image = self.filesystem.file(inode).ok()?;
        Some(image.read(0, image.length()))
    }
}
