//! Creates and locks the [marker](detcd_member::member::recover::unfinished) of a restore before its backup is read.

use crate::owner::Owner;
use detcd_member::disk::durable;
use detcd_member::member::recover::unfinished::MARKER;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

/// A restore in progress. If it is dropped before it has written a member, it removes what it has created.
#[derive(Debug)]
pub struct Unfinished {
    dir: PathBuf,
    pub(crate) owner: Owner,
    /// The marker and the directories that did not exist before, innermost first.
    created: Vec<PathBuf>,
    /// Locked, to keep out a second restore.
    _marker: File,
}

pub(crate) fn is_marked(dir: &Path) -> bool {
    dir.join(MARKER).exists()
}

impl Unfinished {
    pub(crate) fn begin(dir: &Path, owner: Owner) -> Result<Unfinished, String> {
        let (path, at) = (dir.join(MARKER), |error: io::Error| format!("{}: {error}", dir.display()));
        let missing = path.ancestors().take_while(|path| !path.as_os_str().is_empty() && !path.exists());
        let created = missing.map(Path::to_owned).collect();
        // Missing parents get the default mode, so that the member's user can pass through them.
        fs::create_dir_all(durable::parent(dir)).and_then(|()| durable::create_dirs(dir)).map_err(at)?;
        let marker = durable::mark(&path).map_err(at)?;
        if let Err(TryLockError::WouldBlock) = marker.try_lock() {
            return Err(format!("another restore is running in {}; wait for it, or stop it", dir.display()));
        }
        owner.take(&path, false).and_then(|()| owner.take(dir, false))?;
        Ok(Unfinished { dir: dir.to_owned(), owner, created, _marker: marker })
    }
}

impl Drop for Unfinished {
    fn drop(&mut self) {
        if !["member", "member.tmp"].iter().any(|name| self.dir.join(name).exists()) {
            // The directories are removed only while they are empty.
            self.created.iter().for_each(|path| _ = fs::remove_file(path).or_else(|_| fs::remove_dir(path)));
        }
    }
}
