//! Range, Put, DeleteRange, Txn, Compact (docs/etcd-notes.md#kv).

use super::{LeaseId, RangeRequest, RangeResponse, RecordRef};
use crate::key_range::KeyRange;
use bytes::Bytes;

/// One key's new value and lease.
#[derive(Clone, Debug, PartialEq)]
pub struct PutRequest {
    /// The key, which is never empty.
    pub key: Bytes,
    /// The new value, which may be empty.
    pub value: PutValue,
    /// The lease the key will be attached to.
    pub lease: PutLease,
    /// Return the previous version of the key.
    pub prev_kv: bool,
}

/// etcd's (`value`, `ignore_value`), parsed.
#[derive(Clone, Debug, PartialEq)]
pub enum PutValue {
    /// Set this value.
    Set(Bytes),
    /// Keep the current value. The key must exist.
    Keep,
}

/// etcd's (`lease`, `ignore_lease`), parsed.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum PutLease {
    /// Attach the key to this lease. `LeaseId(0)` detaches it.
    Set(LeaseId),
    /// Keep the current lease. The key must exist.
    Keep,
}

/// A range of keys to delete.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteRangeRequest {
    /// The keys.
    pub range: KeyRange,
    /// Return the previous versions of the keys.
    pub prev_kv: bool,
}

/// The result of a delete.
#[derive(Clone, Debug, PartialEq)]
pub struct DeleteRangeResponse {
    /// The number of deleted keys.
    pub deleted: u64,
    /// The previous versions in key order, if `prev_kv` was set.
    pub prev_kvs: Vec<RecordRef>,
}

/// Discards the versions that were superseded at or before a revision.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactRequest {
    /// The oldest revision that stays readable.
    pub revision: i64,
    /// Respond only after the compacted versions have been freed.
    pub physical: bool,
}

/// A transaction that has passed `txn::check`. Only that function and the command decoder build one.
#[derive(Clone, Debug, PartialEq)]
pub struct Txn {
    /// The conditions for the success branch, which must all hold. An empty list succeeds.
    pub compares: Vec<Compare>,
    /// The operations to run if all compares hold.
    pub success: Vec<TxnOp>,
    /// The operations to run otherwise.
    pub failure: Vec<TxnOp>,
}

/// One operation of a branch.
#[derive(Clone, Debug, PartialEq)]
pub enum TxnOp {
    /// Read keys, including the transaction's earlier writes.
    Range(RangeRequest),
    /// Write one key.
    Put(PutRequest),
    /// Delete a range.
    DeleteRange(DeleteRangeRequest),
    /// A nested transaction, which shares the parent's revision.
    Txn(Txn),
}

/// Compares every key of `range` with `operand`.
#[derive(Clone, Debug, PartialEq)]
pub struct Compare {
    /// The keys to compare. If none exists, the compare is evaluated once, against a missing key.
    pub range: KeyRange,
    /// The comparison operator.
    pub result: CompareResult,
    /// The field to compare, and the value to compare it with.
    pub operand: CompareOperand,
}

/// etcd's `CompareResult`. An unknown number on the wire compares as true (`Always`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompareResult {
    /// Equal to the operand.
    Equal,
    /// Greater than the operand.
    Greater,
    /// Less than the operand.
    Less,
    /// Not equal to the operand.
    NotEqual,
    /// An unrecognized enum value. The compare always holds, as in etcd.
    Always,
}

/// etcd's `CompareTarget` with its operand, which is 0 or empty if the request set the operand of another
/// target.
#[derive(Clone, Debug, PartialEq)]
pub enum CompareOperand {
    /// The number of writes since the key's creation.
    Version(i64),
    /// The main revision of the key's creation.
    Create(i64),
    /// The main revision of the key's last change.
    Mod(i64),
    /// The key's value. Every value compare on a missing key is false, even `NotEqual`.
    Value(Bytes),
    /// The key's lease ID.
    Lease(i64),
    /// An unrecognized target. It compares as equal, as in etcd.
    Unknown,
}

/// The result of a transaction. `R` is the result type of its ranges, which is `RangeResponse` once all have
/// been evaluated (see `txn::Unfinished`).
#[derive(Clone, Debug, PartialEq)]
pub struct TxnResponse<R = RangeResponse> {
    /// Whether all compares held.
    pub succeeded: bool,
    /// One response per operation, in order.
    pub responses: Vec<TxnOpResponse<R>>,
}

/// The response to one operation. In etcd, the first three have a header with only the revision, and a nested
/// transaction has an empty header.
#[derive(Clone, Debug, PartialEq)]
pub enum TxnOpResponse<R = RangeResponse> {
    /// Response to a Range.
    Range {
        /// The store's revision at the time of this operation.
        revision: i64,
        /// The keys.
        response: R,
    },
    /// Response to a Put.
    Put {
        /// The store's revision after this operation.
        revision: i64,
        /// The previous version, if `prev_kv` was set and the key existed.
        prev_kv: Option<RecordRef>,
    },
    /// Response to a DeleteRange.
    DeleteRange {
        /// The store's revision after this operation.
        revision: i64,
        /// The result of the delete.
        response: DeleteRangeResponse,
    },
    /// Response to a nested transaction.
    Txn(TxnResponse<R>),
}
