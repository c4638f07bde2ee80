//! The order in which waiting reservations are granted.
//!
//! A reservation is due once the bytes that were waiting before it have left the queue. One that may overtake counts each
//! earlier reservation at its own size, if that is less, so a small request does not wait for a whole burst of large ones.
//! Nothing overtakes a reservation that is due.

use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// A place in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    due_bytes: u64,
    sequence: u64,
}

#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: BTreeMap<Ticket, (u64, oneshot::Sender<()>)>,
    pushed_bytes: u64,
    removed_bytes: u64,
    sequence: u64,
}

impl Queue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, size_bytes: u64, may_overtake: bool, grant: oneshot::Sender<()>) -> Ticket {
        let mut due_bytes = self.pushed_bytes;
        if may_overtake {
            due_bytes = due_bytes.min(self.removed_bytes + size_bytes * self.waiting.len() as u64);
        }
        self.pushed_bytes += size_bytes;
        self.sequence += 1;
        let ticket = Ticket { due_bytes, sequence: self.sequence };
        self.waiting.insert(ticket, (size_bytes, grant));
        ticket
    }

    /// The next reservation and its size.
    pub(super) fn first(&self) -> Option<(Ticket, u64)> {
        self.waiting.first_key_value().map(|(ticket, (size_bytes, _))| (*ticket, *size_bytes))
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<oneshot::Sender<()>> {
        let (size_bytes, grant) = self.waiting.remove(&ticket)?;
        self.removed_bytes += size_bytes;
        Some(grant)
    }
}
