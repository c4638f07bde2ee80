//! Checks the real-time part of linearizability: the order of revisions agrees with the order in time.
//!
//! No search is needed, because a response's revision gives the request's position in the total order. It is
//! enough that a request that starts after a response is not ordered before it. `serialization` checks that
//! each response is correct for its position.

use super::promise::Promise;
use crate::history::{Moment, Operation};
use detcd_engine::request::{Request, Response, TxnOp, TxnOpResponse, TxnResponse};
use std::collections::BTreeMap;

/// Checks that the order of revisions agrees with the order in time. `places` maps the index of an operation
/// with an unknown outcome to the revision that it created.
///
/// # Errors
/// Returns the violated invariant and the two offending requests.
pub fn check(operations: &[Operation], places: &BTreeMap<usize, i64>) -> Result<(), String> {
    // Completed operations, by response time. Each is a lower bound for the operations that start later.
    let mut ended: Vec<(Moment, &Operation, i64)> = operations
        .iter()
        .filter_map(|operation| Some((operation.answered?, operation, operation.reply()?.revision)))
        .collect();
    ended.sort_by_key(|(answered, ..)| *answered);
    let mut ended = ended.into_iter().peekable();
    let mut newest: Option<(&Operation, i64)> = None;
    // `operations` is in the order of invocation.
    for (place, operation) in operations.iter().enumerate() {
        while let Some((_, earlier, revision)) = ended.next_if(|(answered, ..)| *answered < operation.invoked)
        {
            if newest.is_none_or(|(_, highest)| revision > highest) {
                newest = Some((earlier, revision));
            }
        }
        let (Some((earlier, floor)), Some((revision, writes))) =
            (newest, stands_at(operation, place, places))
        else {
            continue;
        };
        if revision < floor || (writes && revision == floor) {
            return Err(Promise::Linearizable.broken(format!(
                "at revision {floor} there was {earlier:?} and only then, at revision {revision}, began {operation:?}"
            )));
        }
    }
    Ok(())
}

/// Returns a request's revision and whether the request created it. Returns `None` if the request has no
/// revision or is not linearizable.
fn stands_at(operation: &Operation, place: usize, places: &BTreeMap<usize, i64>) -> Option<(i64, bool)> {
    let Some(reply) = operation.reply() else {
        return places.get(&place).map(|revision| (*revision, true));
    };
    is_linearizable(&operation.request).then(|| (reply.revision, writes(&reply.response)))
}

/// Whether a request must observe all operations that completed before it. Serializable reads need not. Nor
/// do lease renewals and TTL queries, whose responses have the revision of the member that forwarded them.
pub fn is_linearizable(request: &Request) -> bool {
    match request {
        Request::Range(range) => !range.serializable,
        // Not the engine's own function, whose mistakes would then be accepted.
        Request::Txn(txn) => !txn
            .success
            .iter()
            .chain(&txn.failure)
            .all(|op| matches!(op, TxnOp::Range(it) if it.serializable)),
        Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) => false,
        Request::MemberList { linearizable } => *linearizable,
        _ => true,
    }
}

/// Whether a response shows that its request created the revision in its header. A LeaseRevoke response does
/// not show this.
pub fn writes(response: &Response) -> bool {
    match response {
        Response::Put(_) => true,
        Response::DeleteRange(deleted) => deleted.deleted > 0,
        Response::Txn(txn) => txn_writes(txn),
        _ => false,
    }
}

fn txn_writes(txn: &TxnResponse) -> bool {
    txn.responses.iter().any(|response| match response {
        TxnOpResponse::Range { .. } => false,
        TxnOpResponse::Put { .. } => true,
        TxnOpResponse::DeleteRange { response, .. } => response.deleted > 0,
        TxnOpResponse::Txn(txn) => txn_writes(txn),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::fixtures::{self, done};
    use detcd_engine::request::RangeResponse;

    fn read(times: (u64, u64), serializable: bool) -> Operation {
        let found = RangeResponse { kvs: Vec::new(), keys_only: false, more: false, count: 0 };
        let mut range = fixtures::range("k");
        range.serializable = serializable;
        done(times, Request::Range(range), 1, Response::Range(found))
    }

    #[test]
    fn read_must_see_completed_write() {
        let write = |times| done(times, fixtures::put("k", "a"), 2, Response::Put(None));
        let check = |operations: &[Operation]| check(operations, &BTreeMap::new());
        assert_eq!(check(&[write((1, 3)), read((2, 4), false)]), Ok(()));
        assert_eq!(check(&[read((1, 2), false), write((3, 4))]), Ok(()));
        assert_eq!(check(&[write((1, 2)), read((3, 4), true)]), Ok(()));
        let found = check(&[write((1, 2)), read((3, 4), false)]).unwrap_err();
        assert_eq!(Promise::of(&found), Some(Promise::Linearizable), "{found}");
    }

    #[test]
    fn later_write_must_have_higher_revision() {
        let write = |times, value| done(times, fixtures::put("k", value), 2, Response::Put(None));
        let twice = [write((1, 2), "a"), write((3, 4), "b")];
        assert!(check(&twice, &BTreeMap::new()).is_err());
        let mut late = fixtures::unknown(3, fixtures::put("k", "b"));
        assert_eq!(check(&[write((1, 2), "a"), late.clone()], &BTreeMap::from([(1, 3)])), Ok(()));
        late.invoked.order = 5;
        assert!(check(&[write((1, 2), "a"), late], &BTreeMap::from([(1, 2)])).is_err());
    }
}
