//! Standard output. Whoever reads it may go at any time, as `head` does, and that is no failure of ours to report.

use super::failure::Failure;
use std::io::{Write, stdout};

/// Writes all of it at once.
pub(super) fn write(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| Failure::of_output(&error))
}

/// Writes a line.
pub(super) fn line(text: impl AsRef<str>) -> Result<(), Failure> {
    write(format!("{}\n", text.as_ref()).as_bytes())
}
