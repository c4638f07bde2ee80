//! Progress on standard error: one changing line on a terminal, and a line every ten seconds elsewhere.

use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const CLEAR_LINE: &str = "\r\x1b[K";

pub(super) struct Progress {
    is_terminal: bool,
    printed_at: Instant,
}

impl Progress {
    pub(super) fn new() -> Progress {
        Progress { is_terminal: stderr().is_terminal(), printed_at: Instant::now() }
    }

    pub(super) fn update(&mut self, text: impl FnOnce() -> String) {
        if self.printed_at.elapsed() >= if self.is_terminal { TERMINAL_INTERVAL } else { LOG_INTERVAL } {
            self.print(&text(), if self.is_terminal { "" } else { "\n" });
            self.printed_at = Instant::now();
        }
    }

    /// Prints a permanent line.
    pub(super) fn say(&self, text: &str) {
        self.print(text, "\n");
    }

    fn print(&self, text: &str, end: &str) {
        // A closed terminal must not stop a migration.
        _ = write!(stderr(), "{}{text}{end}", if self.is_terminal { CLEAR_LINE } else { "" });
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.print("", "");
    }
}
