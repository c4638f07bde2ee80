//! The file that takes the place of etcd's database, for managers that look into the data directory.
//!
//! k0s takes a member without `member/snap/db` for a new one, and ignores a directory of that name. A backup job that copies the
//! file must fail, because it has no data. The file is therefore a Unix socket on which nothing listens.

use detcd_member::disk::data_dir::OLD_PLACEHOLDER;
use detcd_member::disk::durable;
use std::path::Path;
use std::{fs, io};
use tracing::warn;

fn is_old_placeholder(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| file.len() == OLD_PLACEHOLDER.len() as u64)
        && fs::read(path).is_ok_and(|bytes| bytes == OLD_PLACEHOLDER)
}

/// Whether `path` is a regular file other than a placeholder.
pub(crate) fn is_database(path: &Path) -> bool {
    path.is_file() && !is_old_placeholder(path)
}

/// The member does not need the file, so a failure, such as a full disk, is only logged.
pub(crate) fn create(data_dir: &Path) {
    let path = data_dir.join("member/snap/db");
    if (!path.exists() || is_old_placeholder(&path))
        && let Err(error) = create_socket(&path)
    {
        warn!(file = %path.display(), %error, "cannot create the file by which managers recognize a member; the next start retries");
    }
}

#[cfg(target_os = "linux")]
fn create_socket(path: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, FileType, Mode, mknodat};
    let staged = path.with_extension("tmp");
    durable::remove(&staged)?;
    match mknodat(CWD, &staged, FileType::Socket, Mode::RUSR | Mode::WUSR, 0) {
        Ok(()) => durable::rename(&staged, path),
        Err(error) => durable::remove(path).and(Err(error.into())),
    }
}

/// Those managers run only on Linux.
#[cfg(not(target_os = "linux"))]
fn create_socket(path: &Path) -> io::Result<()> {
    durable::remove(path)
}
