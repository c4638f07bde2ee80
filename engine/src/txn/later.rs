//! Deferred ranges: those of a write transaction that are too large to evaluate during apply.
//!
//! Ranges have no side effects, so only the waiting client needs their results. Each one sees the store up to
//! a position within the transaction's revision, so it can be evaluated afterwards from a view, on any thread
//! (`Unfinished::finish`). Members without a waiting client skip it.

use crate::mvcc::{LaterRange, Listing, Need, View};
use crate::request::{RangeResponse, TxnOpResponse, TxnResponse};

/// The maximum cost, in key visits, of all ranges of a transaction during apply. This much work takes under
/// half a millisecond. The first range that exceeds the limit and all later ones are deferred.
pub const RANGE_LOOKS_MAX: u64 = 2_000;

/// The result of a range in an applied transaction. It has the same size as `RangeResponse`, so that the list
/// of results can be converted in place rather than copied.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum TxnRange {
    /// A small range that has been evaluated.
    Found(RangeResponse),
    /// A deferred range.
    Later(Box<LaterRange>),
}

const _: () = assert!(size_of::<TxnRange>() == size_of::<RangeResponse>());

/// A transaction's response that lacks the results of its deferred ranges.
#[derive(Clone, Debug, PartialEq)]
pub struct Unfinished(pub(crate) TxnResponse<TxnRange>);

/// Returns the final response, or `Unfinished` if any range was deferred.
pub(super) fn finished(response: TxnResponse<TxnRange>) -> Result<TxnResponse, Unfinished> {
    if has_later(&response) {
        return Err(Unfinished(response));
    }
    Ok(with_ranges(response, &|range| match range {
        TxnRange::Found(found) => found,
        TxnRange::Later(range) => unreachable!("{range:?} was looked for"),
    }))
}

impl Unfinished {
    /// The partial response.
    pub(crate) fn response(&self) -> &TxnResponse<TxnRange> {
        &self.0
    }

    /// The deferred ranges.
    pub(crate) fn ranges(&self) -> Vec<&LaterRange> {
        later_ranges(&self.0)
    }

    /// The values that `finish` would have to sort and that are not in memory.
    pub(crate) fn missing(&self, view: &View) -> Vec<Need> {
        self.ranges().into_iter().flat_map(|range| view.missing_for_later_range(range)).collect()
    }

    /// Like `finish`, but returns scans for the ranges that are sorted by key.
    pub(crate) fn list(self, view: &View) -> TxnResponse<Listing> {
        with_ranges(self.0, &|range| match range {
            TxnRange::Found(found) => Listing::Found(found),
            TxnRange::Later(range) => view.list_later(&range),
        })
    }

    /// Evaluates the deferred ranges without a work limit. `view` must be the state right after the
    /// transaction.
    pub fn finish(self, view: &View) -> TxnResponse {
        with_ranges(self.0, &|range| match range {
            TxnRange::Found(found) => found,
            TxnRange::Later(range) => view.later_range(&range),
        })
    }
}

fn later_ranges(response: &TxnResponse<TxnRange>) -> Vec<&LaterRange> {
    let ranges = response.responses.iter().flat_map(|op| match op {
        TxnOpResponse::Range { response: TxnRange::Later(range), .. } => vec![&**range],
        TxnOpResponse::Txn(nested) => later_ranges(nested),
        TxnOpResponse::Range { .. } | TxnOpResponse::Put { .. } | TxnOpResponse::DeleteRange { .. } => {
            Vec::new()
        }
    });
    ranges.collect()
}

fn has_later(response: &TxnResponse<TxnRange>) -> bool {
    response.responses.iter().any(|op| match op {
        TxnOpResponse::Range { response, .. } => matches!(response, TxnRange::Later(_)),
        TxnOpResponse::Put { .. } | TxnOpResponse::DeleteRange { .. } => false,
        TxnOpResponse::Txn(nested) => has_later(nested),
    })
}

fn with_ranges<R>(response: TxnResponse<TxnRange>, answer: &impl Fn(TxnRange) -> R) -> TxnResponse<R> {
    let responses = response.responses.into_iter().map(|op| match op {
        TxnOpResponse::Range { revision, response } => {
            TxnOpResponse::Range { revision, response: answer(response) }
        }
        TxnOpResponse::Put { revision, prev_kv } => TxnOpResponse::Put { revision, prev_kv },
        TxnOpResponse::DeleteRange { revision, response } => {
            TxnOpResponse::DeleteRange { revision, response }
        }
        TxnOpResponse::Txn(nested) => TxnOpResponse::Txn(with_ranges(nested, answer)),
    });
    TxnResponse { succeeded: response.succeeded, responses: responses.collect() }
}
