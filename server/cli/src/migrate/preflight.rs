//! Read-only checks that come before the first write to the target.

use super::verify::{self, Keys};
use crate::remote::cluster::{Cluster, Endpoints};
use crate::remote::error::{Error, START_OVER};
use crate::remote::feed;
use crate::remote::progress::Progress;
use serde_json::Value;

/// A cluster is always equal to itself. A restored one can have the same ID, but then it has its own raft log.
pub(super) async fn check_distinct(source: &Cluster, target: &Cluster) -> Result<(), Error> {
    let position = async |cluster: &Cluster| {
        cluster.revision().await?;
        let status = cluster.status().await?;
        Ok::<_, Error>((status.header.unwrap_or_default().cluster_id, status.raft_term, status.raft_index))
    };
    let (before, between, after) =
        (position(source).await?, position(target).await?, position(source).await?);
    if (before..=after).contains(&between) {
        let id = before.0;
        return Err(Error::Fatal(format!(
            "--from and --to are the same cluster ({id:x}); if they are not, \
             restore the target with a different --initial-cluster-token"
        )));
    }
    Ok(())
}

/// etcd 3.4 and 3.5 can have a v2 store, which neither a backup nor the v3 API exposes.
pub(super) async fn warn_of_v2_keys(
    endpoints: &Endpoints,
    source: &Cluster,
    progress: &Progress,
) -> Result<(), Error> {
    let version = source.status().await?.version;
    if (version.starts_with("3.4.") || version.starts_with("3.5."))
        && let Some(body) = endpoints.get(&source.url, "/v2/keys").await
        && serde_json::from_slice::<Value>(&body).is_ok_and(|root| root["node"]["nodes"][0].is_object())
    {
        progress.say("warning: the source has v2 keys, which are neither migrated nor compared; copy them to v3 if they are in use");
    }
    Ok(())
}

/// Checks that the target is what the source was at the target's revision. Returns that revision and a summary.
pub(super) async fn check_prefix(
    source: &Cluster,
    target: &Cluster,
    progress: &mut Progress,
) -> Result<(i64, String), Error> {
    let (revision, newest) = (target.revision().await?, source.revision().await?);
    let positions = format!("the target is at revision {revision}, the source at {newest}");
    let common = revision.min(newest);
    let oldest = source.oldest_revision(common).await?;
    if oldest > common {
        return Err(feed::compacted(oldest));
    }
    let equal = match verify::compare_keys((source, common), (target, revision), progress).await? {
        Keys::Different(difference) => {
            let problem = if revision > newest {
                positions
            } else {
                format!("at revision {revision} the target's keys differ from the source's")
            };
            return Err(Error::Fatal(format!("{problem}: {}", difference.with_remedy())));
        }
        _ if revision > newest => return Err(Error::Fatal(format!("{positions}; {START_OVER}"))),
        Keys::EqualHash(_) => "their histories match up to the target's revision",
        Keys::Equal => "their keys match at the target's revision",
    };
    Ok((revision, format!("{positions}; {equal}")))
}
