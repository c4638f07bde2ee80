//! The state of one stream: its watcher IDs and its flow control.

use super::range_map::Slot;
use crate::ids::WatchId;
use std::collections::{BTreeMap, BTreeSet};

/// One gRPC stream.
#[derive(Debug)]
pub(super) struct Stream {
    pub(super) require_leader: bool,
    pub(super) watchers: BTreeMap<WatchId, Slot>,
    /// Watchers that were reported as compacted and that the client has not canceled yet. As in etcd, they
    /// keep their IDs until then, and the stream's progress requests are dropped.
    pub(super) compacted: BTreeSet<WatchId>,
    /// The next ID to try when the client does not choose one.
    next_id: i64,
    /// The bytes sent and not yet drained.
    pub(super) outstanding_bytes: usize,
    /// Lagging watchers that wait for the stream to drain.
    pub(super) blocked: BTreeSet<Slot>,
}

impl Stream {
    pub(super) fn new(require_leader: bool) -> Stream {
        Stream {
            require_leader,
            watchers: BTreeMap::new(),
            compacted: BTreeSet::new(),
            next_id: 0,
            outstanding_bytes: 0,
            blocked: BTreeSet::new(),
        }
    }

    /// Whether another response may be sent, that is, less than two full responses are outstanding. The limit
    /// may then be exceeded by one response, or by one revision of any size, because a revision is sent in
    /// full.
    pub(super) fn has_room(&self, fragment_bytes: usize) -> bool {
        self.outstanding_bytes < 2 * fragment_bytes
    }

    pub(super) fn is_taken(&self, id: WatchId) -> bool {
        self.watchers.contains_key(&id) || self.compacted.contains(&id)
    }

    /// Assigns the next free ID. As in etcd, IDs increase and are not reused.
    pub(super) fn pick_id(&mut self) -> WatchId {
        while self.is_taken(WatchId(self.next_id)) {
            self.next_id += 1;
        }
        self.next_id += 1;
        WatchId(self.next_id - 1)
    }
}
