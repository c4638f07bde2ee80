//! Compares password hashes. Only a snapshot exposes them, so each cluster's is downloaded to an unnamed temporary file.

use crate::remote::cluster::Cluster;
use crate::remote::error::{At, Error};
use crate::remote::progress::Progress;
use detcd_embed::restore::file;
use detcd_member::pb::SnapshotRequest;
use prost::Message;
use std::collections::BTreeMap;
use std::io::Write;

/// Part of `authpb.User`.
#[derive(Message)]
struct User {
    #[prost(bytes, tag = "2")]
    password_hash: Vec<u8>,
}

struct Credentials {
    auth_revision: Option<u64>,
    hashes: BTreeMap<Vec<u8>, Vec<u8>>,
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
    match expected.hashes.iter().find(|(name, hash)| found.hashes.get(*name) != Some(hash)) {
        None => Ok(()),
        Some((name, _)) => Err(Error::Fatal(format!(
            "user {:?} has a different password hash at the target; repeat each of the source's auth changes there, \
             or start from a new backup",
            String::from_utf8_lossy(name)
        ))),
    }
}

async fn credentials(cluster: &Cluster, progress: &mut Progress) -> Result<Credentials, Error> {
    let name = cluster.name;
    let failed = |error: &dyn std::fmt::Display| {
        Error::Fatal(format!("cannot read the password hashes in a snapshot of {name}: {error}"))
    };
    let no_space = |error: std::io::Error| {
        failed(&format!("{error}; set TMPDIR to a directory that can hold the snapshot"))
    };
    let mut snapshot = tempfile::tempfile().map_err(no_space)?;
    let mut chunks = cluster.maintenance().snapshot(SnapshotRequest {}).await.at(name)?;
    while let Some(chunk) = chunks.message().await.map_err(|status| Error::of(name, &status))? {
        snapshot.write_all(&chunk.blob).map_err(no_space)?;
        progress.update(|| {
            format!("reading the password hashes of {name}: {} MB left", chunk.remaining_bytes / 1_000_000)
        });
    }
    let [auth, users] = file::buckets(snapshot, ["auth", "authUsers"]).map_err(|error| failed(&error))?;
    let revision =
        auth.into_iter().find(|(key, _)| key == b"authRevision").and_then(|(_, value)| value.try_into().ok());
    let hash =
        |user: &[u8]| User::decode(user).map(|user| user.password_hash).map_err(|error| failed(&error));
    let hashes =
        users.into_iter().map(|(name, user)| Ok((name, hash(&user)?))).collect::<Result<_, Error>>()?;
    Ok(Credentials { auth_revision: revision.map(u64::from_be_bytes), hashes })
}
