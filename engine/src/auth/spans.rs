//! The key ranges that permissions cover, merged into sorted spans that neither overlap nor touch.
//!
//! A single key is the span from that key up to the same key with a zero byte appended. As in etcd,
//! permissions for two adjacent keys therefore cover the range of both.

use crate::key_range::KeyRange;
use crate::request::{Access, Permission};
use bytes::Bytes;

/// Disjoint spans of keys, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spans(Vec<Span>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Span {
    start: Bytes,
    end: End,
}

/// The exclusive end of a span.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    /// The span ends before this key.
    At(Bytes),
    /// The span is unbounded.
    Never,
}

impl End {
    /// The exclusive end of a range.
    pub(super) fn of(range: &KeyRange) -> End {
        match range {
            KeyRange::One(key) => End::At(successor(key)),
            KeyRange::Span { end, .. } => End::At(end.clone()),
            KeyRange::From(_) => End::Never,
        }
    }

    /// Whether this end is greater than `key`.
    fn is_past(&self, key: &[u8]) -> bool {
        match self {
            End::At(end) => key < end.as_ref(),
            End::Never => true,
        }
    }
}

/// The smallest key greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    Bytes::from(next)
}

impl Spans {
    /// The spans that these permissions allow reading.
    pub(super) fn to_read(permissions: &[Permission]) -> Spans {
        Spans::of(permissions, Access::Write)
    }

    /// The spans that these permissions allow writing.
    pub(super) fn to_write(permissions: &[Permission]) -> Spans {
        Spans::of(permissions, Access::Read)
    }

    /// Merges the ranges of all permissions except those whose access is `other`.
    fn of(permissions: &[Permission], other: Access) -> Spans {
        let opened = permissions.iter().filter(|permission| permission.access != other);
        let mut spans: Vec<Span> = opened
            .map(|permission| {
                let range = KeyRange::parse(permission.key.clone(), permission.range_end.clone());
                Span { start: permission.key.clone(), end: End::of(&range) }
            })
            .collect();
        spans.sort_by(|one, other| one.start.cmp(&other.start));
        let mut merged: Vec<Span> = Vec::with_capacity(spans.len());
        for span in spans {
            match merged.last_mut() {
                // The spans overlap or are adjacent.
                Some(last) if End::At(span.start.clone()) <= last.end => {
                    last.end = span.end.max(last.end.clone());
                }
                _ => merged.push(span),
            }
        }
        Spans(merged)
    }

    /// The end of the span that contains `key`, if any.
    pub(super) fn end_of(&self, key: &[u8]) -> Option<&End> {
        let after = self.0.partition_point(|span| span.start.as_ref() <= key);
        let span = self.0.get(after.checked_sub(1)?)?;
        span.end.is_past(key).then_some(&span.end)
    }

    /// Whether a span starts below `end` and extends past `start`. Used for empty ranges (`end <= start`).
    pub(super) fn any_surrounds(&self, start: &[u8], end: &[u8]) -> bool {
        let after = self.0.partition_point(|span| span.start.as_ref() < end);
        after.checked_sub(1).and_then(|at| self.0.get(at)).is_some_and(|span| span.end.is_past(start))
    }
}
