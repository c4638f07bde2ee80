//! Go's formatting of quoted strings, byte sizes, durations and system errors.

use std::fmt::Write;
use std::io;
use std::time::Duration;
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// In quotes, with backslashes for what cannot be seen: Go's `%q`.
pub(super) fn quoted(text: &[u8]) -> String {
    let mut out = String::from('"');
    for piece in text.utf8_chunks() {
        for c in piece.valid().chars() {
            put_char(&mut out, c);
        }
        for byte in piece.invalid() {
            put(&mut out, format_args!("\\x{byte:02x}"));
        }
    }
    out.push('"');
    out
}

/// Likewise several words: `["a" "b"]`.
pub(super) fn quoted_list(words: &[Vec<u8>]) -> String {
    format!("[{}]", words.iter().map(|word| quoted(word)).collect::<Vec<_>>().join(" "))
}

fn put(out: &mut String, text: std::fmt::Arguments<'_>) {
    out.write_fmt(text).expect("a String takes everything");
}

fn put_char(out: &mut String, c: char) {
    let escape = match c {
        '\x07' => 'a',
        '\x08' => 'b',
        '\x0c' => 'f',
        '\n' => 'n',
        '\r' => 'r',
        '\t' => 't',
        '\x0b' => 'v',
        '\\' | '"' => c,
        _ if is_printable(c) => return out.push(c),
        _ => {
            return match u32::from(c) {
                code @ (..0x20 | 0x7f) => put(out, format_args!("\\x{code:02x}")),
                code if code < 0x1_0000 => put(out, format_args!("\\u{code:04x}")),
                code => put(out, format_args!("\\U{code:08x}")),
            };
        }
    };
    out.extend(['\\', escape]);
}

/// Go's `unicode.IsPrint`: letters, marks, numbers, punctuation, symbols and the ASCII space.
pub(super) fn is_printable(c: char) -> bool {
    use GeneralCategoryGroup::{Letter, Mark, Number, Punctuation, Symbol};
    c == ' ' || matches!(c.general_category_group(), Letter | Mark | Number | Punctuation | Symbol)
}

/// Reads a string in quotes from the beginning of a text: its bytes, and what follows it.
pub(super) fn unquoted(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    if let [b'`', raw @ ..] = text {
        let end = raw.iter().position(|byte| *byte == b'`')?;
        return Some((raw[..end].to_vec(), &raw[end + 1..]));
    }
    let [b'"', rest @ ..] = text else { return None };
    let (mut rest, mut found) = (rest, Vec::new());
    loop {
        match rest {
            [b'"', behind @ ..] => return Some((found, behind)),
            [b'\\', behind @ ..] => rest = unescape(behind, &mut found)?,
            [b'\n', ..] | [] => return None,
            [byte, behind @ ..] => {
                found.push(*byte);
                rest = behind;
            }
        }
    }
}

/// What stands behind a backslash.
fn unescape<'a>(text: &'a [u8], found: &mut Vec<u8>) -> Option<&'a [u8]> {
    let (letter, rest) = text.split_first()?;
    let (digits, base) = match letter {
        b'x' => (2, 16),
        b'u' => (4, 16),
        b'U' => (8, 16),
        b'0'..=b'7' => (3, 8),
        _ => {
            found.push(match letter {
                b'a' => 7,
                b'b' => 8,
                b'f' => 12,
                b'n' => b'\n',
                b'r' => b'\r',
                b't' => b'\t',
                b'v' => 11,
                b'\\' | b'"' => *letter,
                _ => return None,
            });
            return Some(rest);
        }
    };
    let text = if base == 8 { text } else { rest };
    let code = u32::from_str_radix(std::str::from_utf8(text.get(..digits)?).ok()?, base).ok()?;
    if digits < 4 {
        found.push(u8::try_from(code).ok()?);
    } else {
        found.extend(char::from_u32(code)?.encode_utf8(&mut [0; 4]).as_bytes());
    }
    Some(&text[digits..])
}

/// `1m2.5s`, `7.25ms`.
pub(super) fn duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    let part = |nanos: u128, unit: u128| {
        let text = format!("{}.{:09}", nanos / unit, nanos % unit * (1_000_000_000 / unit));
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    };
    match nanos {
        0 => "0s".to_owned(),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => format!("{}µs", part(nanos, 1_000)),
        1_000_000..1_000_000_000 => format!("{}ms", part(nanos, 1_000_000)),
        _ => {
            let (minutes, rest) = (duration.as_secs() / 60, nanos % 60_000_000_000);
            let seconds = part(rest, 1_000_000_000);
            match (minutes / 60, minutes % 60) {
                (0, 0) => format!("{seconds}s"),
                (0, minutes) => format!("{minutes}m{seconds}s"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
            }
        }
    }
}

/// `no such file or directory`.
pub(super) fn system_error(error: &io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters
        .next()
        .map(|first| first.to_lowercase().collect::<String>() + letters.as_str())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::bytes_for_people;

    #[test]
    fn quoting_matches_go_and_round_trips() {
        for (text, expected) in [
            (b"a'b\"c\\".as_slice(), r#""a'b\"c\\""#),
            (b"\x07\x08\x0c\n\r\t\x0b\x01\x7f\xff", r#""\a\b\f\n\r\t\v\x01\x7f\xff""#),
            ("é😀e\u{301}".as_bytes(), "\"é😀e\u{301}\""),
            ("\u{ad}\u{2028}\u{e0001}".as_bytes(), r#""\u00ad\u2028\U000e0001""#),
        ] {
            assert_eq!(quoted(text), expected);
            assert_eq!(unquoted(expected.as_bytes()), Some((text.to_vec(), b"".as_slice())));
        }
        assert_eq!(unquoted(b"`a\\`b"), Some((b"a\\".to_vec(), b"b".as_slice())));
        assert_eq!(unquoted(br#""\101" x"#), Some((b"A".to_vec(), b" x".as_slice())));
        for bad in [b"a".as_slice(), b"\"a", b"\"\\q\"", b"\"\\x1\""] {
            assert_eq!(unquoted(bad), None);
        }
    }

    #[test]
    fn sizes_and_durations_are_formatted() {
        for (bytes, expected) in
            [(9, "9 B"), (196, "196 B"), (7567, "7.6 kB"), (53_280, "53 kB"), (2_147_483_648, "2.1 GB")]
        {
            assert_eq!(bytes_for_people(bytes), expected);
        }
        for (micros, expected) in
            [(0, "0s"), (12, "12µs"), (7_250, "7.25ms"), (2_000_000, "2s"), (3_660_500_000, "1h1m0.5s")]
        {
            assert_eq!(duration(Duration::from_micros(micros)), expected);
        }
    }
}
