//! Validates a transaction, and then runs the chosen branch.

use super::Source;
use super::compare::{self, COMPARE_LOOKS_MAX, Path};
use super::later::{self, RANGE_LOOKS_MAX, TxnRange, Unfinished};
use crate::ids::LeaseId;
use crate::key_range::KeyRange;
use crate::lease::Lessor;
use crate::mvcc::{RecordRef, View, Write};
use crate::request::{
    DeleteRangeRequest, DeleteRangeResponse, PutLease, PutRequest, PutValue, RangeRequest, RequestError, Txn,
    TxnOp, TxnOpResponse, TxnResponse,
};
use bytes::Bytes;
use std::borrow::Cow;

/// A transaction that can no longer fail. It can be suspended within a delete.
#[derive(Debug)]
pub(crate) struct Execution {
    path: Path,
    /// While the transaction is suspended, the last response is that of the unfinished operation.
    response: TxnResponse<TxnRange>,
    /// The remaining budget for ranges.
    looks_left: u64,
}

/// Evaluates the compares and validates the selected operations. Changes nothing.
///
/// # Errors
/// `TooManyKeysCompared`, or any error from `validate_ops`.
pub(crate) fn begin(
    write: &mut Write<'_>,
    leases: &mut Lessor,
    txn: &Txn,
) -> Result<Execution, RequestError> {
    let mut looks_left = COMPARE_LOOKS_MAX;
    let mut missing = Vec::new();
    let path = compare::speculate(write.current(), txn, &mut looks_left, &mut missing);
    // All compared values must be loaded, or the result would depend on the contents of this member's memory.
    assert!(missing.is_empty(), "the values of {} compares were not provided", missing.len());
    let path = path.ok_or(RequestError::TooManyKeysCompared)?;
    probe!("transaction_refused", validate_ops(write, Some(leases), txn, &path).is_err());
    validate_ops(write, Some(leases), txn, &path)?;
    Ok(Execution { response: empty_response(&path), path, looks_left: RANGE_LOOKS_MAX })
}

impl Execution {
    /// Runs operations until they are done or would delete more than `keys_left` keys. Returns whether they
    /// are done.
    pub(crate) fn resume(
        &mut self,
        write: &mut Write<'_>,
        leases: &mut Lessor,
        txn: &Txn,
        keys_left: &mut u64,
    ) -> bool {
        let mut runner = Runner { write, leases, looks_left: &mut self.looks_left, keys_left };
        let is_done = runner.run_branch(txn, &self.path, &mut self.response);
        probe!("transaction_suspended", !is_done);
        is_done
    }

    /// Returns the response, or `Unfinished` if any range was deferred.
    pub(crate) fn finish(self) -> Result<TxnResponse, Unfinished> {
        later::finished(self.response)
    }
}

fn empty_response(path: &Path) -> TxnResponse<TxnRange> {
    TxnResponse { succeeded: path.succeeded, responses: Vec::new() }
}

/// Validates the operations in order, against the store before the transaction. Fails on a compacted or
/// future revision, a missing lease, or a missing key that must exist.
///
/// Inside a transaction only 0 means the current revision (etcd's `checkRange`). A negative revision is
/// compared like any other, so a compacted store rejects it.
pub(super) fn validate_ops(
    source: &impl Source,
    leases: Option<&Lessor>,
    txn: &Txn,
    path: &Path,
) -> Result<(), RequestError> {
    validate_path(source, leases, txn, path, &mut None)
}

/// Validates the operations on `path`. `emptied_from` is the lowest start of the open-ended deletes before
/// the current operation. Only those deletes may overlap a put (see `check`).
fn validate_path<'t>(
    source: &impl Source,
    leases: Option<&Lessor>,
    txn: &'t Txn,
    path: &'t Path,
    emptied_from: &mut Option<&'t Bytes>,
) -> Result<(), RequestError> {
    for (op, nested) in path.ops(txn) {
        match op {
            TxnOp::Range(range) => check_revision(source, range.revision)?,
            TxnOp::Put(put) => {
                let leases = leases.expect("a transaction that puts is never evaluated from a view");
                check_put(source, leases, put)?;
                // etcd detects this only after the delete has run, which crashes all its members.
                if needs_existing_key(put) && emptied_from.is_some_and(|start| *start <= put.key) {
                    return Err(RequestError::KeyNotFound);
                }
            }
            TxnOp::DeleteRange(DeleteRangeRequest { range: KeyRange::From(start), .. }) => {
                *emptied_from = Some(emptied_from.map_or(start, |other| other.min(start)));
            }
            TxnOp::DeleteRange(_) => {}
            TxnOp::Txn(txn) => {
                let path = nested.expect("a nested transaction has a path");
                validate_path(source, leases, txn, path, emptied_from)?;
            }
        }
    }
    Ok(())
}

