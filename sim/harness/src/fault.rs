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
    /// [`Fault::restart`].
    Restart,
    /// [`Fault::lose_response`].
    LoseResponse,
    /// [`Fault::delay_write`].
    DelayWrite,
    /// [`Fault::reset_stream`].
    ResetStream,
    /// [`Fault::revoke_lease`].
    RevokeLease,
    /// [`Fault::compact_before_resume`].
    CompactBeforeResume,
}

impl FaultKind {
    pub(crate) const OF_NODES: [FaultKind; 5] = [
        FaultKind::LoseResponse,
        FaultKind::DelayWrite,
        FaultKind::ResetStream,
        FaultKind::RevokeLease,
        FaultKind::CompactBeforeResume,
    ];

    /// It does not grow, so that a test keeps its faults after an upgrade.
    pub(crate) const DEFAULT: [FaultKind; 6] = [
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
    Restart,
    RevokeLease,
    Call(CallFault),
}

/// It waits for a call or a message of its node, until the fault period ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CallFault {
    LoseResponse,
    DelayWrite(Duration),
    ResetStream(u32),
    CompactBeforeResume,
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

    /// A member stops gracefully, as in a rolling upgrade, and starts again.
    pub fn restart(member: &str) -> Fault {
        Fault { target: member.to_owned(), action: Action::Restart }
    }

    /// The node's next write is applied, but the call fails with a connection error. Lease and lock calls are writes too.
    pub fn lose_response(node: &str) -> Fault {
        Fault { target: node.to_owned(), action: Action::Call(CallFault::LoseResponse) }
    }

    /// The node's next write fails at once with a connection error, and is applied this much later, or when the faults end.
    pub fn delay_write(node: &str, by: Duration) -> Fault {
        Fault { target: node.to_owned(), action: Action::Call(CallFault::DelayWrite(by)) }
    }

    /// The node receives this many more messages on its streams, at least one, and then the stream of the last one breaks.
    pub fn reset_stream(node: &str, after_messages: u32) -> Fault {
        assert!(after_messages > 0, "a stream is reset after at least one message");
        Fault { target: node.to_owned(), action: Action::Call(CallFault::ResetStream(after_messages)) }
    }

    /// The lease that the node was granted last is revoked.
    pub fn revoke_lease(node: &str) -> Fault {
        Fault { target: node.to_owned(), action: Action::RevokeLease }
    }

    /// The node's watch streams break. Its next one opens a second late, just after the history was compacted.
    pub fn compact_before_resume(node: &str) -> Fault {
        Fault { target: node.to_owned(), action: Action::Call(CallFault::CompactBeforeResume) }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |duration: Duration| format!(", Duration::from_millis({})", duration.as_millis());
        let (name, argument) = match self.action {
            Action::Crash(duration) => ("crash", ms(duration)),
            Action::Pause(duration) => ("pause", ms(duration)),
            Action::Isolate(duration) => ("isolate", ms(duration)),
            Action::Partition(duration) => ("partition", ms(duration)),
            Action::ClockJump(duration) => ("clock_jump", ms(duration)),
            Action::ClockRate(percent) => ("clock_rate", format!(", {percent}")),
            Action::Compact => return f.write_str("Fault::compact()"),
            Action::Restart => ("restart", String::new()),
            Action::RevokeLease => ("revoke_lease", String::new()),
            Action::Call(CallFault::LoseResponse) => ("lose_response", String::new()),
            Action::Call(CallFault::DelayWrite(by)) => ("delay_write", ms(by)),
            Action::Call(CallFault::ResetStream(messages)) => ("reset_stream", format!(", {messages}")),
            Action::Call(CallFault::CompactBeforeResume) => ("compact_before_resume", String::new()),
        };
        write!(f, "Fault::{name}({:?}{argument})", self.target)
    }
}
