//! Classifies how a write may use a key's stored value, which determines how the write is handled if that
//! value is lost.

use crate::command::{Command, decode_entry};
use crate::raft::LogEntry;
use crate::request::{
    CompareOperand, CompareResult, DeleteRangeRequest, PutRequest, PutValue, Request, Txn, TxnOp,
};
use bytes::Bytes;

/// One use, on either branch of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueUse {
    /// The value is compared with these bytes for equality, which its hash can decide.
    Equality(Bytes),
    /// The value is kept by a put, or used in an ordering comparison.
    Content,
    /// The value is returned to the client, and does not affect the state.
    Returned,
}

/// The uses of a key's value by a request.
pub fn uses_by_request(request: &Request, key: &[u8]) -> Vec<ValueUse> {
    match request {
        Request::Put(put) => by_put(put, key),
        Request::DeleteRange(delete) => by_delete(delete, key),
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
    let uses = [(put.value == PutValue::Keep, ValueUse::Content), (put.prev_kv, ValueUse::Returned)];
    uses.into_iter().filter(|(is_used, _)| *is_used && put.key == key).map(|(_, used)| used).collect()
}

fn by_delete(delete: &DeleteRangeRequest, key: &[u8]) -> Vec<ValueUse> {
    Vec::from_iter((delete.prev_kv && delete.range.contains(key)).then_some(ValueUse::Returned))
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
        TxnOp::DeleteRange(delete) => by_delete(delete, key),
        TxnOp::Range(range) => {
            let is_returned = !range.keys_only && !range.count_only && range.range.contains(key);
            Vec::from_iter(is_returned.then_some(ValueUse::Returned))
        }
    });
    compares.chain(ops).collect()
}
