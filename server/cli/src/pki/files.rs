//! Private, atomic and durable writes.

use detcd_member::disk::durable::{self, Existing, parent};
use std::fmt::Display;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Names the file in an error.
pub(crate) trait At<T> {
    fn at(self, path: &Path) -> Result<T, String>;
}

impl<T, E: Display> At<T> for Result<T, E> {
    fn at(self, path: &Path) -> Result<T, String> {
        self.map_err(|error| format!("{}: {error}", path.display()))
    }
}

pub(super) fn read(path: &Path) -> Result<String, String> {
    fs::read_to_string(path).at(path)
}

fn write(path: &Path, text: &str, mode: u32, existing: Existing) -> io::Result<()> {
    let mut file = NamedTempFile::new_in(parent(path))?;
    file.write_all(text.as_bytes())?;
    file.as_file().set_permissions(Permissions::from_mode(mode))?;
    durable::publish(file.as_file(), file.path(), path, existing)
}

/// Fails if the file exists.
pub(super) fn create_secret(path: &Path, text: &str) -> Result<(), String> {
    write(path, text, 0o600, Existing::Keep).at(path)
}

/// Writes a file that holds no secret. Its directory limits who can read it.
pub(crate) fn replace(path: &Path, text: &str) -> Result<(), String> {
    write(path, text, 0o644, Existing::Replace).at(path)
}

/// Creates a directory with mode 0700 that appears complete or not at all. It replaces only an empty one.
pub(crate) fn create_dir(path: &Path, fill: impl FnOnce(&Path) -> Result<(), String>) -> Result<(), String> {
    let dir = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent(path))
        .at(path)?;
    fill(dir.path())?;
    durable::rename(dir.path(), path).at(path)?;
    _ = dir.keep();
    Ok(())
}

/// Omits hidden ones, which an interrupted `create_dir` can leave.
pub(super) fn subdirectories(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>).at(dir)?;
    let visible = entries.iter().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    Ok(visible.map(fs::DirEntry::path).filter(|path| path.is_dir()).collect())
}
