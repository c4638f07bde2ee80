//! Decides whether two logged commands can stem from the same request.
//!
//! A leader replaces costly compares with their result, and may swap the branches. If the request is resent,
//! the next leader can rewrite it differently. The operations of both branches are always preserved.

use detcd_engine::command::Command;
use detcd_engine::request::{Compare, CompareOperand, CompareResult, Txn, TxnOp};

pub(super) fn is_same_request(a: &Command, b: &Command) -> bool {
    match (a, b) {
        (Command::Txn(a), Command::Txn(b)) => is_same_txn(a, b),
        _ => a == b,
    }
}

fn is_same_txn(a: &Txn, b: &Txn) -> bool {
    let has_same_branches = are_same_ops(&a.success, &b.success) && are_same_ops(&a.failure, &b.failure);
    a == b || (is_decided(a) || is_decided(b)) && has_same_branches || is_swap_of(a, b) || is_swap_of(b, a)
}

fn is_decided(txn: &Txn) -> bool {
    matches!(
        txn.compares[..],
        [] | [Compare { result: CompareResult::Less, operand: CompareOperand::Version(0), .. }]
    )
}

fn is_swap_of(swapped: &Txn, other: &Txn) -> bool {
    // A leader appends a range to distinguish equal branches.
    let failure = match &swapped.failure[..] {
        [ops @ .., TxnOp::Range(_)]
            if ops.len() == other.success.len() && are_same_ops(ops, &swapped.success) =>
        {
            ops
        }
        ops => ops,
    };
    swapped.compares.is_empty()
        && are_same_ops(&swapped.success, &other.failure)
        && are_same_ops(failure, &other.success)
}

fn are_same_ops(a: &[TxnOp], b: &[TxnOp]) -> bool {
    let is_same = |ops: (&TxnOp, &TxnOp)| match ops {
        (TxnOp::Txn(a), TxnOp::Txn(b)) => is_same_txn(a, b),
        (a, b) => a == b,
    };
    a.len() == b.len() && a.iter().zip(b).all(is_same)
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_engine::key_range::KeyRange;
    use detcd_engine::request::DeleteRangeRequest;

    fn txn(version: Option<i64>, success: &'static str, failure: &'static str) -> Command {
        let key = |key: &'static str| KeyRange::One(key.into());
        let compare = |version| Compare {
            range: key("k"),
            result: CompareResult::Less,
            operand: CompareOperand::Version(version),
        };
        let delete = |name| vec![TxnOp::DeleteRange(DeleteRangeRequest { range: key(name), prev_kv: false })];
        Command::Txn(Txn {
            compares: Vec::from_iter(version.map(compare)),
            success: delete(success),
            failure: delete(failure),
        })
    }

    #[test]
    fn only_leader_rewrites_count_as_same_request() {
        let original = txn(Some(5), "a", "b");
        for same in [txn(Some(5), "a", "b"), txn(None, "a", "b"), txn(Some(0), "a", "b"), txn(None, "b", "a")]
        {
            assert!(is_same_request(&original, &same), "{same:?}");
        }
        for other in
            [txn(Some(6), "a", "b"), txn(Some(0), "b", "a"), txn(None, "a", "c"), txn(None, "c", "a")]
        {
            assert!(!is_same_request(&original, &other), "{other:?}");
        }
    }
}
