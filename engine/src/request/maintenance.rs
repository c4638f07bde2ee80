//! Alarms (docs/etcd-notes.md#alarms) and downgrades. Status is read from `Engine::status` rather than
//! requested.

use crate::ids::MemberId;
use crate::release::Release;

/// etcd's `AlarmType` without NONE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// The state exceeds the quota. Commands that grow it are rejected.
    NoSpace,
    /// The members' states differ. Commands that touch keys or leases are rejected.
    Corrupt,
}

/// One alarm of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The kind of alarm.
    pub kind: AlarmKind,
    /// The member that it concerns.
    pub member: MemberId,
}

/// A request to list, raise or disarm alarms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlarmRequest {
    /// All alarms, or those of a kind.
    List(Option<AlarmKind>),
    /// Raise an alarm, through the log.
    Activate(Alarm),
    /// Disarm an alarm, through the log. The response is an empty list if the alarm was not active.
    Deactivate(Alarm),
}

/// Manages a rolling downgrade to the previous release (`state::release`). The response is the cluster
/// version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DowngradeRequest {
    /// Check whether a downgrade to this release would be accepted.
    Validate(Release),
    /// Start a downgrade, which allows members of this release to take part.
    Enable(Release),
    /// Cancel the downgrade.
    Cancel,
}
