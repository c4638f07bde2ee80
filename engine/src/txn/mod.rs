//! etcd's Txn, which evaluates compares and then runs one of two branches as a single revision.
//!
//! Three steps make a transaction atomic:
//!
//! 1. Every compare on the path, including those of nested transactions, is evaluated against the store as it
//!    was *before* the transaction (`compare`).
//! 2. Every operation on that path is validated against the same state: its revision, its lease, and any key
//!    that must exist (`validate_ops` in `execute`).
//! 3. The operations run, each seeing the earlier writes (`execute`). This step cannot fail.
//!
//! A member does nothing else while it applies a transaction, so that work must be bounded. The leader
//! evaluates costly compares beforehand (`evaluation`), large ranges are evaluated afterwards (`later`), and
//! deletes can be suspended (`Execution`). Work is measured in key visits, which identifiers call `looks`.
//!
//! `check` runs the validation that needs no store (list sizes, duplicate keys) before the transaction is
//! proposed.

mod check;
mod compare;
mod decided;
mod evaluation;
mod execute;
mod later;
mod missing;
#[cfg(test)]
mod tests;

use crate::mvcc::{Listing, View, Write};
use crate::request::{RequestError, Txn, TxnOp, TxnOpResponse, TxnResponse};

pub use check::check;
pub use compare::COMPARE_LOOKS_MAX;
pub(crate) use compare::resolve_excessive_compares;
pub(crate) use decided::restore_results;
#[doc(hidden)]
pub use evaluation::Evaluation;
pub(crate) use evaluation::is_costly;
pub(crate) use execute::{Execution, begin, delete_range, empty_delete_response, put};
pub use later::{RANGE_LOOKS_MAX, Unfinished};
pub(crate) use missing::{
    kept_bytes, may_miss_values, missing_for_put, missing_for_read, missing_for_write, read_bytes,
};

/// The state that a transaction is validated against: an immutable view, or the store inside an open write.
pub(crate) trait Source {
    /// The current state.
    fn current(&self) -> &View;
    /// The revision of the state before the transaction.
    fn base_revision(&self) -> i64;
    /// The oldest readable revision.
    fn compacted_revision(&self) -> i64;
}

impl Source for View {
    fn current(&self) -> &View {
        self
    }
    fn base_revision(&self) -> i64 {
        self.revision()
    }
    fn compacted_revision(&self) -> i64 {
        View::compacted_revision(self)
    }
}

impl Source for Write<'_> {
    fn current(&self) -> &View {
        Write::current(self)
    }
    fn base_revision(&self) -> i64 {
        Write::base_revision(self)
    }
    fn compacted_revision(&self) -> i64 {
        Write::compacted_revision(self)
    }
}

/// Whether a transaction has only ranges and no nested transactions. Such a transaction needs no log entry.
pub fn is_read_only(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| matches!(op, TxnOp::Range(_)))
}

/// Whether a transaction is read-only and may be served from this member's local state. As in etcd, this
/// includes a transaction without operations.
pub fn is_serializable(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match op {
        TxnOp::Range(range) => range.serializable,
        TxnOp::Put(_) | TxnOp::DeleteRange(_) | TxnOp::Txn(_) => false,
    })
}

/// Evaluates a read-only transaction against a view.
///
/// # Errors
/// `Compacted` or `FutureRevision`, if a range of the chosen branch requests such a revision.
pub fn evaluate(view: &View, txn: &Txn) -> Result<TxnResponse, RequestError> {
    evaluate_small(view, txn, u64::MAX).expect("its values were provided")
}

/// Like `evaluate`, but returns `None` if it would visit more than `keys_max` keys.
pub fn evaluate_small(view: &View, txn: &Txn, keys_max: u64) -> Option<Result<TxnResponse, RequestError>> {
    assert!(is_read_only(txn), "only read-only transactions leave the engine unapplied");
    let mut keys_left = keys_max;
    let path = compare::path(view, txn, &mut keys_left)?;
    match execute::validate_ops(view, None, txn, &path) {
        Ok(()) => execute::read(view, txn, &path, &mut keys_left),
        Err(refusal) => Some(Err(refusal)),
    }
}

/// Like `evaluate`, but returns scans for the ranges that are sorted by key.
pub(crate) fn list(view: &View, txn: &Txn) -> Result<TxnResponse<Listing>, RequestError> {
    let path = compare::path(view, txn, &mut { u64::MAX }).expect("its values were provided");
    execute::validate_ops(view, None, txn, &path)?;
    let responses = path.ops(txn).map(|(op, _)| match op {
        TxnOp::Range(range) => {
            Ok(TxnOpResponse::Range { revision: view.revision(), response: view.list(range)? })
        }
        TxnOp::Put(_) | TxnOp::DeleteRange(_) | TxnOp::Txn(_) => unreachable!("the transaction is read-only"),
    });
    Ok(TxnResponse { succeeded: path.succeeded, responses: responses.collect::<Result<_, RequestError>>()? })
}
