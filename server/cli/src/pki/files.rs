//! Private, atomic and durable writes.

use std::fmt::Display;
use std::fs::{self, File, Permissions};
use std::io::Write;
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

fn parent(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn sync_name(path: &Path) -> Result<(), String> {
    File::open(parent(path)).and_then(|dir| dir.sync_all()).at(path)
}

/// With mode 0600.
fn temporary(path: &Path, text: &str) -> Result<NamedTempFile, String> {
    let mut file = NamedTempFile::new_in(parent(path)).at(path)?;
    file.write_all(text.as_bytes()).and_then(|()| file.as_file().sync_all()).at(path)?;
    Ok(file)
}

/// Fails if the file exists.
pub(super) fn create_secret(path: &Path, text: &str) -> Result<(), String> {
    temporary(path, text)?.persist_noclobber(path).at(path)?;
    sync_name(path)
}

/// Writes a file that holds no secret. Its directory limits who can read it.
pub(crate) fn replace(path: &Path, text: &str) -> Result<(), String> {
    let file = temporary(path, text)?;
    file.as_file().set_permissions(Permissions::from_mode(0o644)).at(path)?;
    file.persist(path).at(path)?;
    sync_name(path)
}

/// Creates a directory with mode 0700 that appears complete or not at all. It replaces only an empty one.
pub(crate) fn create_dir(path: &Path, fill: impl FnOnce(&Path) -> Result<(), String>) -> Result<(), String> {
    let dir = tempfile::Builder::new()
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent(path))
        .at(path)?;
    fill(dir.path())?;
    fs::rename(dir.path(), path).at(path)?;
    _ = dir.keep();
    sync_name(path)
}

/// Omits hidden ones, which an interrupted `create_dir` can leave.
pub(super) fn subdirectories(dir: &Path) -> Result<Vec<PathBuf>, String> {
    let entries = fs::read_dir(dir).and_then(Iterator::collect::<Result<Vec<_>, _>>).at(dir)?;
    let visible = entries.iter().filter(|entry| !entry.file_name().as_encoded_bytes().starts_with(b"."));
    Ok(visible.map(fs::DirEntry::path).filter(|path| path.is_dir()).collect())
}
