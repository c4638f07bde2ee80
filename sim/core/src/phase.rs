//! The phases of a run: faults, recovery, quiet and ended.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};

/// The current phase of a run, as its clients see it. Clones share state.
#[derive(Clone, Debug, Default)]
pub struct Phase {
    step: Arc<AtomicU8>,
    is_saturated: Arc<AtomicBool>,
}

impl Phase {
    /// Records that the run's settings let requests queue for longer than the shortest client timeout.
    pub(crate) fn saturate(&self) {
        self.is_saturated.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_saturated(&self) -> bool {
        self.is_saturated.load(Ordering::Relaxed)
    }

    /// Enters the recovery phase, in which no faults are injected.
    pub fn recover(&self) {
        self.step.store(1, Ordering::Relaxed);
    }

    /// Enters the quiet phase, in which clients send no new requests but watchers keep reading.
    pub fn quiet(&self) {
        self.step.store(2, Ordering::Relaxed);
    }

    /// Ends the run, which also stops the watchers.
    pub fn end(&self) {
        self.step.store(3, Ordering::Relaxed);
    }

    /// Whether faults may still be injected.
    pub fn has_faults(&self) -> bool {
        self.step.load(Ordering::Relaxed) == 0
    }

    /// Whether clients must stop sending new requests.
    pub fn is_quiet(&self) -> bool {
        self.step.load(Ordering::Relaxed) > 1
    }

    /// Whether the run has ended.
    pub fn has_ended(&self) -> bool {
        self.step.load(Ordering::Relaxed) > 2
    }
}
