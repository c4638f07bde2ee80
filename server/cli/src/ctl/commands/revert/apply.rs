//! Applies a batch of steps as one transaction, in which each key has its own compare-and-swap.

use super::diff::{Step, content};
use super::rows::{Outcome, Row};
use crate::ctl::failure::Failure;
use crate::ctl::session::{Session, Times};
use bytes::Bytes;
use detcd_member::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use detcd_member::pb::detcdpb::HistoryRequest;
use detcd_member::pb::request_op::Request;
use detcd_member::pb::response_op::Response;
use detcd_member::pb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, ResponseOp, TxnRequest,
};
use std::collections::BTreeSet;

const HISTORY_LIMIT: u32 = 1000;
const LEASE_GONE: &str = "requested lease not found";
/// Errors that reject a whole transaction because of its size or one of its keys.
const SPLITTING_ERRORS: [&str; 4] =
    [LEASE_GONE, "too many operations", "request is too large", "message larger than max"];

/// `steps` are in key order.
pub(super) async fn apply(
    session: &mut Session,
    steps: &[Step],
    preview_revision: i64,
    rows: &mut Vec<Row>,
) -> Result<(), Failure> {
    let mut batches = vec![steps];
    while let Some(batch) = batches.pop().filter(|batch| !batch.is_empty()) {
        match try_apply(session, batch, preview_revision).await {
            Ok(Some(outcomes)) => {
                rows.extend(batch.iter().zip(outcomes).map(|(step, outcome)| Row::new(step, outcome)))
            }
            Err(failure) if batch.len() == 1 && failure.text.contains(LEASE_GONE) => {
                rows.push(Row::new(&batch[0], Outcome::LeaseGone));
            }
            Err(failure)
                if batch.len() == 1 || !SPLITTING_ERRORS.iter().any(|error| failure.text.contains(error)) =>
            {
                return Err(failure);
            }
            Ok(None) | Err(_) => {
                let (first, second) = batch.split_at(batch.len() / 2);
                batches.extend([second, first]);
            }
        }
    }
    Ok(())
}

/// `None` if the batch must be split.
async fn try_apply(
    session: &mut Session,
    batch: &[Step],
    preview_revision: i64,
) -> Result<Option<Vec<Outcome>>, Failure> {
    // A compare cannot tell that a key was created and deleted again since the preview. The history can.
    let mut changed = BTreeSet::new();
    if batch.iter().any(|step| step.mod_revision == 0) {
        let (key, range_end) =
            (batch[0].key.clone(), [&batch[batch.len() - 1].key[..], b"\0"].concat().into());
        let (min_revision, limit) = (preview_revision + 1, HISTORY_LIMIT);
        let request =
            HistoryRequest { key, range_end, min_revision, max_revision: 0, limit, keys_only: true };
        let history = session
            .ask(Times::Any, request, async |mut member, request| member.operations.history(request).await);
        let history = history.await?;
        if history.compacted_revision > min_revision {
            return Err(Failure::error("etcdserver: mvcc: required revision has been compacted"));
        }
        if history.more && batch.len() > 1 {
            return Ok(None);
        }
        changed.extend(history.changes.into_iter().map(|change| change.key));
    }
    let success = batch.iter().map(|step| operation(Request::RequestTxn(swap(step, &changed)))).collect();
    let txn = TxnRequest { success, ..TxnRequest::default() };
    // A repetition fails its compares, and then finds the keys already reverted.
    let response = session.ask(Times::Any, txn, async |mut member, txn| member.kv.txn(txn).await).await?;
    Ok(Some(batch.iter().zip(&response.responses).map(|(step, response)| outcome(step, response)).collect()))
}

fn operation(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

/// Writes the key if it is unchanged, and reads it otherwise.
fn swap(step: &Step, changed: &BTreeSet<Bytes>) -> TxnRequest {
    let Step { key, value, lease, mod_revision, .. } = step;
    let expected = if changed.contains(key) { -1 } else { *mod_revision };
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(expected)),
        ..Compare::default()
    };
    let write = match value.clone() {
        Some(value) => Request::RequestPut(PutRequest {
            key: key.clone(),
            value,
            lease: *lease,
            ..PutRequest::default()
        }),
        None => Request::RequestDeleteRange(DeleteRangeRequest {
            key: key.clone(),
            ..DeleteRangeRequest::default()
        }),
    };
    let read = Request::RequestRange(RangeRequest { key: key.clone(), ..RangeRequest::default() });
    TxnRequest { compare: vec![compare], success: vec![operation(write)], failure: vec![operation(read)] }
}

fn outcome(step: &Step, response: &ResponseOp) -> Outcome {
    let Some(Response::ResponseTxn(txn)) = &response.response else { return Outcome::Conflict };
    let wanted = step.value.as_deref().map(|value| (value, step.lease));
    match txn.responses.first().and_then(|response| response.response.as_ref()) {
        _ if txn.succeeded => Outcome::Reverted,
        Some(Response::ResponseRange(range)) if range.kvs.first().map(content) == wanted => {
            Outcome::AlreadyReverted
        }
        _ => Outcome::Conflict,
    }
}
