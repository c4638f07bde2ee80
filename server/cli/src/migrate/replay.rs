//! Repeats each revision of the source as one request at the target, so that revisions, versions and hashes stay equal.
//!
//! Small revisions are sent concurrently, or each would wait for a sync. A member may reorder them, so each one compares
//! against an effect of its predecessor; those that fail are sent again. Other revisions are sent alone, in minimal form.

use super::encode;
use super::leases::Leases;
use crate::remote::cluster::Cluster;
use crate::remote::error::{Error, TARGET};
use crate::remote::feed::{Change, Revision};
use bytes::Bytes;
use detcd_member::pb::compare::{CompareResult, CompareTarget, TargetUnion};
use detcd_member::pb::request_op::Request;
use detcd_member::pb::{Compare, LeaseRevokeRequest, ResponseHeader, TxnRequest};
use futures_util::stream::{FuturesOrdered, StreamExt};
use std::collections::BTreeSet;
use tonic::Status;

/// The default of `--max-txn-ops`.
const SMALL_MAX_CHANGES: usize = 128;
const SMALL_MAX_BYTES: usize = 256 << 10;
const IN_FLIGHT_MAX: usize = 64;
/// List lengths to try: flat, then within the default `--max-txn-ops`, then within the least that nesting allows.
const FAN_OUTS: [usize; 3] = [usize::MAX, 32, 3];

pub(super) struct Replay {
    target: Cluster,
    /// The target's revision.
    pub(super) revision: i64,
}

impl Replay {
    pub(super) fn new(target: Cluster, revision: i64) -> Replay {
        Replay { target, revision }
    }

    /// Returns when the target has applied all of the revisions.
    pub(super) async fn apply(&mut self, batch: &[Revision], leases: &mut Leases) -> Result<(), Error> {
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
            let (mut requests, mut in_flight, mut has_failed) =
                (chain(revisions), FuturesOrdered::new(), false);
            loop {
                for txn in
                    requests.by_ref().take(if has_failed { 0 } else { IN_FLIGHT_MAX - in_flight.len() })
                {
                    let mut kv = self.target.kv();
                    in_flight.push_back(async move { kv.txn(txn).await.map(tonic::Response::into_inner) });
                }
                match in_flight.next().await {
                    None => break,
                    Some(Ok(response)) if !response.succeeded => has_failed = true,
                    Some(Err(status)) if exceeded_limit(&status).is_some() => has_failed = true,
                    Some(response) => self.advance(response.map(|response| response.header))?,
                }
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
