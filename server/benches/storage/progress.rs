//! The progress of one phase, on standard error: a bar on a terminal, and periodic lines elsewhere.

use indicatif::{ProgressBar, ProgressStyle};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

const LINE_INTERVAL_SECS: u64 = 20;
const REDRAW_INTERVAL: Duration = Duration::from_millis(500);

/// The bar is erased when this is dropped.
pub(crate) struct Progress {
    bar: ProgressBar,
    /// The number of line intervals that had passed at the last line.
    intervals: AtomicU64,
}

impl Progress {
    /// A phase of `total` steps.
    pub(crate) fn start(phase: &'static str, total: u64) -> Progress {
        Progress::new(phase, total, "  {msg} {wide_bar} {human_pos} of {human_len}, {elapsed}")
    }

    /// A phase of unknown length.
    pub(crate) fn wait(phase: &'static str) -> Progress {
        Progress::new(phase, 0, "  {msg}, {elapsed}")
    }

    fn new(phase: &'static str, total: u64, template: &str) -> Progress {
        let style = ProgressStyle::with_template(template).unwrap();
        let bar = ProgressBar::new(total).with_style(style).with_message(phase);
        if bar.is_hidden() {
            eprintln!("  {phase}");
        } else {
            bar.enable_steady_tick(REDRAW_INTERVAL);
        }
        Progress { bar, intervals: AtomicU64::new(0) }
    }

    pub(crate) fn advance(&self, steps: u64) {
        self.bar.inc(steps);
        let intervals = self.bar.elapsed().as_secs() / LINE_INTERVAL_SECS;
        if self.bar.is_hidden() && self.intervals.swap(intervals, Ordering::Relaxed) < intervals {
            eprintln!("  {}: {} of {}", self.bar.message(), self.bar.position(), self.bar.length().unwrap());
        }
    }

    /// Prints a line above the bar.
    pub(crate) fn note(&self, text: &str) {
        self.bar.suspend(|| eprintln!("  {text}"));
    }
}
