//! Repeats each revision of the source as one request at the target, so that revisions, versions and hashes stay equal.
//!
//! Small revisions are sent concurrently, or each would wait for a sync. They go as a *chain*, in which each compares against an
//! effect of its predecessor. etcd reorders concurrent requests, which breaks a chain, so it gets *groups* instead: copies of one
//! transaction, each of which applies the first revision of the group that is still missing. Other revisions are sent alone, in
//! minimal form.

use super::encode;
use super::leases::Leases;
use crate::remote::cluster::Cluster;
use crate::remote::error::{Error, TARGET};
use crate::remote::feed::{Change, Revision};
use bytes::Bytes;
use detcd_member::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use detcd_member::pb::request_op::Request;
use detcd_member::pb::response_op::Response;
use detcd_member::pb::{Compare, LeaseRevokeRequest, ResponseHeader, TxnRequest, TxnResponse};
use futures_util::future::join_all;
use futures_util::stream::{FuturesOrdered, StreamExt};
use std::collections::BTreeSet;
use tonic::Status;

/// The default of `--max-txn-ops`.
const SMALL_MAX_CHANGES: usize = 128;
const SMALL_MAX_BYTES: usize = 256 << 10;
const IN_FLIGHT_MAX: usize = 64;
/// Each request of a group carries all its revisions, so these bound the cost of a revision in the target's log.
const GROUP_REVISIONS_MAX: usize = 16;
const GROUP_BYTES_MAX: usize = 32 << 10;
/// List lengths to try: flat, then within the default `--max-txn-ops`, then within the least that nesting allows.
const FAN_OUTS: [usize; 3] = [usize::MAX, 32, 3];

pub(super) struct Replay {
    target: Cluster,
    /// The target's revision.
    pub(super) revision: i64,
    has_reordered: bool,
}

impl Replay {
    pub(super) fn new(target: Cluster, revision: i64) -> Replay {
        Replay { target, revision, has_reordered: false }
    }

    /// Returns when the target has applied all of the revisions.
    pub(super) async fn apply(&mut self, batch: &[Revision], leases: &mut Leases) -> Result<(), Error> {
        leases.prepare(batch).await?;
        let mut unsent = 0;
        for (index, revision) in batch.iter().enumerate() {
            for (id, ttl_secs) in leases.needed_by(revision).await? {
                if leases.exists(id) {
                    // It can be replaced only after its keys are gone.
                    self.send_small(&batch[std::mem::replace(&mut unsent, index)..index]).await?;
                }
                leases.ensure(id, ttl_secs).await?;
            }
            if !is_small(revision) {
                self.send_small(&batch[std::mem::replace(&mut unsent, index + 1)..index]).await?;
                match self.revoked_lease(&revision.changes).await? {
                    Some(id) => {
                        let response = self.target.lease().lease_revoke(LeaseRevokeRequest { id }).await;
                        leases.forget(id);
                        self.advance(response.map(|response| response.into_inner().header))?;
                    }
                    None => self.send_minimal(revision).await?,
                }
            }
        }
        self.send_small(&batch[unsent..]).await
    }

    async fn send_small(&mut self, mut revisions: &[Revision]) -> Result<(), Error> {
        while let Some(first) = revisions.first() {
            match self.has_reordered {
                true => self.send_group(revisions).await?,
                false => self.send_chain(revisions).await?,
            }
            // The first request depends on no other. It exceeded a limit, or the target has changed.
            if self.revision < first.number {
                self.send_minimal(first).await?;
            }
            revisions = &revisions
                [usize::try_from(self.revision - first.number + 1).expect("the first one was applied")..];
        }
        Ok(())
    }

    /// Stops at the first revision that is not applied.
    async fn send_chain(&mut self, revisions: &[Revision]) -> Result<(), Error> {
        let (mut requests, mut in_flight, mut has_failed) = (chain(revisions), FuturesOrdered::new(), false);
        loop {
            for txn in requests.by_ref().take(if has_failed { 0 } else { IN_FLIGHT_MAX - in_flight.len() }) {
                let mut kv = self.target.kv();
                in_flight.push_back(async move { kv.txn(txn).await.map(tonic::Response::into_inner) });
            }
            match in_flight.next().await {
                None => return Ok(()),
                Some(Ok(response)) if !response.succeeded => {
                    self.has_reordered |= !has_failed;
                    has_failed = true;
                }
                Some(Err(status)) if exceeded_limit(&status).is_some() => has_failed = true,
                Some(response) => self.advance(response.map(|response| response.header))?,
            }
        }
    }

    /// Applies the first revisions, or none if their transaction exceeds a limit.
    async fn send_group(&mut self, revisions: &[Revision]) -> Result<(), Error> {
        let (count, txn) = group(revisions);
        let send = async |_| self.target.kv().txn(txn.clone()).await.map(tonic::Response::into_inner);
        let mut responses = join_all((0..count).map(send)).await;
        if responses
            .iter()
            .all(|response| response.as_ref().is_err_and(|status| exceeded_limit(status).is_some()))
        {
            self.has_reordered = false;
            return Ok(());
        }
        // An error sorts first, because its request may have made a revision that no response shows.
        responses.sort_by_key(|response| Some(response.as_ref().ok()?.header?.revision));
        for response in responses {
            self.advance(response.map(|response| response.header.filter(|_| has_applied(&response))))?;
        }
        Ok(())
    }

