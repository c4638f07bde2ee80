//! Locks: the first claim in the queue holds the lock until its key is deleted.

use super::claim::{Acquired, Claim, claim};
use super::{Refusal, ask};
use crate::handle::MemberHandle;
use bytes::Bytes;
use detcd_engine::key_range::KeyRange;
use detcd_engine::request::{DeleteRangeRequest, LeaseId, Reply, RequestError};

/// Acquires the named lock with a lease, waiting indefinitely. Dropping the future withdraws the claim.
///
/// # Errors
/// Fails if the claim's key is deleted before the lock is free, or if a request is rejected. The claim is
/// then withdrawn.
pub async fn lock(member: &MemberHandle, name: Bytes, lease: LeaseId) -> Result<Acquired, Refusal> {
    claim(member, Claim { name, lease, value: None, if_lost: Refusal::SessionExpired }).await
}

/// Releases a lock by deleting its key. A missing key is not an error.
///
/// # Errors
/// Fails if the key is empty or the request is rejected.
pub async fn unlock(member: &MemberHandle, key: Bytes) -> Result<Reply<()>, Refusal> {
    if key.is_empty() {
        return Err(RequestError::EmptyKey.into());
    }
    let delete = DeleteRangeRequest { range: KeyRange::One(key), prev_kv: false };
    let Reply { revision, term, .. } = ask(member, delete).await?;
    Ok(Reply { revision, term, response: () })
}
