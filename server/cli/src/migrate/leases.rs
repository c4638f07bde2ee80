//! Gives the target the source's leases, with the same IDs and TTLs.
//!
//! A watch shows neither grants nor revocations, and an ID can be granted again with another TTL. A lease can be replaced only
//! while it has no keys, so its TTL is looked up whenever a key may be its first.

use crate::remote::cluster::Cluster;
use crate::remote::error::{Error, TARGET};
use crate::remote::feed::Revision;
use detcd_member::pb::{LeaseGrantRequest, LeaseRevokeRequest};
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::mpsc;
use tonic::Code;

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
        Ok(Leases { source, target, ttls, witnesses: BTreeMap::new(), checked: BTreeSet::new(), granted })
    }

    pub(super) fn exists(&self, id: i64) -> bool {
        self.ttls.contains_key(&id)
    }

    pub(super) fn forget(&mut self, id: i64) {
        self.ttls.remove(&id);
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
        let wanted = self.source.granted_ttls(unchecked.iter().copied()).await?;
        let needed = unchecked.into_iter().filter_map(|id| {
            let present = self.ttls.get(&id);
            let ttl_secs = *wanted.get(&id).or(present).unwrap_or(&PLACEHOLDER_TTL_SECS);
            (present != Some(&ttl_secs)).then_some((id, ttl_secs))
        });
        Ok(needed.collect())
    }

    /// Grants the lease, or replaces it if it has no keys. No put may be in flight for an existing one.
    pub(super) async fn ensure(&mut self, id: i64, ttl_secs: i64) -> Result<(), Error> {
        if self.exists(id) && !self.revoke_if_unused(id).await? {
            return Ok(());
        }
        let response = self.target.lease().lease_grant(LeaseGrantRequest { id, ttl: ttl_secs }).await;
        _ = self.granted.send(id);
        let granted_secs = match response {
            Ok(response) => response.into_inner().ttl,
            Err(status) if status.message().ends_with("lease already exists") => {
                return Err(Error::transient(format!("lease {id:016x} appeared at the target")));
            }
            Err(status) => return Err(Error::of(TARGET, &status)),
        };
        self.ttls.insert(id, granted_secs);
        Ok(())
    }

    async fn revoke_if_unused(&mut self, id: i64) -> Result<bool, Error> {
        if !self.target.attached_keys(id).await?.is_empty() {
            return Ok(false);
        }
        match self.target.lease().lease_revoke(LeaseRevokeRequest { id }).await {
            Err(status) if status.code() != Code::NotFound => return Err(Error::of_write(TARGET, &status)),
            _ => self.forget(id),
        }
        Ok(true)
    }

    /// Grants the missing leases and revokes the ended ones that have no keys. With `rereads_ttls`, it also finds IDs that
    /// were granted again, at the cost of a request per lease. No put may be in flight.
    pub(super) async fn sync(&mut self, rereads_ttls: bool) -> Result<(), Error> {
        let (wanted, present) = tokio::try_join!(self.source.lease_ids(), self.target.lease_ids())?;
        self.ttls.retain(|id, _| !rereads_ttls && present.contains(id));
        let unknown = present.iter().copied().filter(|id| !self.exists(*id));
        let found = self.target.granted_ttls(unknown).await?;
        self.ttls.extend(found);
        let unknown = wanted.iter().copied().filter(|id| rereads_ttls || !self.exists(*id));
        for (id, ttl_secs) in self.source.granted_ttls(unknown).await? {
            if self.ttls.get(&id) != Some(&ttl_secs) {
                self.ensure(id, ttl_secs).await?;
            }
        }
        for id in present.difference(&wanted) {
            self.revoke_if_unused(*id).await?;
        }
        Ok(())
    }
}
