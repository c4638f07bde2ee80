//! Creates and renames files outside a member's [`Disk`](super::Disk). Each function returns once its result
//! is durable. An interrupted call leaves either the old file or the new one.
//!
//! `server/tests/source_rules` checks that the rest of the server does not create or rename files directly.

use rustix::fs::{CWD, RenameFlags, renameat_with};
use rustix::io::Errno;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// How to handle an existing file at the destination.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Existing {
    Replace,
    /// The call fails with `AlreadyExists`.
    Keep,
}

/// Returns the directory that contains `path`.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Syncs the parent directory, which makes the creation or removal of a file durable.
pub fn sync_name(path: &Path) -> io::Result<()> {
    match File::open(parent(path)) {
        // A write-only directory cannot be opened, so sync all file systems instead.
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            rustix::fs::sync();
            Ok(())
        }
        dir => dir?.sync_all(),
    }
}

/// Creates or empties a file with mode 0600, for [`publish`].
pub fn stage(staged: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(staged)
}

/// Syncs the complete file at `staged`, and durably renames it to `path`.
pub fn publish(file: &File, staged: &Path, path: &Path, existing: Existing) -> io::Result<()> {
    file.sync_all()?;
    match existing {
        Existing::Replace => fs::rename(staged, path)?,
        Existing::Keep => rename_new(staged, path, &[rename_without_replacing, link_and_remove])?,
    }
    sync_name(path)
}

/// Replaces a small file, with mode 0600. Only one process may write it at a time.
pub fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let staged = staging_name(path);
    // Never write to a symlink or to a file left by another user.
    _ = fs::remove_file(&staged);
    let mut file = File::options().write(true).create_new(true).mode(0o600).open(&staged)?;
    let written = file.write_all(bytes).and_then(|()| publish(&file, &staged, path, Existing::Replace));
    written.inspect_err(|_| _ = fs::remove_file(&staged))
}

/// Creates an empty file, or keeps the one that exists.
pub fn mark(path: &Path) -> io::Result<File> {
    let file = File::options().append(true).create(true).mode(0o600).open(path)?;
    file.sync_all()?;
    sync_name(path).map(|()| file)
}

/// Copies a file to a directory that is not in use yet, and returns its length. An interruption can leave a
/// partial copy.
pub fn copy(from: &Path, to: &Path) -> io::Result<u64> {
    let size_bytes = fs::copy(from, to)?;
    File::open(to)?.sync_all()?;
    sync_name(to).map(|()| size_bytes)
}

/// Durably renames a directory or symlink. Its contents must already be durable.
pub fn rename(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    sync_names(from, to)
}

/// Creates a directory and its missing parents, with mode 0700.
pub fn create_dirs(dir: &Path) -> io::Result<()> {
    if !dir.is_dir() {
        create_dirs(parent(dir))?;
        DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
        sync_name(dir)?;
    }
    Ok(())
}

/// Durably removes a file. Succeeds if it does not exist.
pub fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_name(path)),
    }
}

pub(super) fn staging_name(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".tmp");
    name.into()
}

fn sync_names(from: &Path, to: &Path) -> io::Result<()> {
    sync_name(to)?;
    if parent(from) == parent(to) { Ok(()) } else { sync_name(from) }
}

/// The errors that file systems return for an unsupported operation. Those without hard links return `EPERM`.
const UNSUPPORTED: [Errno; 5] = [Errno::INVAL, Errno::NOSYS, Errno::NOTSUP, Errno::OPNOTSUPP, Errno::PERM];

type Method = fn(&Path, &Path) -> io::Result<()>;

fn rename_without_replacing(from: &Path, to: &Path) -> io::Result<()> {
    Ok(renameat_with(CWD, from, CWD, to, RenameFlags::NOREPLACE)?)
}

fn link_and_remove(from: &Path, to: &Path) -> io::Result<()> {
    fs::hard_link(from, to).and_then(|()| fs::remove_file(from))
}

/// Renames without replacing, using the first of the atomic `methods` that the file system supports. If none
/// is supported, a concurrent writer's file can be replaced.
fn rename_new(from: &Path, to: &Path, methods: &[Method]) -> io::Result<()> {
    for method in methods {
        match method(from, to) {
            Err(error) if Errno::from_io_error(&error).is_some_and(|it| UNSUPPORTED.contains(&it)) => {}
            done => return done,
        }
    }
    match to.symlink_metadata() {
        Ok(_) => Err(Errno::EXIST.into()),
        Err(error) if error.kind() == ErrorKind::NotFound => fs::rename(from, to),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rename_new_rejects_existing_file_with_every_method() {
        let (no_flag, no_link): (Method, Method) =
            (|_, _| Err(Errno::INVAL.into()), |_, _| Err(Errno::PERM.into()));
        for methods in [[rename_without_replacing, no_link], [no_flag, link_and_remove], [no_flag, no_link]] {
            let dir = tempfile::tempdir().unwrap();
            let [first, second, path] = ["first", "second", "path"].map(|name| dir.path().join(name));
            write(&first, b"1").unwrap();
            write(&second, b"2").unwrap();
            rename_new(&first, &path, &methods).unwrap();
            assert_eq!(rename_new(&second, &path, &methods).unwrap_err().kind(), ErrorKind::AlreadyExists);
            assert_eq!(
                (fs::read(path).unwrap(), first.exists(), second.exists()),
                (b"1".to_vec(), false, true)
            );
        }
    }
}