fn check_revision(source: &impl Source, revision: i64) -> Result<(), RequestError> {
    if revision == 0 {
        Ok(())
    } else if revision > source.base_revision() {
        Err(RequestError::FutureRevision)
    } else if revision < source.compacted_revision() {
        Err(RequestError::Compacted)
    } else {
        Ok(())
    }
}

fn check_put(source: &impl Source, leases: &Lessor, put: &PutRequest) -> Result<(), RequestError> {
    if let PutLease::Set(id) = put.lease
        && id != LeaseId(0)
        && !leases.contains(id)
    {
        return Err(RequestError::LeaseNotFound);
    }
    if needs_existing_key(put) {
        source.current().get(&put.key).ok_or(RequestError::KeyNotFound)?;
    }
    Ok(())
}

/// Whether the put keeps the existing value or lease, and so requires the key to exist.
fn needs_existing_key(put: &PutRequest) -> bool {
    put.value == PutValue::Keep || put.lease == PutLease::Keep
}

/// Runs a standalone put inside an open write.
///
/// # Errors
/// `LeaseNotFound` or `KeyNotFound`, in which case nothing was changed.
pub(crate) fn put(
    write: &mut Write<'_>,
    leases: &mut Lessor,
    request: &PutRequest,
) -> Result<Option<RecordRef>, RequestError> {
    check_put(write, leases, request)?;
    Ok(put_checked(write, leases, request))
}

fn put_checked(write: &mut Write<'_>, leases: &mut Lessor, request: &PutRequest) -> Option<RecordRef> {
    let kept = match (&request.value, request.lease) {
        (PutValue::Set(_), PutLease::Set(_)) => None,
        (PutValue::Keep, _) | (_, PutLease::Keep) => {
            Some(write.get(&request.key).expect("a key whose value or lease is kept was found by check_put"))
        }
    };
    let lease = match (request.lease, &kept) {
        (PutLease::Set(id), _) => id,
        (PutLease::Keep, Some(kept)) => kept.lease(),
        (PutLease::Keep, None) => unreachable!("kept is read above whenever the lease is kept"),
    };
    let value = match (&request.value, &kept) {
        (PutValue::Set(value), _) => Cow::Borrowed(value.as_ref()),
        (PutValue::Keep, Some(kept)) => {
            let value = write.current().values.prefix(kept, usize::MAX);
            Cow::Owned(value.expect("the kept value was provided").to_vec())
        }
        (PutValue::Keep, None) => unreachable!("kept is read above whenever the value is kept"),
    };
    let (_, prev) = write.put(&request.key, &value, lease);
    let prev_lease = prev.as_ref().map_or(LeaseId(0), |prev| prev.lease());
    if prev_lease != lease {
        if prev_lease != LeaseId(0) {
            probe!("key_moved_between_leases", lease != LeaseId(0));
            leases.detach(prev_lease, &request.key);
        }
        if lease != LeaseId(0) {
            // Copy the key, because it is a slice of a whole log entry.
            leases.attach(lease, Bytes::copy_from_slice(&request.key));
        }
    }
    prev.filter(|_| request.prev_kv)
}

/// The response of a delete before its first slice.
pub(crate) fn empty_delete_response() -> DeleteRangeResponse {
    DeleteRangeResponse { deleted: 0, prev_kvs: Vec::new() }
}

