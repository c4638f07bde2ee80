//! etcd's (key, range_end) pair, parsed once.
//!
//! On the wire, an empty `range_end` selects a single key, one zero byte selects the key and all keys after
//! it, and anything else is an exclusive upper bound. No other code interprets `range_end`.

use bytes::Bytes;

/// A span of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRange {
    /// A single key.
    One(Bytes),
    /// From `start` (inclusive) to `end` (exclusive). If `end <= start`, the range is empty: etcd returns no
    /// keys rather than an error.
    Span {
        /// The first key that may be in the range.
        start: Bytes,
        /// The exclusive upper bound.
        end: Bytes,
    },
    /// This key and every key after it.
    From(Bytes),
}

impl KeyRange {
    /// Parses the pair from a KV request. The caller must already have rejected an empty `key`.
    pub fn parse(key: Bytes, range_end: Bytes) -> KeyRange {
        match range_end.as_ref() {
            [] => KeyRange::One(key),
            [0] => KeyRange::From(key),
            _ => KeyRange::Span { start: key, end: range_end },
        }
    }

    /// The first key that may be in the range.
    pub fn start(&self) -> &[u8] {
        match self {
            KeyRange::One(key) => key,
            KeyRange::Span { start, .. } => start,
            KeyRange::From(start) => start,
        }
    }

    /// Whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            KeyRange::One(one) => one == key,
            KeyRange::Span { start, end } => start <= key && key < end.as_ref(),
            KeyRange::From(start) => start <= key,
        }
    }

    /// Whether no key at all can be in the range.
    pub fn is_empty(&self) -> bool {
        match self {
            KeyRange::Span { start, end } => end <= start,
            KeyRange::One(_) | KeyRange::From(_) => false,
        }
    }

    /// Converts the range back to the wire format: (key, range_end).
    pub fn into_pair(self) -> (Bytes, Bytes) {
        match self {
            KeyRange::One(key) => (key, Bytes::new()),
            KeyRange::Span { start, end } => (start, end),
            KeyRange::From(start) => (start, Bytes::from_static(&[0])),
        }
    }
}
