//! The output of detcd's own commands: tables with notes, or one line of JSON.

use super::args::Given;
use super::failure::{BAD_FEATURE, Failure};
use super::formats::{Format, boxed};
use super::go_format::{is_printable, quoted};
use super::output;
use super::session::Session;
use crate::table;
pub(super) use detcd_member::config::shell_word;
use serde_json::Value;
use std::ops::RangeInclusive;

/// Keys and values in a table are cut to this many characters.
const CELL_CHARS_MAX: usize = 100;

pub(super) struct Report {
    format: Format,
    text: String,
}

impl Report {
    /// Rejects an unsupported format, so call it before doing any work.
    pub(super) fn new(session: &Session) -> Result<Report, Failure> {
        Report::in_format(Some(session.settings.format))
    }

    /// As `new`, for a command that connects to no cluster.
    pub(super) fn without_session(given: &Given) -> Result<Report, Failure> {
        Report::in_format(Format::named(&given.text("write-out")))
    }

    fn in_format(format: Option<Format>) -> Result<Report, Failure> {
        match format {
            None | Some(Format::Fields | Format::Protobuf) => {
                Err(Failure::new(BAD_FEATURE, "unsupported output format")
                    .hint("use -w simple, -w table or -w json"))
            }
            Some(format) => Ok(Report { format, text: String::new() }),
        }
    }

    /// Adds a table, unless it has no rows.
    pub(super) fn table(&mut self, columns: &[&str], rows: impl Iterator<Item = Vec<String>>) {
        let rows: Vec<_> = rows.collect();
        if rows.is_empty() {
            return;
        }
        self.text += &match self.format {
            Format::Table => boxed(&(columns.to_vec(), rows)),
            _ => table::plain(columns, rows) + "\n",
        };
        self.text.push('\n');
    }

    pub(super) fn note(&mut self, line: impl AsRef<str>) {
        self.text += line.as_ref();
        self.text.push('\n');
    }

    pub(super) fn print(self, json: impl FnOnce() -> Value) -> Result<(), Failure> {
        if self.format == Format::Json {
            output::line(json().to_string())
        } else {
            output::write(self.text.as_bytes())
        }
    }
}

/// Printable text as it is, and anything else as a Go string literal, so that it cannot control a terminal.
pub(super) fn text(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.starts_with('"') && text.chars().all(is_printable) => text.to_owned(),
        _ => quoted(bytes),
    }
}

/// `text`, shortened for a table.
pub(super) fn cell(bytes: &[u8]) -> String {
    // Escaping all of a large value would be slow. A character has at most four bytes, of which the later begin with 10.
    let enough = 4 * (CELL_CHARS_MAX + 1);
    let end = (enough..enough + 4)
        .find(|end| bytes.get(*end).is_none_or(|byte| byte >> 6 != 0b10))
        .unwrap_or(enough);
    let whole = text(&bytes[..end.min(bytes.len())]);
    match whole.char_indices().nth(CELL_CHARS_MAX) {
        Some((end, _)) => format!("{}...", &whole[..end]),
        None => whole,
    }
}

/// As `ctl lease` prints it, or empty.
pub(super) fn lease(id: i64) -> String {
    if id == 0 { String::new() } else { format!("{id:016x}") }
}

/// The value of a numeric flag.
pub(super) fn bounded(given: &Given, flag: &str, bounds: RangeInclusive<u32>) -> Result<u32, Failure> {
    let value = u32::try_from(given.number(flag)).ok().filter(|value| bounds.contains(value));
    value.ok_or_else(|| {
        Failure::bad_arguments(format!("--{flag} must be between {} and {}", bounds.start(), bounds.end()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_are_escaped() {
        for (bytes, expected) in [
            (&b"/a b/{\"c\":1}"[..], "/a b/{\"c\":1}"),
            ("grüße".as_bytes(), "grüße"),
            (b"\x1b[2J\n", r#""\x1b[2J\n""#),
            ("\u{9b}\u{202e}".as_bytes(), r#""\u009b\u202e""#),
            (b"\xff", r#""\xff""#),
            (b"\"a\"", r#""\"a\"""#),
        ] {
            assert_eq!(text(bytes), expected);
        }
        assert_eq!([&b"/a/"[..], b"", b"$(a)'\x1b"].map(shell_word), ["/a/", "$''", r"$'$(a)\'\x1b'"]);
    }
}
