//! Progress on standard error: one changing line on a terminal, and a line every ten seconds elsewhere.

use detcd_embed::status_line;
use indicatif::ProgressBar;
use std::io::{Write, stderr};
use std::time::{Duration, Instant};

const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Clones share one status line.
#[derive(Clone)]
pub(crate) struct Progress {
    line: ProgressBar,
    is_terminal: bool,
    printed_at: Instant,
}

impl Progress {
    pub(crate) fn new() -> Progress {
        let line = status_line::message();
        Progress { is_terminal: !line.is_hidden(), line, printed_at: Instant::now() }
    }

    pub(crate) fn update(&mut self, text: impl FnOnce() -> String) {
        if self.printed_at.elapsed() >= if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL } {
            if self.is_terminal {
                self.line.set_message(text())
            } else {
                self.say(&text())
            }
            self.printed_at = Instant::now();
        }
    }

    /// Prints a permanent line.
    pub(crate) fn say(&self, text: &str) {
        // A closed terminal must not stop a migration.
        _ = self.line.suspend(|| writeln!(stderr(), "{text}"));
    }
}
