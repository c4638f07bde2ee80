//! What a command is at, for whoever looks on: one line on a terminal that changes, and is gone when the work is done. Elsewhere
//! nothing.

use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

/// Between two changes.
const PAUSE: Duration = Duration::from_millis(200);
const MEGABYTE: u64 = 1_000_000;

/// See the module.
#[derive(Debug)]
pub struct StatusLine {
    is_terminal: bool,
    /// When it was last changed, if there is one.
    changed: Option<Instant>,
}

impl StatusLine {
    pub fn new() -> StatusLine {
        StatusLine { is_terminal: stderr().is_terminal(), changed: None }
    }

    /// So many bytes are done, of all there are.
    pub fn bytes(&mut self, doing: &str, done: u64, all: u64) {
        if self.is_terminal && self.changed.is_none_or(|changed| changed.elapsed() >= PAUSE) {
            self.say(&format!("{doing}: {} of {} MB", done / MEGABYTE, all.max(done) / MEGABYTE));
        }
    }

    pub fn say(&mut self, text: &str) {
        if self.is_terminal {
            // Back to the start of the line, and nothing behind. A terminal that is gone needs none of it.
            _ = write!(stderr(), "\r{text}\x1b[K");
            self.changed = Some(Instant::now());
        }
    }
}

impl Drop for StatusLine {
    fn drop(&mut self) {
        if self.changed.is_some() {
            _ = write!(stderr(), "\r\x1b[K");
        }
    }
}
