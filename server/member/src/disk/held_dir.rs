//! An exclusive lock on a directory. The operating system releases it when the process exits for any reason.

use std::fs::File;
use std::io;
use std::path::Path;

/// Given back when it is dropped.
#[derive(Debug)]
pub(super) struct HeldDir(File);

impl HeldDir {
    /// `WouldBlock` where somebody else has it, in this process or in another.
    pub(super) fn take(dir: &Path) -> io::Result<HeldDir> {
        let handle = File::open(dir)?;
        handle.try_lock()?;
        Ok(HeldDir(handle))
    }
}

impl Drop for HeldDir {
    /// To close the file is not enough: a process that is being started has all files of this one until its program begins, and
    /// the lock lasts as long as any of them is open.
    fn drop(&mut self) {
        // It fails where nothing is locked, and then there is nothing to give back.
        let _ = self.0.unlock();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_given_back_whoever_else_has_its_file_open() {
        let dir = tempfile::tempdir().expect("a directory");
        let held = HeldDir::take(dir.path()).expect("nobody has it");
        let of_a_process_that_starts = held.0.try_clone().expect("one more");
        let refused = HeldDir::take(dir.path()).map_err(|error| error.kind());
        assert!(matches!(refused, Err(io::ErrorKind::WouldBlock)), "{refused:?}");
        drop(held);
        HeldDir::take(dir.path()).expect("it was given back");
        drop(of_a_process_that_starts);
    }
}
