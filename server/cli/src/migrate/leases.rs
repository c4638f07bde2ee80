//! Gives the target the source's leases, with the same IDs and TTLs.
//!
//! A watch shows neither grants nor revocations, and an ID can be granted again with another TTL. A lease can be replaced only
//! while it has no keys, so its TTL is looked up whenever a key may be its first.

use crate::remote::cluster::{CONCURRENT_REQUESTS, Cluster};
use crate::remote::error::{At, Error, TARGET};
use crate::remote::feed::Revision;
use detcd_engine::cutover::Record;
use detcd_engine::ids::LeaseId;
use detcd_member::pb::LeaseGrantRequest;
use futures_util::{StreamExt, TryStreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::mpsc;

/// For a lease that has already ended at the source. Its keys are still put before they are deleted.
const PLACEHOLDER_TTL_SECS: i64 = 60;

pub(super) struct Leases {
    source: Cluster,
    target: Cluster,
    /// The granted TTLs at the target.
    ttls: BTreeMap<i64, i64>,
    /// One attached key for each lease in `checked`. The lease cannot end without a change to that key.
    witnesses: BTreeMap<Vec<u8>, i64>,
    checked: BTreeSet<i64>,
    /// The source's TTLs for the current batch. `None` for a lease that has ended.
    looked_up: BTreeMap<i64, Option<i64>>,
    /// Tells `renewal` that a lease has a new TTL.
    granted: mpsc::UnboundedSender<i64>,
}

impl Leases {
    pub(super) async fn load(
        source: Cluster,
        target: Cluster,
        granted: mpsc::UnboundedSender<i64>,
    ) -> Result<Leases, Error> {
        let ttls = target.granted_ttls(target.lease_ids().await?).await?;
        let (witnesses, checked, looked_up) = Default::default();
        Ok(Leases { source, target, ttls, witnesses, checked, looked_up, granted })
    }

    pub(super) fn exists(&self, id: i64) -> bool {
        self.ttls.contains_key(&id)
    }

    pub(super) fn forget(&mut self, id: i64) {
        self.ttls.remove(&id);
    }

    /// Looks up the leases of a batch and grants the missing ones concurrently, or each would wait for its own sync.
    pub(super) async fn prepare(&mut self, batch: &[Revision]) -> Result<(), Error> {
        let named = batch.iter().flat_map(|revision| &revision.changes).map(|change| change.kv.lease());
        let ids = BTreeSet::from_iter(named.filter(|id| *id != 0 && !self.checked.contains(id)));
        self.looked_up.clear();
        self.look_up(&ids).await?;
        let missing = self.looked_up.iter().filter(|(id, _)| !self.exists(**id));
        self.grant(missing.map(|(id, ttl_secs)| (*id, ttl_secs.unwrap_or(PLACEHOLDER_TTL_SECS))).collect())
            .await
    }

    async fn look_up(&mut self, ids: &BTreeSet<i64>) -> Result<(), Error> {
        let unknown = Vec::from_iter(ids.iter().copied().filter(|id| !self.looked_up.contains_key(id)));
        let found = self.source.granted_ttls(unknown.iter().copied()).await?;
        self.looked_up.extend(unknown.into_iter().map(|id| (id, found.get(&id).copied())));
        Ok(())
    }

    /// The leases, with TTLs, to `ensure` before this revision. Call it once for each revision, in order.
    pub(super) async fn needed_by(&mut self, revision: &Revision) -> Result<Vec<(i64, i64)>, Error> {
        let mut unchecked = BTreeSet::new();
        for change in &revision.changes {
            let id = change.kv.lease();
            if let Some(previous) = self.witnesses.get(change.key()).filter(|previous| **previous != id) {
                self.checked.remove(previous);
                self.witnesses.remove(change.key());
            }
            if id != 0 && self.checked.insert(id) {
                self.witnesses.insert(change.key().to_vec(), id);
                unchecked.insert(id);
            }
        }
        self.look_up(&unchecked).await?;
        let needed = unchecked.into_iter().filter_map(|id| {
            let present = self.ttls.get(&id);
            let ttl_secs = *self.looked_up[&id].as_ref().or(present).unwrap_or(&PLACEHOLDER_TTL_SECS);
            (present != Some(&ttl_secs)).then_some((id, ttl_secs))
        });
        Ok(needed.collect())
    }

    /// Grants the lease, or replaces it if it has no keys. No put may be in flight for an existing one.
    pub(super) async fn ensure(&mut self, id: i64, ttl_secs: i64) -> Result<(), Error> {
        if self.exists(id) && !revoke_if_unused(&self.target, id).await? {
            return Ok(());
        }
        self.forget(id);
        self.grant(vec![(id, ttl_secs)]).await
    }

    async fn grant(&mut self, leases: Vec<(i64, i64)>) -> Result<(), Error> {
        let (target, granted) = (&self.target, &self.granted);
        let grants = stream::iter(leases).map(async |(id, ttl)| {
            let response = target.lease().lease_grant(LeaseGrantRequest { id, ttl }).await;
            _ = granted.send(id);
            match response {
                Err(status) if status.message().ends_with("lease already exists") => {
                    Err(Error::transient(format!("lease {id:016x} appeared at the target")))
                }
                response => Ok((id, response.at(TARGET)?.ttl)),
            }
        });
        let ttls: Vec<_> = grants.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await?;
        self.ttls.extend(ttls);
        Ok(())
    }

    /// Grants the missing leases and revokes the ended ones that have no keys. With `rereads_ttls`, it also finds IDs that
    /// were granted again, at the cost of a request per lease. No put may be in flight.
    pub(super) async fn sync(&mut self, rereads_ttls: bool) -> Result<(), Error> {
        let (mut wanted, present) = tokio::try_join!(self.source.lease_ids(), self.target.lease_ids())?;
        wanted.retain(|id| Record::of_lease(LeaseId(*id)).is_none());
        self.ttls.retain(|id, _| !rereads_ttls && present.contains(id));
        let unknown = present.iter().copied().filter(|id| !self.exists(*id));
        let found = self.target.granted_ttls(unknown).await?;
        self.ttls.extend(found);
        let unknown = wanted.iter().copied().filter(|id| rereads_ttls || !self.exists(*id));
        let ttls = self.source.granted_ttls(unknown).await?;
        let (known, missing): (Vec<_>, _) = ttls.into_iter().partition(|(id, _)| self.exists(*id));
        self.grant(missing).await?;
        for (id, ttl_secs) in known {
            if self.ttls[&id] != ttl_secs {
                self.ensure(id, ttl_secs).await?;
            }
        }
        let revocations = stream::iter(present.difference(&wanted))
            .map(async |id| Ok::<_, Error>(revoke_if_unused(&self.target, *id).await?.then_some(*id)));
        let revoked: Vec<_> = revocations.buffer_unordered(CONCURRENT_REQUESTS).try_collect().await?;
        revoked.into_iter().flatten().for_each(|id| self.forget(id));
        Ok(())
    }
}

async fn revoke_if_unused(target: &Cluster, id: i64) -> Result<bool, Error> {
    if !target.attached_keys(id).await?.is_empty() {
        return Ok(false);
    }
    target.revoke(id).await.map(|()| true)
}
