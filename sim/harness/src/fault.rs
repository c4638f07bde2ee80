//! The faults that a simulation injects.

use std::fmt;
use std::time::Duration;

/// A class of random faults. Each is named after the constructor of [`Fault`] that describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FaultKind {
    /// [`Fault::crash`].
    Crash,
    /// [`Fault::pause`].
    Pause,
    /// [`Fault::isolate`].
    Isolate,
    /// [`Fault::partition`].
    Partition,
    /// [`Fault::clock_rate`] and [`Fault::clock_jump`].
    ClockSkew,
    /// [`Fault::compact`].
    Compact,
}

impl FaultKind {
    pub(crate) const ALL: [FaultKind; 6] = [
        FaultKind::Crash,
        FaultKind::Pause,
        FaultKind::Isolate,
        FaultKind::Partition,
        FaultKind::ClockSkew,
        FaultKind::Compact,
    ];
}

/// One fault. It displays as the Rust expression that creates it.
///
/// A target is the name of an application node, a member (`"m0"`, `"m1"`, ...), or `"leader"` for the member that leads at
/// that moment, if any.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Empty for a compaction.
    pub(crate) target: String,
    pub(crate) action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Crash(Duration),
    Pause(Duration),
    Isolate(Duration),
    Partition(Duration),
    ClockRate(u32),
    ClockJump(Duration),
    Compact,
}

impl Fault {
    /// The target stops, and starts again after `downtime`. A member loses its unsynced writes, and a node all its tasks.
    pub fn crash(target: &str, downtime: Duration) -> Fault {
        Fault { target: target.to_owned(), action: Action::Crash(downtime) }
    }

    /// The target's tasks do not run, as during a long garbage collection or a VM migration.
    pub fn pause(target: &str, duration: Duration) -> Fault {
        Fault { target: target.to_owned(), action: Action::Pause(duration) }
    }

    /// The target exchanges no packets with anyone. A node's messages wait until the network heals, as they do with TCP.
    pub fn isolate(target: &str, duration: Duration) -> Fault {
        Fault { target: target.to_owned(), action: Action::Isolate(duration) }
    }

    /// A member loses contact with the other members, while the application can still reach it.
    pub fn partition(member: &str, duration: Duration) -> Fault {
        Fault { target: member.to_owned(), action: Action::Partition(duration) }
    }

    /// A member's clock runs at this percentage of the true rate, from 1 to 1,000, until the faults end.
    pub fn clock_rate(member: &str, percent: u32) -> Fault {
        assert!(
            (1..=1000).contains(&percent),
            "a clock rate must be between 1 and 1000 percent, but is {percent}"
        );
        Fault { target: member.to_owned(), action: Action::ClockRate(percent) }
    }

    /// A member's clock jumps forward. On the leader, this expires leases early.
    pub fn clock_jump(member: &str, by: Duration) -> Fault {
        Fault { target: member.to_owned(), action: Action::ClockJump(by) }
    }

    /// The history is compacted up to the current revision.
    pub fn compact() -> Fault {
        Fault { target: String::new(), action: Action::Compact }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, duration) = match self.action {
            Action::Crash(duration) => ("crash", duration),
            Action::Pause(duration) => ("pause", duration),
            Action::Isolate(duration) => ("isolate", duration),
            Action::Partition(duration) => ("partition", duration),
            Action::ClockJump(duration) => ("clock_jump", duration),
            Action::ClockRate(percent) => {
                return write!(f, "Fault::clock_rate({:?}, {percent})", self.target);
            }
            Action::Compact => return f.write_str("Fault::compact()"),
        };
        write!(f, "Fault::{name}({:?}, Duration::from_millis({}))", self.target, duration.as_millis())
    }
}
