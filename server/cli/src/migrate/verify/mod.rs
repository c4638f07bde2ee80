//! Decides whether two clusters are interchangeable for clients: revision, keys, leases, auth and alarms. It only reads.

mod auth;
mod keys;
mod passwords;

use crate::remote::cluster::{Cluster, ZERO};
use crate::remote::error::{Error, START_OVER};
use crate::remote::progress::Progress;
use std::collections::{BTreeMap, BTreeSet};

pub(super) use auth::{AuthState, auth_status};
pub(super) use keys::{Keys, compare_keys};
pub(super) use passwords::{Credentials, credentials};

const COPY_AUTH: &str = "`detcd migrate --copy-auth` replaces the target's users and roles with the source's";

/// A difference that retrying cannot remove is a fatal error instead.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Equal(String),
    LeasesDiffer(String),
    SourceChanged,
    TargetChanged,
}

/// Remembers the two checks whose cost grows with the data, so that a retry does not repeat them.
pub(super) struct Verifier {
    source: Cluster,
    target: Cluster,
    /// The revision at which the keys were equal, with the hash if there was a common one.
    equal_keys: Option<(i64, Option<u32>)>,
    /// The auth revisions at which the passwords were equal.
    equal_passwords: Option<(Option<u64>, Option<u64>)>,
}

impl Verifier {
    pub(super) fn new(source: Cluster, target: Cluster) -> Verifier {
        Verifier { source, target, equal_keys: None, equal_passwords: None }
    }

    /// `detcd verify`.
    pub(super) async fn check_now(&mut self, progress: &mut Progress) -> Result<String, Error> {
        let (newest, revision) = tokio::try_join!(self.source.revision(), self.target.revision())?;
        if newest != revision {
            let mut text = format!("the target is at revision {revision}, the source at {newest}");
            if let Keys::Different(difference) =
                compare_keys((&self.source, newest), (&self.target, revision), progress).await?
            {
                text = format!("{text}: {}", difference.text);
            }
            return Err(Error::Fatal(text));
        }
        let changed =
            |cluster: &Cluster| format!("{} changed during the comparison; stop its clients", cluster.name);
        Err(Error::Fatal(match self.check(revision, progress).await? {
            Verdict::Equal(summary) => return Ok(summary),
            Verdict::LeasesDiffer(text) => text,
            Verdict::SourceChanged => changed(&self.source),
            Verdict::TargetChanged => changed(&self.target),
        }))
    }

    /// Checks that both clusters are at this revision and equal. Between two calls, the target may only receive replayed
    /// revisions.
    pub(super) async fn check(&mut self, revision: i64, progress: &mut Progress) -> Result<Verdict, Error> {
        if self.equal_keys.is_none() {
            let hash =
                match compare_keys((&self.source, revision), (&self.target, revision), progress).await? {
                    Keys::EqualHash(hash) => Some(hash),
                    Keys::Equal => None,
                    Keys::Different(difference) => {
                        return Err(Error::Fatal(format!(
                            "the clusters differ at revision {revision}: {}",
                            difference.with_remedy()
                        )));
                    }
                };
            self.equal_keys = Some((revision, hash));
        }
        self.check_auth(progress).await?;
        let (source, target) = (&self.source, &self.target);
        let (source_alarms, target_alarms) = tokio::try_join!(alarms(source), alarms(target))?;
        if let Some(alarm) = target_alarms.difference(&source_alarms).next() {
            return Err(Error::Fatal(format!(
                "the target has a {alarm} alarm; remove its cause and run `etcdctl alarm disarm` there"
            )));
        }
        let (source_leases, target_leases) = tokio::try_join!(leases(source), leases(target))?;
        let (source_keys, keys) = tokio::try_join!(source.count(ZERO, ZERO), target.count(ZERO, ZERO))?;
        match tokio::try_join!(source.revision(), target.revision())? {
            (_, found) if found != revision => return Ok(Verdict::TargetChanged),
            (found, _) if found != revision => return Ok(Verdict::SourceChanged),
            _ if source_keys != keys => {
                return Err(Error::Fatal(format!(
                    "the source has {source_keys} keys, the target {keys}; {START_OVER}"
                )));
            }
            _ => {}
        }
        if let Some(text) = lease_difference(&source_leases, &target_leases) {
            return Ok(Verdict::LeasesDiffer(text));
        }
        let hash = self.equal_keys.filter(|(at, _)| *at == revision).and_then(|(_, hash)| hash);
        let (hash, leases) =
            (hash.map(|hash| format!(", hash {hash}")).unwrap_or_default(), target_leases.len());
        Ok(Verdict::Equal(format!(
            "both are equal at revision {revision}: {keys} keys, {leases} leases{hash}"
        )))
    }

    /// Compares everything but passwords.
    pub(super) async fn auth_difference(&self) -> Result<Option<String>, Error> {
        let (source, target) =
            tokio::try_join!(AuthState::read(&self.source), AuthState::read(&self.target))?;
        Ok(source.difference(&target))
    }

    pub(super) async fn check_auth(&mut self, progress: &mut Progress) -> Result<(), Error> {
        let (source, target) =
            tokio::try_join!(AuthState::read(&self.source), AuthState::read(&self.target))?;
        if let Some(difference) = source.difference(&target) {
            return Err(Error::Fatal(format!("{difference}; {COPY_AUTH}")));
        }
        // A password change advances the auth revision. If it was repeated at the target, the salted hashes differ anyway.
        let revisions = (source.revision, target.revision);
        let is_in_step = source.revision.is_some() && source.revision == target.revision;
        if source.has_users() && !is_in_step && self.equal_passwords != Some(revisions) {
            passwords::compare(&self.source, &self.target, revisions, progress).await?;
            self.equal_passwords = Some(revisions);
        }
        Ok(())
    }
}

async fn alarms(cluster: &Cluster) -> Result<BTreeSet<&'static str>, Error> {
    Ok(cluster.alarms().await?.iter().map(|alarm| alarm.alarm().as_str_name()).collect())
}

async fn leases(cluster: &Cluster) -> Result<BTreeMap<i64, i64>, Error> {
    cluster.revision().await?;
    cluster.granted_ttls(cluster.lease_ids().await?).await
}

fn lease_difference(source: &BTreeMap<i64, i64>, target: &BTreeMap<i64, i64>) -> Option<String> {
    let id = source.keys().chain(target.keys()).find(|id| source.get(id) != target.get(id))?;
    Some(match (source.get(id), target.get(id)) {
        (Some(source_secs), Some(target_secs)) => {
            let hint = if source_secs < target_secs {
                "; the minimum TTL is 1.5 times a cluster's --election-timeout"
            } else {
                ""
            };
            format!(
                "lease {id:016x} has a TTL of {source_secs} s at the source and {target_secs} s at the target{hint}"
            )
        }
        (Some(_), None) => format!("lease {id:016x} is missing at the target"),
        _ => format!("lease {id:016x} exists only at the target"),
    })
}
