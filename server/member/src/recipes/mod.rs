//! etcd's lock and election recipes, run by a member on behalf of its clients.
//!
//! ```text
//!    lock ──┐
//!           ├─ claim ── queue        observe
//! election ─┴───────────┘
//! ```
//!
//! Recipes use only operations and information available to any client, and hold no state that others rely
//! on. Both build on `queue`: keys under a prefix, each attached to its waiter's lease, where the oldest key
//! holds the lock or leadership. `claim` manages one queue entry from request to response.

mod claim;
mod election;
mod lock;
mod observe;
mod queue;

use crate::handle::MemberHandle;
use detcd_engine::request::{Call, Reply, RequestError};
use detcd_engine::watch::WatchRefusal;

pub use claim::Acquired;
pub use election::{Leadership, campaign, leader, proclaim, resign};
pub use lock::{lock, unlock};
pub use observe::Observer;

/// The error of a recipe. The messages are etcd's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The member rejected one of the recipe's requests.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The claim's key expired with its lease, or was deleted, before the lock was free.
    #[error("mutex: session is expired")]
    SessionExpired,
    /// The leadership has ended, or the candidate's key expired with its lease.
    #[error("election: not leader")]
    NotLeader,
    /// The election has no leader.
    #[error("election: no leader")]
    NoLeader,
    /// The request does not specify a leadership.
    #[error("\"leader\" field must be provided")]
    LeaderMissing,
}

/// Converts the rejection of a recipe's watch, which means that the caller is not, or is no longer,
/// authorized.
fn refused(reason: WatchRefusal) -> RequestError {
    match reason {
        WatchRefusal::InvalidAuthToken => RequestError::InvalidAuthToken,
        WatchRefusal::AuthOldRevision => RequestError::AuthOldRevision,
        WatchRefusal::UserEmpty => RequestError::UserEmpty,
        WatchRefusal::PermissionDenied => RequestError::PermissionDenied,
        WatchRefusal::EmptyRange | WatchRefusal::DuplicateId | WatchRefusal::Compacted => {
            unreachable!("no recipe asks for such a watch: {reason}")
        }
    }
}

async fn ask<C: Call>(member: &MemberHandle, call: C) -> Result<Reply<C::Response>, RequestError> {
    member.request(call.into_request(), false).await.map(Reply::to::<C>)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::error::code;

    #[test]
    fn watch_refusal_maps_to_matching_request_error() {
        let about_its_caller =
            WatchRefusal::ALL.iter().filter(|reason| reason.to_string().starts_with("rpc"));
        for reason in about_its_caller {
            let error = refused(*reason);
            let told = format!("rpc error: code = {:?} desc = {error}", code(error));
            assert_eq!(reason.to_string(), told);
        }
    }
}
