//! Rewrites a transaction whose compares the leader has evaluated, so that members of every release apply it
//! cheaply.
//!
//! Compares that hold are dropped, and those that fail are replaced by one that never holds. If even those
//! are too many for apply, the failing transactions have their branches swapped instead. They then report
//! success, and the member that holds the client's original request corrects the response.

use super::compare::{COMPARE_LOOKS, COMPARE_LOOKS_MAX, Path};
use crate::request::{
    Compare, CompareOperand, CompareResult, RangeRequest, Txn, TxnOp, TxnOpResponse, TxnResponse,
};

/// Rewrites `txn` so that it follows `path`. Set `may_swap` only if the member that responds to the client
/// calls `restore_results`.
pub(super) fn decided(txn: &Txn, path: &Path, may_swap: bool) -> Txn {
    rewritten(txn, path, may_swap && needs_swap(path))
}

/// Whether `path` has too many failing transactions for apply, unless their branches are swapped.
pub(super) fn needs_swap(path: &Path) -> bool {
    failures(path) * (COMPARE_LOOKS + 1) > tunable!(AppliedCompareLooks, COMPARE_LOOKS_MAX)
}

fn failures(path: &Path) -> u64 {
    u64::from(!path.succeeded) + path.nested.iter().map(failures).sum::<u64>()
}

/// Replaces the compares along `path`. The branch that is not taken is kept, because permissions and the
/// NOSPACE alarm apply to both. The added compare or range needs no permission beyond those of the client's
/// compares.
fn rewritten(txn: &Txn, path: &Path, swaps: bool) -> Txn {
    let ops = path.ops(txn).map(|op| match op {
        (TxnOp::Txn(nested), Some(path)) => TxnOp::Txn(rewritten(nested, path, swaps)),
        (op, _) => op.clone(),
    });
    if path.succeeded {
        return Txn { compares: Vec::new(), success: ops.collect(), failure: txn.failure.clone() };
    }
    let (range, mut other) = (txn.compares[0].range.clone(), txn.success.clone());
    if !swaps {
        // This compare fails at the first key.
        let never = Compare { range, result: CompareResult::Less, operand: CompareOperand::Version(0) };
        return Txn { compares: vec![never], success: other, failure: ops.collect() };
    }
    // `restore_results` detects a swap by a changed failure branch, so make sure that it differs from the
    // original.
    if other == txn.failure {
        other.push(TxnOp::Range(RangeRequest::of(range)));
    }
    Txn { compares: Vec::new(), success: ops.collect(), failure: other }
}

/// Converts the response to `applied` into the response to `original`.
pub(crate) fn restore_results<R>(original: &Txn, applied: &Txn, response: &mut TxnResponse<R>) {
    let applied_ops = if response.succeeded { &applied.success } else { &applied.failure };
    if response.succeeded && applied.failure != original.failure {
        probe!("swapped_branches_restored");
        response.succeeded = false;
    }
    let original_ops = if response.succeeded { &original.success } else { &original.failure };
    for op in original_ops.iter().zip(applied_ops).zip(&mut response.responses) {
        if let ((TxnOp::Txn(original), TxnOp::Txn(applied)), TxnOpResponse::Txn(response)) = op {
            restore_results(original, applied, response);
        }
    }
}
