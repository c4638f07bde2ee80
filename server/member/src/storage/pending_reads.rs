//! Tracks in-progress reads for followers that are catching up, to detect reads that hang.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

#[derive(Clone, Debug, Default)]
pub(crate) struct PendingReads(Arc<Mutex<Numbers>>);

#[derive(Debug, Default)]
struct Numbers {
    last: u64,
    pending: BTreeSet<u64>,
}

/// A guard that marks its read as finished when dropped.
pub(super) struct PendingRead<'a>(&'a PendingReads, u64);

impl PendingReads {
    pub(super) fn begin(&self) -> PendingRead<'_> {
        let Numbers { last, pending } = &mut *self.lock();
        *last += 1;
        pending.insert(*last);
        PendingRead(self, *last)
    }

    /// Identifies the oldest read in progress.
    pub(crate) fn oldest(&self) -> Option<u64> {
        self.lock().pending.first().copied()
    }

    fn lock(&self) -> MutexGuard<'_, Numbers> {
        self.0.lock().expect("no panic while it is held")
    }
}

impl Drop for PendingRead<'_> {
    fn drop(&mut self) {
        self.0.lock().pending.remove(&self.1);
    }
}
