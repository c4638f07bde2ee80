//! The commands in a log entry, and their encoding.
//!
//! An entry is a format byte followed by a batch of commands from the leader's queue: group commit puts many
//! commands in one entry instead of using many entries. Each command carries its ID, caller and kind. Any
//! value that depends on a member's flags (a TTL raised to the minimum, a generated lease ID) is fixed before
//! the command is proposed, because `apply` reads no flags. See docs/data-format.md for the layout.

mod auth;
mod decode;
mod encode;
mod etcd_size;
mod membership;
mod release;
#[cfg(test)]
mod tests;

use crate::ids::{CommandId, Grant, LeaseId};
use crate::membership::{ChangeRules, MemberAttributes, MembershipChange};
use crate::release::Release;
use crate::request::{Alarm, AuthChange, Authenticate, DeleteRangeRequest, PutRequest, RequestError, Txn};
use bytes::Bytes;

pub use crate::request::Caller;
pub(crate) use decode::decode_alarm;
pub use decode::{decode, decode_entry};
pub(crate) use encode::put_alarm;
pub use encode::{EntryBuilder, encode};
pub(crate) use etcd_size::etcd_size;
pub(crate) use membership::{decode_urls, put_urls};

/// The maximum nesting depth of a transaction, which bounds recursion on untrusted input. Each level uses one
/// operation of its parent's budget, so accepted client requests stay well below it.
pub const TXN_DEPTH_MAX: usize = 200;

/// The maximum size of a snapshot section, a backup page or a gRPC response that a reader accepts.
pub(crate) const UNIT_BYTES_MAX: usize = 2 << 30;

/// The maximum size of a command, regardless of `--max-request-bytes`. The margin below `UNIT_BYTES_MAX` is
/// for the data that precedes the value in a section, page or response.
#[doc(hidden)]
pub const COMMAND_BYTES_MAX: usize = UNIT_BYTES_MAX - (32 << 20);

/// A command with its ID and caller.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// Identifies the command and the member that created it. Internal commands, which a member proposes
    /// without a client, have number 0 and are idempotent.
    pub id: CommandId,
    /// The identity that the command is authorized against.
    pub caller: Caller,
    /// The operation to apply.
    pub command: Command,
}

/// An operation on the replicated state.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Write one key.
    Put(PutRequest),
    /// Delete a range of keys.
    DeleteRange(DeleteRangeRequest),
    /// Evaluate the compares, then execute one branch.
    Txn(Txn),
    /// Discard the history below this revision.
    Compact(i64),
    /// Create a lease, with the ID and TTL chosen by the member that received the request.
    LeaseGrant {
        /// The lease ID, which is never 0.
        id: LeaseId,
        /// The TTL in seconds.
        ttl_secs: i64,
    },
    /// Revoke a lease at a client's request.
    LeaseRevoke(LeaseId),
    /// Revoke expired leases, each in its own revision. Leases that no longer exist are skipped, even if
    /// their ID has been reused.
    LeaseExpire(Vec<Grant>),
    /// Checkpoint the remaining TTLs of leases, in seconds, so that the next leader does not restart them at
    /// the full TTL. `None` clears the checkpoint. Leases that no longer exist are skipped.
    LeaseRemaining(Vec<(Grant, Option<i64>)>),
    /// Raise an alarm.
    AlarmActivate(Alarm),
    /// Disarm an alarm.
    AlarmDeactivate(Alarm),
    /// Publish a member's attributes.
    Attributes(MemberAttributes),
    /// Change the membership. It gets its own entry, of kind `Membership`, because Raft must recognize it.
    Membership(MembershipChange, ChangeRules),
    /// The leader rejected a membership change based on leader-local state. The rejection is logged so that
    /// it is reported exactly once, by one leader.
    MembershipRefused(LeaderRefusal),
    /// Enable, carry out or cancel a downgrade to an earlier release.
    Downgrade(DowngradeStep),
    /// Change users, roles or permissions.
    Auth(AuthChange),
    /// Register an auth token on every member.
    Authenticate(Authenticate),
}

/// A step of a downgrade. See `state::release` for the protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DowngradeStep {
    /// An operator requests a downgrade to this release.
    Enable(Release),
    /// The leader lowers the cluster version to this release, after it has switched to that release's format.
    Lower(Release),
    /// An operator cancels the downgrade.
    Cancel,
}

/// An encoded command, with the properties that are needed without decoding it.
#[derive(Clone, Debug)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    /// Whether the command is a membership change, which needs its own entry.
    pub(crate) changes_members: bool,
    /// Whether the leader may have to evaluate the command's compares before proposing it.
    pub(crate) may_be_costly: bool,
}

impl Encoded {
    /// Wraps `bytes`, which must be the encoding of `command`.
    pub(crate) fn new(bytes: Bytes, command: &Command) -> Encoded {
        Encoded { bytes, changes_members: matches!(command, Command::Membership(..)), may_be_costly: false }
    }
}

/// Why the leader rejected a membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderRefusal {
    /// Too few members are healthy.
    Unhealthy,
    /// The learner is too far behind.
    LearnerNotReady,
}

impl From<LeaderRefusal> for RequestError {
    fn from(refusal: LeaderRefusal) -> RequestError {
        match refusal {
            LeaderRefusal::Unhealthy => RequestError::Unhealthy,
            LeaderRefusal::LearnerNotReady => RequestError::LearnerNotReady,
        }
    }
}

pub use crate::released::command::*;

impl Command {
    /// Whether the command changes keys or leases.
    pub(crate) fn changes_data(&self) -> bool {
        match self {
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::Compact(_)
            | Command::LeaseGrant { .. }
            | Command::LeaseRevoke(_)
            | Command::LeaseExpire(_)
            | Command::LeaseRemaining(_) => true,
            Command::AlarmActivate(_)
            | Command::AlarmDeactivate(_)
            | Command::Attributes(_)
            | Command::Membership(..)
            | Command::MembershipRefused(_)
            | Command::Downgrade(_)
            | Command::Auth(_)
            | Command::Authenticate(_) => false,
        }
    }
}
