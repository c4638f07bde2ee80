//! Elections: the first candidate in the queue is the leader, and its key holds the proclaimed value.

use super::claim::{Acquired, Claim, claim, grant};
use super::queue::{Queue, QueueEntry};
use super::{Refusal, ask};
use crate::handle::MemberHandle;
use bytes::Bytes;
use detcd_engine::request::{LeaseId, RecordRef, Reply};

/// Identifies a leadership, as returned to its holder.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The leader's key.
    pub key: Bytes,
    /// The key's create revision. A different one means a different leadership.
    pub create_revision: i64,
    /// The leader's lease.
    pub lease: LeaseId,
}

/// Waits until the candidate is the leader. Dropping the future withdraws the candidacy.
///
/// # Errors
/// Fails if the candidate's key is deleted before it is elected, or if a request is rejected. The candidacy
/// is then withdrawn.
pub async fn campaign(
    member: &MemberHandle,
    name: Bytes,
    lease: LeaseId,
    value: Bytes,
) -> Result<Acquired, Refusal> {
    claim(member, Claim { name, lease, value: Some(value), if_lost: Refusal::NotLeader }).await
}

/// Updates the leader's value. As in etcd, grants a lease if the leadership has none.
///
/// # Errors
/// `NotLeader` if the leadership has ended, or the error of a rejected request.
pub async fn proclaim(
    member: &MemberHandle,
    leadership: Leadership,
    value: Bytes,
) -> Result<Reply<()>, Refusal> {
    let Leadership { key, create_revision, lease } = leadership;
    let lease = match lease {
        LeaseId(0) => grant(member).await?.id,
        lease => lease,
    };
    QueueEntry { key, create_revision }.put(member, value, lease).await?.ok_or(Refusal::NotLeader)
}

/// Ends a leadership. Does nothing if it has already ended.
///
/// # Errors
/// Fails if the request is rejected.
pub async fn resign(member: &MemberHandle, leadership: Leadership) -> Result<Reply<()>, Refusal> {
    let Leadership { key, create_revision, .. } = leadership;
    Ok(QueueEntry { key, create_revision }.leave(member).await?)
}

/// The leader's key.
///
/// # Errors
/// `NoLeader` if the election has no leader, or the error of a rejected request.
pub async fn leader(member: &MemberHandle, name: &[u8]) -> Result<Reply<RecordRef>, Refusal> {
    let Reply { revision, term, response } = ask(member, Queue::of(name).first()).await?;
    let record = response.kvs.into_iter().next().ok_or(Refusal::NoLeader)?;
    Ok(Reply { revision, term, response: record })
}
