//! Compares password hashes. Only a snapshot exposes them, so each cluster's is downloaded to an unnamed temporary file.

use super::super::cluster::Cluster;
use super::super::error::{At, Error};
use super::super::progress::Progress;
use crate::process::restore::file;
use detcd::pb::SnapshotRequest;
use prost::Message;
use std::collections::BTreeMap;
use std::io::Write;

/// Part of `authpb.User`.
#[derive(Message)]
struct User {
    #[prost(bytes, tag = "2")]
    password_hash: Vec<u8>,
}

pub(super) async fn compare(
    source: &Cluster,
    target: &Cluster,
    progress: &mut Progress,
) -> Result<(), Error> {
    let (expected, found) = (hashes(source, progress).await?, hashes(target, progress).await?);
    match expected.iter().find(|(name, hash)| found.get(*name) != Some(hash)) {
        None => Ok(()),
        Some((name, _)) => Err(Error::Fatal(format!(
            "user {:?} has another password hash at the target; repeat each of the source's auth changes there \
             (not possible with etcd 3.4), or start from a new backup",
            String::from_utf8_lossy(name)
        ))),
    }
}

async fn hashes(cluster: &Cluster, progress: &mut Progress) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Error> {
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
    let users = file::bucket(snapshot, b"authUsers").map_err(|error| failed(&error))?;
    let hash =
        |user: &[u8]| User::decode(user).map(|user| user.password_hash).map_err(|error| failed(&error));
    users.into_iter().map(|(name, user)| Ok((name, hash(&user)?))).collect()
}
