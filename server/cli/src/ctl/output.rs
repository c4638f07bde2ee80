//! Writes to standard output. A closed pipe, as with `head`, ends the command without an error message.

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
