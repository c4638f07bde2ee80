//! The stored values that a request must read to run, and that a paged store does not have in memory.
//!
//! Which compares run depends on the values of earlier ones, so callers load what is missing and ask again until nothing
//! is. Values that are only returned to the client are not listed: the server loads those afterwards.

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

/// False if nothing is missing on any path. That remains so after other writes, because their values are buffered.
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

/// Ranges that sort by value are not listed: they are deferred if a value is missing.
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
