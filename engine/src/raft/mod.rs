//! Consensus: the Raft types, and the integration with the `raft` crate (tikv/raft-rs 0.7.0).

mod convert;
pub mod driver;
pub(crate) mod fields;
mod log;
mod terms;
#[cfg(test)]
mod tests;
mod validate;

pub(crate) use driver::Follower;
#[doc(hidden)]
pub use driver::LogRead;
pub use driver::{Driver, Output, PersistRequest, ReadTicket, Role, Standing};
pub(crate) use terms::Terms;
pub use validate::StepRefused;
pub(crate) use validate::describe_loss;
#[doc(hidden)]
pub use validate::proves_loss;

use crate::ids::MemberId;
use bytes::Bytes;

/// A Raft message. It uses detcd's own types so that protobuf 2 never parses external bytes
/// (RUSTSEC-2024-0437).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RaftMessage {
    /// The message type.
    pub kind: RaftMessageKind,
    /// The sender's term; 0 for a local message.
    pub term: u64,
    /// Term of the entry at `index`.
    pub log_term: u64,
    /// The index that precedes `entries`, or the index that is acknowledged or rejected.
    pub index: u64,
    /// The entries to append.
    pub entries: Vec<LogEntry>,
    /// The sender's commit index.
    pub commit: u64,
    /// Term of the entry at `commit`, in election messages and heartbeats. 0 if unknown.
    pub commit_term: u64,
    /// Whether the request was rejected.
    pub reject: bool,
    /// In a rejection, the highest index at which the sender's log may match.
    pub reject_hint: u64,
    /// The metadata of a `Snapshot` message. The state is sent separately, in chunks.
    pub snapshot: Option<SnapshotMeta>,
    /// Used by heartbeats that confirm a read and by votes in a leadership transfer. The engine also sends a
    /// snapshot's history in this field.
    pub context: Bytes,
    /// raft-rs's field for a follower to request a snapshot of at least this index.
    pub request_snapshot: u64,
    /// raft-rs's election priority, which detcd does not use. The engine sends a term's ID in this field.
    pub priority: i64,
}

/// The types of Raft messages that are sent between members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs, reason = "named in the raft paper and in raft-rs")]
pub enum RaftMessageKind {
    #[default]
    Append,
    AppendResponse,
    Vote,
    VoteResponse,
    PreVote,
    PreVoteResponse,
    Heartbeat,
    HeartbeatResponse,
    Snapshot,
    TimeoutNow,
}

impl RaftMessageKind {
    /// Whether this is a vote or pre-vote request or response.
    pub fn is_of_an_election(self) -> bool {
        use RaftMessageKind::{PreVote, PreVoteResponse, Vote, VoteResponse};
        matches!(self, Vote | VoteResponse | PreVote | PreVoteResponse)
    }
}

impl RaftMessageKind {
    /// All message types.
    pub const ALL: [RaftMessageKind; 10] = [
        RaftMessageKind::Append,
        RaftMessageKind::AppendResponse,
        RaftMessageKind::Vote,
        RaftMessageKind::VoteResponse,
        RaftMessageKind::PreVote,
        RaftMessageKind::PreVoteResponse,
        RaftMessageKind::Heartbeat,
        RaftMessageKind::HeartbeatResponse,
        RaftMessageKind::Snapshot,
        RaftMessageKind::TimeoutNow,
    ];
}

/// A Raft log entry.
#[derive(Clone, Debug, PartialEq)]
pub struct LogEntry {
    /// The term of the leader that proposed it.
    pub term: u64,
    /// Its index in the log.
    pub index: u64,
    /// The type of its payload.
    pub kind: EntryKind,
    /// Commands encoded by `command::EntryBuilder`. A new leader's first entry is empty or holds the
    /// term's ID.
    pub data: Bytes,
}

/// The payload type of a log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EntryKind {
    /// A batch of commands.
    #[default]
    Commands,
    /// A single command that changes the membership.
    Membership,
}

/// Raft's persistent state (Raft §5.1). The term and vote must survive a crash; the commit index may lag.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// Current term.
    pub term: u64,
    /// The member voted for in this term; `MemberId(0)` for none.
    pub vote: MemberId,
    /// The highest index known to be committed.
    pub commit: u64,
}

/// A snapshot's log position and membership.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotMeta {
    /// The index of the last entry that it includes.
    pub index: u64,
    /// That entry's term.
    pub term: u64,
    /// The voters, in ascending order.
    pub voters: Vec<MemberId>,
    /// The learners, in ascending order.
    pub learners: Vec<MemberId>,
}

/// A record of the write-ahead log, and the unit of atomicity: recovery discards a torn record entirely.
#[derive(Clone, Debug, PartialEq)]
pub enum LogRecord {
    /// Entries and the accompanying hard state. An entry at an existing index replaces that entry and all
    /// later ones.
    Append {
        /// `None` if it is unchanged.
        hard_state: Option<HardState>,
        /// May be empty.
        entries: Vec<LogEntry>,
    },
    /// The leader's snapshot replaced the whole log. Its file is already durable.
    Installed {
        /// The accompanying hard state, whose commit index is at least `meta.index`.
        hard_state: HardState,
        /// The installed snapshot.
        meta: SnapshotMeta,
    },
}

/// The log after the newest snapshot, as recovered from a data directory.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RecoveredLog {
    /// Term, vote and commit.
    pub hard_state: HardState,
    /// Contiguous, starting directly after the snapshot.
    pub entries: Vec<LogEntry>,
}

pub use crate::released::raft::*;
