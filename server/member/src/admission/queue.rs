//! Self-clocked fair queueing (Golestani, 1994).
//!
//! Each item gets a virtual finish time: that of its flow's previous item, or the current virtual time, plus its cost.
//! Items leave in that order. Every cost is positive, so virtual time reaches each item however many others arrive.

use std::collections::BTreeMap;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Flow {
    /// Without a user, each connection gets a full share.
    pub(super) user: Option<String>,
    pub(super) connection: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ticket {
    finish: u128,
    number: u64,
}

#[derive(Debug)]
struct Waiting<T> {
    flow: Flow,
    bytes: u64,
    item: T,
}

/// A flow that has items.
#[derive(Debug, Default)]
struct Backlog {
    last_finish: u128,
    items: usize,
}

#[derive(Debug)]
pub(super) struct FairQueue<T> {
    waiting: BTreeMap<Ticket, Waiting<T>>,
    /// By user, and then by connection.
    backlogs: BTreeMap<Option<String>, BTreeMap<u64, Backlog>>,
    /// The finish time of the last item that left.
    now: u128,
    last_number: u64,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        FairQueue { waiting: BTreeMap::new(), backlogs: BTreeMap::new(), now: 0, last_number: 0 }
    }
}

impl<T> FairQueue<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn push(&mut self, flow: Flow, bytes: u64, item: T) -> Ticket {
        assert!(bytes > 0, "an item without cost could starve the others");
        let connections = self.backlogs.entry(flow.user.clone()).or_default();
        let active = connections.len() + usize::from(!connections.contains_key(&flow.connection));
        // A user's connections split that user's share.
        let cost = u128::from(bytes) * if flow.user.is_some() { active as u128 } else { 1 };
        let backlog = connections.entry(flow.connection).or_default();
        backlog.last_finish = backlog.last_finish.max(self.now) + cost;
        backlog.items += 1;
        self.last_number += 1;
        let ticket = Ticket { finish: backlog.last_finish, number: self.last_number };
        self.waiting.insert(ticket, Waiting { flow, bytes, item });
        ticket
    }

    /// Takes the next item if `fits` accepts its size.
    pub(super) fn pop_if(&mut self, fits: impl FnOnce(u64) -> bool) -> Option<T> {
        let (&ticket, _) = self.waiting.first_key_value().filter(|(_, next)| fits(next.bytes))?;
        self.now = ticket.finish;
        self.remove(ticket)
    }

    /// `None` if the item has left already.
    pub(super) fn remove(&mut self, ticket: Ticket) -> Option<T> {
        let Waiting { flow, item, .. } = self.waiting.remove(&ticket)?;
        let connections = self.backlogs.get_mut(&flow.user).expect("the user has an item");
        let backlog = connections.get_mut(&flow.connection).expect("the connection has an item");
        backlog.items -= 1;
        if backlog.items == 0 {
            connections.remove(&flow.connection);
        }
        if connections.is_empty() {
            self.backlogs.remove(&flow.user);
        }
        Some(item)
    }
}
