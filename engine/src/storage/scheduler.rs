//! Decides when files are rewritten and deleted.
//!
//! Invariants:
//!
//! 1. At most one cleanup runs, because each must start from a view that includes the results of the previous
//!    one.
//! 2. At most one collection (deletion of unused files) runs.
//! 3. A cleanup that changed files is followed by a checkpoint. Until then a manifest names the old files, so
//!    they cannot be deleted.

use crate::time::Time;

/// The minimum interval between two collections.
const COLLECT_INTERVAL_MS: u64 = 1000;

/// The work of the cleanup that follows a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanupPlan {
    /// Rewrites the files that compactions have made sparse, if any.
    SparseFiles,
    /// Also rewrites the index, because a run is corrupt.
    SparseFilesAndIndex,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Cleaning {
    #[default]
    Idle,
    Running,
    /// A checkpoint must follow, because this cleanup changed files or blocked another checkpoint's cleanup.
    RunningThenCheckpoint,
}

#[derive(Debug, Default)]
pub(crate) struct Scheduler {
    cleaning: Cleaning,
    is_index_corrupt: bool,
    is_collecting: bool,
    collect_at: Time,
    /// The unused files that the last collection examined. Cleared when a manifest is written.
    examined: Vec<u64>,
}

impl Scheduler {
    /// Called for each checkpoint. Returns the cleanup that follows it, unless one is running.
    pub(crate) fn begin_cleanup(&mut self) -> Option<CleanupPlan> {
        if self.cleaning != Cleaning::Idle {
            self.cleaning = Cleaning::RunningThenCheckpoint;
            return None;
        }
        self.cleaning = Cleaning::Running;
        Some(match std::mem::take(&mut self.is_index_corrupt) {
            true => CleanupPlan::SparseFilesAndIndex,
            false => CleanupPlan::SparseFiles,
        })
    }

    pub(crate) fn files_rewritten(&mut self) {
        assert_ne!(self.cleaning, Cleaning::Idle, "files were rewritten outside a cleanup");
        self.cleaning = Cleaning::RunningThenCheckpoint;
    }

    /// Ends the running cleanup. Returns whether a checkpoint is needed.
    #[must_use]
    pub(crate) fn end_cleanup(&mut self) -> bool {
        assert_ne!(self.cleaning, Cleaning::Idle, "a cleanup ended that had not begun");
        self.examined.clear();
        std::mem::take(&mut self.cleaning) == Cleaning::RunningThenCheckpoint
    }

    /// Makes the next cleanup rewrite the index.
    pub(crate) fn index_is_corrupt(&mut self) {
        self.is_index_corrupt = true;
    }

    /// Returns the files to collect, if a collection is due and could have a different result from the last
    /// one.
    pub(crate) fn begin_collection(&mut self, now: Time, unused: Vec<u64>) -> Option<Vec<u64>> {
        if self.is_collecting || now < self.collect_at || unused.is_empty() || unused == self.examined {
            return None;
        }
        self.is_collecting = true;
        self.collect_at = now.plus_ms(COLLECT_INTERVAL_MS);
        self.examined.clone_from(&unused);
        Some(unused)
    }

    /// Ends the running collection. `named` are the files that were kept because a manifest names them.
    /// Returns whether a checkpoint is needed to replace that manifest.
    #[must_use]
    pub(crate) fn end_collection(&mut self, named: &[u64]) -> bool {
        assert!(self.is_collecting, "a collection ended that had not begun");
        self.is_collecting = false;
        !named.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checkpoint_follows_cleanup_that_changed_files_or_blocked_another() {
        let mut scheduler = Scheduler::default();
        assert_eq!(scheduler.begin_cleanup(), Some(CleanupPlan::SparseFiles));
        assert!(!scheduler.end_cleanup());

        assert!(scheduler.begin_cleanup().is_some());
        scheduler.files_rewritten();
        assert!(scheduler.end_cleanup());

        assert!(scheduler.begin_cleanup().is_some());
        assert_eq!(scheduler.begin_cleanup(), None);
        assert!(scheduler.end_cleanup());
    }

    #[test]
    fn corrupt_index_is_rewritten_once_by_next_cleanup() {
        let mut scheduler = Scheduler::default();
        assert!(scheduler.begin_cleanup().is_some());
        scheduler.index_is_corrupt();
        assert_eq!(scheduler.begin_cleanup(), None);
        for plan in [CleanupPlan::SparseFilesAndIndex, CleanupPlan::SparseFiles] {
            _ = scheduler.end_cleanup();
            assert_eq!(scheduler.begin_cleanup(), Some(plan));
        }
    }

    #[test]
    fn same_files_are_collected_again_only_after_checkpoint() {
        let (mut scheduler, at) = (Scheduler::default(), Time::from_ms);
        assert_eq!(scheduler.begin_collection(at(0), vec![]), None);
        assert_eq!(scheduler.begin_collection(at(0), vec![3]), Some(vec![3]));
        assert_eq!(scheduler.begin_collection(at(5000), vec![3, 4]), None, "one is running");
        assert!(scheduler.end_collection(&[3]));
        assert_eq!(scheduler.begin_collection(at(999), vec![3, 4]), None, "it is too early");
        assert_eq!(scheduler.begin_collection(at(5000), vec![3]), None, "the manifests are the same");
        assert!(scheduler.begin_cleanup().is_some());
        assert!(!scheduler.end_cleanup());
        assert_eq!(scheduler.begin_collection(at(5000), vec![3]), Some(vec![3]));
        assert!(!scheduler.end_collection(&[]));
    }
}
