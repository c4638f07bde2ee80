//! Decides whether a large range can be streamed or must be materialized, and estimates the memory of the
//! latter.

use super::range::{held_records_max, wanted};
use super::range_request::{RangeRequest, RangeResponse, RevisionError, SortTarget};
use super::scan::Scan;
use super::view::{End, LaterRange, View, end_of};
use crate::key_range::KeyRange;

/// The memory per record in a vector that grows by doubling and in the sort buffer.
const SLOT_BYTES: u64 = 24;
/// The memory of an unpacked record, excluding its key and body.
const RECORD_BYTES: u64 = 48;
/// Like `SLOT_BYTES` for a sort by value, which also tracks each record in its missing, provided and sorted
/// lists.
const VALUE_SLOT_BYTES: u64 = 192;

/// The result of a range.
#[derive(Debug)]
pub enum Listing {
    /// The complete response.
    Found(RangeResponse),
    /// A scan that yields the records on demand.
    Scan(Box<Scan>),
}

/// An estimate of the memory that records take besides the index. It excludes the values that a sort loads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListingBytes {
    /// The peak while the records are collected and sorted.
    pub peak_bytes: u64,
    /// The memory that the response holds.
    pub kept_bytes: u64,
}

impl std::iter::Sum for ListingBytes {
    fn sum<I: Iterator<Item = ListingBytes>>(ranges: I) -> ListingBytes {
        ranges.fold(ListingBytes::default(), |sum, range| ListingBytes {
            peak_bytes: sum.peak_bytes.max(sum.kept_bytes + range.peak_bytes),
            kept_bytes: sum.kept_bytes + range.kept_bytes,
        })
    }
}

impl View {
    pub(crate) fn list(&self, request: &RangeRequest) -> Result<Listing, RevisionError> {
        Ok(self.list_until(request, self.readable(request.revision)?))
    }

    pub(crate) fn list_later(&self, later: &LaterRange) -> Listing {
        self.list_until(&later.request, later.end)
    }

    fn list_until(&self, request: &RangeRequest, end: End) -> Listing {
        let is_one = matches!(request.range, KeyRange::One(_));
        match (!is_one).then(|| self.scan_until(request, end)).flatten() {
            Some(scan) => Listing::Scan(Box::new(scan)),
            None => Listing::Found(self.evaluate(request, end)),
        }
    }

    pub(crate) fn listing_bytes(&self, request: &RangeRequest, scans: bool) -> ListingBytes {
        self.listing_bytes_until(request, end_of(request.revision), scans)
    }

    pub(crate) fn later_listing_bytes(&self, later: &LaterRange, scans: bool) -> ListingBytes {
        self.listing_bytes_until(&later.request, later.end, scans)
    }

    /// Estimates the memory of a range's result as of `end`, in O(log n).
    fn listing_bytes_until(&self, request: &RangeRequest, end: End, scans: bool) -> ListingBytes {
        if request.count_only || scans && request.target == SortTarget::Key {
            return ListingBytes::default();
        }
        // Each later change may have deleted a key of the range.
        let keys = self.live_count(&request.range) + end.map_or(0, |end| self.changes_from(end));
        // Only packed keys need new records. All other records are shared with the index.
        let packed = self.index.packed.size_around(&request.range);
        let unpacked_bytes = (packed.entry_bytes / packed.keys.max(1)) + RECORD_BYTES;
        let of = |records_max: usize, place_bytes: u64| {
            let records = keys.min(records_max as u64);
            records * place_bytes + records.min(packed.keys) * unpacked_bytes
        };
        let place_bytes = if request.target == SortTarget::Value { VALUE_SLOT_BYTES } else { SLOT_BYTES };
        ListingBytes {
            peak_bytes: of(held_records_max(request), place_bytes),
            kept_bytes: of(wanted(request), SLOT_BYTES),
        }
    }
}
