//! Detects that a path no longer resolves to the directory that the member opened, for example because a
//! volume was mounted over it.
//!
//! Open files would stay in the hidden directory and new ones would be created in the visible one, so neither
//! would be complete.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Debug)]
struct Pin {
    dir: PathBuf,
    identity: (u64, u64),
    /// An open handle that prevents the inode number from being reused.
    _opened: File,
}

fn identity(found: fs::Metadata) -> (u64, u64) {
    (found.dev(), found.ino())
}

#[derive(Clone, Debug, Default)]
pub(super) struct Pins(Arc<Mutex<Vec<Arc<Pin>>>>);

impl Pins {
    /// Pins a directory. A later call for the same path only checks it.
    pub(super) fn add(&self, dir: &Path) -> io::Result<()> {
        self.check(dir)?;
        if self.nearest(dir).is_none_or(|pin| pin.dir != dir) {
            let opened = File::open(dir)?;
            let pin = Arc::new(Pin {
                dir: dir.to_owned(),
                identity: identity(opened.metadata()?),
                _opened: opened,
            });
            self.0.lock().unwrap_or_else(PoisonError::into_inner).push(pin);
        }
        Ok(())
    }

    /// Fails if the pinned directory that contains `path` was replaced. Checks only the nearest one, so that
    /// a WAL on its own disk does not wait for the data disk.
    pub(super) fn check(&self, path: &Path) -> io::Result<()> {
        let Some(pin) = self.nearest(path) else { return Ok(()) };
        let cause = match fs::metadata(&pin.dir).map(identity) {
            Ok(found) if found == pin.identity => return Ok(()),
            Ok(_) => "another is in its place".to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => error.to_string(),
            Err(error) => return Err(error),
        };
        // Avoid `NotFound`, which callers interpret as a single lost file.
        Err(io::Error::other(format!(
            "{} is no longer the directory that this member opened: {cause}; check its volume (see \
             docs/disaster-recovery.md#volumes-and-disk-images)",
            pin.dir.display()
        )))
    }

    fn nearest(&self, path: &Path) -> Option<Arc<Pin>> {
        let pins = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        pins.iter()
            .filter(|pin| path.starts_with(&pin.dir))
            .max_by_key(|pin| pin.dir.as_os_str().len())
            .cloned()
    }
}
