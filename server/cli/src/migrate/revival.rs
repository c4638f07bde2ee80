//! Lifts the fence from an etcd that is to follow detcd, without letting a lease expire.
//!
//! The fence keeps etcd from revoking a lease whose time is up, and etcd does not renew such a lease. Only an empty log entry,
//! with which a leader begins its term, gives all leases their full TTL again.

use super::gate::{self, Claim};
use super::renewal;
use crate::remote::cluster::Cluster;
use crate::remote::error::Error;
use detcd_frontend::lease_schedule::LeaseSchedule;
use detcd_member::pb::{LeaseTimeToLiveResponse, MemberUpdateRequest};
use futures_util::future::join_all;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const ATTEMPTS_MAX: usize = 10;
const CONCURRENT_UPDATES: usize = 4;
const SETTLE_TIME: Duration = Duration::from_millis(300);
const SETTLE_ROUNDS_MAX: usize = 100;

/// `granted` is as for a `Follower`.
pub(super) async fn unfence(
    target: &Cluster,
    source: &Cluster,
    claim: Claim,
    granted: &mpsc::UnboundedSender<i64>,
) -> Result<(), Error> {
    if claim.superseded_fences(target).await?.is_empty() {
        return Ok(());
    }
    if gate::require(source, None).await?.member.take_over_urls.is_empty() {
        return Err(Error::Fatal(
            "the target is still fenced, and its clients may reach it; move it to private addresses, and run \
             `etcdctl alarm disarm` there"
                .to_owned(),
        ));
    }
    let mut attempts = 0;
    while let Some(lease) = shortest_lease(target).await?.filter(|lease| lease.ttl <= 0) {
        // TTLs are whole seconds. After this many attempts, only a negative one shows that a lease is overdue.
        if attempts == ATTEMPTS_MAX && lease.ttl == 0 {
            break;
        } else if attempts == ATTEMPTS_MAX {
            return Err(Error::Fatal(format!(
                "lease {:016x} of the target has run out while it was fenced; restart the target's members, which renews \
                 all leases, and run this again",
                lease.id
            )));
        }
        append_empty_entry(target).await?;
        // A renewal of an overdue lease hangs, and holds up the others.
        _ = granted.send(renewal::RECONNECT);
        attempts += 1;
    }
    if attempts > 0 {
        wait_for_revocations(target).await?;
    }
    renewal::renew_due(target, &mut LeaseSchedule::default()).await?;
    claim.unfence(target).await
}

async fn shortest_lease(target: &Cluster) -> Result<Option<LeaseTimeToLiveResponse>, Error> {
    let leases = target.times_to_live(target.lease_ids().await?).await?;
    Ok(leases.into_iter().min_by_key(|lease| lease.ttl))
}

/// Raft replaces a membership change with an empty entry while another one is pending. Unlike a change of leader, this works
/// with one member too. The change is to give a member the peer URLs that it has, and a replaced one gets no response.
async fn append_empty_entry(target: &Cluster) -> Result<(), Error> {
    let Some(member) = target.members().await?.members.into_iter().find(|member| !member.is_learner) else {
        return Ok(());
    };
    let request = MemberUpdateRequest { id: member.id, peer_ur_ls: member.peer_ur_ls };
    let update = async |_| target.membership().member_update(request.clone()).await;
    _ = timeout(SETTLE_TIME, join_all((0..CONCURRENT_UPDATES).map(update))).await;
    Ok(())
}

/// Revocations that etcd has already queued must still meet the fence.
async fn wait_for_revocations(target: &Cluster) -> Result<(), Error> {
    let mut last = target.status().await?.raft_index;
    for _ in 0..SETTLE_ROUNDS_MAX {
        sleep(SETTLE_TIME).await;
        if std::mem::replace(&mut last, target.status().await?.raft_index) == last {
            return Ok(());
        }
    }
    Err(Error::transient(
        "the fenced target keeps appending to its log; keep other clients away from it".to_owned(),
    ))
}
