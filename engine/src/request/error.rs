//! The errors that a client can receive. The messages match etcd's exactly, because clients compare them
//! (docs/etcd-notes.md#errors).
//!
//! `server/wire/error.rs` assigns their gRPC codes. An error from `apply` is part of the replicated outcome,
//! and is the same on every member.

use crate::mvcc::RevisionError;

/// Defines an enum together with a list of all its variants, so that the list cannot go stale.
macro_rules! listed {
    ($(#[$of_the_enum:meta])* pub enum $name:ident { $($(#[$of_it:meta])* $variant:ident,)* }) => {
        $(#[$of_the_enum])*
        pub enum $name { $($(#[$of_it])* $variant,)* }

        impl $name {
            /// All variants, in declaration order.
            pub const ALL: &[$name] = &[$($name::$variant),*];
        }
    };
}

listed! {
    /// The reason why a request was rejected or its outcome is unknown.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
    pub enum RequestError {
        /// A KV request, or an operation or compare of a txn, without a key. Retrying does not help.
        #[error("etcdserver: key is not provided")]
        EmptyKey,
        /// `ignore_value` or `ignore_lease` on a key that does not exist, or an empty txn operation.
        #[error("etcdserver: key not found")]
        KeyNotFound,
        /// `ignore_value` together with a value.
        #[error("etcdserver: value is provided")]
        ValueProvided,
        /// `ignore_lease` together with a lease.
        #[error("etcdserver: lease is provided")]
        LeaseProvided,
        /// A list of a txn is longer than `--max-txn-ops`, or a nested list exceeds the budget that its
        /// parent left.
        #[error("etcdserver: too many operations in txn request")]
        TooManyOps,
        /// Two puts of one key, or a put inside a deleted range, on one path through a txn.
        #[error("etcdserver: duplicate key given in txn request")]
        DuplicateKey,
        /// The compares of a write transaction visit too many keys (`txn::COMPARE_LOOKS_MAX`). etcd has no
        /// such error.
        #[error("etcdserver: too many keys compared in txn request")]
        TooManyKeysCompared,
        /// An unsupported sort order or target.
        #[error("etcdserver: invalid sort option")]
        InvalidSortOption,
        /// The `client-api-version` metadata is not UTF-8.
        #[error("etcdserver: invalid client api version")]
        InvalidClientApiVersion,
        /// A read or a compaction below the compacted revision.
        #[error("etcdserver: mvcc: required revision has been compacted")]
        Compacted,
        /// A read or a compaction above the current revision.
        #[error("etcdserver: mvcc: required revision is a future revision")]
        FutureRevision,
        /// The NOSPACE alarm is active. Puts and lease grants are rejected until it is disarmed.
        #[error("etcdserver: mvcc: database space exceeded")]
        NoSpace,
        /// No lease has this ID.
        #[error("etcdserver: requested lease not found")]
        LeaseNotFound,
        /// A lease with this ID already exists.
        #[error("etcdserver: lease already exists")]
        LeaseExists,
        /// A TTL above 9,000,000,000 s.
        #[error("etcdserver: too large lease TTL")]
        LeaseTtlTooLarge,
        /// The encoded request is larger than `--max-request-bytes`.
        #[error("etcdserver: request is too large")]
        RequestTooLarge,
        /// Too many commands are waiting to be applied or proposed. The client should retry later.
        #[error("etcdserver: too many requests")]
        TooManyRequests,
        /// There is no leader, and the client required one (`hasleader`).
        #[error("etcdserver: no leader")]
        NoLeader,
        /// The request must be sent to the leader.
        #[error("etcdserver: not leader")]
        NotLeader,
        /// The member is stopping.
        #[error("etcdserver: server stopped")]
        Stopped,
        /// The request timed out. The command may still be applied.
        #[error("etcdserver: request timed out")]
        Timeout,
        /// Like `Timeout`, but a leader was lost while the request waited.
        #[error("etcdserver: request timed out, possibly due to previous leader failure")]
        TimeoutLeaderFailed,
        /// Like `Timeout`, but this follower has lost contact with its leader.
        #[error("etcdserver: request timed out, possibly due to connection lost")]
        TimeoutConnectionLost,
        /// The CORRUPT alarm is raised.
        #[error("etcdserver: corrupt cluster")]
        Corrupt,
        /// A new member's ID is taken, because the same URLs were added in the same second.
        #[error("etcdserver: member ID already exist")]
        MemberExists,
        /// A new or updated member has a peer URL that another member uses.
        #[error("etcdserver: Peer URLs already exists")]
        PeerUrlExists,
        /// After the change, too few members would have started to form a quorum.
        #[error("etcdserver: re-configuration failed due to not enough started members")]
        NotEnoughStarted,
        /// A new member has no peer URLs, or an invalid one.
        #[error("etcdserver: given member URLs are invalid")]
        MemberBadUrls,
        /// The member does not exist or was removed.
        #[error("etcdserver: member not found")]
        MemberNotFound,
        /// Only a learner can be promoted.
        #[error("etcdserver: can only promote a learner member")]
        MemberNotLearner,
        /// The learner has not caught up with the leader's log.
        #[error("etcdserver: can only promote a learner member which is in sync with leader")]
        LearnerNotReady,
        /// The cluster already has `--max-learners` learners.
        #[error("etcdserver: too many learner members in cluster")]
        TooManyLearners,
        /// After the change, the leader would be in contact with too few members to form a quorum.
        #[error("etcdserver: unhealthy cluster")]
        Unhealthy,
        /// Learners do not serve this request.
        #[error("etcdserver: rpc not supported for learner")]
        NotSupportedForLearner,
        /// The target of a leadership transfer is a learner or is not a member.
        #[error("etcdserver: bad leader transferee")]
        BadLeaderTransferee,
        /// The leadership transfer did not finish in time.
        #[error("etcdserver: request timed out, leader transfer took too long")]
        LeaderTransferTimeout,
        /// The downgrade target is not a valid version.
        #[error("etcdserver: wrong downgrade target version format")]
        WrongDowngradeFormat,
        /// The downgrade target is not exactly one minor version lower.
        #[error("etcdserver: invalid downgrade target version")]
        InvalidDowngradeTarget,
        /// A downgrade is already in progress.
        #[error("etcdserver: cluster has a downgrade job in progress")]
        DowngradeInProcess,
        /// An alarm or downgrade request with an unsupported action.
        #[error("etcdserver: unknown method")]
        UnknownMethod,
        /// `auth enable` without a user `root`.
        #[error("etcdserver: root user does not exist")]
        RootUserNotExist,
        /// `auth enable` while user `root` lacks role `root`.
        #[error("etcdserver: root user does not have root role")]
        RootRoleNotExist,
        /// A user with this name already exists.
        #[error("etcdserver: user name already exists")]
        UserExists,
        /// The user name is empty, or auth is enabled and the caller is anonymous.
        #[error("etcdserver: user name is empty")]
        UserEmpty,
        /// No user has this name.
        #[error("etcdserver: user name not found")]
        UserNotFound,
        /// A role with this name already exists.
        #[error("etcdserver: role name already exists")]
        RoleExists,
        /// No role has this name.
        #[error("etcdserver: role name not found")]
        RoleNotFound,
        /// The role name is empty.
        #[error("etcdserver: role name is empty")]
        RoleEmpty,
        /// A login with an unknown user or a wrong password.
        #[error("etcdserver: authentication failed, invalid user ID or password")]
        AuthFailed,
        /// A request to grant a permission contains none.
        #[error("etcdserver: permission not given")]
        PermissionNotGiven,
        /// Auth is enabled, and the caller lacks the required permission.
        #[error("etcdserver: permission denied")]
        PermissionDenied,
        /// The user does not have the role to revoke.
        #[error("etcdserver: role is not granted to the user")]
        RoleNotGranted,
        /// The role does not have the permission to revoke.
        #[error("etcdserver: permission is not granted to the role")]
        PermissionNotGranted,
        /// A login while auth is disabled.
        #[error("etcdserver: authentication is not enabled")]
        AuthNotEnabled,
        /// The token is unknown to this member, has expired, or has an invalid signature.
        #[error("etcdserver: invalid auth token")]
        InvalidAuthToken,
        /// The change would leave no administrator, or a permission has an invalid range.
        #[error("etcdserver: invalid auth management")]
        InvalidAuthMgmt,
        /// Users, roles or permissions have changed since the caller authenticated. It should authenticate
        /// again.
        #[error("etcdserver: revision of auth store is old")]
        AuthOldRevision,
        /// A password login for a user that has no password.
        #[error("auth: authentication failed, password was given for no password user")]
        NoPasswordUser,
        /// A login at a member that has no key for signing tokens.
        #[error("auth: token signing attempted with verify-only key")]
        VerifyOnly,
        /// The password exceeds bcrypt's length limit.
        #[error("bcrypt: password length exceeds 72 bytes")]
        PasswordTooLong,
    }
}

impl From<RevisionError> for RequestError {
    fn from(error: RevisionError) -> RequestError {
        match error {
            RevisionError::Compacted => RequestError::Compacted,
            RevisionError::Future => RequestError::FutureRevision,
        }
    }
}
