//! An exclusive lock on a directory. The operating system releases it when the process exits for any reason.

use std::fs::File;
use std::io;
use std::path::Path;

/// A directory lock that is released on drop.
#[derive(Debug)]
pub(super) struct HeldDir(File);

impl HeldDir {
    /// Locks `dir`. Fails with `WouldBlock` if it is already locked, by this process or another.
    pub(super) fn take(dir: &Path) -> io::Result<HeldDir> {
        let handle = File::open(dir)?;
        handle.try_lock()?;
        Ok(HeldDir(handle))
    }
}

impl Drop for HeldDir {
    /// Unlocks explicitly, because closing the file is not enough. A forked child inherits the descriptor
    /// until it calls `exec`, and the lock lasts while any copy is open.
    fn drop(&mut self) {
        // This can fail only if the lock is not held, so ignore the error.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drop_unlocks_despite_duplicated_descriptor() {
        let dir = tempfile::tempdir().expect("a directory");
        let held = HeldDir::take(dir.path()).expect("the directory is unlocked");
        let inherited = held.0.try_clone().expect("a duplicate descriptor");
        let refused = HeldDir::take(dir.path()).map_err(|error| error.kind());
        assert!(matches!(refused, Err(io::ErrorKind::WouldBlock)), "{refused:?}");
        drop(held);
        HeldDir::take(dir.path()).expect("the lock was released");
        drop(inherited);
    }
}
