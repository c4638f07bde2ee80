//! Evaluates compares, and selects the branch of each transaction on the path.

use crate::mvcc::{Need, RecordRef, View};
use crate::request::{Compare, CompareOperand, CompareResult, Txn, TxnOp};
use std::cmp::Ordering;

/// The maximum cost, in key visits, of a transaction's compares at apply, including nested ones. This much
/// work takes a few milliseconds. The leader evaluates costlier compares before it proposes them. Members
/// that differ in this limit, or in how they count, would diverge.
pub const COMPARE_LOOKS_MAX: u64 = 20_000;
/// The cost of seeking to the first key of a compare, in key visits.
pub(super) const COMPARE_LOOKS: u64 = 8;
/// The number of value bytes whose comparison costs as much as one key visit.
const BYTES_PER_LOOK: usize = 1024;

/// The branch that a transaction takes, and recursively those of the nested transactions on that branch.
#[derive(Debug, PartialEq)]
pub(super) struct Path {
    pub(super) succeeded: bool,
    /// One for each nested transaction of the chosen branch.
    pub(super) nested: Vec<Path>,
}

impl Path {
    /// The operations of the chosen branch. Each nested transaction is paired with its path.
    pub(super) fn ops<'a>(&'a self, txn: &'a Txn) -> impl Iterator<Item = (&'a TxnOp, Option<&'a Path>)> {
        let branch = if self.succeeded { &txn.success } else { &txn.failure };
        let mut nested = self.nested.iter();
        branch.iter().map(move |op| match op {
            TxnOp::Txn(_) => (op, Some(nested.next().expect("each nested transaction has a path"))),
            TxnOp::Range(_) | TxnOp::Put(_) | TxnOp::DeleteRange(_) => (op, None),
        })
    }
}

/// Computes the whole path against the store before the transaction, and deducts the cost from `looks_left`.
/// Returns `None` if that budget runs out, or if it needs values that are not in memory.
pub(super) fn path(view: &View, txn: &Txn, looks_left: &mut u64) -> Option<Path> {
    let mut missing = Vec::new();
    speculate(view, txn, looks_left, &mut missing).filter(|_| missing.is_empty())
}

/// Like `path`, but assumes that a compare holds for a value that is not in memory, and adds the value to
/// `missing`.
pub(super) fn speculate(
    view: &View,
    txn: &Txn,
    looks_left: &mut u64,
    missing: &mut Vec<Need>,
) -> Option<Path> {
    let succeeded = all_hold(view, &txn.compares, looks_left, missing)?;
    let branch = if succeeded { &txn.success } else { &txn.failure };
    let mut nested = Vec::new();
    for op in branch {
        match op {
            TxnOp::Txn(txn) => nested.push(speculate(view, txn, looks_left, missing)?),
            TxnOp::Range(_) | TxnOp::Put(_) | TxnOp::DeleteRange(_) => {}
        }
    }
    Some(Path { succeeded, nested })
}

/// If the compares exceed `COMPARE_LOOKS_MAX`, replaces the transaction with the operations that they select.
pub(crate) fn resolve_excessive_compares(view: &View, txn: &mut Txn) {
    let path_within = |mut looks| path(view, txn, &mut looks);
    if path_within(COMPARE_LOOKS_MAX).is_none() {
        *txn = resolved(txn, &path_within(u64::MAX).expect("there is no limit"));
    }
}

fn resolved(txn: &Txn, path: &Path) -> Txn {
    let ops = path.ops(txn).map(|op| match op {
        (TxnOp::Txn(nested), Some(path)) => TxnOp::Txn(resolved(nested, path)),
        (op, _) => op.clone(),
    });
    Txn { compares: Vec::new(), success: ops.collect(), failure: Vec::new() }
}

