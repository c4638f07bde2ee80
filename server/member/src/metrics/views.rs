//! Tracks the state views held by long-running work: large range responses, hashes, backups and snapshots. Data that is
//! overwritten or deleted meanwhile stays in memory until the view is released.

use crate::clock::Stopwatch;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Those that are held. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct HeldViews(Arc<Mutex<Held>>);

#[derive(Debug, Default)]
struct Held {
    /// Counts them.
    begun: u64,
    /// By their numbers, so that the oldest comes first.
    since: BTreeMap<u64, Stopwatch>,
}

/// One of them, until this is dropped: it belongs to whatever has the view.
#[derive(Debug)]
pub struct HeldView {
    views: HeldViews,
    number: u64,
}

impl HeldViews {
    /// A view is held from now on.
    pub fn hold(&self) -> HeldView {
        let mut held = self.held();
        held.begun += 1;
        let number = held.begun;
        held.since.insert(number, Stopwatch::start());
        HeldView { views: self.clone(), number }
    }

    /// For how long the oldest has been held; `None` where none is.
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
    fn the_oldest_counts_until_it_is_let_go() {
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
