//! How a write may use the stored value of a key. This decides what becomes of the write if that value is lost.

use crate::command::{Command, decode_entry};
use crate::raft::LogEntry;
use crate::request::{CompareOperand, CompareResult, PutRequest, PutValue, Request, Txn, TxnOp};
use bytes::Bytes;

/// One use, on either branch of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueUse {
    /// It is compared with this for equality, which its hash can decide.
    Equality(Bytes),
    /// It is kept by a put, or compared by order.
    Content,
}

/// The uses of a key's value by a request.
pub fn uses_by_request(request: &Request, key: &[u8]) -> Vec<ValueUse> {
    match request {
        Request::Put(put) => by_put(put, key),
        Request::Txn(txn) => by_txn(txn, key),
        _ => Vec::new(),
    }
}

/// The uses of a key's value by the commands of an entry.
pub fn uses_by_entry(entry: &LogEntry, key: &[u8]) -> Vec<ValueUse> {
    let proposals = decode_entry(entry.data.clone()).unwrap_or_default();
    let uses = proposals.iter().flat_map(|proposal| match &proposal.command {
        Command::Put(put) => by_put(put, key),
        Command::Txn(txn) => by_txn(txn, key),
        _ => Vec::new(),
    });
    uses.collect()
}

fn by_put(put: &PutRequest, key: &[u8]) -> Vec<ValueUse> {
    Vec::from_iter((put.value == PutValue::Keep && put.key == key).then_some(ValueUse::Content))
}

fn by_txn(txn: &Txn, key: &[u8]) -> Vec<ValueUse> {
    let compares = txn.compares.iter().filter(|compare| compare.range.contains(key));
    let compares = compares.filter_map(|compare| match (&compare.operand, compare.result) {
        (CompareOperand::Value(value), CompareResult::Equal | CompareResult::NotEqual) => {
            Some(ValueUse::Equality(value.clone()))
        }
        (CompareOperand::Value(_), _) => Some(ValueUse::Content),
        _ => None,
    });
    let ops = txn.success.iter().chain(&txn.failure).flat_map(|op| match op {
        TxnOp::Put(put) => by_put(put, key),
        TxnOp::Txn(nested) => by_txn(nested, key),
        TxnOp::Range(_) | TxnOp::DeleteRange(_) => Vec::new(),
    });
    compares.chain(ops).collect()
}