/// Evaluates the compares in order, and stops at the first that fails.
fn all_hold(
    view: &View,
    compares: &[Compare],
    looks_left: &mut u64,
    missing: &mut Vec<Need>,
) -> Option<bool> {
    for compare in compares {
        if !holds(view, compare, looks_left, missing)? {
            return Some(false);
        }
    }
    Some(true)
}

/// Evaluates one compare, and stops at the first key for which it fails. Only live keys are visited, because
/// the cost must be equal on all members regardless of the progress of their sweeps.
fn holds(view: &View, compare: &Compare, looks_left: &mut u64, missing: &mut Vec<Need>) -> Option<bool> {
    *looks_left = looks_left.checked_sub(COMPARE_LOOKS)?;
    let mut is_any = false;
    for record in view.live(&compare.range) {
        *looks_left = looks_left.checked_sub(looks(compare, &record))?;
        match ordering(view, compare, Some(&record)) {
            Ok(ordering) if !holds_for(compare, ordering) => return Some(false),
            Ok(_) => {}
            Err(need) => missing.push(need),
        }
        is_any = true;
    }
    Some(is_any || holds_if_absent(view, compare))
}

/// Whether a compare holds for a missing key. A value compare never does, as in etcd, because the API cannot
/// distinguish an absent value from an empty one.
pub(super) fn holds_if_absent(view: &View, compare: &Compare) -> bool {
    !matches!(compare.operand, CompareOperand::Value(_))
        && ordering(view, compare, None).is_ok_and(|ordering| holds_for(compare, ordering))
}

/// The cost of comparing with one record, in key visits.
pub(super) fn looks(compare: &Compare, record: &RecordRef) -> u64 {
    looks_per_key(compare, record.value_bytes())
}

pub(super) fn looks_per_key(compare: &Compare, value_bytes: usize) -> u64 {
    match &compare.operand {
        CompareOperand::Value(value) => 1 + (value.len().min(value_bytes) / BYTES_PER_LOOK) as u64,
        CompareOperand::Version(_)
        | CompareOperand::Create(_)
        | CompareOperand::Mod(_)
        | CompareOperand::Lease(_)
        | CompareOperand::Unknown => 1,
    }
}

pub(super) fn ordering(view: &View, compare: &Compare, record: Option<&RecordRef>) -> Result<Ordering, Need> {
    Ok(match &compare.operand {
        CompareOperand::Version(version) => record.map_or(0, RecordRef::version).cmp(version),
        CompareOperand::Create(revision) => record.map_or(0, RecordRef::create_revision).cmp(revision),
        CompareOperand::Mod(revision) => record.map_or(0, RecordRef::mod_revision).cmp(revision),
        CompareOperand::Value(value) => match record {
            Some(record) => value_ordering(view, record, compare.result, value)?,
            None => 0.cmp(&value.len()),
        },
        CompareOperand::Lease(lease) => record.map_or(0, |record| record.lease().0).cmp(lease),
        CompareOperand::Unknown => Ordering::Equal,
    })
}

/// Compares a stored value with `operand`. Reads at most `operand.len()` bytes of the value, which `looks`
/// accounts for.
fn value_ordering(
    view: &View,
    record: &RecordRef,
    result: CompareResult,
    operand: &[u8],
) -> Result<Ordering, Need> {
    let by_length = record.value_bytes().cmp(&operand.len());
    if by_length.is_ne() && !matches!(result, CompareResult::Greater | CompareResult::Less) {
        return Ok(by_length);
    }
    let prefix = view.values.prefix(record, operand.len()).ok_or_else(|| (record.clone(), operand.len()))?;
    Ok(prefix.cmp(operand).then(by_length))
}

pub(super) fn holds_for(compare: &Compare, ordering: Ordering) -> bool {
    match compare.result {
        CompareResult::Equal => ordering.is_eq(),
        CompareResult::Greater => ordering.is_gt(),
        CompareResult::Less => ordering.is_lt(),
        CompareResult::NotEqual => ordering.is_ne(),
        CompareResult::Always => true,
    }
}
