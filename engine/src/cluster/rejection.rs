//! Why a membership change fails with `etcdserver: unhealthy cluster`. That text is part of the API, so the
//! member that rejects the change logs the cause.

use crate::ids::MemberId;

/// The reason for rejecting a membership change. Its message includes any remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "each has its message")]
#[non_exhaustive]
pub enum Rejection {
    #[error("the cluster already has a witness; replace or remove that one")]
    SecondWitness,
    #[error("not every member is known to support witnesses; start or upgrade the others")]
    WitnessUnsupported,
    // Released versions of `detcd ctl` retry on "may still be running".
    #[error("member {0} may still be running: the leader has not confirmed two election timeouts of silence")]
    NotSilent(MemberId),
    #[error(
        "member {0} may still be running: a leader of an earlier release cannot tell; upgrade it or run `move-leader`"
    )]
    OldLeader(MemberId),
    #[error("member {0} was removed, and cannot be replaced; use `member add`")]
    AlreadyRemoved(MemberId),
    #[error("the working voters would not be a quorum afterwards; start or remove the failed members first")]
    NoQuorum,
    #[error("no other data member can take over from this leader; start one, and let it catch up")]
    NoSuccessor,
}
