//! Parses integers, booleans and durations with Go's syntax and error messages.

use super::go_format::quoted;
use detcd_flags::duration::{parse_nanos, unit_nanos};
use detcd_flags::go_syntax;
use std::time::Duration;

const SYNTAX: &str = "invalid syntax";
const RANGE: &str = "value out of range";

/// A number in this base; 0 is the one that its beginning says: `0x`, `0b`, `0o` or 0, or else ten.
pub(super) fn number(text: &[u8], base: u32) -> Result<i64, String> {
    let refused = |why| format!("strconv.ParseInt: parsing {}: {why}", quoted(text));
    let (is_negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    let size = magnitude(digits, base).map_err(refused)?;
    let number =
        if is_negative { 0_i64.checked_sub_unsigned(size) } else { 0_i64.checked_add_unsigned(size) };
    number.ok_or_else(|| refused(RANGE))
}

/// Likewise one that is not negative.
pub(super) fn count(text: &[u8], base: u32) -> Result<u64, String> {
    magnitude(text, base).map_err(|why| format!("strconv.ParseUint: parsing {}: {why}", quoted(text)))
}

fn magnitude(text: &[u8], base: u32) -> Result<u64, &'static str> {
    let text = std::str::from_utf8(text).map_err(|_| SYNTAX)?;
    let (base, digits) = match base {
        0 => go_syntax::digits(text).ok_or(SYNTAX)?,
        base => (base, text.to_owned()),
    };
    if digits.is_empty() || !digits.chars().all(|digit| digit.is_digit(base)) {
        return Err(SYNTAX);
    }
    u64::from_str_radix(&digits, base).map_err(|_| RANGE)
}

/// True or false.
pub(super) fn truth(text: &[u8]) -> Result<bool, String> {
    let read = std::str::from_utf8(text).ok().and_then(go_syntax::boolean);
    read.ok_or_else(|| format!("strconv.ParseBool: parsing {}: {SYNTAX}", quoted(text)))
}

/// A duration; what is negative is none at all.
pub(super) fn duration(text: &[u8]) -> Result<Duration, String> {
    let shown = quoted(text);
    let text = String::from_utf8_lossy(text);
    let (is_negative, size) = match text.strip_prefix('-') {
        Some(size) => (true, size),
        None => (false, text.as_ref()),
    };
    if let Some(nanos) = parse_nanos(size) {
        let nanos = if is_negative { 0 } else { nanos };
        return Ok(Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX)));
    }
    let is_of_a_number = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = size.trim_start_matches('+');
    while rest.starts_with(is_of_a_number) {
        let behind = rest.trim_start_matches(is_of_a_number);
        let unit = &behind[..behind.find(is_of_a_number).unwrap_or(behind.len())];
        match unit {
            "" => return Err(format!("time: missing unit in duration {shown}")),
            unit if unit_nanos(unit).is_some() => rest = &behind[unit.len()..],
            unit => {
                return Err(format!("time: unknown unit {} in duration {shown}", quoted(unit.as_bytes())));
            }
        }
    }
    Err(format!("time: invalid duration {shown}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn number_parsing_matches_go() {
        let syntax = |text| Err(format!("strconv.ParseInt: parsing \"{text}\": invalid syntax"));
        for (text, base, expected) in [
            ("12", 0, Ok(12)),
            ("-12", 0, Ok(-12)),
            ("+1_000", 0, Ok(1000)),
            ("0x1F", 0, Ok(31)),
            ("017", 0, Ok(15)),
            ("0b11", 0, Ok(3)),
            ("0", 0, Ok(0)),
            ("1__0", 0, syntax("1__0")),
            ("1.5", 0, syntax("1.5")),
            ("", 10, syntax("")),
            ("1_0", 10, syntax("1_0")),
            ("-8000000000000000", 16, Ok(i64::MIN)),
            (
                "8000000000000000",
                16,
                Err("strconv.ParseInt: parsing \"8000000000000000\": value out of range".to_owned()),
            ),
        ] {
            assert_eq!(number(text.as_bytes(), base), expected, "{text}");
        }
        assert_eq!(count(b"ff", 16), Ok(255));
        assert!(count(b"-1", 0).is_err());
    }

    #[test]
    fn duration_parsing_matches_go() {
        assert_eq!(duration(b"1m1.5s"), Ok(Duration::from_millis(61_500)));
        assert_eq!(duration(b"-5s"), Ok(Duration::ZERO));
        for (text, expected) in [
            ("5", "time: missing unit in duration \"5\""),
            ("5x", "time: unknown unit \"x\" in duration \"5x\""),
            ("soon", "time: invalid duration \"soon\""),
            ("", "time: invalid duration \"\""),
        ] {
            assert_eq!(duration(text.as_bytes()).unwrap_err(), expected);
        }
    }
}