    /// A compare would take bytes that the source's request did not need, so the revision is checked beforehand instead.
    async fn send_minimal(&mut self, Revision { number, changes }: &Revision) -> Result<(), Error> {
        let groups = encode::minimal(changes, &self.target).await?;
        self.check_unchanged().await?;
        let (mut kv, mut rejection) = (self.target.kv(), String::new());
        for fan_out in FAN_OUTS {
            let response = match encode::nested(&groups, fan_out) {
                Request::RequestPut(put) => kv.put(put).await.map(|response| response.into_inner().header),
                Request::RequestDeleteRange(delete) => {
                    kv.delete_range(delete).await.map(|response| response.into_inner().header)
                }
                Request::RequestTxn(txn) => kv.txn(txn).await.map(|response| response.into_inner().header),
                Request::RequestRange(_) => unreachable!("a revision consists of writes"),
            };
            match response.as_ref().err().and_then(exceeded_limit) {
                Some(flag) => rejection = flag.to_owned(),
                None => return self.advance(response),
            }
        }
        let (count, bytes) = (changes.len(), changes.iter().map(Change::bytes).sum::<usize>());
        Err(Error::Fatal(format!(
            "revision {number} of the source ({count} changes, {bytes} bytes) exceeds the target's {rejection}; \
             restart the target with a larger value and run this again"
        )))
    }

    /// The lease whose revocation makes exactly these changes, however many and scattered its keys are.
    async fn revoked_lease(&self, changes: &[Change]) -> Result<Option<i64>, Error> {
        if encode::ascending_deletes(changes, None) < changes.len() {
            return Ok(None);
        }
        let id = self.target.get(changes[0].key()).await?.map_or(0, |kv| kv.lease());
        let mut attached = if id == 0 { Vec::new() } else { self.target.attached_keys(id).await? };
        attached.sort_unstable();
        Ok(attached.iter().eq(changes.iter().map(Change::key)).then_some(id))
    }

    pub(super) async fn check_unchanged(&self) -> Result<(), Error> {
        if self.target.revision().await? == self.revision {
            Ok(())
        } else {
            Err(Error::Conflict(self.revision + 1))
        }
    }

    /// Every write must produce exactly the next revision.
    fn advance(&mut self, response: Result<Option<ResponseHeader>, Status>) -> Result<(), Error> {
        let next = self.revision + 1;
        match response {
            Ok(Some(header)) if header.revision == next => self.revision = next,
            // A missing lease or key means that the target has changed.
            Err(status) if !status.message().ends_with("not found") => {
                return Err(Error::of_write(TARGET, &status));
            }
            _ => return Err(Error::Conflict(next)),
        }
        Ok(())
    }
}

fn is_small(Revision { changes, .. }: &Revision) -> bool {
    changes.len() <= SMALL_MAX_CHANGES
        && changes.iter().map(Change::bytes).sum::<usize>() <= SMALL_MAX_BYTES
        && changes.iter().map(Change::key).collect::<BTreeSet<_>>().len() == changes.len()
}

fn exceeded_limit(status: &Status) -> Option<&'static str> {
    let message = status.message();
    if message.ends_with("too many operations in txn request") {
        return Some("--max-txn-ops");
    }
    (message.ends_with("request is too large") || message.contains("message larger than max"))
        .then_some("--max-request-bytes")
}

/// Transactions for as many of the revisions as can each be made conditional on the preceding one.
fn chain(revisions: &[Revision]) -> impl Iterator<Item = TxnRequest> {
    let (mut touched, mut after_previous) = (BTreeSet::new(), None);
    revisions
        .iter()
        .map_while(move |Revision { number, changes }| {
            let at_number = TargetUnion::ModRevision(*number);
            let mut conditions =
                vec![compare(&changes[0], CompareResult::Less, CompareTarget::Mod, at_number.clone())];
            if !touched.is_empty() {
                conditions.push(after_previous.take()?);
            }
            after_previous = match changes.iter().find(|change| !change.is_delete) {
                Some(put) => Some(compare(put, CompareResult::Equal, CompareTarget::Mod, at_number)),
                // A key's absence proves its deletion only if no earlier request in the chain creates it.
                None => (changes.iter().find(|change| !touched.contains(change.key()))).map(|delete| {
                    compare(delete, CompareResult::Equal, CompareTarget::Version, TargetUnion::Version(0))
                }),
            };
            touched.extend(changes.iter().map(Change::key));
            Some(TxnRequest { compare: conditions, ..encode::txn(changes.iter().map(encode::literal)) })
        })
        .fuse()
}

