//! Reads and compares password hashes. etcd exposes them only in a snapshot.

use crate::remote::cluster::Cluster;
use crate::remote::error::Error;
use crate::remote::progress::Progress;
use detcd_embed::restore::file;
use detcd_engine::request::Secret;
use detcd_member::pb::authpb::UserAddOptions;
use detcd_member::pb::detcdpb::SampleRequest;
use futures_util::stream;
use prost::Message;
use std::collections::BTreeMap;
use tonic::Code;

const BUCKETS: [&str; 2] = ["auth", "authUsers"];

type Entries = Vec<(Vec<u8>, Vec<u8>)>;

/// Part of `authpb.User`.
#[derive(Message)]
struct User {
    #[prost(bytes, tag = "2")]
    password_hash: Vec<u8>,
    #[prost(message, tag = "4")]
    options: Option<UserAddOptions>,
}

#[derive(Clone, Default)]
pub(in crate::migrate) struct Credentials {
    pub(in crate::migrate) auth_revision: Option<u64>,
    /// `None` for a user who cannot have a password.
    pub(in crate::migrate) hashes: BTreeMap<String, Option<Secret>>,
}

/// Equal auth revisions suffice, as in the caller. That matters for etcd 3.4, which reports its auth revision only here, and
/// whose members each salt a password differently.
pub(super) async fn compare(
    source: &Cluster,
    target: &Cluster,
    (source_revision, target_revision): (Option<u64>, Option<u64>),
    progress: &mut Progress,
) -> Result<(), Error> {
    // One download is enough if the other cluster has reported its revision.
    let (first, second, reported) = match source_revision {
        Some(_) => (target, source, source_revision),
        None => (source, target, target_revision),
    };
    let expected = credentials(first, progress).await?;
    let is_in_step = |revision: Option<u64>| revision.is_some() && revision == expected.auth_revision;
    if is_in_step(reported) {
        return Ok(());
    }
    let found = credentials(second, progress).await?;
    if is_in_step(found.auth_revision) {
        return Ok(());
    }
    let differing = expected.hashes.iter().filter(|(name, hash)| found.hashes.get(*name) != Some(hash));
    let lines =
        Vec::from_iter(differing.map(|(name, _)| format!("user {name:?} has a different password hash")));
    match lines.is_empty() {
        true => Ok(()),
        false => Err(Error::Fatal(format!("{} at the target; {}", lines.join(" and "), super::COPY_AUTH))),
    }
}

pub(in crate::migrate) async fn credentials(
    cluster: &Cluster,
    progress: &mut Progress,
) -> Result<Credentials, Error> {
    let failed = |error: &dyn std::fmt::Display| {
        Error::Fatal(format!("cannot read the password hashes of {}: {error}", cluster.name))
    };
    let [auth, users] = match sample(cluster).await? {
        Some(buckets) => buckets,
        None => file::buckets(cluster.snapshot(progress).await?, BUCKETS).map_err(|error| failed(&error))?,
    };
    let revision =
        auth.into_iter().find(|(key, _)| key == b"authRevision").and_then(|(_, value)| value.try_into().ok());
    let hash = |(name, user): (Vec<u8>, Vec<u8>)| {
        let User { password_hash, options } = User::decode(&*user).map_err(|error| failed(&error))?;
        let hash = options.is_none_or(|options| !options.no_password).then(|| Secret::new(password_hash));
        Ok((String::from_utf8_lossy(&name).into_owned(), hash))
    };
    let hashes = users.into_iter().map(hash).collect::<Result<_, Error>>()?;
    Ok(Credentials { auth_revision: revision.map(u64::from_be_bytes), hashes })
}

/// detcd sends these buckets without the keys. `None` for etcd.
async fn sample(cluster: &Cluster) -> Result<Option<[Entries; 2]>, Error> {
    let request = stream::iter([SampleRequest { is_full: true, ..SampleRequest::default() }]);
    let first = async { cluster.operations().sample(request).await?.into_inner().message().await };
    let entries = match first.await {
        Err(status) if status.code() == Code::Unimplemented => return Ok(None),
        Err(status) => return Err(Error::of(cluster.name, &status)),
        Ok(response) => response.ok_or_else(|| Error::stream_closed(cluster.name))?.entries,
    };
    Ok(Some(BUCKETS.map(|name| {
        let of_bucket = entries.iter().filter(|entry| entry.bucket == name.as_bytes());
        of_bucket.map(|entry| (entry.key.to_vec(), entry.value.to_vec())).collect()
    })))
}
