//! Queries from the member's other tasks to the main loop, each with a channel for its response.

use crate::storage::snapshot_file::{SnapshotName, SnapshotTmp};
use detcd_engine::engine::Measurements;
use detcd_engine::ids::MemberId;
use detcd_engine::peer_message::PeerMessage;
use detcd_engine::request::RequestError;
use detcd_engine::snapshot::ReceivedSnapshot;
use detcd_engine::state::StateView;
use detcd_engine::watch::LaggingWatcher;
use tokio::sync::{mpsc, oneshot};

#[derive(Debug)]
pub(crate) enum Query {
    /// A view of the replicated state.
    State(oneshot::Sender<StateView>),
    /// The log position and the hash of the replicated state.
    Inspection(oneshot::Sender<Inspection>),
    /// The indexes of the last applied entry and of the last entry in the log.
    Indexes(oneshot::Sender<(u64, u64)>),
    /// Whether the state or the log records a data directory for a member.
    HasStarted { member: MemberId, answer: oneshot::Sender<bool> },
    /// The values for `/metrics`.
    Measurements(oneshot::Sender<(Measurements, QueueLengths)>),
    /// At most `limit` of the watchers that are behind.
    LaggingWatchers { limit: usize, answer: oneshot::Sender<Vec<LaggingWatcher>> },
    /// Whether the snapshot that this message announces may be received.
    AdmitSnapshot { announcement: PeerMessage, answer: oneshot::Sender<Result<(), String>> },
    /// Offers a snapshot that is complete and durable. The file is returned unless the engine installs it.
    InstallSnapshot {
        received: ReceivedSnapshot,
        file: SnapshotTmp,
        name: SnapshotName,
        answer: oneshot::Sender<InstallOutcome>,
    },
}

/// Sends a query and waits for its response.
///
/// # Errors
/// `Stopped`: the main loop has ended.
pub(crate) async fn ask<T>(
    queries: &mpsc::Sender<Query>,
    query: impl FnOnce(oneshot::Sender<T>) -> Query,
) -> Result<T, RequestError> {
    let (sender, answer) = oneshot::channel();
    queries.send(query(sender)).await.map_err(|_| RequestError::Stopped)?;
    answer.await.map_err(|_| RequestError::Stopped)
}

/// The outcome of `Query::InstallSnapshot`.
#[derive(Debug)]
pub(crate) enum InstallOutcome {
    /// The engine has installed the snapshot, and the file has its final name.
    Installed,
    /// The member's state is at least as new.
    NotNeeded(SnapshotTmp),
    /// The engine has rejected the snapshot, and the main loop has logged the reason.
    Refused(SnapshotTmp),
}

/// The position and the hash of a member's replicated state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Inspection {
    /// Raft's current term.
    pub term: u64,
    /// Index and term of the last entry applied.
    pub applied: (u64, u64),
    /// The store's main revision.
    pub revision: i64,
    /// The hash of the state. It is equal on all members with the same `applied`.
    pub state_hash: u128,
}

/// The lengths of the main loop's queues at the start of an iteration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueLengths {
    /// Client requests.
    pub requests: usize,
    /// Inputs of watch streams.
    pub watches: usize,
    /// Peer messages.
    pub messages: usize,
    /// Events from the member's own tasks, such as finished WAL writes and checkpoints.
    pub done: usize,
}
