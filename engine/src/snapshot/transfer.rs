//! Snapshots in transit, to the disk or between members.

use crate::peer_message::{PeerBody, PeerMessage};
use crate::raft::SnapshotMeta;
use crate::state::{State, StateView};

/// A request to write a checkpoint of the state (see `Effects::checkpoint`).
#[derive(Debug, PartialEq)]
pub struct Checkpoint {
    /// The state's log position and membership.
    pub meta: SnapshotMeta,
    /// An immutable view of the state, which is cheap to clone.
    pub state: StateView,
}

/// A snapshot for a member that needs entries older than the log.
#[derive(Debug, PartialEq)]
pub struct OutgoingSnapshot {
    /// The Raft message that announces the snapshot. The recipient's server passes it to the engine together
    /// with the received state.
    pub message: PeerMessage,
    /// The state's log position and membership.
    pub meta: SnapshotMeta,
    /// An immutable view of the state, which is cheap to clone.
    pub state: StateView,
}

/// A fully received snapshot.
#[derive(Clone, Debug)]
pub struct ReceivedSnapshot {
    /// The Raft message that announces the snapshot.
    pub message: PeerMessage,
    /// The decoded state. The server has already made its file durable.
    pub state: Box<State>,
}

impl ReceivedSnapshot {
    /// Copies the history from the announcement into the state. Call it before the state's manifest is
    /// written.
    #[doc(hidden)]
    pub fn adopt_history(&mut self) {
        if let PeerBody::Raft(announcement) = &self.message.body {
            self.state.adopt_history(announcement.context.clone());
        }
    }
}

/// Compares the announcements and the state hashes.
impl PartialEq for ReceivedSnapshot {
    fn eq(&self, other: &ReceivedSnapshot) -> bool {
        self.message == other.message && self.state.hash() == other.state.hash()
    }
}
