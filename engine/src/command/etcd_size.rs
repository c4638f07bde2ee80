//! The size that etcd compares with `--max-request-bytes`: that of its raft request in protobuf.

use super::{Caller, Command, Proposal};
use crate::key_range::KeyRange;
use crate::request::{CompareOperand, PutLease, PutRequest, PutValue, Txn, TxnOp};
use prost::encoding::encoded_len_varint as varint;

/// The size assumed for the request ID in the header, a varint that usually takes 9 or 10 bytes.
const ID_FIELD_BYTES: usize = 10;

/// Estimates the size of the command in etcd's encoding. Returns `None` for commands other than key writes.
/// Small options are not counted, so the result is never much above etcd's figure and may be slightly below.
pub(crate) fn etcd_size(Proposal { caller, command, .. }: &Proposal) -> Option<usize> {
    let request = match command {
        Command::Put(request) => put(request),
        Command::DeleteRange(delete) => range(&delete.range),
        Command::Txn(request) => txn(request),
        _ => return None,
    };
    let user = match caller {
        Caller::User(user) => bytes_field(user.name.len()) + 1 + varint(user.auth_revision),
        Caller::Member | Caller::Anonymous => 0,
    };
    // The header's field number takes two bytes.
    Some(1 + message_field(ID_FIELD_BYTES + user) + message_field(request))
}

fn put(PutRequest { key, value, lease, .. }: &PutRequest) -> usize {
    let value = match value {
        PutValue::Set(value) => bytes_field(value.len()),
        PutValue::Keep => 2,
    };
    let lease = match lease {
        PutLease::Set(id) if id.0 == 0 => 0,
        PutLease::Set(id) => 1 + varint(id.0.cast_unsigned()),
        PutLease::Keep => 2,
    };
    bytes_field(key.len()) + value + lease
}

fn range(range: &KeyRange) -> usize {
    let (key, range_end) = range.clone().into_pair();
    bytes_field(key.len()) + bytes_field(range_end.len())
}

fn txn(request: &Txn) -> usize {
    let compares = request.compares.iter().map(|compare| match &compare.operand {
        CompareOperand::Value(value) => range(&compare.range) + bytes_field(value.len()),
        _ => range(&compare.range),
    });
    let ops = request.success.iter().chain(&request.failure).map(|op| match op {
        TxnOp::Range(read) => range(&read.range),
        TxnOp::Put(request) => put(request),
        TxnOp::DeleteRange(delete) => range(&delete.range),
        TxnOp::Txn(nested) => txn(nested),
    });
    compares.chain(ops.map(message_field)).map(message_field).sum()
}

fn bytes_field(length: usize) -> usize {
    if length == 0 { 0 } else { message_field(length) }
}

fn message_field(length: usize) -> usize {
    1 + varint(length as u64) + length
}
