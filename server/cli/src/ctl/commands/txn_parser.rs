//! Parses the input of `txn`: comparisons, success requests and failure requests.
//!
//! ```text
//!   mod("key") > "0"
//!
//!   put key "new value"
//!
//!   get key --prefix
//! ```

use super::{del, get, put};
use crate::ctl::args::{Word, parse};
use crate::ctl::command::{Command, Does, PLAIN, find};
use crate::ctl::failure::{Failure, INVALID_INPUT};
use crate::ctl::go_format::{quoted, unquoted};
use crate::ctl::go_parse::number;
use detcd_member::pb::Compare;
use detcd_member::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use detcd_member::pb::request_op::Request;

static OPERATIONS: Command =
    Command { does: Does::Choose(&[&put::COMMAND, &get::COMMAND, &del::COMMAND]), ..PLAIN };

fn invalid<T>(text: String) -> Result<T, Failure> {
    Err(Failure::new(INVALID_INPUT, text))
}

/// The words of a line: in double quotes as Go writes strings, in single ones as they are, or until the next space.
pub(in crate::ctl) fn split(line: &[u8]) -> Result<Vec<Word>, Failure> {
    let (mut words, mut rest) = (Vec::new(), line);
    while let Some(first) = rest.first() {
        let length = match first {
            b'"' => quoted_length(rest),
            b'\'' => rest[1..].iter().position(|byte| *byte == b'\'').map(|at| at + 2),
            byte if byte.is_ascii_whitespace() => None,
            _ => Some(rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len())),
        };
        let (word, behind) = rest.split_at(length.unwrap_or(1));
        rest = behind;
        match (first, length) {
            (_, None) => {}
            (b'"', _) => match unquoted(word) {
                Some((word, _)) => words.push(word),
                None => return invalid(format!("invalid quoted string: {}", String::from_utf8_lossy(word))),
            },
            (b'\'', _) => words.push(word[1..word.len() - 1].to_vec()),
            _ => words.push(word.to_vec()),
        }
    }
    Ok(words)
}

fn quoted_length(text: &[u8]) -> Option<usize> {
    let mut is_escaped = false;
    let end = text.iter().skip(1).position(|byte| {
        let is_end = *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_end
    });
    end.map(|at| at + 2)
}

/// Something to do.
pub(super) fn operation(line: &[u8]) -> Result<Request, Failure> {
    let shown = String::from_utf8_lossy(line);
    let words = split(line)?;
    if words.len() < 2 {
        return invalid(format!("invalid txn compare request: {shown}"));
    }
    let found = find(&OPERATIONS, words);
    let given = (found.unknown.is_none()).then(|| parse(found.words, found.path.flags()).ok()).flatten();
    let Some(given) = given else { return invalid(format!("invalid txn request: {shown}")) };
    match found.path.names().as_str() {
        "put" => put::request(&given).map(Request::RequestPut),
        "get" => get::request(&given).map(Request::RequestRange),
        "del" => del::request(&given).map(Request::RequestDeleteRange),
        _ => invalid(format!("invalid txn request: {shown}")),
    }
}

/// A condition.
pub(super) fn condition(line: &[u8]) -> Result<Compare, Failure> {
    let shown = String::from_utf8_lossy(line);
    let Some(open) = line.iter().position(|byte| *byte == b'(') else {
        return invalid(format!("malformed comparison: {shown}"));
    };
    let (name, rest) = (String::from_utf8_lossy(&line[..open]), &line[open + 1..]);
    let (key, rest) = unquoted(rest.trim_ascii_start()).unwrap_or_default();
    let rest = rest.strip_prefix(b")").unwrap_or_default().trim_ascii_start();
    let (sign, value) = rest.split_at(rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len()));
    let Some((value, _)) = unquoted(value.trim_ascii_start()) else {
        let (key, sign) = (quoted(&key), String::from_utf8_lossy(sign));
        return invalid(format!("malformed comparison: {shown}; got {name}({key}) {sign} \"\""));
    };
    let result = match sign {
        b"=" => CompareResult::Equal,
        b"!=" => CompareResult::NotEqual,
        b">" => CompareResult::Greater,
        b"<" => CompareResult::Less,
        other => {
            let sign = String::from_utf8_lossy(other);
            return invalid(format!("malformed comparison: {shown} ({sign} is not one of =, !=, < or >)"));
        }
    };
    let count = |base| match number(&value, base) {
        Ok(count) => Ok(count),
        Err(_) => invalid(format!("invalid txn compare request: {shown}")),
    };
    let (target, union) = match name.as_ref() {
        "ver" | "version" => (CompareTarget::Version, TargetUnion::Version(count(10)?)),
        "c" | "create" => (CompareTarget::Create, TargetUnion::CreateRevision(count(10)?)),
        "m" | "mod" => (CompareTarget::Mod, TargetUnion::ModRevision(count(10)?)),
        "val" | "value" => (CompareTarget::Value, TargetUnion::Value(value.into())),
        "lease" => (CompareTarget::Lease, TargetUnion::Lease(count(16)?)),
        other => return invalid(format!("malformed comparison: {shown} (unknown target {other})")),
    };
    let (result, target, target_union) = (result.into(), target.into(), Some(union));
    Ok(Compare { result, target, key: key.into(), target_union, ..Compare::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn split_handles_quoted_words() {
        let split = |line: &str| split(line.as_bytes()).map(|words| words.concat()).unwrap();
        assert_eq!(split(r#"put  "a \"b\"" 'c d' e"f "#), br#"puta "b"c de"f"#);
        assert_eq!(super::split(b" put 'a b").unwrap(), [&b"put"[..], b"a", b"b"]);
        assert!(super::split(br#""\q""#).is_err());
    }

    #[test]
    fn compares_are_parsed_or_rejected() {
        let compare = condition(br#"lease("a") != "ff""#).unwrap();
        assert_eq!((compare.target_union, compare.key), (Some(TargetUnion::Lease(255)), "a".into()));
        for (line, expected) in [
            ("nonsense", "malformed comparison: nonsense"),
            ("mod(w) = \"1\"", "malformed comparison: mod(w) = \"1\"; got mod(\"\")  \"\""),
            ("val(\"w\") = 1", "malformed comparison: val(\"w\") = 1; got val(\"w\") = \"\""),
            ("mod(\"w\") = \"x\"", "invalid txn compare request: mod(\"w\") = \"x\""),
            ("size(\"w\") = \"1\"", "malformed comparison: size(\"w\") = \"1\" (unknown target size)"),
        ] {
            let failure = condition(line.as_bytes()).unwrap_err();
            assert_eq!((failure.text.as_str(), failure.code), (expected, INVALID_INPUT));
        }
    }

    #[test]
    fn operations_are_parsed_with_their_flags() {
        let Ok(Request::RequestRange(get)) = operation(b"get a --prefix --limit 3") else { panic!("a get") };
        assert_eq!((get.range_end, get.limit), ("b".into(), 3));
        for line in ["get a --hex", "move a b", "put"] {
            assert_eq!(operation(line.as_bytes()).unwrap_err().code, INVALID_INPUT, "{line}");
        }
    }
}
