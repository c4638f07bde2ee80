//! Evaluates a range read: count, filters, sorting and limit, in the same order as etcd.
//!
//! etcd first decides how many keys to *fetch*, then filters, sorts and truncates them. When it fetches
//! everything and sorts by key, fetching only one page gives the same result, so this module does that. One
//! quirk is visible to clients and is preserved: with order NONE, a target other than the key and no filters,
//! only the first `limit + 1` keys are fetched and sorted.

use super::key_index::Versions;
use super::range_request::{RangeRequest, RangeResponse, SortOrder, SortTarget};
use super::record::RecordRef;
use super::values::Need;
use super::view::{End, View};
use crate::key_range::KeyRange;
use std::cmp::Ordering;

/// The number of value bytes whose sorting costs as much as visiting one key. A sort compares each value with
/// about a dozen others.
const SORTED_BYTES_PER_VISIT: usize = 64;
/// The cost of a reverse step, which searches from the root, in forward steps.
const REVERSE_STEP_COST: u64 = 8;
/// The minimum number of records collected between sorts, so that a small limit does not cause a sort every
/// few keys.
const SORT_BATCH_MIN: usize = 16;

impl View {
    /// Evaluates `request` as of `end`, which the caller has checked to be readable. Inside a transaction,
    /// the newest state includes the transaction's own writes.
    pub(super) fn evaluate(&self, request: &RangeRequest, end: End) -> RangeResponse {
        let mut keys_left = u64::MAX;
        self.evaluate_within(request, end, &mut keys_left).expect("the values to sort were provided")
    }

    /// Like `evaluate`, but deducts the visited keys from `keys_left`. Returns `None` if that budget runs
    /// out, or if it must sort values that are not in memory.
    pub(super) fn evaluate_within(
        &self,
        request: &RangeRequest,
        end: End,
        keys_left: &mut u64,
    ) -> Option<RangeResponse> {
        if let KeyRange::One(key) = &request.range {
            let found = self.index.get(key).and_then(|versions| visible(&versions, end).cloned());
            let count = u64::from(found.is_some());
            let found = found.filter(|record| !request.count_only && passes(request, record));
            *keys_left = keys_left.checked_sub(1)?;
            return Some(answer(request, found.into_iter().collect(), false, count));
        }
        let count = self.count_within(&request.range, end, keys_left)?;
        if request.count_only || count == 0 {
            return Some(answer(request, Vec::new(), false, count));
        }
        let mut kvs = self.fetch(request, end, keys_left)?;
        if request.target == SortTarget::Value {
            kvs = self.sorted_by_value(&kvs, request.order)?;
        } else if request.target != SortTarget::Key {
            kvs.sort_by(|left, right| order(request.order, request.target, left, right));
        }
        let limit = match request.limit {
            0 => usize::MAX,
            limit => usize::try_from(limit).unwrap_or(usize::MAX),
        };
        let more = kvs.len() > limit;
        kvs.truncate(limit);
        Some(answer(request, kvs, more, count))
    }

    fn sorted_by_value(&self, kvs: &[RecordRef], order: SortOrder) -> Option<Vec<RecordRef>> {
        let pairs = kvs.iter().map(|record| Some((self.values.prefix(record, usize::MAX)?, record)));
        let mut pairs: Vec<(&[u8], &RecordRef)> = pairs.collect::<Option<_>>()?;
        pairs.sort_by(|left, right| apply_direction(order, left.0.cmp(right.0)));
        Some(pairs.into_iter().map(|(_, record)| record.clone()).collect())
    }

    pub(super) fn missing_for_sort(&self, request: &RangeRequest, end: End) -> Vec<Need> {
        if request.target != SortTarget::Value || request.count_only {
            return Vec::new();
        }
        let kvs = self.fetch(request, end, &mut { u64::MAX }).expect("a range cannot visit u64::MAX keys");
        let missing = kvs.into_iter().filter(|record| self.values.prefix(record, usize::MAX).is_none());
        missing.map(|record| (record, usize::MAX)).collect()
    }

    /// Returns the keys that pass the filters, in key order (reversed for a descending sort by key). Returns
    /// at most `limit + 1` if the rest cannot affect the result, and `None` if `keys_left` runs out.
    fn fetch(&self, request: &RangeRequest, end: End, keys_left: &mut u64) -> Option<Vec<RecordRef>> {
        let wanted = wanted(request);
        let most = if can_stop_at_limit(request) { wanted } else { usize::MAX };
        let held_records_max = held_records_max(request);
        let is_backwards = request.target == SortTarget::Key && request.order == SortOrder::Descend;
        let step = if is_backwards { REVERSE_STEP_COST } else { 1 };
        let mut found = Vec::new();
        let mut look = |versions: &Versions| {
            let record = visible(versions, end).filter(|record| passes(request, record));
            let to_sort = record.filter(|_| request.target == SortTarget::Value);
            let to_sort = to_sort.map_or(0, |record| record.value_bytes() / SORTED_BYTES_PER_VISIT);
            *keys_left = keys_left.checked_sub(step + to_sort as u64)?;
            found.extend(record.cloned());
            if found.len() > held_records_max {
                found.sort_by(|left, right| order(request.order, request.target, left, right));
                found.truncate(wanted);
            }
            Some(found.len() < most)
        };
        if is_backwards {
            for versions in self.index.iter_range_back(&request.range) {
                if !look(&versions)? {
                    break;
                }
            }
        } else {
            for versions in self.index.iter_range(&request.range) {
                if !look(&versions)? {
                    break;
                }
            }
        }
        Some(found)
    }

