//! The phases of a run: faults are injected, the cluster recovers, clients are quiet, all have ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// The phase of a run, for its clients. Cheap to clone; all clones are the same.
#[derive(Clone, Debug, Default)]
pub struct Phase {
    step: Arc<AtomicU8>,
    is_saturated: Arc<AtomicBool>,
}

impl Phase {
    /// The run's settings let requests queue for longer than the shortest client timeout.
    pub(crate) fn saturate(&self) {
        self.is_saturated.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_saturated(&self) -> bool {
        self.is_saturated.load(Ordering::Relaxed)
    }

    /// No more faults are injected.
    pub fn recover(&self) {
        self.step.store(1, Ordering::Relaxed);
    }

    /// Clients send no new requests; watchers read on.
    pub fn quiet(&self) {
        self.step.store(2, Ordering::Relaxed);
    }

    /// Watchers end too.
    pub fn end(&self) {
        self.step.store(3, Ordering::Relaxed);
    }

    /// Whether faults may still be injected.
    pub fn has_faults(&self) -> bool {
        self.step.load(Ordering::Relaxed) == 0
    }

    /// Whether clients are to send no new requests.
    pub fn is_quiet(&self) -> bool {
        self.step.load(Ordering::Relaxed) > 1
    }

    /// Whether all is over.
    pub fn has_ended(&self) -> bool {
        self.step.load(Ordering::Relaxed) > 2
    }
}
