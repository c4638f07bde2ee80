//! Tracks the state views held by long-running work: large range responses, hashes, backups and snapshots.
//! Data that is overwritten or deleted meanwhile stays in memory until the view is released.

use crate::clock::Stopwatch;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// The set of views that are currently held. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct HeldViews(Arc<Mutex<Held>>);

#[derive(Debug, Default)]
struct Held {
    /// The sequence number of the most recently held view.
    begun: u64,
    /// Start times by view number, so the oldest is first.
    since: BTreeMap<u64, Stopwatch>,
}

/// Marks a view as held until this guard is dropped. Store it alongside the view.
#[derive(Debug)]
pub struct HeldView {
    views: HeldViews,
    number: u64,
}

impl HeldViews {
    /// Starts tracking a held view.
    pub fn hold(&self) -> HeldView {
        let mut held = self.held();
        held.begun += 1;
        let number = held.begun;
        held.since.insert(number, Stopwatch::start());
        HeldView { views: self.clone(), number }
    }

    /// How long the oldest view has been held, or `None` if none is held.
    pub fn oldest(&self) -> Option<Duration> {
        self.held().since.first_key_value().map(|(_, since)| since.elapsed())
    }

    fn held(&self) -> MutexGuard<'_, Held> {
        self.0.lock().expect("no panic while it is held")
    }
}

impl Drop for HeldView {
    fn drop(&mut self) {
        self.views.held().since.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oldest_view_is_reported_until_released() {
        let views = HeldViews::default();
        assert_eq!(views.oldest(), None);
        let first = views.hold();
        let since_first = Stopwatch::start();
        while since_first.elapsed().is_zero() {}
        let second = views.hold();
        let since_second = Stopwatch::start();
        let second_for = since_second.elapsed();
        assert!(views.oldest().unwrap() > second_for);
        drop(first);
        let oldest = views.oldest().unwrap();
        assert!(oldest < since_first.elapsed());
        drop(second);
        assert_eq!(views.oldest(), None);
    }
}
