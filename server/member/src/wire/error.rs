//! Maps each request error to its gRPC status code. The message is the error's own text, which clients
//! compare byte for byte.

use detcd_engine::request::RequestError;
use tonic::{Code, Status};

/// etcd's gRPC code for an error (docs/etcd-notes.md#errors).
///
/// Some errors map to `Unknown`, because etcd's server sends them without a code
/// (docs/etcd-notes.md#errors-without-a-code). Clients match on the text, and any that match on the code
/// expect `Unknown`.
pub fn code(error: RequestError) -> Code {
    use RequestError as E;
    match error {
        E::EmptyKey | E::KeyNotFound | E::ValueProvided | E::LeaseProvided => Code::InvalidArgument,
        E::TooManyOps | E::TooManyKeysCompared | E::DuplicateKey => Code::InvalidArgument,
        E::InvalidSortOption | E::InvalidClientApiVersion | E::RequestTooLarge => Code::InvalidArgument,
        E::Compacted | E::FutureRevision | E::LeaseTtlTooLarge => Code::OutOfRange,
        E::NoSpace => Code::ResourceExhausted,
        E::LeaseNotFound => Code::NotFound,
        E::LeaseExists | E::NotLeader => Code::FailedPrecondition,
        E::NoLeader | E::Stopped => Code::Unavailable,
        E::Timeout | E::TimeoutLeaderFailed | E::TimeoutConnectionLost => Code::Unavailable,
        E::Corrupt => Code::DataLoss,
        E::TooManyRequests | E::UnknownMethod => Code::Unknown,
        E::RootUserNotExist | E::RootRoleNotExist | E::AuthNotEnabled => Code::FailedPrecondition,
        E::UserExists | E::UserNotFound | E::RoleExists | E::RoleNotFound => Code::FailedPrecondition,
        E::RoleNotGranted | E::PermissionNotGranted => Code::FailedPrecondition,
        E::UserEmpty | E::RoleEmpty | E::AuthFailed | E::PermissionNotGiven => Code::InvalidArgument,
        E::InvalidAuthMgmt | E::AuthOldRevision => Code::InvalidArgument,
        E::PermissionDenied => Code::PermissionDenied,
        E::InvalidAuthToken => Code::Unauthenticated,
        E::MemberExists | E::PeerUrlExists | E::MemberNotLearner => Code::FailedPrecondition,
        E::LearnerNotReady | E::TooManyLearners => Code::FailedPrecondition,
        E::NotSupportedForLearner | E::BadLeaderTransferee => Code::FailedPrecondition,
        E::MemberBadUrls | E::WrongDowngradeFormat | E::InvalidDowngradeTarget => Code::InvalidArgument,
        E::DowngradeInProcess => Code::FailedPrecondition,
        E::MemberNotFound => Code::NotFound,
        E::Unhealthy => Code::Unavailable,
        E::NotEnoughStarted | E::LeaderTransferTimeout => Code::Unknown,
        E::NoPasswordUser | E::PasswordTooLong | E::VerifyOnly => Code::Unknown,
    }
}

