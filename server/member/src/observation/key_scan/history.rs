//! Finds the newest changes to a range of keys.

use super::visit_slice;
use detcd_engine::key_range::KeyRange;
use detcd_engine::mvcc::{RecordRef, View};
use std::cmp::Reverse;
use std::ops::RangeInclusive;

pub(crate) struct HistoryScan {
    view: View,
    range: KeyRange,
    revisions: RangeInclusive<i64>,
    limit: usize,
    next_key: Vec<u8>,
    found: Vec<RecordRef>,
}

impl HistoryScan {
    pub(crate) fn new(
        view: View,
        range: KeyRange,
        revisions: RangeInclusive<i64>,
        limit: usize,
    ) -> HistoryScan {
        HistoryScan { view, next_key: range.start().to_vec(), range, revisions, limit, found: Vec::new() }
    }

    /// Scans one slice. After the last slice, returns up to `limit` changes, newest first.
    pub(crate) fn step(&mut self) -> Option<Vec<RecordRef>> {
        let HistoryScan { view, range, revisions, limit, next_key, found } = self;
        let trim = |found: &mut Vec<RecordRef>| {
            found.sort_unstable_by_key(|record| Reverse(record.position()));
            found.truncate(*limit);
        };
        let visit = |record: &RecordRef, _| {
            if revisions.contains(&record.mod_revision()) {
                found.push(record.clone());
            }
            if found.len() > 2 * *limit {
                trim(found);
            }
        };
        visit_slice(view, next_key, |key| range.contains(key), visit).then(|| {
            trim(found);
            std::mem::take(found)
        })
    }
}
