//! Turns a revision's changes into a request that fits the limits within which the source accepted it.
//!
//! A watch shows the effects of a request, and they can be far larger than the request: a range delete becomes one event per
//! key, and `ignore_value` becomes the value. A transaction may also write a key twice in only two ways, which this reproduces:
//! a delete without an end may precede a put, and a put may precede a delete if they are in different nested transactions.

use crate::remote::cluster::{Cluster, ZERO, successor};
use crate::remote::error::Error;
use crate::remote::feed::Change;
use bytes::Bytes;
use detcd_member::pb::request_op::Request;
use detcd_member::pb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use std::collections::BTreeSet;
use std::ops::Bound::{Included, Unbounded};

/// The operation that makes exactly this change.
pub(super) fn literal(change: &Change) -> Request {
    if change.is_delete { delete(change.key(), Bytes::new()) } else { Request::RequestPut(put(change)) }
}

fn put(Change { kv, .. }: &Change) -> PutRequest {
    let (key, value) = (Bytes::copy_from_slice(kv.key()), Bytes::copy_from_slice(kv.value()));
    PutRequest { key, value, lease: kv.lease(), ..PutRequest::default() }
}

fn delete(key: &[u8], range_end: Bytes) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest {
        key: Bytes::copy_from_slice(key),
        range_end,
        prev_kv: false,
    })
}

pub(super) fn txn(ops: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest {
        success: ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect(),
        ..TxnRequest::default()
    }
}

/// Short operations for the changes, in groups that need separate nested transactions. The target must be at the preceding
/// revision.
pub(super) async fn minimal(changes: &[Change], target: &Cluster) -> Result<Vec<Vec<Request>>, Error> {
    let puts: BTreeSet<&[u8]> = changes.iter().filter(|change| !change.is_delete).map(Change::key).collect();
    let (mut later_puts, mut rest) = (puts.clone(), changes);
    let (mut groups, mut group) = (Vec::new(), Vec::new());
    while let Some(change) = rest.first() {
        let (key, mut taken) = (change.key(), 1);
        if !change.is_delete {
            later_puts.remove(key);
            group.push(Request::RequestPut(minimal_put(change, target).await?));
        } else if later_puts.contains(key) {
            // The source ran a delete without an end, so the ascending deletes from here on are all the keys there were.
            taken = ascending_deletes(rest, None);
            group.push(delete(key, ZERO));
        } else if puts.contains(key) {
            groups.push(std::mem::replace(&mut group, vec![literal(change)]));
        } else {
            let next_put = puts.range::<[u8], _>((Included(key), Unbounded)).next();
            taken = ascending_deletes(rest, next_put.copied());
            group.extend(ranges(&rest[..taken], target).await?);
        }
        rest = &rest[taken..];
    }
    groups.push(group);
    Ok(groups)
}

/// How many of the first changes delete ascending keys below `end`.
pub(super) fn ascending_deletes(changes: &[Change], end: Option<&[u8]>) -> usize {
    let mut previous = None;
    let continues = |change: &&'_ Change| change.is_delete && end.is_none_or(|end| change.key() < end);
    changes
        .iter()
        .take_while(continues)
        .map(Change::key)
        .take_while(|key| previous.replace(*key) < Some(*key))
        .count()
}

async fn minimal_put(change: &Change, target: &Cluster) -> Result<PutRequest, Error> {
    let mut put = put(change);
    if change.kv.version() > 1
        && let Some(previous) = target.get(change.key()).await?
    {
        if !put.value.is_empty() && previous.value() == put.value {
            (put.ignore_value, put.value) = (true, Bytes::new());
        }
        if put.lease != 0 && previous.lease() == put.lease {
            (put.ignore_lease, put.lease) = (true, 0);
        }
    }
    Ok(put)
}

/// Covers ascending deletes with the fewest ranges that contain no other key of the target.
async fn ranges(mut deletes: &[Change], target: &Cluster) -> Result<Vec<Request>, Error> {
    let mut ops = Vec::new();
    while let Some(first) = deletes.first() {
        let end = |length: usize| successor(deletes[length - 1].key());
        // Doubling and then bisecting keeps each count proportional to the range that it finds.
        let (mut good, mut bad) = (1, deletes.len() + 1);
        while bad - good > 1 {
            let length = if bad > deletes.len() { deletes.len().min(2 * good) } else { good.midpoint(bad) };
            let count = target.count(Bytes::copy_from_slice(first.key()), end(length)).await?;
            *(if count == length as i64 { &mut good } else { &mut bad }) = length;
        }
        ops.push(delete(first.key(), if good == 1 { Bytes::new() } else { end(good) }));
        deletes = &deletes[good..];
    }
    Ok(ops)
}

/// Nests the operations with at most `fan_out` per list. `--max-txn-ops` bounds the sum of the list lengths along a path,
/// not their product.
pub(super) fn nested(groups: &[Vec<Request>], fan_out: usize) -> Request {
    if let [group] = groups
        && let [op] = group.as_slice()
    {
        return op.clone();
    }
    let wrap = |ops: &[Request]| Request::RequestTxn(txn(ops.iter().cloned()));
    let mut level: Vec<Request> = groups.iter().flat_map(|group| group.chunks(fan_out)).map(wrap).collect();
    while level.len() > 1 {
        level = level.chunks(fan_out).map(wrap).collect();
    }
    level.pop().expect("a revision has a change")
}