/// A transaction that applies the first of some leading revisions that the target lacks, and the number of those.
fn group(revisions: &[Revision]) -> (usize, TxnRequest) {
    let (mut levels, mut marks, mut operations, mut size_bytes) = (Vec::new(), BTreeSet::new(), 0, 0);
    for Revision { number, changes } in revisions.iter().take(GROUP_REVISIONS_MAX) {
        // `--max-txn-ops` bounds the sum of the longest lists of all levels.
        operations += changes.len().max(2);
        size_bytes += changes.iter().map(Change::bytes).sum::<usize>();
        // Without its key, an earlier put would seem to be missing again.
        let hides_put = changes.iter().any(|change| change.is_delete && marks.contains(change.key()));
        if !levels.is_empty() && (hides_put || operations > SMALL_MAX_CHANGES || size_bytes > GROUP_BYTES_MAX)
        {
            break;
        }
        let mark = changes.iter().find(|change| !change.is_delete).unwrap_or(&changes[0]);
        let modified =
            |result, revision| compare(mark, result, CompareTarget::Mod, TargetUnion::ModRevision(revision));
        let mut is_missing = vec![modified(CompareResult::Less, *number)];
        if mark.is_delete {
            is_missing.push(modified(CompareResult::Greater, 0));
        } else {
            marks.insert(mark.key());
        }
        levels.push(TxnRequest { compare: is_missing, ..encode::txn(changes.iter().map(encode::literal)) });
    }
    let otherwise =
        |later, first| TxnRequest { failure: encode::txn([Request::RequestTxn(later)]).success, ..first };
    (levels.len(), levels.into_iter().rev().reduce(otherwise).expect("there is a revision"))
}

/// Whether any level of a group's transaction has succeeded.
fn has_applied(response: &TxnResponse) -> bool {
    let later = response.responses.first().and_then(|first| first.response.as_ref());
    response.succeeded || matches!(later, Some(Response::ResponseTxn(later)) if has_applied(later))
}

fn compare(change: &Change, result: CompareResult, target: CompareTarget, value: TargetUnion) -> Compare {
    let key = Bytes::copy_from_slice(change.key());
    Compare {
        result: result.into(),
        target: target.into(),
        key,
        target_union: Some(value),
        ..Compare::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use detcd_member::wire::KeyValue;
    use std::collections::BTreeMap;

    /// The mod revision of each key.
    type Keys = BTreeMap<Bytes, i64>;

    fn apply(txn: &TxnRequest, keys: &mut Keys, revision: i64) -> bool {
        let holds = |compare: &Compare| {
            let Some(TargetUnion::ModRevision(operand)) = compare.target_union else { unreachable!() };
            let order = keys.get(&compare.key).unwrap_or(&0).cmp(&operand);
            if compare.result() == CompareResult::Less { order.is_lt() } else { order.is_gt() }
        };
        let operations = if txn.compare.iter().all(holds) { &txn.success } else { &txn.failure };
        let changes = operations.iter().map(|operation| match &operation.request {
            Some(Request::RequestPut(put)) => keys.insert(put.key.clone(), revision) != Some(revision),
            Some(Request::RequestDeleteRange(delete)) => keys.remove(&delete.key).is_some(),
            Some(Request::RequestTxn(nested)) => apply(nested, keys, revision),
            _ => unreachable!(),
        });
        changes.filter(|has_changed| *has_changed).count() > 0
    }

    /// A history of two keys with the state before and after each revision. Each base-9 digit of `code` is one revision.
    fn history(code: u32, length: u32) -> Option<(Vec<Revision>, Vec<Keys>)> {
        let (mut revisions, mut states) = (Vec::new(), vec![Keys::from([("a".into(), 1)])]);
        for index in 0..length {
            let (digit, number, mut keys) =
                (code / 9_u32.pow(index) % 9, i64::from(index) + 2, states.last()?.clone());
            let mut changes = Vec::new();
            for (key, action) in [("a", digit % 3), ("b", digit / 3)] {
                match action {
                    0 => continue,
                    1 => _ = keys.insert(key.into(), number),
                    _ => _ = keys.remove(key.as_bytes())?,
                }
                changes.push(Change { is_delete: action == 2, kv: KeyValue::of_pair(key, "") });
            }
            changes.first()?;
            revisions.push(Revision { number, changes });
            states.push(keys);
        }
        Some((revisions, states))
    }

    #[test]
    fn grouped_txn_replays_one_revision_per_apply_then_fails() {
        let mut longest = 0;
        for (code, (revisions, states)) in
            (0..9_u32.pow(5)).filter_map(|code| Some((code, history(code, 5)?)))
        {
            let ((count, txn), mut keys) = (group(&revisions), states[0].clone());
            for (revision, expected) in revisions.iter().zip(&states[1..]).take(count) {
                assert!(apply(&txn, &mut keys, revision.number) && keys == *expected, "history {code}");
            }
            assert!(!apply(&txn, &mut keys, 100), "history {code}");
            longest = longest.max(count);
        }
        assert_eq!(longest, 5);
    }
}
