//! Finds the stored values that a request needs in order to run, and that a paged store does not have in
//! memory.
//!
//! Which compares run depends on the results of earlier ones, so callers load the missing values and retry
//! until none are missing. Values that are only returned to the client are not listed, because the server
//! loads those afterwards.

use super::compare::{self, COMPARE_LOOKS_MAX, Path};
use crate::key_range::KeyRange;
use crate::mvcc::{Need, View};
use crate::request::{Compare, CompareOperand, PutRequest, PutValue, Txn, TxnOp};

fn missing_value(view: &View, key: &[u8]) -> Option<Need> {
    let record = view.get(key)?;
    view.values.prefix(&record, usize::MAX).is_none().then_some((record, usize::MAX))
}

pub(crate) fn missing_for_put(view: &View, put: &PutRequest) -> Option<Need> {
    if put.value == PutValue::Keep { missing_value(view, &put.key) } else { None }
}

/// Returns false if no path can need a value that is not in memory. Later writes do not change that, because
/// their values are buffered.
pub(crate) fn may_miss_values(view: &View, txn: &Txn) -> bool {
    let compare_may_miss = |compare: &Compare| match (&compare.operand, &compare.range) {
        (CompareOperand::Value(_), KeyRange::One(key)) => missing_value(view, key).is_some(),
        (CompareOperand::Value(_), _) => true,
        _ => false,
    };
    txn.compares.iter().any(compare_may_miss)
        || txn.success.iter().chain(&txn.failure).any(|op| match op {
            TxnOp::Put(put) => missing_for_put(view, put).is_some(),
            TxnOp::Txn(nested) => may_miss_values(view, nested),
            TxnOp::Range(_) | TxnOp::DeleteRange(_) => false,
        })
}

/// The values to load before a write transaction is applied. Ranges that sort by value are excluded, because
/// they are deferred if a value is missing.
pub(crate) fn missing_for_write(view: &View, txn: &Txn) -> Vec<Need> {
    missing(view, txn, COMPARE_LOOKS_MAX, &|op| match op {
        TxnOp::Put(put) => missing_for_put(view, put).into_iter().collect(),
        _ => Vec::new(),
    })
}

pub(crate) fn missing_for_read(view: &View, txn: &Txn) -> Vec<Need> {
    missing(view, txn, u64::MAX, &|op| match op {
        TxnOp::Range(range) => view.missing_for_range(range),
        _ => Vec::new(),
    })
}

fn missing(view: &View, txn: &Txn, mut looks_left: u64, of_op: &dyn Fn(&TxnOp) -> Vec<Need>) -> Vec<Need> {
    let mut missing = Vec::new();
    match compare::speculate(view, txn, &mut looks_left, &mut missing) {
        Some(path) if missing.is_empty() => on_path(txn, &path, of_op),
        _ => missing,
    }
}

fn on_path(txn: &Txn, path: &Path, of_op: &dyn Fn(&TxnOp) -> Vec<Need>) -> Vec<Need> {
    let needs = path.ops(txn).flat_map(|op| match op {
        (TxnOp::Txn(nested), Some(path)) => on_path(nested, path, of_op),
        (op, _) => of_op(op),
    });
    needs.collect()
}

/// The size of the stored value that a put copies.
pub(crate) fn kept_bytes(view: &View, put: &PutRequest) -> u64 {
    let kept = (put.value == PutValue::Keep).then(|| view.get(&put.key)).flatten();
    kept.map_or(0, |record| record.value_bytes() as u64)
}

/// An upper bound on the bytes of stored values that a transaction reads. It excludes single-key compares,
/// which read no more than the size of their operand.
pub(crate) fn read_bytes(view: &View, txn: &Txn, looks_left: &mut u64) -> u64 {
    let mut compared_bytes = 0;
    for compare in txn.compares.iter().filter(|compare| !matches!(compare.range, KeyRange::One(_))) {
        let CompareOperand::Value(operand) = &compare.operand else { continue };
        for record in view.live(&compare.range).take(*looks_left as usize) {
            *looks_left -= 1;
            compared_bytes += record.value_bytes().min(operand.len()) as u64;
        }
    }
    let mut of_op = |op: &TxnOp| match op {
        TxnOp::Put(put) => kept_bytes(view, put),
        TxnOp::Txn(nested) => read_bytes(view, nested, looks_left),
        TxnOp::Range(_) | TxnOp::DeleteRange(_) => 0,
    };
    let [success, failure]: [u64; 2] =
        [&txn.success, &txn.failure].map(|ops| ops.iter().map(&mut of_op).sum());
    compared_bytes + success.max(failure)
}
