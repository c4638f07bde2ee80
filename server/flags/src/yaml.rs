//! Parses a YAML or JSON configuration file into keys, values and line numbers.
//!
//! The file comes from the operator, but it is parsed before any validation. Nesting depth, element count and alias
//! size are therefore limited, which bounds the cost of parsing.

use granit_parser::{Event, Parser, ScalarStyle, ScanError};
use std::collections::BTreeMap;

/// Larger files are no configuration.
pub(super) const FILE_BYTES_MAX: usize = 1024 * 1024;
/// Keys, values, and beginnings and ends of lists and blocks.
const PARTS_MAX: usize = 10_000;
/// Blocks and lists within each other. etcd's own nest four deep.
const DEPTH_MAX: usize = 8;
const MERGE_KEY: &str = "<<";

/// A key with its value.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Entry {
    pub(super) key: String,
    /// Counted from 1.
    pub(super) line: usize,
    pub(super) value: Value,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Value {
    /// Nothing, `null` or `~`.
    Null,
    Scalar(Scalar),
    List(Vec<Value>),
    Block(Vec<Entry>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scalar {
    pub(super) text: String,
    /// Without quotes: a number or a boolean may be meant.
    pub(super) is_plain: bool,
}

/// What a file says.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Document {
    pub(super) entries: Vec<Entry>,
    /// Another document follows, which nobody reads.
    pub(super) has_more: bool,
}

/// Why it cannot be read, and the line, from 1.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Unreadable {
    pub(super) line: usize,
    pub(super) why: String,
}

struct Reader<'a> {
    parser: Parser<'a, granit_parser::StrInput<'a>>,
    parts: usize,
    /// Scalars that an alias may repeat.
    anchored: BTreeMap<usize, Value>,
}

/// The text of a file: UTF-16 if it starts with that byte order mark, otherwise UTF-8.
pub(super) fn decode(bytes: &[u8]) -> Result<String, Unreadable> {
    if bytes.len() > FILE_BYTES_MAX {
        return Err(Unreadable { line: 1, why: format!("longer than {FILE_BYTES_MAX} bytes") });
    }
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = bytes.as_chunks();
        let text = char::decode_utf16(pairs.iter().copied().map(unit)).collect::<Result<String, _>>();
        text.ok().filter(|_| odd.is_empty()).ok_or(Unreadable { line: 1, why: "invalid UTF-16".to_owned() })
    };
    match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => {
            std::str::from_utf8(rest).map(str::to_owned).map_err(|error| {
                let line = rest[..error.valid_up_to()].iter().filter(|&&byte| byte == b'\n').count() + 1;
                Unreadable { line, why: "not UTF-8".to_owned() }
            })
        }
    }
}

/// Reads the first document of a text: keys and values, or nothing at all.
pub(super) fn read(text: &str) -> Result<Document, Unreadable> {
    let options = granit_parser::options! {
        flow_nesting_limit: DEPTH_MAX,
        block_nesting_limit: DEPTH_MAX,
    };
    let parser = Parser::new_from_str_with_options(text, options);
    let mut reader = Reader { parser, parts: 0, anchored: BTreeMap::new() };
    let mut entries = Vec::new();
    loop {
        match reader.next()? {
            (Event::StreamStart { .. } | Event::DocumentStart { .. }, _) => {}
            (Event::DocumentEnd { .. }, _) => break,
            (Event::StreamEnd { .. }, _) => return Ok(Document { entries, has_more: false }),
            (event, line) => match reader.value(event, line)? {
                Value::Null => {}
                Value::Block(found) => entries = found,
                Value::Scalar(_) | Value::List(_) => {
                    return Err(Unreadable { line, why: "expected a mapping (key: value)".to_owned() });
                }
            },
        }
    }
    let has_more = !matches!(reader.parser.next_event(), Some(Ok((Event::StreamEnd { .. }, _))) | None);
    Ok(Document { entries, has_more })
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, usize), Unreadable> {
        self.parts += 1;
        let (event, span) = match self.parser.next_event() {
            Some(Ok(event)) => event,
            Some(Err(error)) => return Err(unreadable(&error)),
            None => return Err(Unreadable { line: 1, why: "unexpected end of file".to_owned() }),
        };
        let line = span.start.line();
        if self.parts > PARTS_MAX {
            return Err(Unreadable { line, why: format!("more than {PARTS_MAX} keys and values") });
        }
        Ok((event, line))
    }

    /// The value that begins with an event. It nests no deeper than the parser lets it.
    fn value(&mut self, event: Event<'a>, line: usize) -> Result<Value, Unreadable> {
        match event {
            Event::Scalar { value: text, style, anchor_id: anchor, .. } => {
                let is_plain = matches!(style, ScalarStyle::Plain { .. });
                let value = match text.as_ref() {
                    "" | "~" | "null" | "Null" | "NULL" if is_plain => Value::Null,
                    text => Value::Scalar(Scalar { text: text.to_owned(), is_plain }),
                };
                if anchor > 0
                    && let Value::Scalar(scalar) = &value
                {
                    self.anchored.insert(anchor, Value::Scalar(scalar.clone()));
                }
                Ok(value)
            }
            Event::Alias { anchor_id, .. } => match self.anchored.get(&anchor_id) {
                // A scalar that is repeated often is paid for by its length.
                Some(Value::Scalar(scalar)) if scalar.text.len() <= 1024 => Ok(Value::Scalar(scalar.clone())),
                _ => Err(Unreadable {
                    line,
                    why: "an alias (*) must refer to a scalar of at most 1024 bytes".to_owned(),
                }),
            },
            Event::SequenceStart { .. } => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd { .. }, _) => return Ok(Value::List(items)),
                        (event, line) => items.push(self.value(event, line)?),
                    }
                }
            }
            Event::MappingStart { .. } => {
                let mut entries = Vec::new();
                loop {
                    let (event, line) = self.next()?;
                    if matches!(event, Event::MappingEnd { .. }) {
                        return Ok(Value::Block(entries));
                    }
                    let (key, is_plain) = match self.value(event, line)? {
                        Value::Scalar(key) => (key.text, key.is_plain),
                        Value::Null => (String::new(), true),
                        Value::List(_) | Value::Block(_) => {
                            return Err(Unreadable { line, why: "a key must be a string".to_owned() });
                        }
                    };
                    let (event, value_line) = self.next()?;
                    let value = self.value(event, value_line)?;
                    if is_plain && key == MERGE_KEY {
                        merge(&mut entries, line, value);
                    } else {
                        entries.push(Entry { key, line, value });
                    }
                }
            }
            Event::StreamEnd { .. } => Err(Unreadable { line, why: "unexpected end of file".to_owned() }),
            _ => Ok(Value::Null),
        }
    }
}

/// Appends the entries of a merge key's value. The last entry with a key counts, as in etcd, so a list is reversed to give
/// its first mapping precedence. Any other value remains an unknown key.
fn merge(entries: &mut Vec<Entry>, line: usize, value: Value) {
    match value {
        Value::Block(merged) => entries.extend(merged),
        Value::List(items) => items.into_iter().rev().for_each(|item| merge(entries, line, item)),
        Value::Null | Value::Scalar(_) => entries.push(Entry { key: MERGE_KEY.to_owned(), line, value }),
    }
}

/// Converts a parser error, and keeps only the line of its position.
fn unreadable(error: &ScanError) -> Unreadable {
    Unreadable { line: error.marker().line(), why: error.info() }
}