/// Deletes up to `keys_left` keys and adds them to `response`. Returns whether the range is now empty. Never
/// rejected.
pub(crate) fn delete_range(
    write: &mut Write<'_>,
    leases: &mut Lessor,
    request: &DeleteRangeRequest,
    response: &mut DeleteRangeResponse,
    keys_left: &mut u64,
) -> bool {
    let (prevs, is_done) = write.delete_first(&request.range, *keys_left);
    for prev in prevs.iter().filter(|prev| prev.lease() != LeaseId(0)) {
        leases.detach_key(prev.lease(), prev.key());
    }
    *keys_left -= prevs.len() as u64;
    response.deleted += prevs.len() as u64;
    if request.prev_kv {
        response.prev_kvs.extend(prevs);
    }
    is_done
}

struct Runner<'a, 'store> {
    write: &'a mut Write<'store>,
    leases: &'a mut Lessor,
    looks_left: &'a mut u64,
    keys_left: &'a mut u64,
}

impl Runner<'_, '_> {
    /// Runs a branch, resuming the suspended operation if there is one. That operation's response is the last
    /// in `branch`. Returns whether the branch is done.
    fn run_branch(&mut self, txn: &Txn, path: &Path, branch: &mut TxnResponse<TxnRange>) -> bool {
        let mut suspended = branch.responses.pop();
        for (op, nested) in path.ops(txn).skip(branch.responses.len()) {
            probe!("nested_transaction", nested.is_some());
            let (response, is_done) = self.run_op(op, nested, suspended.take());
            branch.responses.push(response);
            if !is_done {
                return false;
            }
        }
        true
    }

    fn run_op(
        &mut self,
        op: &TxnOp,
        nested: Option<&Path>,
        suspended: Option<TxnOpResponse<TxnRange>>,
    ) -> (TxnOpResponse<TxnRange>, bool) {
        match op {
            TxnOp::Range(range) => {
                let response = run_range(self.write, range, self.looks_left);
                (TxnOpResponse::Range { revision: self.write.revision(), response }, true)
            }
            TxnOp::Put(put) => {
                let prev_kv = put_checked(self.write, self.leases, put);
                (TxnOpResponse::Put { revision: self.write.revision(), prev_kv }, true)
            }
            TxnOp::DeleteRange(delete) => {
                let mut response = match suspended {
                    Some(TxnOpResponse::DeleteRange { response, .. }) => response,
                    _ => empty_delete_response(),
                };
                let is_done = delete_range(self.write, self.leases, delete, &mut response, self.keys_left);
                (TxnOpResponse::DeleteRange { revision: self.write.revision(), response }, is_done)
            }
            TxnOp::Txn(txn) => {
                let path = nested.expect("a nested transaction has a path");
                let mut response = match suspended {
                    Some(TxnOpResponse::Txn(response)) => response,
                    _ => empty_response(path),
                };
                let is_done = self.run_branch(txn, path, &mut response);
                (TxnOpResponse::Txn(response), is_done)
            }
        }
    }
}

/// Evaluates a range if it fits the budget, and defers it otherwise. Each range has a fixed cost of one key
/// visit.
fn run_range(write: &Write<'_>, range: &RangeRequest, looks_left: &mut u64) -> TxnRange {
    let found = looks_left.checked_sub(1).and_then(|left| {
        *looks_left = left;
        write.small_range(range, looks_left)
    });
    match found {
        Some(found) => TxnRange::Found(found.expect("its revision was checked before anything was written")),
        None => {
            *looks_left = 0;
            TxnRange::Later(Box::new(write.later_range(range)))
        }
    }
}

/// Runs a read-only branch against a view. Returns `None` if `keys_left` runs out.
pub(super) fn read(
    view: &View,
    txn: &Txn,
    path: &Path,
    keys_left: &mut u64,
) -> Option<Result<TxnResponse, RequestError>> {
    let mut responses = Vec::new();
    for (op, _) in path.ops(txn) {
        match op {
            TxnOp::Range(range) => match view.small_range(range, keys_left)? {
                Ok(response) => responses.push(TxnOpResponse::Range { revision: view.revision(), response }),
                Err(refusal) => return Some(Err(refusal.into())),
            },
            TxnOp::Put(_) | TxnOp::DeleteRange(_) | TxnOp::Txn(_) => {
                unreachable!("only a transaction of ranges is evaluated from a view")
            }
        }
    }
    Some(Ok(TxnResponse { succeeded: path.succeeded, responses }))
}
