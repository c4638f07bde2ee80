//! The inputs of [`Engine::step`](crate::engine::Engine::step).

use crate::ids::{MemberId, PersistId, RequestId, StreamId};
use crate::peer_message::PeerMessage;
use crate::request::{Caller, Request, RequestError};
use crate::snapshot::ReceivedSnapshot;

// Re-exported because release b3f1ceb defined them in this module.
pub use crate::watch::{WatchCreate, WatchInput};

/// A request, a message, or the result of an effect.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// A client's request. Unless it is abandoned, it gets exactly one response, through `Effects::replies`
    /// or `Effects::reads`.
    Request {
        /// Assigned by the caller, with a counter that increases within each boot.
        id: RequestId,
        /// Fail at once if there is no leader (the `hasleader` metadata).
        require_leader: bool,
        /// The authenticated client.
        caller: Caller,
        /// The request.
        request: Request,
    },
    /// The client stopped waiting. A command that was already proposed may still be applied.
    Abandon(RequestId),
    /// A message from a peer, which `frame` has decoded and checked.
    Peer(PeerMessage),
    /// Messages to this peer are not being delivered.
    PeerUnreachable(MemberId),
    /// A transfer from `Effects::send_snapshots` has ended.
    SnapshotSent {
        /// The receiver.
        to: MemberId,
        /// Whether the whole snapshot arrived.
        delivered: bool,
    },
    /// A snapshot from the leader was received and decoded. The verdict follows in `Effects::received`.
    SnapshotReceived(ReceivedSnapshot),
    /// The checkpoint is durable.
    CheckpointWritten {
        /// The index of its last entry.
        index: u64,
    },
    /// The checkpoint was not written, for example because the disk is full. The engine retries later.
    CheckpointAbandoned,
    /// Requests this many checkpoints in a row, however short the log is. Each replaces the oldest one on
    /// disk and the log before it.
    CheckpointsWanted(u8),
    /// Reports whether the disk has space for the log to grow. Initially assumed to be true.
    LogRoom(bool),
    /// This write and all earlier ones are durable.
    Persisted(PersistId),
    /// A watch stream was opened, changed, drained or closed. Watchers that it creates are anonymous; see
    /// `WatchAs`.
    Watch(StreamId, WatchInput),
    /// A watch stream creates a watcher for this caller, or for a client whose credentials were rejected.
    WatchAs(StreamId, Result<Caller, RequestError>, WatchCreate),
    /// The member is about to stop, and should transfer leadership if it leads.
    TransferLeadership,
    /// `Effects::wake_at` has been reached.
    Wake,
}
