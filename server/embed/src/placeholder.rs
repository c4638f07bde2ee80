//! The file that takes the place of etcd's database, for managers that look into the data directory.

use detcd_member::disk::data_dir::PLACEHOLDER;
use detcd_member::disk::durable;
use std::fs;
use std::path::Path;
use tracing::warn;

/// Whether `path` exists and is anything but the placeholder.
pub(crate) fn is_database(path: &Path) -> bool {
    fs::metadata(path).is_ok_and(|file| {
        file.len() != PLACEHOLDER.len() as u64 || !fs::read(path).is_ok_and(|bytes| bytes == PLACEHOLDER)
    })
}

/// The member does not need the file, so a failure, such as a full disk, is only logged.
pub(crate) fn create(data_dir: &Path) {
    let path = data_dir.join("member/snap/db");
    if !path.exists()
        && let Err(error) = durable::write(&path, PLACEHOLDER)
    {
        warn!(file = %path.display(), %error, "cannot create the file by which managers recognize a member; the next start retries");
    }
}