    /// The number of live keys in `range` as of `end`.
    pub(super) fn count(&self, range: &KeyRange, end: End) -> u64 {
        let mut keys_left = u64::MAX;
        self.count_within(range, end, &mut keys_left).expect("a count cannot visit u64::MAX keys")
    }

    /// Like `count`, but returns `None` if it would visit more than `keys_left` keys and changes.
    ///
    /// For an older revision, it corrects the current count by the later changes. If those outnumber the live
    /// keys, it scans the range instead, including its deleted keys.
    fn count_within(&self, range: &KeyRange, end: End, keys_left: &mut u64) -> Option<u64> {
        let head = self.index.live_count(range);
        let Some(end) = end.filter(|(revision, _)| *revision <= self.revision) else { return Some(head) };
        if range.is_empty() {
            return Some(0);
        }
        let changes = self.changes_from(end);
        if changes > head {
            let mut count = 0;
            for versions in self.index.iter_range(range) {
                *keys_left = keys_left.checked_sub(1)?;
                count += u64::from(versions.live_before(end).is_some());
            }
            return Some(count);
        }
        *keys_left = keys_left.checked_sub(changes)?;
        let since = self.history.iter_from(end).filter(|change| range.contains(change.record.key()));
        let gained: i64 = since.map(|change| change.live_delta()).sum();
        let count = head.checked_add_signed(-gained);
        Some(count.expect("later changes cannot add more keys than exist"))
    }
}

/// The limit plus one, to detect whether there are more keys.
pub(super) fn wanted(request: &RangeRequest) -> usize {
    usize::try_from(request.limit)
        .ok()
        .filter(|limit| *limit > 0)
        .map_or(usize::MAX, |limit| limit.saturating_add(1))
}

fn can_stop_at_limit(request: &RangeRequest) -> bool {
    request.target == SortTarget::Key || request.order == SortOrder::None && !request.has_filters()
}

/// The maximum number of records that `fetch` holds. A sort with a limit drops those that cannot be in the
/// result.
pub(super) fn held_records_max(request: &RangeRequest) -> usize {
    match request.target {
        _ if can_stop_at_limit(request) => wanted(request),
        SortTarget::Value => usize::MAX,
        _ => wanted(request).saturating_mul(2).saturating_add(SORT_BATCH_MIN),
    }
}

/// Builds the response. etcd serves `keys_only` from its key index, which has no leases. A sort by value
/// reads the full records, however, so that response keeps the leases and this function strips only the
/// values.
fn answer(request: &RangeRequest, mut kvs: Vec<RecordRef>, more: bool, count: u64) -> RangeResponse {
    let keeps_leases = request.keys_only && request.target == SortTarget::Value;
    if keeps_leases {
        kvs.iter_mut().for_each(|record| *record = record.without_value());
    }
    RangeResponse { kvs, keys_only: request.keys_only && !keeps_leases, more, count }
}

pub(super) fn visible(versions: &Versions, end: End) -> Option<&RecordRef> {
    match end {
        None => versions.live(),
        Some(end) => versions.live_before(end),
    }
}

pub(super) fn passes(request: &RangeRequest, record: &RecordRef) -> bool {
    let within =
        |revision: i64, min: i64, max: i64| (min == 0 || revision >= min) && (max == 0 || revision <= max);
    within(record.mod_revision(), request.min_mod_revision, request.max_mod_revision)
        && within(record.create_revision(), request.min_create_revision, request.max_create_revision)
}

/// The comparator for a stable sort. Ties stay in key order, even when descending.
fn order(order: SortOrder, target: SortTarget, left: &RecordRef, right: &RecordRef) -> Ordering {
    let ascending = match target {
        SortTarget::Key => left.key().cmp(right.key()),
        SortTarget::Version => left.version().cmp(&right.version()),
        SortTarget::Create => left.create_revision().cmp(&right.create_revision()),
        SortTarget::Mod => left.mod_revision().cmp(&right.mod_revision()),
        SortTarget::Value => unreachable!("values are sorted by `sorted_by_value`"),
    };
    apply_direction(order, ascending)
}

fn apply_direction(order: SortOrder, ascending: Ordering) -> Ordering {
    match order {
        SortOrder::None | SortOrder::Ascend => ascending,
        SortOrder::Descend => ascending.reverse(),
    }
}
