//! Tracks the rewriting and deletion of files, each of which runs in at most one task at a time.

use detcd_engine::raft::LogRead;
use detcd_engine::storage::{FilesUpdate, Provided};
use detcd_engine::time::Time;

/// Between two checks for files that views no longer use.
const COLLECT_INTERVAL_MS: u64 = 1000;

/// What storage tasks report to the main loop.
#[derive(Debug)]
pub(crate) enum StorageEvent {
    /// The values that apply was waiting for.
    Provided(Provided),
    /// A checkpoint wrote these files.
    Flushed(FilesUpdate),
    /// A cleanup wrote these files.
    Rewritten(FilesUpdate),
    /// The cleanup, or the checkpoint that was allowed to run one, has ended.
    CleanupEnded,
    /// A collection has ended, and left these unused files because a manifest names them.
    Collected(Vec<u64>),
    /// A scrub found a corrupt index run.
    IndexCorrupt,
    /// A scrub found a corrupt WAL segment or manifest, so the WAL must not be retained for other members.
    WalCorrupt,
    /// Entries for a follower were read from the WAL.
    LogRead(LogRead),
}

#[derive(Debug, Default)]
pub(crate) struct Maintenance {
    /// A cleanup must start from a view that includes the results of the previous one.
    is_cleaning: bool,
    /// The cleanup changed files, or a checkpoint went by that could have needed another cleanup.
    needs_checkpoint: bool,
    is_index_corrupt: bool,
    is_collecting: bool,
    collect_at: Time,
    /// The unused files that the last collection examined, unless a manifest has been written since.
    examined: Vec<u64>,
}

impl Maintenance {
    /// Called for each checkpoint. `None` if it may not run a cleanup; otherwise whether it must rewrite the index.
    pub(super) fn begin_checkpoint(&mut self) -> Option<bool> {
        if std::mem::replace(&mut self.is_cleaning, true) {
            self.needs_checkpoint = true;
            return None;
        }
        Some(std::mem::take(&mut self.is_index_corrupt))
    }

    /// The files to collect, if it is time for that and there are new ones.
    pub(super) fn begin_collection(
        &mut self,
        now: Time,
        unused: impl FnOnce() -> Vec<u64>,
    ) -> Option<Vec<u64>> {
        if self.is_collecting || now < self.collect_at {
            return None;
        }
        self.collect_at = now.plus_ms(COLLECT_INTERVAL_MS);
        let unused = Some(unused()).filter(|unused| !unused.is_empty() && *unused != self.examined)?;
        self.is_collecting = true;
        self.examined.clone_from(&unused);
        Some(unused)
    }

    /// Returns whether a checkpoint is wanted, so that a newer manifest replaces one that names obsolete files.
    pub(crate) fn note(&mut self, event: &StorageEvent) -> bool {
        match event {
            StorageEvent::Provided(_)
            | StorageEvent::Flushed(_)
            | StorageEvent::WalCorrupt
            | StorageEvent::LogRead(_) => false,
            StorageEvent::Rewritten(_) => {
                self.needs_checkpoint = true;
                false
            }
            StorageEvent::CleanupEnded => {
                self.is_cleaning = false;
                self.examined.clear();
                std::mem::take(&mut self.needs_checkpoint)
            }
            StorageEvent::Collected(named) => {
                self.is_collecting = false;
                !named.is_empty()
            }
            StorageEvent::IndexCorrupt => {
                self.is_index_corrupt = true;
                true
            }
        }
    }
}