/// Converts an error to the gRPC status that the client receives.
pub fn status(error: RequestError) -> Status {
    Status::new(code(error), error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The auth-related rows of the table below.
    fn of_users() -> Vec<(RequestError, Code, &'static str)> {
        use Code::*;
        use RequestError as E;
        vec![
            (E::RootUserNotExist, FailedPrecondition, "etcdserver: root user does not exist"),
            (E::RootRoleNotExist, FailedPrecondition, "etcdserver: root user does not have root role"),
            (E::UserExists, FailedPrecondition, "etcdserver: user name already exists"),
            (E::UserEmpty, InvalidArgument, "etcdserver: user name is empty"),
            (E::UserNotFound, FailedPrecondition, "etcdserver: user name not found"),
            (E::RoleExists, FailedPrecondition, "etcdserver: role name already exists"),
            (E::RoleNotFound, FailedPrecondition, "etcdserver: role name not found"),
            (E::RoleEmpty, InvalidArgument, "etcdserver: role name is empty"),
            (
                E::AuthFailed,
                InvalidArgument,
                "etcdserver: authentication failed, invalid user ID or password",
            ),
            (E::PermissionNotGiven, InvalidArgument, "etcdserver: permission not given"),
            (E::PermissionDenied, PermissionDenied, "etcdserver: permission denied"),
            (E::RoleNotGranted, FailedPrecondition, "etcdserver: role is not granted to the user"),
            (
                E::PermissionNotGranted,
                FailedPrecondition,
                "etcdserver: permission is not granted to the role",
            ),
            (E::AuthNotEnabled, FailedPrecondition, "etcdserver: authentication is not enabled"),
            (E::InvalidAuthToken, Unauthenticated, "etcdserver: invalid auth token"),
            (E::InvalidAuthMgmt, InvalidArgument, "etcdserver: invalid auth management"),
            (E::AuthOldRevision, InvalidArgument, "etcdserver: revision of auth store is old"),
            (
                E::NoPasswordUser,
                Unknown,
                "auth: authentication failed, password was given for no password user",
            ),
            (E::VerifyOnly, Unknown, "auth: token signing attempted with verify-only key"),
            (E::PasswordTooLong, Unknown, "bcrypt: password length exceeds 72 bytes"),
        ]
    }

    /// The membership-related rows of the table below.
    fn of_members() -> Vec<(RequestError, Code, &'static str)> {
        use Code::*;
        use RequestError as E;
        vec![
            (E::MemberExists, FailedPrecondition, "etcdserver: member ID already exist"),
            (E::PeerUrlExists, FailedPrecondition, "etcdserver: Peer URLs already exists"),
            (
                E::NotEnoughStarted,
                Unknown,
                "etcdserver: re-configuration failed due to not enough started members",
            ),
            (E::MemberBadUrls, InvalidArgument, "etcdserver: given member URLs are invalid"),
            (E::MemberNotFound, NotFound, "etcdserver: member not found"),
            (E::MemberNotLearner, FailedPrecondition, "etcdserver: can only promote a learner member"),
            (
                E::LearnerNotReady,
                FailedPrecondition,
                "etcdserver: can only promote a learner member which is in sync with leader",
            ),
            (E::TooManyLearners, FailedPrecondition, "etcdserver: too many learner members in cluster"),
            (E::Unhealthy, Unavailable, "etcdserver: unhealthy cluster"),
            (E::NotSupportedForLearner, FailedPrecondition, "etcdserver: rpc not supported for learner"),
            (E::BadLeaderTransferee, FailedPrecondition, "etcdserver: bad leader transferee"),
            (
                E::LeaderTransferTimeout,
                Unknown,
                "etcdserver: request timed out, leader transfer took too long",
            ),
        ]
    }

    /// The table of docs/etcd-notes.md#errors.
    #[test]
    fn every_error_has_etcd_code_and_text() {
        use Code::*;
        use RequestError as E;
        let table = [
            (E::EmptyKey, InvalidArgument, "etcdserver: key is not provided"),
            (E::KeyNotFound, InvalidArgument, "etcdserver: key not found"),
            (E::ValueProvided, InvalidArgument, "etcdserver: value is provided"),
            (E::LeaseProvided, InvalidArgument, "etcdserver: lease is provided"),
            (E::TooManyOps, InvalidArgument, "etcdserver: too many operations in txn request"),
            // Specific to detcd: etcd compares any number of keys.
            (E::TooManyKeysCompared, InvalidArgument, "etcdserver: too many keys compared in txn request"),
            (E::DuplicateKey, InvalidArgument, "etcdserver: duplicate key given in txn request"),
            (E::InvalidSortOption, InvalidArgument, "etcdserver: invalid sort option"),
            (E::InvalidClientApiVersion, InvalidArgument, "etcdserver: invalid client api version"),
            (E::Compacted, OutOfRange, "etcdserver: mvcc: required revision has been compacted"),
            (E::FutureRevision, OutOfRange, "etcdserver: mvcc: required revision is a future revision"),
            (E::NoSpace, ResourceExhausted, "etcdserver: mvcc: database space exceeded"),
            (E::LeaseNotFound, NotFound, "etcdserver: requested lease not found"),
            (E::LeaseExists, FailedPrecondition, "etcdserver: lease already exists"),
            (E::LeaseTtlTooLarge, OutOfRange, "etcdserver: too large lease TTL"),
            (E::RequestTooLarge, InvalidArgument, "etcdserver: request is too large"),
            (E::TooManyRequests, Unknown, "etcdserver: too many requests"),
            (E::NoLeader, Unavailable, "etcdserver: no leader"),
            (E::NotLeader, FailedPrecondition, "etcdserver: not leader"),
            (E::Stopped, Unavailable, "etcdserver: server stopped"),
            (E::Timeout, Unavailable, "etcdserver: request timed out"),
            (
                E::TimeoutLeaderFailed,
                Unavailable,
                "etcdserver: request timed out, possibly due to previous leader failure",
            ),
            (
                E::TimeoutConnectionLost,
                Unavailable,
                "etcdserver: request timed out, possibly due to connection lost",
            ),
            (E::Corrupt, DataLoss, "etcdserver: corrupt cluster"),
            (E::WrongDowngradeFormat, InvalidArgument, "etcdserver: wrong downgrade target version format"),
            (E::InvalidDowngradeTarget, InvalidArgument, "etcdserver: invalid downgrade target version"),
            (
                E::DowngradeInProcess,
                FailedPrecondition,
                "etcdserver: cluster has a downgrade job in progress",
            ),
            (E::UnknownMethod, Unknown, "etcdserver: unknown method"),
        ];
        let others = [of_users(), of_members()].concat();
        assert_eq!(table.len() + others.len(), E::ALL.len(), "each is in a table");
        for (error, code, text) in table.into_iter().chain(others) {
            let status = status(error);
            assert_eq!((status.code(), status.message()), (code, text), "{error:?}");
        }
    }
}
