//! Shares the engine's `ReadState` with the client threads, so that most reads bypass the main loop.
//!
//! The state is withdrawn during each loop iteration, and reads then go through the queue. That keeps it
//! current (I30), and lets the engine change its trees in place.

use detcd_engine::engine::ReadState;
use std::sync::{Arc, Mutex, MutexGuard};

/// The reading side, used by client tasks.
#[derive(Debug, Default)]
pub(crate) struct Published(Mutex<Option<Arc<ReadState>>>);

impl Published {
    pub(crate) fn get(&self) -> Option<Arc<ReadState>> {
        self.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Arc<ReadState>>> {
        self.0.lock().expect("only a pointer is copied under the lock")
    }
}

/// The writing side, used by the main loop. Dropping it withdraws the state, so a stopped member serves no
/// reads.
#[derive(Debug)]
pub(crate) struct Publisher(pub(crate) Arc<Published>);

impl Publisher {
    pub(crate) fn set(&self, state: Option<ReadState>) {
        let state = state.map(Arc::new);
        let previous = std::mem::replace(&mut *self.0.lock(), state);
        drop(previous);
    }

    /// Whether a read that begins now would miss an entry up to `applied`.
    pub(crate) fn is_behind(&self, applied: u64) -> bool {
        self.0.lock().as_ref().is_some_and(|state| state.applied() < applied)
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        self.set(None);
    }
}
