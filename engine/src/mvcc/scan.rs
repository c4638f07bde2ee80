//! Evaluates a large range incrementally, a few keys at a time.
//!
//! A scan holds a view and a position in it, but no records, so a response of a million keys needs memory
//! only for the chunk being sent. Only ranges sorted by key can be scanned, because any other order needs all
//! keys first.

use super::key_index::Versions;
use super::range::{passes, visible};
use super::range_request::{RangeRequest, RevisionError, SortOrder, SortTarget};
use super::record::RecordRef;
use super::view::{End, View};
use crate::key_range::KeyRange;
use bytes::Bytes;
use std::borrow::Cow;

/// The batch size for the internal scan of `has_more`.
const BATCH_KEYS: usize = 1024;

/// A cursor over the result of a range that is sorted by key.
#[derive(Clone, Debug)]
pub struct Scan {
    view: View,
    request: RangeRequest,
    end: End,
    place: ScanPosition,
    /// The number of records that the limit still allows.
    left: u64,
}

#[derive(Clone, Debug)]
enum ScanPosition {
    Start,
    /// The scan continues after this key, in scan order.
    After(Bytes),
    /// The request's limit was reached at this key.
    Full(Bytes),
    End,
}

impl View {
    /// Begins a scan. Returns `None` if the request is not sorted by key or is `count_only`.
    ///
    /// # Errors
    /// Fails like `range` if the revision is compacted or in the future.
    pub fn scan(&self, request: &RangeRequest) -> Result<Option<Scan>, RevisionError> {
        Ok(self.scan_until(request, self.readable(request.revision)?))
    }

    pub(super) fn scan_until(&self, request: &RangeRequest, end: End) -> Option<Scan> {
        if request.target != SortTarget::Key || request.count_only {
            return None;
        }
        let left = if request.limit == 0 { u64::MAX } else { request.limit };
        Some(Scan { view: self.clone(), request: request.clone(), end, place: ScanPosition::Start, left })
    }
}

impl Scan {
    /// Visits at most `keys_max` keys, and returns those that match the request, in the requested order. An
    /// empty result does not mean that the scan is done.
    pub fn next_keys(&mut self, keys_max: usize) -> Vec<RecordRef> {
        let range = match (&self.place, self.request.order) {
            (ScanPosition::End | ScanPosition::Full(_), _) => return Vec::new(),
            (ScanPosition::Start, _) => self.request.range.clone(),
            (ScanPosition::After(key), SortOrder::Descend) => before(&self.request.range, key),
            (ScanPosition::After(key), SortOrder::None | SortOrder::Ascend) => {
                after(&self.request.range, key)
            }
        };
        let index = &self.view.index;
        let mut found = Vec::new();
        let mut looked_at = 0;
        let mut last = None;
        let mut look = |versions| {
            looked_at += 1;
            let versions: &Cow<'_, Versions> = last.insert(versions);
            let record = visible(versions, self.end).filter(|record| passes(&self.request, record));
            if let Some(record) = record {
                found.push(record.clone());
                self.left -= 1;
            }
            self.left > 0 && looked_at < keys_max
        };
        if self.request.order == SortOrder::Descend {
            index.iter_range_back(&range).all(&mut look);
        } else {
            index.iter_range(&range).all(&mut look);
        }
        self.place = match last.map(|versions| Bytes::copy_from_slice(versions.key())) {
            Some(key) if self.left == 0 => ScanPosition::Full(key),
            Some(key) if looked_at == keys_max => ScanPosition::After(key),
            _ => ScanPosition::End,
        };
        found
    }

    /// Whether all requested records have been returned.
    pub fn is_done(&self) -> bool {
        matches!(self.place, ScanPosition::End | ScanPosition::Full(_))
    }

    /// Whether the request's limit excluded any keys. Panics unless the scan is done.
    pub fn has_more(&self) -> bool {
        assert!(self.is_done(), "a scan that goes on has more, or has not: nobody knows");
        let ScanPosition::Full(key) = &self.place else { return false };
        let mut beyond = Scan { place: ScanPosition::After(key.clone()), left: 1, ..self.clone() };
        while !beyond.is_done() {
            if !beyond.next_keys(BATCH_KEYS).is_empty() {
                return true;
            }
        }
        false
    }

    /// The number of keys in the request's range, as `range` counts them.
    pub fn count(&self) -> u64 {
        self.view.count(&self.request.range, self.end)
    }

    /// The request being scanned.
    pub fn request(&self) -> &RangeRequest {
        &self.request
    }
}

/// The part of `range` after `key`, which must be in it.
fn after(range: &KeyRange, key: &[u8]) -> KeyRange {
    let mut start = Vec::with_capacity(key.len() + 1);
    start.extend_from_slice(key);
    start.push(0);
    match range {
        KeyRange::Span { end, .. } => KeyRange::Span { start: start.into(), end: end.clone() },
        KeyRange::From(_) => KeyRange::From(start.into()),
        KeyRange::One(_) => KeyRange::Span { start: Bytes::new(), end: Bytes::new() },
    }
}

/// The part of `range` before `key`, which must be in it.
fn before(range: &KeyRange, key: &Bytes) -> KeyRange {
    KeyRange::Span { start: Bytes::copy_from_slice(range.start()), end: key.clone() }
}
