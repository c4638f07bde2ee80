//! What a log entry asks the state to do, and the bytes it is written as.
//!
//! An entry is a format byte and many commands, drained from the queue of whoever leads: group commit is many
//! commands in one entry, not many entries. Each command carries its id, its caller and its kind.
//! Whatever depends on a member's flags (a raised TTL, a chosen lease id) is already decided in it: `apply` reads no
//! flag. The layout is drawn in docs/data-format.md.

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

/// Transactions nest at most so deep. Each level needs an operation of its parent's budget, so that no accepted
/// client request comes near it; it bounds the recursion that bytes from outside can cause.
pub const TXN_DEPTH_MAX: usize = 200;

/// The largest unit that a reader accepts: a section of a snapshot, a page of a backup, or a gRPC response.
pub(crate) const UNIT_BYTES_MAX: usize = 2 << 30;

/// The largest command, whatever `--max-request-bytes` says. The margin is for what precedes its value in a unit.
#[doc(hidden)]
pub const COMMAND_BYTES_MAX: usize = UNIT_BYTES_MAX - (32 << 20);

/// A command and where it came from.
#[derive(Clone, Debug, PartialEq)]
pub struct Proposal {
    /// Which command of which member; number 0 for what a member proposes of its own accord. Those commands do
    /// nothing when they come twice.
    pub id: CommandId,
    /// On whose behalf.
    pub caller: Caller,
    /// What to do.
    pub command: Command,
}

/// What the state can be asked to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Command {
    /// Write one key.
    Put(PutRequest),
    /// Delete a range of keys.
    DeleteRange(DeleteRangeRequest),
    /// Compare, then one branch.
    Txn(Txn),
    /// Forget history below this revision.
    Compact(i64),
    /// Create a lease; id and TTL as decided by the receiving member.
    LeaseGrant {
        /// Never 0.
        id: LeaseId,
        /// Seconds.
        ttl_secs: i64,
    },
    /// End a lease because a client asked for it.
    LeaseRevoke(LeaseId),
    /// End leases whose time is up, each in a revision of its own. Those that are gone already are passed over, also
    /// where another lease has their id by then.
    LeaseExpire(Vec<Grant>),
    /// Note the time that leases have left (seconds), so that the next leader does not give them all of it again;
    /// `None` clears the note. Those that are gone already are passed over.
    LeaseRemaining(Vec<(Grant, Option<i64>)>),
    /// Raise an alarm.
    AlarmActivate(Alarm),
    /// Disarm it.
    AlarmDeactivate(Alarm),
    /// A member says who it is.
    Attributes(MemberAttributes),
    /// Change who is in the cluster. It has an entry of its own, of kind `Membership`: raft must know of it.
    Membership(MembershipChange, ChangeRules),
    /// The leader did not propose a change, for a reason that only it can know. Told through the log, so that it is
    /// told once, and by one leader.
    MembershipRefused(LeaderRefusal),
    /// Go back to an earlier release, or not after all.
    Downgrade(DowngradeStep),
    /// Change users, roles or permissions.
    Auth(AuthChange),
    /// Tell every member of a token.
    Authenticate(Authenticate),
}

/// What the steps are for stands in `state::release`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DowngradeStep {
    /// An operator's wish.
    Enable(Release),
    /// A leader has done what it must before the version is this.
    Lower(Release),
    /// An operator's wish.
    Cancel,
}

/// A command's bytes, and what must be known of them before they are read again.
#[derive(Clone, Debug)]
pub(crate) struct Encoded {
    pub(crate) bytes: Bytes,
    /// It needs an entry of its own.
    pub(crate) changes_members: bool,
    /// The leader may have to evaluate its compares before it proposes it.
    pub(crate) may_be_costly: bool,
}

impl Encoded {
    /// `bytes` are this command's.
    pub(crate) fn new(bytes: Bytes, command: &Command) -> Encoded {
        Encoded { bytes, changes_members: matches!(command, Command::Membership(..)), may_be_costly: false }
    }
}

/// Why a leader does not propose a change of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderRefusal {
    /// It hears too few of them.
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
    /// Whether it changes keys or leases.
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
