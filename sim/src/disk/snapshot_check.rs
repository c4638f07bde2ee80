//! Checks that a snapshot is readable when it gets its name. A member silently falls back to an older snapshot if the newest
//! is corrupt, so no other checker notices a badly written one.

use super::faults::is_snapshot;
use super::{Machine, State};
use crate::check::Promise;
use detcd_engine::snapshot::Reader;
use std::path::Path;

impl Machine {
    /// Called before `from` is renamed to `to`.
    pub(super) fn check_snapshot(&self, from: &Path, to: &Path) {
        if !is_snapshot(to) || to.extension().is_none_or(|extension| extension != "snap") {
            return;
        }
        let Some(bytes) = self.lock().unchecked_bytes(from) else { return };
        let mut reader = Reader::new();
        if let Err(error) = reader.push(&bytes).and_then(|()| reader.finish().map(drop)) {
            let how = format!("{} of {} is not: {error}", to.display(), self.lock().name);
            panic!("{}", Promise::SnapshotReadable.broken(how));
        }
    }
}

impl State {
    /// Parsing every snapshot would be slow. The first from each temporary file in a boot is the one that can meet what a crash
    /// left behind.
    fn unchecked_bytes(&mut self, path: &Path) -> Option<Vec<u8>> {
        if !self.checked_snapshots.insert(path.to_owned()) {
            return None;
        }
        let inode = self.filesystem.open(path).ok()?;
        let image = self.filesystem.file(inode).ok()?;
        Some(image.read(0, image.length()))
    }
}
